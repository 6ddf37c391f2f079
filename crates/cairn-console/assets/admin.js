// Adds behaviour to the administrators' pages through these attributes:
//
// data-navigate  a select opens another page as soon as it changes
// data-several   an input takes several names of its list, separated by commas
// data-download  a form downloads a file about a period; its fieldset is for the choice "dates"

import { find, onPage } from "./page.js";
import "./requests.js";

/** @param {HTMLSelectElement} select @returns {void} */
function navigate(select) {
  // Until the next page arrives, this one shows a choice that its forms do not have.
  document.querySelector("main")?.setAttribute("inert", "");
  select.form?.requestSubmit();
}

/** A browser replaces the whole text with a choice, so each choice starts with the earlier names. @param {Event} event @returns {void} */
function offerNextName({ target }) {
  if (!(target instanceof HTMLInputElement) || !("several" in target.dataset)) return;
  const earlier = /^.*[, ]/.exec(target.value)?.[0] ?? "";
  for (const option of target.list?.options ?? []) option.value = earlier + option.dataset.name;
}

/** @param {Element} form @returns {void} */
function setUpDownload(form) {
  const period = find("[name=period]", HTMLSelectElement, form);
  const showDates = () => (find("fieldset", HTMLFieldSetElement, form).disabled = period.value !== "dates");
  period.addEventListener("change", showDates);
  // Going back restores the choice without a change event.
  addEventListener("pageshow", showDates);
  showDates();
  // During an upload, page.js would load the file as a page.
  form.addEventListener("submit", (event) => event.stopPropagation());
}

document.addEventListener("focusin", offerNextName);
document.addEventListener("input", offerNextName);

onPage(() => {
  document.querySelectorAll("form[data-download]").forEach(setUpDownload);
  for (const select of document.querySelectorAll("select[data-navigate]")) {
    if (!(select instanceof HTMLSelectElement)) continue;
    select.addEventListener("change", () => navigate(select));
    // The user can be faster than this script.
    if (select.querySelector("[selected]") && !select.selectedOptions[0]?.defaultSelected) navigate(select);
  }
});

// The Back button must not restore the inert page.
addEventListener("pageshow", (event) => event.persisted && document.querySelector("main[inert]") && location.reload());
