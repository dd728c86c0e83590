// One object: its preview, properties, metadata and tags.

import { may, request, requestXml } from "../api.js";
import { copyable, errorBox, openDialog, pairEditor } from "../dialogs.js";
import {
  button,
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
import { bytes, date, number } from "../format.js";
import { breadcrumbs, confirmDelete, download, share } from "../object-actions.js";
import { preview } from "../preview.js";
import { go, showPage } from "../router.js";
import { pairList, tagSection } from "../tags.js";
import { all, text } from "../xml.js";

const META = "x-amz-meta-";

/** S3 changes metadata by copying the object onto itself, up to this size. */
const COPY_BYTES_MAX = 5 * 2 ** 30;

/** @param {Page} page */
export default async function render({ main, params, signal }) {
  const bucket = params.get("bucket") ?? "";
  const key = params.get("key") ?? "";
  if (!key) throw new Error("The address has no key");
  const resource = `${bucket}/${key}`;
  const path = `/${resource}`;
  const title = breadcrumbs(bucket, key);
  fill(main, heading(title));
  const [{ headers }, allowed] = await Promise.all([
    // A failed HEAD has no body, so a GET fetches the reason.
    request("HEAD", path, { headers: { "x-amz-checksum-mode": "ENABLED" }, signal }).catch(() =>
      request("GET", path, { signal }),
    ),
    may({
      put: ["s3:PutObject", resource],
      remove: ["s3:DeleteObject", resource],
      getTags: ["s3:GetObjectTagging", resource],
      putTags: ["s3:PutObjectTagging", resource],
    }),
  ]);
  const size = Number(headers.get("content-length"));
  const type = headers.get("x-stored-content-type") ?? "";
  const entries = [{ key, size }];
  const prefix = key.slice(0, key.lastIndexOf("/") + 1);
  const top = heading(
    title,
    allowed.remove &&
      button(
        "Delete",
        () => confirmDelete(bucket, entries, () => go("objects", { bucket, prefix })),
        "trash",
      ),
    button("Share", () => share(bucket, key), "link"),
    button("Download", () => download(bucket, prefix, entries), "download", "primary"),
  );
  const checksum = [...headers].find(([name]) => /^x-amz-checksum-(?!type)/.test(name));
  const properties = facts([
    ["Size", [bytes(size), size > 1023 && muted(` (${number(size)} bytes)`)]],
    ["Modified", date(headers.get("last-modified") ?? "")],
    ["Type", visible(type)],
    ["ETag", mono(headers.get("etag")?.replace(/^W\/|"/g, "") ?? "")],
    checksum ? [checksum[0].slice(15).toUpperCase(), mono(checksum[1])] : null,
  ]);
  /** @type {Pair[]} */
  const metadata = [...headers]
    .filter(([name]) => name.startsWith(META))
    .map(([name, value]) => [name.slice(META.length), decodeHeader(value)]);
  const editMetadata =
    allowed.put &&
    size <= COPY_BYTES_MAX &&
    textButton("Edit metadata", () => changeMetadata(path, headers, metadata));
  const details = h(
    "div",
    {},
    section("Properties", null, properties, copyable("S3 URI", `s3:/${path}`)),
    section("Metadata", editMetadata, pairList(metadata)),
    allowed.getTags && (await tagSection(path, allowed.putTags)),
  );
  const content = h("div", { class: "preview" });
  fill(main, top, h("div", { class: "split" }, content, details));
  await preview({ bucket, key, size, type, signal }).then(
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

/** @param {string} path @param {Headers} stored @param {Pair[]} metadata */
function changeMetadata(path, stored, metadata) {
  const type = input({ value: stored.get("x-stored-content-type") ?? "" });
  const editor = pairEditor(metadata, "entry");
  async function submit() {
    const kept = [...stored].filter(([name]) =>
      /^x-(stored-|amz-(storage-class|website))/.test(name),
    );
    const headers = Object.fromEntries(kept);
    for (const [name, value] of editor.read()) {
      if (!/^[\w.-]+$/.test(name))
        throw new Error("A name can have only letters, digits, dots, hyphens and underscores");
      headers[META + name.toLowerCase()] = encodeHeader(value);
    }
    const acl = await cannedAcl(path);
    if (acl) headers["x-amz-acl"] = acl;
    headers["x-stored-content-type"] = encodeHeader(type.value);
    headers["x-amz-metadata-directive"] = "REPLACE";
    headers["x-amz-copy-source"] = encodeURIComponent(path).replaceAll("%2F", "/");
    headers["x-amz-copy-source-if-match"] = stored.get("etag")?.replace(/^W\//, "") ?? "";
    await requestXml("PUT", path, { headers });
    showPage();
  }
  const note = h("small", {}, "Saving rewrites the object, which updates its modification time.");
  openDialog("Edit metadata", [field("Content type", type), ...editor.content, note], {
    label: "Save",
    submit,
  });
}

/**
 * The ACL that a copy must repeat, or it would make a public object private.
 * @param {string} path
 */
async function cannedAcl(path) {
  const acl = await requestXml("GET", path, { query: { acl: "" } }).catch(() => undefined);
  const grants = acl
    ? all(acl, "AccessControlList/Grant").map(
        (it) => `${text(it, "Grantee/URI")} ${text(it, "Permission")}`,
      )
    : [];
  const has = (/** @type {string} */ end) => grants.some((grant) => grant.endsWith(end));
  if (has("AllUsers READ")) return has("AllUsers WRITE") ? "public-read-write" : "public-read";
  return has("AuthenticatedUsers READ") ? "authenticated-read" : "";
}
