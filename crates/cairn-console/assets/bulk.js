// Runs the dialog of an operation on the selection. It previews the operation first, and then sends one step after another.
//
// data-bulk           the dialog; its form has the page's folder in data-prefix, or the page's object in data-object
// data-apply          the button that starts the operation, once a preview has found something to do
// data-awaits-input   the form has no preview until the user changes a field
// data-unpreviewed    a field that does not affect the preview
// data-choices        a field whose list the gateway fills, with "buckets" or "folders"
// data-next           in the server's report of a step: how to continue
// data-while-running  a part of that report that goes when the work is interrupted
// formaction          in that report: the operation that undoes this one, which gets its own preview under its data-title

import { escaped, fieldsOf, find, messageOf, notify, openPage, post } from "./page.js";

const TYPING_PAUSE_MS = 300;

/** @type {Operation | undefined} The operation of the dialog that was opened last. */
let current;

/** One opening of a dialog. */
class Operation {
  /** Ends the running preview or work after its current step. */
  run = new AbortController();
  /** @type {Promise<unknown> | undefined} Set once the user has confirmed. */
  work;
  isWorking = false;
  /** @type {string | null} The progress before a step that has failed. Confirming again continues there. */
  failedAt = null;
  /** @type {Map<HTMLInputElement, string>} The last request for each field's list. */
  listed = new Map();

  /** @param {HTMLDialogElement} dialog */
  constructor(dialog) {
    this.form = find("form", HTMLFormElement, dialog);
    this.url = this.form.action;
    this.result = find(".result", HTMLElement, dialog);
    this.apply = /** @type {HTMLButtonElement | null} */ (dialog.querySelector("[data-apply]"));
    // The names are percent-encoded in the page, because HTML does not preserve line endings.
    const boxes = /** @type {NodeListOf<HTMLInputElement>} */ (document.querySelectorAll("#listing tbody :checked"));
    this.selection = [...boxes].map((box) => [box.name, decodeURIComponent(box.value)]);
    if (this.form.dataset.object) this.selection.push(["object", decodeURIComponent(this.form.dataset.object)]);
    this.selection.push(["prefix", decodeURIComponent(this.form.dataset.prefix ?? "")]);
    this.form.oninput = ({ target }) => {
      if (target instanceof HTMLElement && !target.closest("[data-unpreviewed]")) this.preview(TYPING_PAUSE_MS);
    };
    this.form.onsubmit = (event) => {
      event.preventDefault();
      const undo = event.submitter?.getAttribute("formaction");
      if (undo) this.offerUndo(undo, event.submitter?.dataset.title ?? "");
      else if (!this.isWorking) this.work = this.start();
    };
    // During the work, the first attempt to close the dialog only stops it, so that the user sees the report.
    find("[data-close]", HTMLElement, dialog).onclick = dialog.oncancel = (event) => {
      if (!this.isWorking) return;
      event.preventDefault();
      event.stopPropagation();
      this.run.abort();
    };
    dialog.onclose = () => this.close();
    this.form.reset();
    const name = this.form.elements.namedItem("name");
    if (name instanceof HTMLInputElement) name.value = this.selection[0][1].replace(/\/$/, "").split("/").at(-1) ?? "";
    this.reset();
    this.offerChoices();
    if (!("awaitsInput" in this.form.dataset)) this.preview(0);
  }

  /** Lists the buckets, and the folders beside or in the one that is entered. @returns {void} */
  offerChoices() {
    const typed = fieldsOf(this.form);
    const prefix = (typed.get("destination") ?? "").replace(/^[\s/]+/, "").replace(/[^/]*$/, "");
    this.form.querySelectorAll("input").forEach(async (input) => {
      const kind = input.dataset.choices;
      const fields = new URLSearchParams(kind === "folders" ? { bucket: typed.get("bucket") ?? "", prefix } : {});
      if (!kind || this.listed.get(input) === String(fields)) return;
      this.listed.set(input, String(fields));
      // Without a list, the user can still type a name.
      const choices = await post(`/choices/${kind}`, fields).then((reply) => reply.choices ?? [], () => []);
      const options = choices.map((name) => new Option(escaped(name) === name ? "" : escaped(name), name));
      if (this.listed.get(input) === String(fields)) input.list?.replaceChildren(...options);
    });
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
    if (!signal.aborted) this.offerChoices();
    if (signal.aborted || this.form.querySelector(":is(input, select):invalid:not([data-unpreviewed] *)")) return;
    const changes = await this.steps(this.fields(), signal);
    if (this.apply && !signal.aborted) this.apply.disabled = !changes;
  }

