// What the list of objects and the page of one object share: path, download, share and delete.

import { call, encodeQuery, may, s3Endpoint, session } from "./api.js";
import { requireUnchanged } from "./conflicts.js";
import { copyable, errorBox, notify, openDialog } from "./dialogs.js";
import { field, fill, h, input, mono, muted, select, visible, warning } from "./dom.js";
import { bytes, date, plural } from "./format.js";
import { address } from "./router.js";
import { deleteObjects, walk } from "./s3.js";
import { versioningOf } from "./versioning.js";

/** Deleting more objects than this takes a typed confirmation. */
const UNCONFIRMED_MAX = 100;

/** @type {Record<string, string>} */
const DELETION = {
  Enabled: " will be deleted. The bucket keeps the versions, so you can restore them.",
  Unknown: " will be deleted, perhaps permanently: the versioning state could not be read.",
  Suspended: " will be deleted. Only versions written while versioning was enabled are kept.",
};

/** @param {string} bucket @param {string} key @param {Query} [more] */
export const objectUrl = (bucket, key, more) =>
  `api/object?${encodeQuery({ bucket, key, ...more })}`;

/**
 * Links to the bucket and to each directory of a key or prefix.
 * @param {string} bucket @param {string} path
 */
export function breadcrumbs(bucket, path) {
  const segments = [bucket, ...(path.match(/[^/]*\/|[^/]+$/g) ?? [])];
  return segments.map((segment, at) => {
    const name = h("bdi", {}, visible(segment.replace(/\/$/, "")) || "(empty)");
    const href = address("objects", {
      bucket,
      prefix: segments.slice(1, at + 1).join("") || undefined,
    });
    return at === segments.length - 1 ? [name] : [h("a", { href }, name), muted(" / ")];
  });
}

/** @param {string} bucket @param {string} key @param {string} [versionId] */
export function downloadObject(bucket, key, versionId) {
  h("a", { href: objectUrl(bucket, key, { versionId }), download: true }).click();
}

/**
 * Downloads one object as it is, or several as a zip file.
 * @param {string} bucket @param {string} prefix @param {Entry[]} entries
 */
export function download(bucket, prefix, entries) {
  if (entries.length === 1 && entries[0].size !== undefined) {
    downloadObject(bucket, entries[0].key);
    return;
  }
  const names = entries.map((entry) => [
    "name",
    encodeURIComponent(entry.key.slice(prefix.length)),
  ]);
  const fields = [
    ["csrf", session.csrf_token],
    ["bucket", bucket],
    ["prefix", encodeURIComponent(prefix)],
    ...names,
  ];
  const inputs = fields.map(([name, value]) => input({ type: "hidden", name, value }));
  const form = h("form", { id: "download", method: "post", action: "api/zip" }, inputs);
  document.body.append(form);
  form.submit();
  setTimeout(() => form.remove(), 1000);
}

/** @param {string} bucket @param {string} key */
export function share(bucket, key) {
  const life = select(
    [
      [3600, "1 hour"],
      [86_400, "1 day"],
      [604_800, "7 days"],
    ],
    86_400,
  );
  const result = h("div", { class: "stack" });
  const endpoint = s3Endpoint();
  async function createLink() {
    try {
      const link = await call("share", { bucket, key, endpoint, seconds: Number(life.value) });
      const note = `Anyone with this link can download the object until ${date(link.expires_at)}.`;
      const hint =
        !session.public_url && ` If they cannot reach ${endpoint}, set HOLDFAST_PUBLIC_URL.`;
      fill(result, copyable("Link", link.url), h("small", {}, note, hint));
    } catch (error) {
      fill(result, errorBox("Sharing failed", error));
    }
  }
  life.addEventListener("change", createLink);
  openDialog("Share", [h("p", {}, mono(`${bucket}/${key}`)), field("Valid for", life), result]);
  createLink();
}

/**
 * Warns of what copying an object onto its own key loses. `check` throws if that has changed.
 * @param {string} bucket @param {string} key @param {string} [versionId]
 */
