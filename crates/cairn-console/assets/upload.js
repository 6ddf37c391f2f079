// Uploads chosen or dropped files and folders. A large file goes in parts, and cancelling it aborts its multipart upload.
// The queue and its panel stay while the user opens other pages, until each failed file is retried or dismissed.

import { RequestError, confirmed, escaped, find, messageOf, notify, post, refresh, residence } from "./page.js";

const PART_BYTES = 8 * 1024 * 1024;
const PARTS_MAX = 10_000;
// A browser opens six connections to a host. Their product leaves two for other requests.
const FILES_AT_ONCE = 2;
const PARTS_AT_ONCE = 2;
const ATTEMPTS = 4;
/** How much of a file decides whether it is UTF-8 text. */
const SAMPLE_BYTES = 1024 * 1024;

/** @typedef {{file: File, path: string}} Source */
/** @typedef {Source & {page: DOMStringMap, mayReplace: () => Promise<boolean>, mayBeStored?: boolean}} Job
 *   `page` is the data of the folder's page. `mayBeStored` is set once a write of the object has had an unknown outcome. */
/** @typedef {(step: string, fields?: Record<string, string>, body?: Blob | URLSearchParams,
 *   options?: Parameters<typeof post>[2]) => ReturnType<typeof post>} Send Sends a request about one file. */

/** @param {unknown} error @returns {boolean} */
function isTransient(error) {
  return error instanceof RequestError && (error.status === 0 || error.status >= 500);
}

/**
 * Repeats a request after a server error or a lost connection.
 * @template T
 * @param {AbortSignal} signal @param {() => Promise<T>} send
 * @returns {Promise<T>}
 */
async function withRetries(signal, send) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await send();
    } catch (error) {
      if (!isTransient(error) || signal.aborted || attempt === ATTEMPTS) throw error;
      await new Promise((resolve) => setTimeout(resolve, 500 * 2 ** attempt));
    }
  }
}

/** Without a charset, browsers show UTF-8 text in a legacy encoding. @param {File} file @returns {Promise<string>} */
async function typeOf(file) {
  if (file.type ? !file.type.startsWith("text/") : file.size === 0) return file.type;
  const sample = await file.slice(0, SAMPLE_BYTES).arrayBuffer();
  try {
    const text = new TextDecoder("utf-8", { fatal: true }).decode(sample, { stream: file.size > SAMPLE_BYTES });
    return text.includes("\0") ? file.type : `${file.type || "text/plain"}; charset=utf-8`;
  } catch {
    return file.type;
  }
}

/**
 * @param {File} file @param {Send} send @param {AbortSignal} signal @param {(bytes: number) => void} progress
 * @returns {Promise<unknown>}
 */
async function transfer(file, send, signal, progress) {
  const type = await typeOf(file);
  if (file.size <= PART_BYTES) return withRetries(signal, () => send("", { type }, file, { signal, progress }));
  const size = Math.max(PART_BYTES, Math.ceil(file.size / PARTS_MAX));
  const sent = Array.from({ length: Math.ceil(file.size / size) }, () => 0);
  const etags = sent.map(() => "");
  const { upload = "" } = await withRetries(signal, () => send("/start", { type }));
  const indexes = sent.keys();
  const sendParts = async () => {
    for (const index of indexes) {
      const onProgress = (/** @type {number} */ bytes) => {
        sent[index] = bytes;
        progress(sent.reduce((sum, part) => sum + part));
      };
      const part = { upload, part: String(index + 1) };
      const data = file.slice(index * size, (index + 1) * size);
      etags[index] = (await withRetries(signal, () => send("", part, data, { signal, progress: onProgress }))).etag ?? "";
    }
  };
  try {
    await Promise.all(Array.from({ length: PARTS_AT_ONCE }, sendParts));
    return await withRetries(signal, () => send("/complete", { upload }, new URLSearchParams({ etags: etags.join() })));
  } catch (error) {
    await send("/abort", { upload }).catch(() => notify(`Parts of ${file.name} may remain as an incomplete upload.`, "bad"));
    throw error;
  }
}