  /** @param {string} url @param {string} title @returns {void} */
  offerUndo(url, title) {
    this.url = url;
    this.form.closest("dialog")?.querySelector("h2")?.replaceChildren(title);
    Object.assign(this.apply ?? {}, { hidden: false, textContent: "Confirm undo" });
    find("[data-close]", HTMLElement, this.form).focus();
    this.preview(0);
  }

  /** @returns {Promise<void>} */
  async start() {
    const [fields, inputs] = [this.fields(), find("fieldset", HTMLFieldSetElement, this.form)];
    const close = find("[data-close]", HTMLElement, this.form);
    fields.set("apply", "on");
    fields.set(this.failedAt ? "repeat" : "prepare", "on");
    if (this.failedAt) fields.set("progress", this.failedAt);
    this.isWorking = inputs.hidden = true;
    this.apply?.setAttribute("hidden", "");
    notify("Working…", "info", this.result);
    close.textContent = "Stop";
    close.focus();
    const hasFailed = (await this.steps(fields, this.run.signal)) === undefined;
    this.failedAt = hasFailed ? fields.get("progress") : null;
    this.isWorking = false;
    close.textContent = "Close";
    this.result.querySelector("[formaction]")?.removeAttribute("hidden");
    this.run = new AbortController();
    if (!hasFailed) return;
    this.apply?.removeAttribute("hidden");
    inputs.hidden = this.url !== this.form.action;
  }

  /**
   * @param {URLSearchParams} fields @param {AbortSignal} signal
   * @returns {Promise<number | undefined>} The number of changes, unless a step has failed.
   */
  async steps(fields, signal) {
    // A step that changes objects is never abandoned, so that its report is complete.
    const options = fields.has("apply") ? {} : { signal };
    try {
      for (;;) {
        this.result.innerHTML = (await post(this.url, fields, options)).html ?? "";
        const { next, changes } = find("[data-next]", HTMLElement, this.result).dataset;
        if (next && signal.aborted) this.interrupt("Stopped. The rest is unchanged.", "info");
        if (!next || signal.aborted || !this.form.isConnected) return Number(changes);
        fields.set("progress", next);
      }
    } catch (error) {
      if (options.signal?.aborted) return undefined;
      if (!fields.has("apply") || !this.result.querySelector("[data-next]")) this.result.replaceChildren();
      this.interrupt(messageOf(error), "bad");
      return undefined;
    }
  }

  /** Adds to the last report why the steps have ended. @param {string} reason @param {"info" | "bad"} tone @returns {void} */
  interrupt(reason, tone) {
    for (const part of this.result.querySelectorAll("[data-while-running]")) part.remove();
    this.result.prepend(notify(reason, tone, document.createElement("div")));
  }

  /** @returns {Promise<void>} */
  async close() {
    this.run.abort();
    if (!this.work) return;
    const wasWorking = this.isWorking;
    await this.work;
    // A browser closes a dialog at the second Escape.
    if (wasWorking) this.form.closest("dialog")?.showModal();
    else openPage(location.href);
  }
}

document.addEventListener("click", ({ target }) => {
  const id = target instanceof Element && target.closest("[data-open]")?.getAttribute("data-open");
  const dialog = id && document.getElementById(id);
  if (dialog instanceof HTMLDialogElement && "bulk" in dialog.dataset) current = new Operation(dialog);
});

// This page sends the steps, so leaving it ends the work halfway.
addEventListener("beforeunload", (event) => {
  if (current?.isWorking) event.preventDefault();
});
