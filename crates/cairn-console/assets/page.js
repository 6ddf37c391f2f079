// What the forms and the uploader share: requests, confirmations, messages, local times, and loading pages.

/**
 * The JSON response to a POST.
 * @typedef {object} Reply
 * @property {string} [error]
 * @property {string} [message] A confirmation for the next page.
 * @property {string} [location] The next page. Without it, this one is reloaded.
 * @property {string} [html] A result that the server has rendered.
 * @property {string} [proof] The second secret of a new session.
 * @property {string} [prefix] The prefix that the user meant.
 * @property {string} [scope] Its description.
 * @property {string} [matches] A sentence with the number of its objects.
 * @property {string} [upload]
 * @property {string} [etag]
 * @property {boolean} [exists]
 * @property {string[]} [choices] The names that a field offers.
 */

export const PROOF = `proof-${document.body.dataset.realm}`;

const ZONE = new Intl.DateTimeFormat(undefined, { timeZoneName: "short" });
/** Counts the pages that were requested for this document. Only the last one is shown. */
let loads = 0;

/** The characters of `cairn_config::escape::is_hidden`. */
const HIDDEN = /[\p{Cc}\u00ad\u061c\u180e\u200b\u200e\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb\u{e0000}-\u{e007f}]/gu;
/** @type {Record<string, string>} */
const SHORT_ESCAPES = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/** Shows hidden characters as escapes, as the server's pages do. @param {string} text @returns {string} */
export function escaped(text) {
  return text.replace(HIDDEN, (character) => SHORT_ESCAPES[character] ?? `\\u{${character.codePointAt(0)?.toString(16)}}`);
}

/** While `isNeeded` is set, other pages are loaded into this document, so that its scripts keep running. */
export const residence = { isNeeded: false };

export class RequestError extends Error {
  /**
   * @param {string} reason @param {number} status 0 if there was no response.
   * @param {boolean} [isOutcomeUnknown] Whether a change may have taken effect.
   */
  constructor(reason, status, isOutcomeUnknown = false) {
    super(isOutcomeUnknown ? `${reason} Check whether the change took effect.` : reason);
    /** The message for a request that changes nothing. */
    this.reason = reason;
    this.status = status;
  }
}

/**
 * Returns an element that the page must have.
 * @template {Element} T
 * @param {string} selector @param {new () => T} type @param {ParentNode} [parent]
 * @returns {T}
 */
export function find(selector, type, parent = document) {
  const element = parent.querySelector(selector);
  if (element instanceof type) return element;
  throw new Error(`The page has no ${selector}.`);
}

/** A form's fields. A local time becomes UTC. @param {HTMLFormElement} form @returns {URLSearchParams} */
export function fieldsOf(form) {
  const fields = new URLSearchParams([...new FormData(form)].map(([name, value]) => [name, String(value)]));
  for (const { name, type, value } of form.querySelectorAll("input")) {
    if (type === "datetime-local" && value) fields.set(name, new Date(value).toJSON() ?? value);
  }
  return fields;
}

/**
 * What a page has assumed, with the second secrets of its sessions. The gateway refuses a change if an assumption no longer holds.
 * The URL selects one session, and a bucket's page can use the other one too. A person has one session for both.
 * @param {string} url @param {DOMStringMap} page @returns {Record<string, string | null | undefined>}
 */
function assumptions(url, page) {
  const [realm, other] = /^\/admin(\/|$)/.test(new URL(url, location.href).pathname) ? ["admin", "key"] : ["key", "admin"];
  /** @param {string} name */
  const identityIn = (name) => (name === page.realm ? page.identity : page.otherIdentity);
  return {
    "proof": localStorage.getItem(`proof-${realm}`),
    "identity": identityIn(realm) || page.identity,
    "other-proof": identityIn(other) && localStorage.getItem(`proof-${other}`),
    "other-identity": identityIn(other),
    "versioning": page.versioning,
  };
}