/**
 * Whether the object has exactly the file's bytes. False if the session may not read it.
 * @param {File} file @param {string} key @param {DOMStringMap} page @param {AbortSignal} signal
 * @returns {Promise<boolean>}
 */
async function hasContentOf(file, key, page, signal) {
  const query = new URLSearchParams({ key, "page_identity": page.identity ?? "" });
  const response = await fetch(`${page.contentUrl}?${query}`, { signal });
  if (response.status === 403) return false;
  if (!response.ok || !response.body) throw new RequestError("Cannot check whether the file was stored.", response.status);
  const reader = response.body.getReader();
  for (let offset = 0; ; ) {
    const { value: stored } = await reader.read();
    if (!stored) return offset === file.size;
    const own = new Uint8Array(await file.slice(offset, offset + stored.length).arrayBuffer());
    if (stored.some((byte, index) => byte !== own[index])) return reader.cancel().then(() => false);
    offset += stored.length;
  }
}

/** @param {FileSystemEntry} entry @returns {AsyncGenerator<Source>} */
async function* walk(entry) {
  if (entry.isFile) {
    const file = await new Promise((resolve, reject) => /** @type {FileSystemFileEntry} */ (entry).file(resolve, reject));
    yield { file, path: entry.fullPath.slice(1) };
    return;
  }
  const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
  // Each call returns only some of the entries.
  for (;;) {
    /** @type {FileSystemEntry[]} */
    const batch = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
    if (batch.length === 0) return;
    for (const child of batch) yield* walk(child);
  }
}

/** The queue, and the panel that shows its running and failed uploads. */
class Uploads {
  /** @type {Job[]} */
  waiting = [];
  /** @type {Set<AbortController>} */
  running = new Set();
  /** @type {Map<Job, HTMLElement>} The failed files, with their rows. */
  failed = new Map();
  counts = { uploaded: 0, skipped: 0, cancelled: 0 };

  /** @param {HTMLElement} panel */
  constructor(panel) {
    this.panel = panel;
    this.cancelAll = find("button", HTMLElement, panel);
    this.dismiss = find("[data-dismiss]", HTMLElement, panel);
    this.retry = find("[data-retry]", HTMLElement, panel);
    this.signIn = find("[data-sign-in]", HTMLElement, panel);
    this.retry.onclick = () => {
      for (const [job, row] of this.failed) {
        row.remove();
        this.waiting.push(job);
      }
      this.failed.clear();
      this.signIn.hidden = true;
      this.advance();
    };
    this.dismiss.onclick = () => {
      find("ul", HTMLElement, panel).replaceChildren();
      panel.hidden = this.signIn.hidden = true;
      residence.isNeeded = false;
      uploads = undefined;
    };
    this.cancelAll.onclick = () => {
      this.counts.cancelled += this.waiting.splice(0).length;
      this.running.forEach((controller) => controller.abort());
    };
  }

  /** @param {Source[]} sources @param {DOMStringMap} page @returns {void} */
  add(sources, page) {
    /** @type {Promise<boolean> | undefined} */
    let answer;
    for (const source of sources) {
      const question = `${source.path} exists, and this bucket keeps no versions. Replace all existing files of this upload? ` +
        "If you cancel, they are skipped.";
      this.waiting.push({ ...source, page, mayReplace: () => (answer ??= confirmed("Replace", question)) });
    }
    this.advance();
  }

  /** @returns {void} */
  advance() {
    for (const job of this.waiting.splice(0, FILES_AT_ONCE - this.running.size)) this.run(job);
    const counts = Object.entries({ ...this.counts, failed: this.failed.size, remaining: this.waiting.length + this.running.size });
    const summary = counts.filter(([, count]) => count > 0).map(([name, count]) => `${count} ${name}`);
    find("strong", HTMLElement, this.panel).textContent = `Files: ${summary.join(", ")}`;
    this.panel.hidden = false;
    this.cancelAll.hidden = this.running.size === 0;
    this.dismiss.hidden = this.running.size > 0;
    this.retry.hidden = this.failed.size === 0;
    residence.isNeeded = this.running.size > 0 || this.failed.size > 0;
    if (this.running.size === 0) refresh(true);
  }

