// Copies and renames objects and folders. S3 has no rename, so each object is copied only if its
// new name is free, and then deleted only if it still has the content that was copied.

import { ApiError, hasCode, may, request } from "./api.js";
import { notify, openDialog, sentence } from "./dialogs.js";
import { exactValue, field, fill, h, input, mono, warning } from "./dom.js";
import { bytes, number, plural } from "./format.js";
import { COPY_BYTES_MAX, cannedAcl, copyObject, etagOf, head, parentOf, walk } from "./s3.js";
import { versioningOf } from "./versioning.js";

const OBJECTS_MAX = 10_000;
const FAILURES_SHOWN = 100;
const PARALLEL = 4;
const SUSPENDED = "Versioning is suspended, so an old version with the ID null is replaced.";

/**
 * @typedef {object} CopyJob Copies entries, with `to` in the place of `from` in their keys.
 * @property {string} bucket
 * @property {Entry[]} entries
 * @property {string} from
 * @property {string} toBucket
 * @property {string} to
 * @property {boolean} isRename
 */

/**
 * @param {string} bucket @param {Entry} entry
 * @param {(key?: string) => unknown} onChanged Gets the new key if everything was renamed.
 */
export function rename(bucket, entry, onChanged) {
  const name = keyInput(entry.key);
  const notes = h("div");
  renameWarnings(bucket, entry).then(
    (warnings) => fill(notes, warnings),
    () => {},
  );
  const hint = "The whole path. Change the folder to move it. Existing objects are never replaced.";
  const job = () => ({
    bucket,
    entries: [entry],
    from: entry.key,
    toBucket: bucket,
    to: newKey(entry, exactValue(name)),
    isRename: true,
  });
  openCopyDialog("Rename", [field("New name", name, hint), notes], job, onChanged);
  name.setSelectionRange(parentOf(entry.key.slice(0, -1)).length, entry.key.length);
}

/**
 * @param {string} bucket @param {string} prefix The folder that contains the entries.
 * @param {Entry[]} entries @param {() => unknown} [onChanged]
 */
export function copy(bucket, prefix, entries, onChanged) {
  const isOne = entries.length === 1;
  const from = isOne ? entries[0].key : prefix;
  const toBucket = input({ value: bucket, required: true, pattern: "[^\\/]+" });
  const name = keyInput(from);
  name.required = isOne;
  const notes = h("div");
  const warn = () =>
    versioningOf(toBucket.value.trim()).then(
      (versioning) => fill(notes, versioning === "Suspended" && warning(SUSPENDED)),
      () => {},
    );
  toBucket.addEventListener("change", warn);
  warn();
  const job = () => ({
    bucket,
    entries,
    from,
    toBucket: toBucket.value.trim(),
    to: newKey(isOne ? entries[0] : { key: prefix }, exactValue(name)),
    isRename: false,
  });
  const hint = "The whole path. Existing objects are never replaced. Copies get a private ACL.";
  const content = [
    h("p", {}, isOne ? mono(`${bucket}/${from}`) : plural(entries.length, "selected item")),
    field("To bucket", toBucket),
    field(isOne ? "New name" : "To folder", name, hint),
    notes,
  ];
  openCopyDialog("Copy", content, job, () => onChanged?.());
}

/** @param {string} value */
const keyInput = (value) => input({ value, required: true, autofocus: true, class: "mono" });

/**
 * A folder's key ends with a slash, and an object that is given a folder keeps its name.
 * @param {Entry} entry @param {string} typed
 */
function newKey({ key, size }, typed) {
  const unusual = /^\/|(^|\/)\.\.?(\/|$)/;
  if (unusual.test(typed) && !unusual.test(key))
    throw new Error("Write the path from the top of the bucket, without a leading /, . or ..");
  if (size === undefined) return typed.replace(/[^/]$/, "$&/");
  return typed.endsWith("/") ? typed + key.slice(parentOf(key).length) : typed;
}

/** @param {string} bucket @param {Entry} entry */
async function renameWarnings(bucket, { key, size }) {
  const [versioning, allowed] = await Promise.all([
    versioningOf(bucket),
    may({ acl: ["s3:GetObjectAcl", `${bucket}/${key}${size === undefined ? "*" : ""}`] }),
  ]);
  return [
    versioning === "Enabled" &&
      warning("Versions, with their retention and legal holds, stay under the old name."),
    versioning === "Suspended" && warning(SUSPENDED),
    !allowed.acl && h("small", {}, "You may not read ACLs, so a public ACL becomes private."),
  ];
}

/**
 * @param {string} title @param {Content} content @param {() => CopyJob} readJob
 * @param {(key?: string) => unknown} onChanged
 */
