// The versions of one object: open, download, restore or delete each.

import { may, request } from "./api.js";
import { conflict, isSame } from "./conflicts.js";
import { errorBox, notify, openDialog } from "./dialogs.js";
import {
  badge,
  button,
  choice,
  fill,
  h,
  iconButton,
  input,
  mono,
  muted,
  refill,
  row,
  section,
  table,
  textButton,
} from "./dom.js";
import { bytes, date } from "./format.js";
import { copyWarnings, downloadObject } from "./object-actions.js";
import { BYPASS } from "./object-lock.js";
import { address, showPage } from "./router.js";
import { COPY_BYTES_MAX, copyInPlace, parentOf, walkVersions } from "./s3.js";

const PAGE_ROWS = 100;

/** @type {import("./dom.js").Column[]} */
const COLUMNS = [
  ["Modified", "grow"],
  ["Size", "end wide"],
  ["Actions", "end unnamed"],
];

/**
 * The section of an object's page; nothing if the key has no versions or they may not be listed.
 * @param {string} bucket @param {string} key @param {AbortSignal} signal
 * @param {string} [shown] The ID of the version that the page shows.
 */
export async function versionSection(bucket, key, signal, shown) {
  const resource = `${bucket}/${key}`;
  const allowed = await may({
    list: ["s3:ListBucketVersions", bucket, key],
    get: ["s3:GetObjectVersion", resource],
    put: ["s3:PutObject", resource],
    remove: ["s3:DeleteObjectVersion", resource],
    bypass: ["s3:BypassGovernanceRetention", resource],
  });
  if (!allowed.list) return undefined;
  /** @param {Version} version */
  function cells(version) {
    const { id, isLatest, isMarker, size, modified } = version;
    const isReadable = allowed.get && !isMarker;
    const href = address("object", { bucket, key, version: isLatest ? undefined : id });
    const time = date(modified, true);
    const name = [
      isReadable && id !== shown ? h("a", { href, class: "link" }, time) : time,
      isLatest && [" ", badge("good", "Current")],
      isMarker && [" ", badge("warn", "Delete marker")],
      !isLatest && id === shown && [" ", badge("idle", "Shown")],
      h("p", { class: "wide muted" }, mono(id)),
    ];
    const controls = [
      isReadable &&
        allowed.put &&
        !isLatest &&
        textButton("Restore", () => restore(bucket, version)),
      isReadable &&
        iconButton("Download version", () => downloadObject(bucket, key, id), "download"),
      allowed.remove &&
        iconButton("Delete version", () => remove(bucket, version, allowed.bypass), "trash"),
    ];
    return [name, !isMarker && muted(bytes(size)), h("div", { class: "actions" }, controls)];
  }
  const list = table(COLUMNS, []);
  const status = h("p", { class: "status" });
  const pages = walkVersions(bucket, key, signal, PAGE_ROWS);
  async function loadPage() {
    const { value: page } = await pages.next();
    if (!page) return;
    // The key itself sorts before all others that start with it.
    const own = page.versions.filter((version) => version.key === key);
    list.tBodies[0].append(...own.map((version) => row(COLUMNS, cells(version))));
    const hasMore = !page.isLast && own.length === page.versions.length;
    const showMore = () =>
      loadPage().catch((error) => fill(status, errorBox("Listing failed", error)));
    refill(status, hasMore && button("Show older versions", showMore));
  }
  await loadPage();
  return list.tBodies[0].rows.length ? section("Versions", null, list, status) : undefined;
}

/**
 * Shows an object's current version after a change, or its directory if nothing is left.
 * @param {string} bucket @param {string} key
 */
async function showCurrent(bucket, key) {
  const { value: page } = await walkVersions(bucket, key, new AbortController().signal, 1).next();
  const prefix = parentOf(key) || undefined;
  const exists = page?.versions[0]?.key === key;
  history.replaceState(
    null,
    "",
    exists ? address("object", { bucket, key }) : address("objects", { bucket, prefix }),
  );
  showPage();
}

/**
 * Throws if a write has taken over the version's ID, which happens only to the ID `null`.
 * @param {string} bucket @param {Version} shown
 */
async function requireSameVersion(bucket, shown) {
  if (shown.id !== "null") return;
  for await (const { versions } of walkVersions(bucket, shown.key, new AbortController().signal)) {
    if (versions.some((version) => isSame(version, shown))) return;
    if (versions.some((version) => version.key !== shown.key)) break;
  }
  throw conflict("This version");
}

/** @param {string} bucket @param {Version} version */
function restore(bucket, version) {
  const { key, id, size, modified } = version;
  if (size > COPY_BYTES_MAX) {
    const hint = `The console copies at most ${bytes(COPY_BYTES_MAX)}. Delete the newer versions, or run:`;
    const command = mono(`mc cp --version-id ${id} ALIAS/${bucket}/${key} ALIAS/${bucket}/${key}`);
    openDialog("Restore version", [h("p", {}, hint), h("p", {}, command)]);
    return;
  }
  const warnings = copyWarnings(bucket, key, id);
  async function submit() {
    await warnings.check();
    await requireSameVersion(bucket, version);
    await copyInPlace(`/${bucket}/${key}`, {}, id);
    notify("Restored the version");
    await showCurrent(bucket, key);
  }
  const effect = `A copy of the version of ${date(modified, true)} becomes the current version.`;
  openDialog("Restore version", [h("p", {}, effect), warnings.content], {
    label: "Restore",
    submit,
  });
}

/** @param {string} bucket @param {Version} version @param {boolean} mayBypass */
function remove(bucket, version, mayBypass) {
  const { key, id, isLatest, isMarker } = version;
  const path = `/${bucket}/${key}`;
  const query = { versionId: id };
  const bypass = input({ type: "checkbox" });
  const offer = h("div");
  /** @param {Response} stored */
  function offerBypass({ headers }) {
    if (headers.get("x-amz-object-lock-mode") === "GOVERNANCE")
      fill(offer, choice("Bypass its governance retention", bypass));
  }
  // If the version cannot be read, the deletion itself reports a lock.
  if (mayBypass && !isMarker) request("HEAD", path, { query }).then(offerBypass, () => {});
  async function submit() {
    await requireSameVersion(bucket, version);
    await request("DELETE", path, { query, headers: bypass.checked ? BYPASS : {} });
    notify(isMarker ? "Deleted the delete marker" : "Deleted the version");
    await showCurrent(bucket, key);
  }
  const warning = h(
    "p",
    {},
    isMarker ? "The delete marker " : "The version ",
    mono(id),
    " will be deleted permanently.",
    isLatest && " The next older version, if there is one, becomes current.",
  );
  openDialog("Delete version", [warning, offer], { label: "Delete", submit, isDangerous: true });
}
