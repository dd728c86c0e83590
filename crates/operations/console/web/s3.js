// S3 operations that several pages use.

import { ApiError, hasCode, request, requestXml } from "./api.js";
import { crc32c } from "./crc32c.js";
import { all, element, text, toXml } from "./xml.js";

/** S3 copies an object in one request up to this size. */
export const COPY_BYTES_MAX = 5 * 2 ** 30;

/** @param {string} key */
export const parentOf = (key) => key.slice(0, key.lastIndexOf("/") + 1);

/**
 * The ETag for a condition. A proxy that compresses responses marks it as weak.
 * @param {Headers} headers
 */
export const etagOf = (headers) => headers.get("etag")?.replace(/^W\//, "") ?? "";

/**
 * Refuses a key or prefix that is written like the path of a URL, and would match no ordinary key.
 * @param {string} name
 */
export function refuseLeadingSlash(name) {
  if (!name.startsWith("/")) return;
  const meant = name.replace(/^\/+/, "");
  throw new Error(`Keys do not begin with a slash. ${meant ? `Write ${meant}` : "Leave it empty"}`);
}

/**
 * An object's headers. A failed HEAD has no body, so a GET fetches the reason.
 * @param {string} path @param {string} [versionId] @param {AbortSignal} [signal]
 */
export async function head(path, versionId, signal) {
  const options = { query: { versionId }, headers: { "x-amz-checksum-mode": "ENABLED" }, signal };
  const response = await request("HEAD", path, options).catch(() => request("GET", path, options));
  return response.headers;
}

/**
 * One page of a listing, directories first. It is empty only at the end of the listing.
 * @param {string} bucket @param {Query} query @param {AbortSignal} [signal]
 * @returns {Promise<{entries: Entry[], token: string | undefined}>}
 */
export async function list(bucket, query, signal) {
  const xml = await requestXml("GET", `/${bucket}`, {
    query: { "list-type": 2, ...query },
    signal,
  });
  /** @type {Entry[]} */
  const entries = all(xml, "CommonPrefixes/Prefix").map((prefix) => ({ key: prefix.text }));
  for (const item of all(xml, "Contents")) {
    entries.push({
      key: text(item, "Key"),
      size: Number(text(item, "Size")),
      modified: text(item, "LastModified"),
    });
  }
  const token = text(xml, "NextContinuationToken") || undefined;
  if (!token || entries.some((entry) => entry.key !== query.prefix)) return { entries, token };
  // Delete markers ended the page before it had anything but the directory's own object.
  const next = await list(bucket, { ...query, "continuation-token": token }, signal);
  return { entries: [...entries, ...next.entries], token: next.token };
}

/**
 * All objects below a prefix, a page at a time.
 * @param {string} bucket @param {string} prefix @param {AbortSignal} signal
 */
export async function* walk(bucket, prefix, signal) {
  /** @type {string | undefined} */
  let token;
  do {
    const page = await list(bucket, { prefix, "continuation-token": token }, signal);
    yield page.entries;
    token = page.token;
  } while (token);
}

/**
 * The versions below a prefix, a page at a time: by key, and the newest of a key first.
 * @param {string} bucket @param {string} prefix @param {AbortSignal} signal
 * @param {number} [pageRows]
 */
export async function* walkVersions(bucket, prefix, signal, pageRows) {
  /** @type {Query} */
  const query = { versions: "", prefix, "max-keys": pageRows };
  do {
    const xml = await requestXml("GET", `/${bucket}`, { query, signal });
    /** @type {Version[]} */
    const versions = xml.children
      .filter(({ name }) => name === "Version" || name === "DeleteMarker")
      .map((item) => ({
        key: text(item, "Key"),
        id: text(item, "VersionId"),
        etag: text(item, "ETag"),
        isLatest: text(item, "IsLatest") === "true",
        isMarker: item.name === "DeleteMarker",
        size: Number(text(item, "Size")),
        modified: text(item, "LastModified"),
      }));
    query["key-marker"] = text(xml, "NextKeyMarker");
    query["version-id-marker"] = text(xml, "NextVersionIdMarker");
    yield { versions, isLast: !query["key-marker"] };
  } while (query["key-marker"]);
}

/**
 * Sends a document, with the checksum that S3 requires for it.
 * @param {string} method @param {string} path @param {string} subresource @param {XmlNode} document
 * @param {string} [versionId] @param {Record<string, string>} [more] Headers.
 */
export async function sendXml(method, path, subresource, document, versionId, more) {
  const body = new Blob([toXml(document)]);
  const headers = { ...more, "x-amz-checksum-crc32c": await crc32c(body) };
  return requestXml(method, path, { query: { [subresource]: "", versionId }, headers, body });
}

/** @param {string} bucket @param {"Enabled" | "Suspended"} status */
export function putVersioning(bucket, status) {
  const document = element("VersioningConfiguration", [element("Status", status)]);
  return sendXml("PUT", `/${bucket}`, "versioning", document);
}

/**
 * Deletes up to 1,000 objects, or those versions of them that have an `id`.
 * @param {string} bucket @param {{key: string, id?: string}[]} targets
 */
export async function deleteObjects(bucket, targets) {
  // XML cannot carry these characters.
  const isPlain = (/** @type {string} */ key) => !/[\p{Cc}\ufffe\uffff]/u.test(key);
  for (const { key, id } of targets.filter(({ key }) => !isPlain(key)))
    await request("DELETE", `/${bucket}/${key}`, { query: { versionId: id } });
  const objects = targets
    .filter(({ key }) => isPlain(key))
    .map(({ key, id = "" }) =>
      element("Object", [element("Key", key), id && element("VersionId", id)]),
    );
  if (!objects.length) return;
  const document = element("Delete", [element("Quiet", "true"), ...objects]);
  const [failure] = all(await sendXml("POST", `/${bucket}`, "delete", document), "Error");
  if (failure) throw new ApiError(400, toXml(failure));
}

/**
 * Copies an object, or one of its versions, onto its own key. The copy keeps a public ACL and
 * the encryption.
 * @param {string} path @param {Record<string, string>} headers @param {string} [versionId]
 */
export async function copyInPlace(path, headers, versionId) {
  const acl = await cannedAcl(path, versionId);
  const stored = await head(path, versionId);
  await copyObject(path, path, stored, { ...headers, ...(acl && { "x-amz-acl": acl }) }, versionId);
}

/**
 * Copies an object with the encryption and redirect that S3 does not copy by itself.
 * @param {string} from @param {string} to @param {Headers} stored The source's headers.
 * @param {Record<string, string>} headers @param {string} [versionId]
 */
export async function copyObject(from, to, stored, headers, versionId) {
  const kept = [...stored].filter(([name]) => /^x-amz-(server-side-encryption|website)/.test(name));
  const source = encodeURIComponent(from).replaceAll("%2F", "/");
  const copy = { "x-amz-copy-source": versionId ? `${source}?versionId=${versionId}` : source };
  const result = await requestXml("PUT", to, {
    headers: { ...headers, ...copy, ...Object.fromEntries(kept) },
  });
  // A slow copy has the status 200 before its outcome, and a proxy may cut the response short.
  if (!text(result, "ETag")) throw new Error("The node did not confirm the copy. Try again");
}

/**
 * The ACL that a copy must repeat, or it would make a public object private.
 * @param {string} path @param {string} [versionId]
 */
export async function cannedAcl(path, versionId) {
  const acl = await requestXml("GET", path, { query: { acl: "", versionId } }).catch((error) => {
    // The dialogs warn a user who may not read the ACL.
    if (hasCode(error, /^AccessDenied$/)) return undefined;
    throw error;
  });
  const grants = acl
    ? all(acl, "AccessControlList/Grant").map(
        (it) => `${text(it, "Grantee/URI")} ${text(it, "Permission")}`,
      )
    : [];
  const has = (/** @type {string} */ end) => grants.some((grant) => grant.endsWith(end));
  if (has("AllUsers READ")) return has("AllUsers WRITE") ? "public-read-write" : "public-read";
  return has("AuthenticatedUsers READ") ? "authenticated-read" : "";
}