function openCopyDialog(title, content, readJob, onChanged) {
  const closed = new AbortController();
  const report = h("div", { role: "status" });
  /** @type {Promise<string> | undefined} */
  let running;
  function submit() {
    const job = readJob();
    running = run(job, report, closed.signal).then(() => job.to);
    return running;
  }
  const { dialog } = openDialog(title, [content, report].flat(), { label: title, submit });
  dialog.addEventListener("close", () => {
    closed.abort();
    running?.then(onChanged, () => onChanged());
  });
}

/**
 * Lists everything first, so that no copy is taken for a source.
 * @param {CopyJob} job @param {AbortSignal} signal
 */
async function sourceKeys({ bucket, entries, from, toBucket, to }, signal) {
  if (bucket === toBucket && from === to) throw new Error("Enter a different name");
  const objects = entries.filter(({ size }) => size !== undefined);
  for (const { key } of entries.filter(({ size }) => size === undefined)) {
    if (bucket === toBucket && to.startsWith(key))
      throw new Error("A folder cannot be put inside itself");
    for await (const page of walk(bucket, key, signal)) {
      if (objects.push(...page) > OBJECTS_MAX)
        throw new Error(`The limit is ${plural(OBJECTS_MAX, "object")}. Use mc cp or mc mv`);
    }
  }
  const large = objects.find(({ size = 0 }) => size > COPY_BYTES_MAX);
  if (large)
    throw new Error(`“${large.key}” is larger than ${bytes(COPY_BYTES_MAX)}. Use mc cp or mc mv`);
  if (!objects.length) throw new Error("The folder no longer exists");
  return objects.map(({ key }) => key);
}

/**
 * Throws unless every object was done. Closing the dialog stops it between objects.
 * @param {CopyJob} job @param {HTMLElement} report @param {AbortSignal} signal
 */
async function run(job, report, signal) {
  fill(report);
  const keys = await sourceKeys(job, signal);
  const waiting = keys.values();
  /** @type {{key: string, error: Error}[]} */
  const failures = [];
  let done = 0;
  let isStopped = false;
  const verb = job.isRename ? "Renamed" : "Copied";
  const progress = () => `${verb} ${number(done)} of ${plural(keys.length, "object")}`;
  async function work() {
    for (const key of waiting) {
      if (signal.aborted || isStopped) return;
      try {
        await copyOne(job, key);
        done++;
      } catch (error) {
        failures.push({ key, error: /** @type {Error} */ (error) });
        isStopped ||= affectsAll(error);
      }
      if (keys.length > 1) fill(report, progress());
    }
  }
  await Promise.all(Array.from({ length: PARALLEL }, work));
  if (done === keys.length) return notify(`${verb} ${plural(done, "object")}`);
  if (signal.aborted) notify(`Stopped. ${progress()}`);
  if (keys.length === 1 && failures.length) throw failures[0].error;
  const items = failures
    .slice(0, FAILURES_SHOWN)
    .map(({ key, error }) => h("li", {}, mono(key), ": ", sentence(error.message)));
  const more = failures.length - items.length;
  fill(report, h("ul", {}, items, more > 0 && h("li", {}, `and ${number(more)} more`)));
  throw new Error(`${progress()}. The others are still in their old place`);
}

/** @param {unknown} error */
const affectsAll = (error) =>
  error instanceof ApiError &&
  (!error.status || error.status >= 500 || error.code === "NoSuchBucket");

/** @param {CopyJob} job @param {string} key */
async function copyOne({ bucket, from, toBucket, to, isRename }, key) {
  const source = `/${bucket}/${key}`;
  const target = `/${toBucket}/${to}${key.slice(from.length)}`;
  const stored = await head(source);
  const etag = etagOf(stored);
  const acl = isRename && (await cannedAcl(source));
  const conditions = { "if-none-match": "*", "x-amz-copy-source-if-match": etag };
  try {
    await copyObject(source, target, stored, { ...conditions, ...(acl && { "x-amz-acl": acl }) });
  } catch (error) {
    if (!hasCode(error, /^PreconditionFailed$/)) throw error;
    if (etagOf(await head(source)) !== etag)
      throw new Error("The object changed while it was being copied. Try again");
    // Two folders merge, and need only one of their empty markers.
    const isMarker = key.endsWith("/") && stored.get("content-length") === "0";
    if (!isMarker) throw new Error(`“${target.slice(1)}” already exists, and was not replaced`);
  }
  if (!isRename) return;
  await request("DELETE", source, { headers: { "if-match": etag } }).catch((error) => {
    if (hasCode(error, /^NoSuchKey$/)) return;
    const cause = hasCode(error, /^PreconditionFailed$/) ? "it has changed since" : error.message;
    throw new Error(`The copy was made, but deleting the original failed: ${cause}`);
  });
}
