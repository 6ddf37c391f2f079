// Runs the trace of the page "Live requests". The gateway paces its responses, so each query follows the last at once.

import { RequestError, fieldsOf, find, messageOf, notify, onPage, post } from "./page.js";

/** A forgotten tab must not keep one of the store's few traces. */
const MINUTES_MAX = 15;

class Trace {
  run = new AbortController();
  /** A trace starts when the previous one has ended. */
  ended = Promise.resolve();
  requests = 0;
  table = find("#requests", HTMLTableElement);
  notices = find("#trace-notices", HTMLElement);
  status = find("#trace-status", HTMLElement);
  button = find("#trace-switch", HTMLElement);

  /** @param {HTMLFormElement} form */
  constructor(form) {
    this.form = form;
    form.onchange = () => this.start();
    this.button.onclick = () => (this.run.signal.aborted ? this.start() : this.pause());
  }

  /** @returns {void} */
  start() {
    this.run.abort();
    const { signal } = (this.run = new AbortController());
    this.requests = 0;
    this.table.tBodies[0].replaceChildren();
    this.notices.replaceChildren();
    this.status.textContent = "Starting…";
    this.button.textContent = "Pause";
    this.ended = this.ended.then(() => this.follow(signal));
  }

  /** @returns {void} */
  pause() {
    this.run.abort();
    this.report("Paused");
    this.button.textContent = "Start again";
  }

  /** @param {string} state @returns {void} */
  report(state) {
    const shown = this.table.tBodies[0].rows.length;
    const count = `${this.requests.toLocaleString("en")} ${this.requests === 1 ? "request" : "requests"}`;
    this.status.textContent = `${state}: ${count}${shown < this.requests ? `, ${shown} shown` : ""}`;
  }

  /** @param {AbortSignal} signal @returns {Promise<void>} */
  async follow(signal) {
    const [fields, deadline] = [fieldsOf(this.form), performance.now() + MINUTES_MAX * 60_000];
    try {
      while (!signal.aborted && this.form.isConnected) {
        if (performance.now() > deadline) throw new Error(`Paused after ${MINUTES_MAX} minutes.`);
        const step = Object.assign(document.createElement("div"), { innerHTML: (await post(this.form.action, fields)).html });
        fields.set("cursor", find("template", HTMLElement, step).dataset.cursor ?? "");
        if (!signal.aborted) this.show(step);
      }
    } catch (error) {
      if (!signal.aborted) {
        notify(error instanceof RequestError ? error.reason : messageOf(error), "bad", this.notices);
        this.pause();
      }
    }
    fields.set("last", "on");
    // If this fails, the trace ends by itself.
    if (fields.has("cursor")) await post(this.form.action, fields).catch(() => undefined);
  }

  /** @param {HTMLElement} step @returns {void} */
  show(step) {
    const [rows, body] = [find("template", HTMLTemplateElement, step), this.table.tBodies[0]];
    this.requests += rows.content.childElementCount + Number(rows.dataset.skipped);
    body.prepend(rows.content);
    while (body.rows.length > Number(this.table.dataset.rowsMax)) body.deleteRow(-1);
    for (const notice of step.querySelectorAll(".notice")) {
      if (![...this.notices.children].some((shown) => shown.isEqualNode(notice))) this.notices.append(notice);
    }
    this.report("Watching");
  }
}

onPage(() => {
  const form = document.querySelector("#trace");
  if (form instanceof HTMLFormElement) new Trace(form).start();
});