  /** @param {Job} job @returns {Promise<void>} */
  async run(job) {
    const { file, path, page, mayReplace } = job;
    const controller = new AbortController();
    const { signal } = controller;
    this.running.add(controller);
    const row = find("li", HTMLElement, document.importNode(find("template", HTMLTemplateElement, this.panel).content, true));
    const [bar, state] = [find("progress", HTMLProgressElement, row), find("span", HTMLElement, row)];
    find("bdi", HTMLElement, row).textContent = bar.ariaLabel = escaped(path);
    find("button", HTMLElement, row).onclick = () => controller.abort();
    find("ul", HTMLElement, this.panel).append(row);
    const key = decodeURIComponent(page.prefix ?? "") + path;
    const progress = (/** @type {number} */ bytes) => {
      bar.value = bytes / (file.size || 1);
      state.textContent = `${Math.floor(bar.value * 100)}%`;
    };
    /** @param {boolean} replaces @returns {Promise<boolean>} False if the object exists and was not replaced. */
    const store = async (replaces) => {
      /** @type {Send} */
      const send = async (step, fields, body, options) => {
        const query = new URLSearchParams({ key, replace: replaces ? "on" : "", ...fields });
        try {
          return await post(`${page.url}${step}?${query}`, body, { ...options, page });
        } catch (error) {
          const writesObject = step === "/complete" || body === file;
          if (writesObject && isTransient(error)) job.mayBeStored = true;
          throw error;
        }
      };
      if (!replaces && (await withRetries(signal, () => send("/check"))).exists) return false;
      return transfer(file, send, signal, progress).then(() => true, (error) => error.status !== 412 && Promise.reject(error));
    };
    try {
      const isStored = (await store(page.versioning === "enabled")) ||
        (job.mayBeStored && (await hasContentOf(file, key, page, signal))) ||
        ((await mayReplace()) && (await store(true)));
      this.counts[isStored ? "uploaded" : "skipped"]++;
      row.remove();
    } catch (error) {
      if (signal.aborted) {
        this.counts.cancelled++;
        row.remove();
      } else {
        this.failed.set(job, row);
        notify(`${path}: ${messageOf(error)}`, "bad", row);
        if (error instanceof RequestError && error.status === 401) this.signIn.hidden = false;
      }
      controller.abort();
    }
    this.running.delete(controller);
    this.advance();
  }
}

/** @type {Uploads | undefined} */
let uploads;

/** Queues files for the folder of this page. @param {Source[] | Promise<Source[]>} pending @returns {Promise<void>} */
async function upload(pending) {
  const page = { ...document.body.dataset, ...find("#upload-target", HTMLElement).dataset };
  try {
    const sources = await pending;
    if (sources.length > 0) (uploads ??= new Uploads(find("#uploads", HTMLElement))).add(sources, page);
    else notify("There are no files to upload.", "info");
  } catch (error) {
    notify(`Cannot read the files: ${messageOf(error)}`, "bad");
  }
}

/** @param {FileSystemEntry[]} entries @returns {Promise<Source[]>} */
async function filesOf(entries) {
  const sources = [];
  for (const entry of entries) for await (const source of walk(entry)) sources.push(source);
  return sources;
}

addEventListener("change", ({ target }) => {
  if (!(target instanceof HTMLInputElement) || !target.closest("#upload-target")) return;
  upload([...(target.files ?? [])].map((file) => ({ file, path: file.webkitRelativePath || file.name })));
  target.value = "";
});

for (const type of /** @type {const} */ (["dragover", "dragleave", "drop"])) {
  addEventListener(type, (event) => {
    if (!event.dataTransfer?.types.includes("Files") || !document.getElementById("upload-target")) return;
    event.preventDefault();
    document.body.classList.toggle("dragging", type === "dragover");
    // The items are readable only during the event.
    if (type === "drop") upload(filesOf([...event.dataTransfer.items].flatMap((item) => item.webkitGetAsEntry() ?? [])));
  });
}

addEventListener("beforeunload", (event) => {
  if (residence.isNeeded) event.preventDefault();
});
