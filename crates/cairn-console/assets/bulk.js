// Runs the dialog of an operation on the selection. It previews the operation first, and then sends one step after another.
//
// data-bulk         the dialog; its form has the page's folder in data-prefix
// data-apply        the button that starts the operation, once a preview has found something to do
// data-awaits-input the form has no preview until the user changes a field
// data-unpreviewed  a field that does not affect the preview
// data-next         in the server's report of a step: how to continue

import { fieldsOf, find, messageOf, notify, openPage, post } from "./page.js";

const TYPING_PAUSE_MS = 300;

/** One opening of a dialog. */
class Operation {
  /** Ends the running preview or work after its current step. */
  run = new AbortController();
  /** @type {Promise<unknown> | undefined} Set once the user has confirmed. */
  work;
  isWorking = false;
  /** @type {string | null} The progress before a step that has failed. Confirming again continues there. */
  failedAt = null;

  /** @param {HTMLDialogElement} dialog */
  constructor(dialog) {
    this.form = find("form", HTMLFormElement, dialog);
    this.result = find(".result", HTMLElement, dialog);
    this.apply = /** @type {HTMLButtonElement | null} */ (dialog.querySelector("[data-apply]"));
    // The names are percent-encoded in the page, because HTML does not preserve line endings.
    const boxes = /** @type {NodeListOf<HTMLInputElement>} */ (document.querySelectorAll("#listing tbody :checked"));
    this.selection = [...boxes].map((box) => [box.name, decodeURIComponent(box.value)]);
    this.selection.push(["prefix", decodeURIComponent(this.form.dataset.prefix ?? "")]);
    this.form.oninput = ({ target }) => {
      if (target instanceof HTMLElement && !target.closest("[data-unpreviewed]")) this.preview(TYPING_PAUSE_MS);
    };
    this.form.onsubmit = (event) => {
      event.preventDefault();
      if (!this.isWorking) this.work = this.start(event.submitter?.getAttribute("formaction") ?? this.form.action);
    };
    dialog.onclose = () => this.close();
    this.form.reset();
    const name = this.form.elements.namedItem("name");
    if (name instanceof HTMLInputElement) name.value = this.selection[0][1].replace(/\/$/, "").split("/").at(-1) ?? "";
    this.reset();
    if (!("awaitsInput" in this.form.dataset)) this.preview(0);
  }

  /** @returns {URLSearchParams} */
  fields() {
    return new URLSearchParams([...this.selection, ...fieldsOf(this.form)]);
  }

  /** @returns {void} */
  reset() {
    this.run.abort();
    this.run = new AbortController();
    this.failedAt = null;
    this.result.replaceChildren();
    if (this.apply) this.apply.disabled = true;
  }

  /** @param {number} delay @returns {Promise<void>} */
  async preview(delay) {
    this.reset();
    const { signal } = this.run;
    await new Promise((resolve) => setTimeout(resolve, delay));
    if (signal.aborted || this.form.querySelector(":is(input, select):invalid:not([data-unpreviewed] *)")) return;
    const changes = await this.steps(this.form.action, this.fields(), signal);
    if (this.apply && !signal.aborted) this.apply.disabled = !changes;
  }

  /** @param {string} url @returns {Promise<void>} */
  async start(url) {
    const [fields, inputs] = [this.fields(), find("fieldset", HTMLFieldSetElement, this.form)];
    const close = find("[data-close]", HTMLElement, this.form);
    fields.set("apply", "on");
    if (this.failedAt) fields.set("progress", this.failedAt);
    this.isWorking = inputs.hidden = true;
    this.apply?.setAttribute("hidden", "");
    notify("Working…", "info", this.result);
    close.textContent = "Stop";
    close.focus();
    const hasFailed = (await this.steps(url, fields, this.run.signal)) === undefined;
    this.failedAt = hasFailed ? fields.get("progress") : null;
    this.isWorking = false;
    close.textContent = "Close";
    // A failed undo must not offer the operation itself.
    if (hasFailed && url === this.form.action) for (const element of [inputs, this.apply]) element?.removeAttribute("hidden");
  }

  /**
   * @param {string} url @param {URLSearchParams} fields @param {AbortSignal} signal
   * @returns {Promise<number | undefined>} The number of changes, unless a step has failed.
   */
  async steps(url, fields, signal) {
    // A step that changes objects is never abandoned, so that its report is complete.
    const options = fields.has("apply") ? {} : { signal };
    try {
      for (;;) {
        this.result.innerHTML = (await post(url, fields, options)).html ?? "";
        const { next, changes } = find("[data-next]", HTMLElement, this.result).dataset;
        if (!next || signal.aborted || !this.form.isConnected) return Number(changes);
        fields.set("progress", next);
      }
    } catch (error) {
      if (options.signal?.aborted) return undefined;
      const report = fields.has("apply") ? [...this.result.querySelectorAll("[data-next] strong")] : [];
      notify([...report.map((line) => line.textContent), messageOf(error)].join(" "), "bad", this.result);
      return undefined;
    }
  }

  /** @returns {Promise<void>} */
  async close() {
    this.run.abort();
    if (!this.work) return;
    const wasWorking = this.isWorking;
    await this.work;
    const report = [...this.result.querySelectorAll("strong")].map((line) => line.textContent);
    openPage(location.href, wasWorking ? ["Stopped.", ...report].join(" ") : undefined);
  }
}

document.addEventListener("click", ({ target }) => {
  const id = target instanceof Element && target.closest("[data-open]")?.getAttribute("data-open");
  const dialog = id && document.getElementById(id);
  if (dialog instanceof HTMLDialogElement && "bulk" in dialog.dataset) new Operation(dialog);
});
