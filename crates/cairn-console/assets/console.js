// Adds behaviour to the server's pages through these attributes:
//
// data-open, data-close  a button opens the dialog with this ID, or closes its own
// data-pick              a button opens the file input with this ID
// data-copy              a button copies the text of its box
// data-confirm           a submit button asks this question first; {prefix} describes the form's prefix and counts its objects
// data-renew             changing this field submits its form again, if it shows a result
// data-final             a result replaces its form, and closing its dialog reloads the page
// data-region, data-live a part of the page can be refreshed, or is refreshed regularly

import { PROOF, RequestError, confirmed, fieldsOf, find, messageOf, notify, onPage, openPage, post, refresh } from "./page.js";
import { keepDrafts } from "./drafts.js";
import "./bulk.js";
import "./listing.js";
import "./upload.js";

const REFRESH_MS = 3000;

/** @param {HTMLFormElement} form @param {HTMLElement | null} button @returns {Promise<void>} */
async function submit(form, button) {
  if (form.ariaBusy) return;
  const fields = fieldsOf(form);
  const submitted = String(fields);
  const url = button?.getAttribute("formaction") ?? form.action;
  const result = form.querySelector(".result");
  form.ariaBusy = "true";
  try {
    if (button?.dataset.confirm && !(await confirmed(button.textContent?.trim() ?? "", await question(button, fields)))) return;
    result?.replaceChildren();
    const reply = await post(url, fields);
    if (reply.html && result) show(form, result, reply.html);
    else leave(form, reply);
  } catch (error) {
    const notice = notify(messageOf(error), "bad", result);
    if (error instanceof RequestError && error.status === 401) {
      // A new tab keeps what the user has typed here.
      const href = document.body.dataset.realm === "admin" ? "/admin/sign-in" : "/sign-in";
      notice.append(" ", Object.assign(document.createElement("a"), { href, target: "_blank", textContent: "Sign in" }));
    }
  } finally {
    form.ariaBusy = null;
  }
  if (form.querySelector("[data-renew]") && String(fieldsOf(form)) !== submitted) submit(form, null);
}

/** A button's question. It corrects the prefix in `fields`. @param {HTMLElement} button @param {URLSearchParams} fields @returns {Promise<string>} */
async function question(button, fields) {
  const text = button.dataset.confirm ?? "";
  if (!fields.has("prefix") || !text.includes("{prefix}")) return text;
  const { prefix = "", scope = "", matches } = await post(`${find("#bucket", HTMLElement).dataset.url}/prefix`, fields);
  fields.set("prefix", prefix);
  fields.set("confirmed", "on");
  return `${text.replace("{prefix}", () => scope)} ${matches}`;
}

/** @param {HTMLFormElement} form @param {Element} result @param {string} html @returns {void} */
function show(form, result, html) {
  result.innerHTML = html;
  form.querySelector(":scope > .buttons > [data-close]")?.replaceChildren("Close");
  if (result.querySelector("[data-final]")) {
    form.dataset.saved = "";
    form.replaceChildren(result);
    form.closest("dialog")?.addEventListener("close", () => location.reload());
  }
  result.querySelector("button")?.focus();
}

/** Opens the page after a change. @param {HTMLFormElement} form @param {import("./page.js").Reply} reply @returns {void} */
function leave(form, reply) {
  form.dataset.saved = "";
  keepDrafts();
  let target = new URL(reply.location ?? location.href, location.href);
  if (reply.proof) {
    localStorage.setItem(PROOF, reply.proof);
    const next = new URLSearchParams(location.search).get("next");
    // After the origin, a path cannot name another host.
    if (next?.startsWith("/")) target = new URL(location.origin + next);
  }
  openPage(target.href, reply.message);
}

/** @param {HTMLElement} button @returns {Promise<void>} */
async function copy(button) {
  const text = find("pre", HTMLElement, button.closest(".copyable") ?? document);
  getSelection()?.selectAllChildren(text);
  button.textContent = await navigator.clipboard.writeText(text.textContent ?? "").then(() => "Copied", () => "Selected");
  setTimeout(() => (button.textContent = "Copy"), 2000);
}

/** Signs in with the one-time link in the URL's fragment. @returns {void} */
function redeemLink() {
  const form = document.querySelector("#link");
  if (!(form instanceof HTMLFormElement) || !location.hash.includes(".")) return;
  find("input", HTMLInputElement, form).value = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  submit(form, null);
}

/** It never ends, because a live page can be loaded into this document later. @returns {Promise<void>} */
async function keepCurrent() {
  for (;;) {
    await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
    if (document.hidden || !document.querySelector("[data-live]")) continue;
    const isCurrent = await refresh();
    document.querySelector("#stale")?.toggleAttribute("hidden", isCurrent);
  }
}

/** On a phone, the tabs are one row that scrolls. @returns {void} */
function showCurrentTab() {
  const tab = document.querySelector(".tabs [aria-current]");
  if (tab instanceof HTMLElement) tab.parentElement?.scrollTo(tab.offsetLeft + tab.offsetWidth / 2 - innerWidth / 2, 0);
}

document.addEventListener("submit", (event) => {
  if (!(event.target instanceof HTMLFormElement) || event.target.method !== "post") return;
  event.preventDefault();
  submit(event.target, event.submitter);
});

document.addEventListener("click", ({ target }) => {
  const control = target instanceof Element && target.closest("button, input");
  if (!(control instanceof HTMLElement)) return;
  const data = control.dataset;
  if (data.open) find(`#${data.open}`, HTMLDialogElement).showModal();
  if (data.pick) find(`#${data.pick}`, HTMLInputElement).click();
  if ("close" in data) control.closest("dialog")?.close();
  if (control.ariaExpanded) control.ariaExpanded = String(control.ariaExpanded === "false");
  if ("copy" in data) copy(control);
});

// A preview describes the values that its form had.
document.addEventListener("input", ({ target }) => {
  const form = target instanceof Element && target.closest("form:has([formaction*='/preview'])");
  if (form) form.querySelector(".result")?.replaceChildren();
});

document.addEventListener("change", ({ target }) => {
  const form = target instanceof Element && target.closest("[data-renew]")?.closest("form");
  if (form && form.querySelector(".result > *")) submit(form, null);
});

onPage(() => {
  document.querySelector(".menu")?.setAttribute("aria-expanded", "false");
  showCurrentTab();
  const message = sessionStorage.getItem("message");
  sessionStorage.removeItem("message");
  if (message) notify(message, "good");
  // The server sends the form of one rule. Neither saving nor a reload may open it again.
  const editor = new URLSearchParams(location.search).has("edit") && document.querySelector("#edit");
  if (!(editor instanceof HTMLDialogElement)) return;
  history.replaceState(history.state, "", location.pathname);
  editor.showModal();
});
addEventListener("resize", showCurrentTab);
addEventListener("hashchange", redeemLink);
redeemLink();
keepCurrent();
