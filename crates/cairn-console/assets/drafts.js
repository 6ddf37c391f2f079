// Keeps what is typed into a settings form across Back, and across the reload that follows saving another form.
//
// A draft keeps the address of its form, which has the revision. A browser's own restoring would put old text beside a new one.

import { onPage } from "./page.js";

/** @typedef {HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement} Control */
/** @typedef {{action: string, shown: string[], typed: string[]}} Draft */

/** @type {WeakMap<HTMLFormElement, string[]>} For a form that keeps an earlier revision, the values that it showed then. */
const shownEarlier = new WeakMap();

/** @returns {HTMLFormElement[]} */
function forms() {
  return [...document.forms].filter((form) => form.matches("[action*='revision='], .setting form"));
}

/** @param {HTMLFormElement} form @returns {Control[]} */
function controlsOf(form) {
  return [.../** @type {NodeListOf<Control>} */ (form.querySelectorAll("input, select, textarea"))];
}

/** @param {Control} control @returns {string} */
function typedIn(control) {
  return control instanceof HTMLInputElement && control.type === "checkbox" ? String(control.checked) : control.value;
}

/** The value that the server has sent. @param {Control} control @returns {string} */
function shownIn(control) {
  if (control instanceof HTMLSelectElement) {
    return ([...control.options].find((option) => option.defaultSelected) ?? control.options[0])?.value ?? "";
  }
  if (control instanceof HTMLInputElement && control.type === "checkbox") return String(control.defaultChecked);
  return control.defaultValue;
}

/** @param {string[]} one @param {string[]} other @returns {boolean} */
function areEqual(one, other) {
  return JSON.stringify(one) === JSON.stringify(other);
}

/** @param {string} action @returns {string} */
function withoutRevision(action) {
  return action.replace(/([?&]revision=)\w*/, "$1");
}

/** @returns {string} */
function storageKey() {
  return `drafts ${document.body.dataset.identity} ${location.pathname}${location.search}`;
}

/** Stores the changed forms, except for one that has been saved. @returns {void} */
export function keepDrafts() {
  const drafts = forms()
    .filter((form) => !form.matches("dialog form, [data-saved]"))
    .map((form) => ({
      action: form.action,
      shown: shownEarlier.get(form) ?? controlsOf(form).map(shownIn),
      typed: controlsOf(form).map(typedIn),
    }))
    .filter(({ shown, typed }) => !areEqual(shown, typed));
  const followsSave = document.querySelector("form[data-saved]") !== null;
  if (drafts.length > 0) sessionStorage.setItem(storageKey(), JSON.stringify({ drafts, followsSave }));
  else sessionStorage.removeItem(storageKey());
}

/** @param {Draft} draft @param {boolean} followsSave @returns {void} */
function restore({ action, shown, typed }, followsSave) {
  const form = forms().find((each) => withoutRevision(each.action) === withoutRevision(action));
  const controls = form ? controlsOf(form) : [];
  if (!form || controls.length !== typed.length) return;
  // Two forms can share a revision. Saving one does not outdate the other, if that one still shows the same values.
  if (!followsSave || !areEqual(shown, controls.map(shownIn))) {
    form.action = action;
    shownEarlier.set(form, shown);
  }
  for (const [index, control] of controls.entries()) {
    if (control instanceof HTMLInputElement && control.type === "checkbox") control.checked = typed[index] === "true";
    else control.value = typed[index] ?? "";
  }
}

addEventListener("pagehide", keepDrafts);

onPage(() => {
  for (const form of forms()) form.autocomplete = "off";
  /** @type {{drafts: Draft[], followsSave: boolean} | null} */
  const kept = JSON.parse(sessionStorage.getItem(storageKey()) ?? "null");
  sessionStorage.removeItem(storageKey());
  const [navigation] = performance.getEntriesByType("navigation");
  const isBack = navigation instanceof PerformanceNavigationTiming && navigation.type === "back_forward";
  // The user's own reload discards the drafts, which is the way out of an outdated form.
  if (kept && (kept.followsSave || isBack)) kept.drafts.forEach((draft) => restore(draft, kept.followsSave));
});
