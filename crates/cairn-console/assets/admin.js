// Opens another page as soon as a select with `data-navigate` changes.

import { onPage } from "./page.js";

/** @param {HTMLSelectElement} select @returns {void} */
function navigate(select) {
  // Until the next page arrives, this one shows a choice that its forms do not have.
  document.querySelector("main")?.setAttribute("inert", "");
  select.form?.requestSubmit();
}

onPage(() => {
  for (const select of document.querySelectorAll("select[data-navigate]")) {
    if (!(select instanceof HTMLSelectElement)) continue;
    select.addEventListener("change", () => navigate(select));
    // The user can be faster than this script.
    if (select.querySelector("[selected]") && !select.selectedOptions[0]?.defaultSelected) navigate(select);
  }
});

// The Back button must not restore the inert page.
addEventListener("pageshow", (event) => event.persisted && document.querySelector("main[inert]") && location.reload());
