// The deleted objects below a directory of a versioned bucket, and their restoration.

import { ApiError, may, request } from "../api.js";
import { errorBox, notify, openDialog } from "../dialogs.js";
import {
  button,
  emptyState,
  fill,
  h,
  heading,
  icon,
  input,
  mono,
  muted,
  row,
  table,
  visible,
} from "../dom.js";
import { bytes, date, number, plural } from "../format.js";
import { address, showPage } from "../router.js";
import { deleteObjects, walkVersions } from "../s3.js";

const ROWS_MAX = 1000;

/** DeleteObjects takes this many versions. */
const BATCH_MAX = 1000;

/**
 * @typedef {object} Deleted An object whose current version is a delete marker.
 * @property {Version[]} markers The delete markers above `newest`.
 * @property {Version} newest The newest version with content.
 */

/** @param {Page} page */
export default async function render({ main, params, signal }) {
  const bucket = params.get("bucket") ?? "";
  const prefix = params.get("prefix") ?? "";
  const allowed = await may({ restore: ["s3:DeleteObjectVersion", `${bucket}/${prefix}*`] });
  /** @type {{deleted: Deleted, box: HTMLInputElement}[]} */
  const items = [];
  const chosen = () => items.filter(({ box }) => box.checked).map(({ deleted }) => deleted);
  const restoreButton = button(
    "Restore",
    () => confirmRestore(bucket, chosen()),
    "undo",
    "primary",
  );
  function report() {
    restoreButton.disabled = chosen().length === 0;
  }
  function selectAll() {
    for (const { box } of items) box.checked = allBox.checked;
    report();
  }
  const allBox = input({ type: "checkbox", "aria-label": "Select all", onchange: selectAll });
  /** @type {import("../dom.js").Column[]} */
  const columns = [
    [allBox, "pick"],
    ["Name", "grow"],
    ["Size", "end"],
    ["Deleted", "end wide"],
  ];
  const list = table(columns, []);
  /** @param {Deleted} deleted */
  function add(deleted) {
    const { key, size } = deleted.newest;
    const name = key.slice(prefix.length) || key;
    const box = input({
      type: "checkbox",
      "aria-label": `Select ${visible(name)}`,
      onchange: report,
    });
    const link = h(
      "a",
      { class: "entry", href: address("object", { bucket, key }) },
      icon("file"),
      mono(name),
    );
    items.push({ deleted, box });
    list.tBodies[0].append(
      row(columns, [box, link, muted(bytes(size)), muted(date(deleted.markers[0].modified))]),
    );
  }
  const status = h("p", { class: "status", role: "status" });
  async function scan() {
    for await (const { found, scanned } of findDeleted(bucket, prefix, signal)) {
      found.slice(0, ROWS_MAX - items.length).forEach(add);
      fill(status, `Searching: ${number(items.length)} found in ${plural(scanned, "version")}`);
      if (items.length === ROWS_MAX) break;
    }
    const isCut = items.length === ROWS_MAX;
    fill(
      status,
      items.length > 0 && plural(items.length, "deleted object"),
      isCut && "; there may be more",
    );
    if (!items.length)
      list.replaceWith(emptyState("trash", "No deleted objects", "Nothing here can be restored."));
  }
  const back = h(
    "a",
    { href: address("objects", { bucket, prefix: prefix || undefined }) },
    visible(`${bucket}/${prefix}`.replace(/\/$/, "")),
  );
  report();
  fill(
    main,
    heading([back, muted(" / "), "Deleted objects"], allowed.restore && restoreButton),
    list,
    status,
  );
  await scan().catch((error) => signal.aborted || fill(status, errorBox("Listing failed", error)));
}

/**
 * The deleted objects that still have a version with content, a page of versions at a time.
 * @param {string} bucket @param {string} prefix @param {AbortSignal} signal
 */
async function* findDeleted(bucket, prefix, signal) {
  /** @type {Version[]} */
  let markers = [];
  let scanned = 0;
  for await (const { versions } of walkVersions(bucket, prefix, signal)) {
    /** @type {Deleted[]} */
    const found = [];
    for (const version of versions) {
      if (version.key !== markers[0]?.key) markers = [];
      if (!version.isMarker) {
        if (markers.length) found.push({ markers, newest: version });
        markers = [];
      } else if (version.isLatest || markers.length) markers.push(version);
    }
    scanned += versions.length;
    yield { found, scanned };
  }
}

/**
 * While versioning is suspended, an upload replaces the delete marker `null` and takes its ID.
 * @param {string} bucket @param {Version} marker
 */
async function isStillMarker(bucket, { key, id }) {
  if (id !== "null") return true;
  try {
    await request("HEAD", `/${bucket}/${key}`, { query: { versionId: id } });
    return false;
  } catch (error) {
    if (error instanceof ApiError && [404, 405].includes(error.status)) return error.status === 405;
    throw error;
  }
}

/** @param {string} bucket @param {Deleted[]} objects */
function confirmRestore(bucket, objects) {
  async function submit() {
    const markers = [];
    for (const marker of objects.flatMap((object) => object.markers))
      if (await isStillMarker(bucket, marker)) markers.push(marker);
    for (let at = 0; at < markers.length; at += BATCH_MAX)
      await deleteObjects(bucket, markers.slice(at, at + BATCH_MAX));
    notify(`Restored ${plural(objects.length, "object")}`);
    showPage();
  }
  const effect = h(
    "p",
    {},
    h("strong", {}, plural(objects.length, "object")),
    " will be restored to the last version, by removing the delete markers.",
  );
  openDialog("Restore", effect, { label: "Restore", submit });
}