/**
 * Sends a change. It uses XMLHttpRequest, because fetch reports no upload progress.
 * @param {string} url @param {Blob | URLSearchParams} [body]
 * @param {{signal?: AbortSignal, progress?: (bytes: number) => void, page?: DOMStringMap}} [options]
 *   `page` is the data of the page that has started the change.
 * @returns {Promise<Reply>}
 */
export function post(url, body, { signal, progress, page = document.body.dataset } = {}) {
  return new Promise((resolve, reject) => {
    signal?.throwIfAborted();
    const request = new XMLHttpRequest();
    const abort = () => request.abort();
    request.open("POST", url);
    request.responseType = "json";
    for (const [name, value] of Object.entries(assumptions(url, page))) request.setRequestHeader(`x-cairn-${name}`, value ?? "");
    request.upload.onprogress = (event) => progress?.(event.loaded);
    request.onloadend = () => {
      signal?.removeEventListener("abort", abort);
      const { status, response } = request;
      const cause = status ? `A proxy responded with status ${status}.` : "The gateway did not respond.";
      if (status === 200 && response) resolve(response);
      else reject(new RequestError(response?.error ?? cause, status, !response?.error));
    };
    signal?.addEventListener("abort", abort);
    request.send(body);
  });
}

/** @param {string} action @param {string} question @returns {Promise<boolean>} */
export function confirmed(action, question) {
  const dialog = find("#confirm", HTMLDialogElement);
  // One click must never confirm two questions.
  if (dialog.open) {
    return new Promise((resolve) => {
      dialog.addEventListener("close", () => setTimeout(() => resolve(confirmed(action, question))), { once: true });
    });
  }
  find("h2", HTMLElement, dialog).textContent = `${action}?`;
  find("p", HTMLElement, dialog).textContent = escaped(question);
  find("[value=yes]", HTMLElement, dialog).textContent = action;
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true }));
}

/** @param {string} text @param {"good" | "bad" | "info"} tone @param {Element | null} [place] @returns {HTMLElement} */
export function notify(text, tone, place) {
  const notice = Object.assign(document.createElement("p"), { className: `notice ${tone}`, textContent: escaped(text) });
  (place ?? find("#toast", HTMLElement)).replaceChildren(notice);
  if (tone === "good") setTimeout(() => notice.remove(), 5000);
  if (!place) notice.onclick = () => notice.remove();
  return notice;
}

/** @param {unknown} error @returns {string} */
export function messageOf(error) {
  return error instanceof Error ? error.message : String(error);
}

/** Rewrites the server's times, which are in UTC, for the browser's time zone. @param {ParentNode} root @returns {void} */
function localizeTimes(root) {
  for (const element of /** @type {NodeListOf<HTMLTimeElement>} */ (root.querySelectorAll("time:not([title])"))) {
    const time = new Date(element.dateTime);
    if (Number.isNaN(time.getTime())) continue;
    const local = new Date(time.getTime() - time.getTimezoneOffset() * 60_000).toISOString().replace("T", " ");
    const zone = ZONE.formatToParts(time).find((part) => part.type === "timeZoneName")?.value;
    element.title = element.textContent ?? "";
    element.textContent = `${local.slice(0, "seconds" in element.dataset ? 19 : 16)} ${zone}`;
  }
}

/** @param {string} url @returns {Promise<{response: Response, page: Document}>} */
async function fetchPage(url) {
  const response = await fetch(url, { signal: AbortSignal.timeout(20_000) });
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  localizeTimes(page);
  return { response, page };
}

/**
 * Replaces each `data-region` with its current state, and keeps its checked boxes.
 * @param {boolean} [isUrgent] Whether to replace a region that has the keyboard's focus too.
 * @returns {Promise<boolean>} Whether the gateway sent the page.
 */
