// Single sign-on. The secret of an attempt waits in localStorage, which no other port of the host can read or set.
//
// data-sso         a button starts a sign-in
// data-sso-tenant  a select signs in again, to the chosen tenant

import { messageOf, notify, post } from "./page.js";

const ATTEMPT = "sso-attempt";
const TENANT = "sso-tenant";

/** @typedef {import("./page.js").Reply & {attempt?: string, realms?: string[]}} Reply */

/** @param {unknown} error @returns {void} */
function fail(error) {
  notify(messageOf(error), "bad", document.querySelector("#sso-result"));
}

/** @param {string | null} next The path to open afterwards. @returns {Promise<void>} */
async function start(next) {
  /** @type {Reply} */
  const reply = await post("/sso/start");
  localStorage.setItem(ATTEMPT, JSON.stringify({ attempt: reply.attempt, next }));
  location.assign(reply.location ?? "/");
}

/** @returns {Promise<void>} */
async function finish() {
  const response = new URLSearchParams(location.search);
  history.replaceState(null, "", location.pathname);
  const { attempt = "", next = null } = JSON.parse(localStorage.getItem(ATTEMPT) ?? "{}");
  localStorage.removeItem(ATTEMPT);
  // The URL can come from any site, so it must not supply the attempt.
  const fields = new URLSearchParams({ attempt, tenant: localStorage.getItem(TENANT) ?? "" });
  for (const name of ["code", "state", "error", "error_description"]) fields.set(name, response.get(name) ?? "");
  /** @type {Reply} */
  const reply = await post("/sso/finish", fields);
  for (const realm of reply.realms ?? []) localStorage.setItem(`proof-${realm}`, reply.proof ?? "");
  // After the origin, a path cannot name another host.
  location.replace(location.origin + (next?.startsWith("/") ? next : reply.location));
}

document.querySelector("[data-sso]")?.addEventListener("click", () => {
  start(new URLSearchParams(location.search).get("next")).catch(fail);
});

document.querySelector("[data-sso-tenant]")?.addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLSelectElement)) return;
  localStorage.setItem(TENANT, target.value);
  // The page must keep naming the tenant that its forms act on.
  for (const option of target.options) option.selected = option.defaultSelected;
  start("/").catch(fail);
});

if (document.querySelector("#sso-callback")) finish().catch(fail);