export function copyWarnings(bucket, key, versionId) {
  const content = h("div");
  const action = versionId ? "s3:GetObjectVersionAcl" : "s3:GetObjectAcl";
  const loaded = Promise.all([versioningOf(bucket), may({ acl: [action, `${bucket}/${key}`] })]);
  const loss = "the copy permanently replaces the version with the ID null, if there is one.";
  loaded.then(
    ([versioning, allowed]) =>
      fill(
        content,
        versioning === "Suspended" && warning(`Versioning is suspended, so ${loss}`),
        versioning === "Unknown" && warning(`Unless versioning is enabled, ${loss}`),
        !allowed.acl &&
          warning("You may not read the object's ACL, so the copy gets a private one."),
      ),
    (error) => fill(content, errorBox("Reading the bucket's settings failed", error)),
  );
  async function check() {
    const [versioning] = await loaded;
    if (versioning === "Enabled")
      requireUnchanged("The bucket's versioning", versioning, await versioningOf(bucket));
  }
  return { content, check };
}

/**
 * Tells counted objects from those written later, without keeping every key. Listings have whole
 * seconds, so the keys of the newest second are kept.
 */
function createCensus() {
  let newest = "";
  const keys = new Set();
  /** @param {Entry} entry */
  function add({ key, modified = "" }) {
    if (modified < newest) return;
    if (modified > newest) keys.clear();
    newest = modified;
    keys.add(key);
  }
  /** @param {Entry} entry */
  const has = ({ key, modified = "" }) =>
    modified < newest || (modified === newest && keys.has(key));
  return { add, has };
}

/**
 * Counts what the entries contain, then deletes it after a confirmation.
 * @param {string} bucket @param {Entry[]} entries @param {() => unknown} onDeleted
 */
export function confirmDelete(bucket, entries, onDeleted) {
  const controller = new AbortController();
  const { signal } = controller;
  async function* batches() {
    yield entries.filter((entry) => entry.size !== undefined);
    for (const { key, size } of entries) if (size === undefined) yield* walk(bucket, key, signal);
  }
  const status = h("p", { role: "status" });
  const guard = h("div");
  let count = 0;
  let deleted = 0;
  let versioning = "";
  const census = createCensus();
  async function countObjects() {
    let size = 0;
    versioning = await versioningOf(bucket);
    for await (const batch of batches()) {
      count += batch.length;
      for (const entry of batch) {
        size += entry.size ?? 0;
        census.add(entry);
      }
      fill(status, `Counting: ${plural(count, "object")} so far`);
    }
    fill(
      status,
      h("strong", {}, `${plural(count, "object")} (${bytes(size)})`),
      DELETION[versioning] ?? " will be deleted permanently.",
    );
    if (count > UNCONFIRMED_MAX)
      fill(guard, field("Type delete to confirm", input({ required: true, pattern: "delete" })));
    confirm.disabled = false;
  }
  async function submit() {
    if (versioning !== "Unknown")
      requireUnchanged("The bucket's versioning", versioning, await versioningOf(bucket));
    let kept = 0;
    for await (const batch of batches()) {
      const counted = batch.filter(census.has);
      if (deleted + counted.length > count)
        throw new Error("More objects exist than were counted. Close this dialog and try again");
      await deleteObjects(bucket, counted);
      deleted += counted.length;
      kept += batch.length - counted.length;
      fill(status, `Deleted ${plural(deleted, "object")} of ${count}`);
    }
    const note = kept ? `, and kept ${plural(kept, "object")} written after the count` : "";
    notify(`Deleted ${plural(deleted, "object")}${note}`);
  }
  const shown = entries
    .slice(0, 5)
    .map(({ key, size }) =>
      h("li", {}, mono(`${bucket}/${key}`), size === undefined && muted(" and all below it")),
    );
  const names = h(
    "ul",
    {},
    shown,
    entries.length > 5 && h("li", {}, `and ${entries.length - 5} more`),
  );
  const { dialog, confirm } = openDialog("Delete", [names, status, guard], {
    label: "Delete",
    submit,
    isDangerous: true,
  });
  confirm.disabled = true;
  dialog.addEventListener("close", () => {
    controller.abort();
    if (deleted) onDeleted();
  });
  countObjects().catch((error) => fill(guard, errorBox("Counting failed", error)));
}