export async function refresh(isUrgent = false) {
  const url = location.href;
  try {
    const { response, page } = await fetchPage(url);
    if (url !== location.href) return response.ok;
    // Leaving the document would drop the uploads that are running or have failed.
    if (residence.isNeeded && (response.redirected || page.body.dataset.identity !== document.body.dataset.identity)) return false;
    if (response.redirected) location.assign(response.url);
    if (response.ok && !response.redirected && page.body.dataset.identity !== document.body.dataset.identity) location.reload();
    for (const region of document.querySelectorAll("[data-region]")) {
      const current = page.getElementById(region.id);
      const isInUse = !isUrgent && (region.querySelector(":focus-visible") || document.querySelector("#confirm[open]"));
      if (current && !isInUse && !current.isEqualNode(region)) replaceRegion(region, current);
    }
    document.dispatchEvent(new Event("refresh"));
    return response.ok;
  } catch {
    return false;
  }
}

/** @param {Element} region @param {Element} current @returns {void} */
function replaceRegion(region, current) {
  const checked = new Set([...region.querySelectorAll("tbody :checked")].map((box) => box.outerHTML));
  const focused = region.querySelector(":focus")?.outerHTML;
  region.replaceWith(current);
  for (const control of current.querySelectorAll("a, button, input")) {
    if (control instanceof HTMLInputElement && checked.has(control.outerHTML)) control.checked = true;
    if (control instanceof HTMLElement && control.outerHTML === focused) control.focus();
  }
}

/** Runs `setUp` for this page, and for each one that is loaded into the document. @param {() => void} setUp @returns {void} */
export function onPage(setUp) {
  document.addEventListener("page", setUp);
  setUp();
}

/** Opens a page, or reloads this one. @param {string} url @param {string} [message] @returns {void} */
export function openPage(url, message) {
  if (message) sessionStorage.setItem("message", message);
  if (residence.isNeeded) loadInPlace(url);
  else if (url === location.href) location.reload();
  else location.assign(url);
}

/** Replaces the page, except for a visible element with `data-resident`. @param {string} url @returns {Promise<void>} */
async function loadInPlace(url) {
  const number = ++loads;
  const fetched = await fetchPage(url).catch(() => undefined);
  if (number !== loads) return;
  if (!fetched?.page.querySelector("main")) return void notify("The gateway did not send the page. Try again.", "bad");
  const { response, page } = fetched;
  if (page.body.dataset.identity !== document.body.dataset.identity) return location.assign(url);
  if (!history.state?.isInPlace) history.replaceState({ isInPlace: true }, "");
  if (response.url !== location.href) history.pushState({ isInPlace: true }, "", response.url);
  const main = find("main", HTMLElement, page);
  for (const resident of document.querySelectorAll("[data-resident]:not([hidden])")) {
    page.getElementById(resident.id)?.remove();
    main.append(resident);
  }
  find("main", HTMLElement).replaceWith(main);
  find("header nav", HTMLElement).replaceWith(find("header nav", HTMLElement, page));
  Object.assign(document.body.dataset, page.body.dataset);
  document.title = page.title;
  main.tabIndex = -1;
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
  document.dispatchEvent(new Event("page"));
}

addEventListener("click", (event) => {
  const link = event.target instanceof Element && event.target.closest("a[href]:not([download], [target], [href^='#'])");
  const opensTab = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;
  if (!residence.isNeeded || opensTab || !(link instanceof HTMLAnchorElement) || link.origin !== location.origin) return;
  event.preventDefault();
  loadInPlace(link.href);
});

// After a sign-in in another tab, the same link could name an object of another tenant.
addEventListener("click", ({ target }) => {
  const link = target instanceof Element && target.closest("a[download]");
  if (!(link instanceof HTMLAnchorElement) || link.protocol !== location.protocol || link.origin !== location.origin) return;
  if (link.search.includes("&page_identity=")) return;
  link.search += `&page_identity=${encodeURIComponent(document.body.dataset.identity ?? "")}`;
});

addEventListener("submit", (event) => {
  const form = event.target;
  if (!residence.isNeeded || event.defaultPrevented || !(form instanceof HTMLFormElement) || form.method !== "get") return;
  event.preventDefault();
  loadInPlace(new URL(`?${fieldsOf(form)}`, form.action).href);
});

addEventListener("popstate", ({ state }) => state?.isInPlace && loadInPlace(location.href));
new MutationObserver(() => localizeTimes(document)).observe(document.body, { childList: true, subtree: true });
localizeTimes(document);
