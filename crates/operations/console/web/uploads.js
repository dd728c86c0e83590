// The upload queue and its tray, which stay while the user moves between pages.

import { ApiError, hasCode } from "./api.js";
import { button, fill, h, mono } from "./dom.js";
import { bytes, duration, number, plural } from "./format.js";
import { discard, PARALLEL, transfer } from "./transfer.js";

const ROWS_MAX = 50;
const LABELS = {
  active: "",
  failed: "Failed",
  exists: "Already exists",
  queued: "Waiting",
  done: "Done",
  canceled: "Canceled",
};

/** @type {Upload[]} */
let uploads = [];
/** No upload before this index is queued. */
let cursor = 0;
let running = 0;
let timer = 0;
/**
 * Recent readings of the time and the bytes sent, for the speed.
 * @type {[number, number][]}
 */
let readings = [];

const title = h("h2", { "aria-live": "polite" });
const detail = h("p", { class: "muted" });
const bar = h("progress", { "aria-label": "Upload progress" });
const rows = h("ul", { tabindex: 0, "aria-label": "Files" });
const replace = button("Replace existing", () => requeue("exists"));
const retry = button("Retry failed", () => requeue("failed"));
const close = button("", dismiss);
const actions = h("div", { class: "actions" }, replace, retry, close);
const tray = h(
  "aside",
  { class: "tray", "aria-label": "Uploads" },
  title,
  detail,
  bar,
  rows,
  actions,
);

/**
 * Queues files by their paths below `prefix`.
 * @param {string} bucket @param {string} prefix @param {[string, File][]} files
 */
export function enqueue(bucket, prefix, files) {
  if (!files.length) return;
  const pending = uploads.filter(
    (upload) => upload.state === "queued" || upload.state === "active",
  );
  /** @param {{key: string, file: File}} upload */
  const identify = ({ key, file }) => `${file.size} ${file.lastModified} ${key}`;
  const taken = new Set(pending.filter((upload) => upload.bucket === bucket).map(identify));
  for (const [path, file] of files) {
    const key = prefix + path;
    const controller = new AbortController();
    if (!taken.has(identify({ key, file })))
      uploads.push({
        file,
        bucket,
        key,
        state: "queued",
        sent: 0,
        note: "",
        replaces: false,
        controller,
      });
  }
  if (!tray.isConnected) document.body.append(tray);
  start();
}

/**
 * The files of a drop, with those in its directories.
 * @param {DataTransfer} dropped
 */
export async function droppedFiles(dropped) {
  /** @type {[string, File][]} */
  const files = [];
  /** @param {FileSystemEntry} entry */
  async function visit(entry) {
    if (entry.isFile) {
      const file = await new Promise((...settle) =>
        /** @type {FileSystemFileEntry} */ (entry).file(...settle),
      );
      files.push([entry.fullPath.slice(1), file]);
      return;
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    // Each call returns at most 100 entries.
    for (;;) {
      const batch = await new Promise((...settle) => reader.readEntries(...settle));
      if (!batch.length) return;
      for (const child of batch) await visit(child);
    }
  }
  // The items are gone after the first await.
  const entries = [...dropped.items].map((item) => item.webkitGetAsEntry());
  for (const entry of entries) if (entry) await visit(entry);
  return files;
}

function start() {
  for (; running < PARALLEL && cursor < uploads.length; cursor++) {
    if (uploads[cursor].state === "queued") run(uploads[cursor]);
  }
  timer ||= setInterval(draw, 250);
}

/** @param {Upload} upload */
async function run(upload) {
  running++;
  Object.assign(upload, { state: "active", sent: 0, note: "", controller: new AbortController() });
  try {
    await transfer(upload);
    Object.assign(upload, { state: "done", sent: upload.file.size });
  } catch (error) {
    if (upload.state === "canceled") discard(upload);
    else if (hasCode(error, /^PreconditionFailed$/)) upload.state = "exists";
    else upload.state = "failed";
    const reason = error instanceof ApiError ? `${error.code}: ${error.message}` : String(error);
    upload.note = upload.state === "failed" ? reason : "";
  }
  running--;
  start();
  if (!running) dispatchEvent(new Event("uploaded"));
}

/** @param {Upload["state"]} state */
function requeue(state) {
  for (const upload of uploads.filter((upload) => upload.state === state)) {
    Object.assign(upload, {
      state: "queued",
      sent: 0,
      replaces: upload.replaces || state === "exists",
    });
  }
  cursor = 0;
  start();
}

/** Cancels what is unfinished, and closes the tray. A failed upload can still be resumed later. */
function dismiss() {
  for (const upload of uploads) {
    if (upload.state === "exists") discard(upload);
    upload.state = "canceled";
    upload.controller.abort();
  }
  uploads = [];
  cursor = 0;
  tray.remove();
}

function draw() {
  /** @type {Record<string, Upload[]>} */
  const byState = Object.fromEntries(Object.keys(LABELS).map((state) => [state, []]));
  let total = 0;
  let sent = 0;
  for (const upload of uploads) {
    byState[upload.state].push(upload);
    total += upload.file.size;
    sent += upload.sent;
  }
  readings = [...readings.slice(-20), [performance.now() / 1000, sent]];
  const speed = (sent - readings[0][1]) / (performance.now() / 1000 - readings[0][0]);
  const done = byState.done.length;
  const files = plural(uploads.length, "file");
  const outcome = done < uploads.length ? `${number(done)} of ${files}` : files;
  const heading = running ? `Uploading ${files}` : `Uploaded ${outcome}`;
  if (title.textContent !== heading) fill(title, heading);
  const pace =
    running &&
    speed > 0 &&
    ` · ${bytes(speed)}/s · ${duration(Math.max(1, (total - sent) / speed))} left`;
  fill(detail, `${bytes(sent)} of ${bytes(total)}`, pace || "");
  bar.value = total ? sent / total : done / (uploads.length || 1);
  fill(
    rows,
    Object.values(byState)
      .flatMap((group) => group.slice(0, ROWS_MAX))
      .slice(0, ROWS_MAX)
      .map(drawRow),
  );
  replace.hidden = !byState.exists.length;
  retry.hidden = !byState.failed.length;
  close.textContent = running ? "Cancel uploads" : "Close";
  if (running) return;
  clearInterval(timer);
  timer = 0;
  readings = [];
}

/** @param {Upload} upload */
function drawRow({ key, state, sent, file, note }) {
  const label = LABELS[state] || `${Math.floor((100 * sent) / (file.size || 1))}%`;
  return h("li", { class: state }, mono(key), h("span", {}, label), note && h("small", {}, note));
}

addEventListener("signout", dismiss);
addEventListener("beforeunload", (event) => {
  if (running && !document.forms.namedItem("download")) event.preventDefault();
});
