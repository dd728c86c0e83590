// One object: its preview, properties, metadata, tags and versions.

import { hasCode, may } from "../api.js";
import { requireUnchanged } from "../conflicts.js";
import { copy, rename } from "../copy.js";
import { copyable, errorBox, openDialog, pairEditor } from "../dialogs.js";
import {
  badge,
  button,
  emptyState,
  facts,
  field,
  fill,
  h,
  heading,
  input,
  mono,
  muted,
  section,
  textButton,
  visible,
} from "../dom.js";
import { encryptionOf } from "../encryption.js";
import { bytes, date, number } from "../format.js";
import {
  breadcrumbs,
  confirmDelete,
  copyWarnings,
  downloadObject,
  share,
} from "../object-actions.js";
import { versionLockSection } from "../object-lock.js";
import { preview } from "../preview.js";
import { address, go, showPage } from "../router.js";
import { COPY_BYTES_MAX, copyInPlace, etagOf, head, parentOf } from "../s3.js";
import { pairList, tagSection } from "../tags.js";
import { versionSection } from "../versions.js";

const META = "x-amz-meta-";

/** @param {string | null} header The value of `x-amz-restore`. */
function describeRestore(header) {
  const until = header?.match(/expiry-date="(.+)"/)?.[1];
  return header && muted(until ? ` (restored until ${date(until)})` : " (being restored)");
}

