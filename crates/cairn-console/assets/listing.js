// Selecting rows, the link to the previous page, and the search for a part of a name.

import { find, messageOf, notify, onPage, post } from "./page.js";

/** @type {HTMLInputElement | undefined} The checkbox from which a shift-click selects. */
let anchor;

/** @param {HTMLInputElement} box @param {boolean} extendsSelection @returns {void} */
function select(box, extendsSelection) {
  const boxes = [...find("#listing tbody", HTMLElement).querySelectorAll("input")];
  const from = extendsSelection && anchor?.isConnected ? anchor : box;
  const ends = [boxes.indexOf(from), boxes.indexOf(box)];
  const selectsAll = "selectAll" in box.dataset;
  for (const other of selectsAll ? boxes : boxes.slice(Math.min(...ends), Math.max(...ends) + 1)) other.checked = box.checked;
  anchor = selectsAll ? undefined : box;
  countSelection();
}

/** @returns {void} */
function countSelection() {
  const count = document.querySelectorAll("#listing tbody :checked").length;
  document.querySelector("#selected")?.replaceChildren(`${count.toLocaleString("en")} selected`);
  for (const button of document.querySelectorAll("[data-for-one]")) button.toggleAttribute("hidden", count !== 1);
}

/** S3 cannot list backwards, so the tab remembers the page that has led to each page. @returns {void} */
function linkPreviousPage() {
  const next = document.querySelector("a[rel=next]");
  const previous = document.querySelector("a[rel=prev]");
  const known = sessionStorage.getItem(`before ${location.href}`);
  if (next instanceof HTMLAnchorElement) next.onclick = () => sessionStorage.setItem(`before ${next.href}`, location.href);
  if (previous instanceof HTMLAnchorElement && known) Object.assign(previous, { href: known, hidden: false });
}

/** Adds the matches to the table until the search ends, pauses or is stopped. @param {HTMLElement} panel @returns {void} */
function search(panel) {
  const [status, button] = [find("[role=status]", HTMLElement, panel), find("button", HTMLElement, panel)];
  const fields = new URLSearchParams(panel.dataset.fields);
  const run = async () => {
    const controller = new AbortController();
    const { signal } = controller;
    Object.assign(button, { textContent: "Stop", onclick: () => controller.abort() });
    panel.ariaBusy = "true";
    try {
      while (panel.isConnected) {
        status.innerHTML = (await post(panel.dataset.url ?? "", fields, { signal })).html ?? "";
        find("#listing tbody", HTMLElement).append(find("template", HTMLTemplateElement, status).content);
        const { next = "", pauses } = find("[data-next]", HTMLElement, status).dataset;
        fields.set("progress", next);
        button.hidden = !next;
        if (!next || pauses !== undefined) break;
      }
    } catch (error) {
      if (!signal.aborted) notify(messageOf(error), "bad");
    }
    Object.assign(button, { textContent: "Continue", onclick: run });
    panel.ariaBusy = null;
  };
  run();
}

/** Sorts the matches that the search has found so far. @param {HTMLElement} header @param {string} column @returns {void} */
function sortMatches(header, column) {
  const body = find("#listing tbody", HTMLTableSectionElement);
  const direction = header.ariaSort === "ascending" ? -1 : 1;
  const { compare } = new Intl.Collator("en", { numeric: true });
  body.append(...[...body.rows].sort((a, b) => direction * compare(a.dataset[column] ?? "", b.dataset[column] ?? "")));
  for (const other of document.querySelectorAll("#listing th")) other.ariaSort = null;
  header.ariaSort = direction > 0 ? "ascending" : "descending";
}

document.addEventListener("click", ({ target, shiftKey }) => {
  if (!(target instanceof HTMLElement) || !target.closest("#listing")) return;
  if (target instanceof HTMLInputElement) select(target, shiftKey);
  if (target.dataset.sort && target.parentElement) sortMatches(target.parentElement, target.dataset.sort);
});

for (const update of [countSelection, linkPreviousPage]) {
  onPage(update);
  document.addEventListener("refresh", update);
}
onPage(() => {
  const panel = document.getElementById("search");
  if (panel) search(panel);
});
