// S3 operations that several pages use.

import { ApiError, hasCode, request, requestXml } from "./api.js";
import { crc32c } from "./crc32c.js";
import { all, element, text, toXml } from "./xml.js";

/**
 * One page of a listing, directories first.
 * @param {string} bucket @param {Query} query @param {AbortSignal} [signal]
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
  return { entries, token: text(xml, "NextContinuationToken") || undefined };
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
 * Sends a document, with the checksum that S3 requires for it.
 * @param {string} method @param {string} path @param {string} subresource @param {XmlNode} document
 */
export async function sendXml(method, path, subresource, document) {
  const body = new Blob([toXml(document)]);
  const headers = { "x-amz-checksum-crc32c": await crc32c(body) };
  return requestXml(method, path, { query: { [subresource]: "" }, headers, body });
}

/**
 * Reads a configuration such as `cors`; an empty one if it is not set.
 * @param {string} path @param {string} subresource
 */
export function getConfiguration(path, subresource) {
  return requestXml("GET", path, { query: { [subresource]: "" } }).catch((error) => {
    if (hasCode(error, /^NoSuch(TagSet|.*Configuration)$/)) return element("");
    throw error;
  });
}

/**
 * Deletes up to 1,000 objects.
 * @param {string} bucket @param {string[]} keys
 */
export async function deleteKeys(bucket, keys) {
  // XML cannot carry these characters.
  const isPlain = (/** @type {string} */ key) => !/[\p{Cc}\ufffe\uffff]/u.test(key);
  for (const key of keys.filter((key) => !isPlain(key)))
    await request("DELETE", `/${bucket}/${key}`);
  const objects = keys.filter(isPlain).map((key) => element("Object", [element("Key", key)]));
  if (!objects.length) return;
  const document = element("Delete", [element("Quiet", "true"), ...objects]);
  const [failure] = all(await sendXml("POST", `/${bucket}`, "delete", document), "Error");
  if (failure) throw new ApiError(400, toXml(failure));
}