/** @param {Page} page */
export default async function render({ main, params, signal }) {
  const bucket = params.get("bucket") ?? "";
  const key = params.get("key") ?? "";
  if (!key) throw new Error("The address has no key");
  const versionId = params.get("version") ?? undefined;
  const resource = `${bucket}/${key}`;
  const path = `/${resource}`;
  const title = breadcrumbs(bucket, key);
  fill(main, heading(title));
  const subject = versionId ? "ObjectVersion" : "Object";
  const [headers, allowed] = await Promise.all([
    head(path, versionId, signal).catch((error) => {
      if (hasCode(error, /^NoSuchKey$/)) return /** @type {Error} */ (error);
      throw error;
    }),
    may({
      put: ["s3:PutObject", resource],
      remove: ["s3:DeleteObject", resource],
      getTags: [`s3:Get${subject}Tagging`, resource],
      putTags: [`s3:Put${subject}Tagging`, resource],
    }),
  ]);
  if (headers instanceof Error) {
    const versions = await versionSection(bucket, key, signal);
    if (!versions) throw headers;
    const hint = "Restore a version, or delete the delete marker.";
    fill(main, heading(title), emptyState("trash", "This object is deleted", hint), versions);
    return;
  }
  const storedVersion = headers.get("x-amz-version-id");
  const size = Number(headers.get("content-length"));
  const type = headers.get("x-stored-content-type") ?? "";
  const entries = [{ key, size }];
  const prefix = parentOf(key);
  const modified = date(headers.get("last-modified") ?? "", true);
  /** @param {string} [newKey] */
  const onRenamed = (newKey) => (newKey ? go("object", { bucket, key: newKey }) : showPage());
  const top = heading(
    [...title, versionId && [" ", badge("warn", `Version of ${modified}`)]],
    versionId &&
      h("a", { class: "button", href: address("object", { bucket, key }) }, "Current version"),
    !versionId &&
      allowed.remove &&
      button(
        "Delete",
        () => confirmDelete(bucket, entries, () => go("objects", { bucket, prefix })),
        "trash",
      ),
    !versionId &&
      allowed.remove &&
      allowed.put &&
      button("Rename", () => rename(bucket, entries[0], onRenamed), "pencil"),
    !versionId && button("Copy", () => copy(bucket, prefix, entries), "copy"),
    !versionId && button("Share", () => share(bucket, key), "link"),
    button("Download", () => downloadObject(bucket, key, versionId), "download", "primary"),
  );
  const checksum = [...headers].find(([name]) => /^x-amz-checksum-(?!type)/.test(name));
  const encryption = encryptionOf(headers);
  const tier = headers.get("x-amz-storage-class");
  const properties = facts([
    ["Size", [bytes(size), size > 1023 && muted(` (${number(size)} bytes)`)]],
    ["Modified", modified],
    ["Type", visible(type)],
    ["ETag", mono(headers.get("etag")?.replace(/^W\/|"/g, "") ?? "")],
    storedVersion ? ["Version", mono(storedVersion)] : null,
    encryption ? ["Encryption", encryption] : null,
    tier ? ["Tier", [mono(tier), describeRestore(headers.get("x-amz-restore"))]] : null,
    checksum ? [checksum[0].slice(15).toUpperCase(), mono(checksum[1])] : null,
  ]);
  /** @type {Pair[]} */
  const metadata = [...headers]
    .filter(([name]) => name.startsWith(META))
    .map(([name, value]) => [name.slice(META.length), decodeHeader(value)]);
  const editMetadata =
    !versionId &&
    allowed.put &&
    size <= COPY_BYTES_MAX &&
    textButton("Edit metadata", () => changeMetadata(bucket, key, headers, metadata));
  const details = h(
    "div",
    {},
    section("Properties", null, properties, copyable("S3 URI", `s3:/${path}`)),
    section("Metadata", editMetadata, pairList(metadata)),
    storedVersion && (await versionLockSection(path, storedVersion)),
    allowed.getTags &&
      (await tagSection(path, allowed.putTags, versionId, () =>
        requireSameObject(path, headers, versionId),
      )),
  );
  const content = h("div", { class: "preview" });
  const versions = storedVersion && (await versionSection(bucket, key, signal, storedVersion));
  fill(main, top, h("div", { class: "split" }, h("div", {}, content, versions), details));
  await preview({ bucket, key, versionId, size, type, signal }).then(
    (nodes) => fill(content, nodes),
    (error) => fill(content, errorBox("The preview failed", error)),
  );
}

/**
 * Header values reach scripts as one character per byte, or in RFC 2047's encoding.
 * @param {string} value
 */
function decodeHeader(value) {
  const raw = value.replace(/=\?UTF-8\?B\?((?:[\w+/]{4})*[\w+/=]{4})\?=\s*/gi, (_, base64) =>
    atob(base64),
  );
  return new TextDecoder().decode(Uint8Array.from(raw, (char) => char.charCodeAt(0)));
}

/** @param {string} value */
const encodeHeader = (value) => String.fromCharCode(...new TextEncoder().encode(value));

/**
 * Throws if the object was rewritten. A change of metadata alone keeps the ETag.
 * @param {string} path @param {Headers} shown @param {string} [versionId]
 */
async function requireSameObject(path, shown, versionId) {
  const names = /^(etag$|last-modified$|x-stored-|x-amz-(meta-|version-id$))/;
  const identify = (/** @type {Headers} */ headers) =>
    [...headers].filter(([name]) => names.test(name));
  requireUnchanged("This object", identify(shown), identify(await head(path, versionId)));
}

/** @param {string} bucket @param {string} key @param {Headers} stored @param {Pair[]} metadata */
function changeMetadata(bucket, key, stored, metadata) {
  const path = `/${bucket}/${key}`;
  const warnings = copyWarnings(bucket, key);
  const type = input({ value: decodeHeader(stored.get("x-stored-content-type") ?? "") });
  const editor = pairEditor(metadata, "entry");
  async function submit() {
    const kept = [...stored].filter(([name]) => name.startsWith("x-stored-"));
    const headers = Object.fromEntries(kept);
    for (const [name, value] of editor.read()) {
      if (!/^[\w.-]+$/.test(name))
        throw new Error("A name can have only letters, digits, dots, hyphens and underscores");
      if (META + name.toLowerCase() in headers) throw new Error(`The name ${name} is used twice`);
      headers[META + name.toLowerCase()] = encodeHeader(value);
    }
    headers["x-stored-content-type"] = encodeHeader(type.value);
    headers["x-amz-metadata-directive"] = "REPLACE";
    headers["x-amz-copy-source-if-match"] = etagOf(stored);
    headers["if-match"] = headers["x-amz-copy-source-if-match"];
    await warnings.check();
    await requireSameObject(path, stored);
    await copyInPlace(path, headers);
    showPage();
  }
  const effect = stored.has("x-amz-version-id")
    ? "Saving writes a new version, without the retention or legal hold of this one."
    : "Saving rewrites the object, which updates its modification time.";
  const note = h("small", {}, effect);
  openDialog(
    "Edit metadata",
    [field("Content type", type), ...editor.content, note, warnings.content],
    {
      label: "Save",
      submit,
    },
  );
}
