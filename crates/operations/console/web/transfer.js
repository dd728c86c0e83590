// Uploads one file: in one request, or in parts that can be resumed.

import { ApiError, hasCode, request, requestUrl, requestXml, session } from "./api.js";
import { crc32c } from "./crc32c.js";
import { all, element, text, toXml } from "./xml.js";

const PART_BYTES = 16 << 20;
const PARTS_MAX = 10_000;
const CHECKSUM = "x-amz-checksum-crc32c";

/** Requests in flight over all files. Browsers open six connections, and pages need some. */
export const PARALLEL = 4;

/** With pauses of up to 10 s, this outlasts a node that is down for five minutes. */
const ATTEMPTS_MAX = 32;

/** @param {ApiError} error */
const isTemporary = ({ status, code }) =>
  [0, 500, 502, 503, 504].includes(status) || code === "RequestTimeout";

let freeSlots = PARALLEL;
/** @type {((value?: unknown) => void)[]} */
const waiting = [];

/** @template T @param {() => Promise<T>} work */
async function inSlot(work) {
  if (freeSlots) freeSlots--;
  else await new Promise((resolve) => waiting.push(resolve));
  try {
    return await work();
  } finally {
    if (waiting.length) waiting.shift()?.();
    else freeSlots++;
  }
}

/**
 * Retries while the node is unreachable or the cluster is busy.
 * @template T @param {Upload} upload @param {() => Promise<T>} work
 */
async function retrying(upload, work) {
  const { signal } = upload.controller;
  for (let attempt = 1; ; attempt++) {
    signal.throwIfAborted();
    try {
      const result = await work();
      if (attempt > 1) upload.note = "";
      return result;
    } catch (error) {
      if (!(error instanceof ApiError && isTemporary(error)) || attempt === ATTEMPTS_MAX)
        throw error;
      upload.note = `Retrying after ${error.code}`;
      await new Promise((resolve) => setTimeout(resolve, Math.min(10, attempt) * 1000));
    }
  }
}

/**
 * Sends bytes and returns the ETag. Unlike fetch, XMLHttpRequest reports upload progress.
 * @param {Upload} upload @param {Blob} blob @param {RequestOptions} options
 * @returns {Promise<string>}
 */
function put(upload, blob, options) {
  const { signal } = upload.controller;
  return new Promise((resolve, reject) => {
    const xhr = new XMLHttpRequest();
    const abort = () => xhr.abort();
    let counted = 0;
    /** @param {number} bytes */
    function count(bytes) {
      upload.sent += bytes - counted;
      counted = bytes;
    }
    xhr.open("PUT", requestUrl(`/${upload.bucket}/${upload.key}`, options));
    for (const [name, value] of Object.entries({
      ...options.headers,
      "x-csrf-token": session.csrf_token,
    })) {
      xhr.setRequestHeader(name, value);
    }
    xhr.upload.onprogress = (event) => count(event.loaded);
    xhr.onloadend = () => {
      signal.removeEventListener("abort", abort);
      count(xhr.status === 200 ? blob.size : 0);
      if (xhr.status === 200) resolve(xhr.getResponseHeader("etag") ?? "");
      else reject(signal.aborted ? signal.reason : new ApiError(xhr.status, xhr.responseText));
    };
    signal.addEventListener("abort", abort);
    xhr.send(blob);
  });
}

/** @param {Upload} upload @returns {Record<string, string>} */
const condition = (upload) => (upload.replaces ? {} : { "if-none-match": "*" });

/** @param {Upload} upload */
const contentType = ({ file }) => ({
  "x-stored-content-type": file.type || "application/octet-stream",
});

/**
 * Where this browser keeps the id of a file's unfinished upload.
 * @param {Upload} upload
 */
const resumeKey = ({ bucket, key, file }) =>
  `upload ${JSON.stringify([bucket, key, file.size, file.lastModified])}`;

/**
 * Accepts an error if the object has the file's checksum: an earlier attempt stored it.
 * @param {Upload} upload @param {string} checksum @param {unknown} error
 */
async function acceptIfStored({ bucket, key }, checksum, error) {
  if (!hasCode(error, /^(PreconditionFailed|NoSuchUpload)$/)) throw error;
  const headers = { "x-amz-checksum-mode": "ENABLED" };
  const stored = await request("HEAD", `/${bucket}/${key}`, { headers }).catch(() => undefined);
  if (stored?.headers.get(CHECKSUM) !== checksum) throw error;
}

/**
 * Uploads a file, and updates `sent` and `note` meanwhile.
 * @param {Upload} upload
 */
export function transfer(upload) {
  if (upload.file.size > PART_BYTES) return transferParts(upload);
  return inSlot(async () => {
    const checksum = await crc32c(upload.file);
    const headers = { ...condition(upload), ...contentType(upload), [CHECKSUM]: checksum };
    await retrying(upload, () => put(upload, upload.file, { headers })).catch((error) =>
      acceptIfStored(upload, checksum, error),
    );
  });
}

/**
 * Finds this file's unfinished upload with its parts, or starts one.
 * @param {Upload} upload @param {string} path
 */
async function openUpload(upload, path) {
  /** @type {Map<number, XmlNode>} */
  const stored = new Map();
  let uploadId = localStorage.getItem(resumeKey(upload));
  try {
    for (let marker = "0"; uploadId && marker; ) {
      const page = await requestXml("GET", path, {
        query: { uploadId, "part-number-marker": marker },
      });
      for (const part of all(page, "Part")) stored.set(Number(text(part, "PartNumber")), part);
      marker = text(page, "IsTruncated") === "true" ? text(page, "NextPartNumberMarker") : "";
    }
  } catch (error) {
    if (!hasCode(error, /^(NoSuchUpload|AccessDenied)$/)) throw error;
    uploadId = null;
    stored.clear();
  }
  if (!uploadId) {
    const headers = { ...contentType(upload), "x-amz-checksum-algorithm": "CRC32C" };
    uploadId = text(
      await requestXml("POST", path, { query: { uploads: "" }, headers }),
      "UploadId",
    );
    localStorage.setItem(resumeKey(upload), uploadId);
  }
  return { uploadId, stored };
}

/** @param {Upload} upload */
async function transferParts(upload) {
  const { file, controller } = upload;
  const path = `/${upload.bucket}/${upload.key}`;
  const partBytes = Math.max(PART_BYTES, Math.ceil(file.size / PARTS_MAX));
  const count = Math.ceil(file.size / partBytes);
  const { uploadId, stored } = await retrying(upload, () => openUpload(upload, path));
  if (stored.size) upload.note = `Resumed: ${stored.size} of ${count} parts were stored`;
  /** @type {XmlNode[]} */
  const parts = [];
  /** @param {number} partNumber */
  async function sendPart(partNumber) {
    const blob = file.slice((partNumber - 1) * partBytes, partNumber * partBytes);
    const checksum = await crc32c(blob);
    const known = stored.get(partNumber);
    // A stored part counts only if it has this file's bytes.
    let etag = known && text(known, "ChecksumCRC32C") === checksum ? text(known, "ETag") : "";
    if (etag) upload.sent += blob.size;
    const options = { query: { uploadId, partNumber }, headers: { [CHECKSUM]: checksum } };
    etag ||= await retrying(upload, () => put(upload, blob, options));
    const fields = [
      element("PartNumber", `${partNumber}`),
      element("ETag", etag),
      element("ChecksumCRC32C", checksum),
    ];
    parts[partNumber - 1] = element("Part", fields);
  }
  let started = 0;
  async function sendParts() {
    while (started < count && !controller.signal.aborted) {
      const partNumber = ++started;
      await inSlot(() => sendPart(partNumber)).catch((error) => controller.abort(error));
    }
  }
  await Promise.all(Array.from({ length: PARALLEL }, sendParts));
  const body = toXml(element("CompleteMultipartUpload", parts));
  const options = { query: { uploadId }, headers: condition(upload), body };
  await retrying(upload, () => requestXml("POST", path, options)).catch(async (error) => {
    const sums = parts.map((part) => atob(text(part, "ChecksumCRC32C"))).join("");
    const composite = await crc32c(new Blob([Uint8Array.from(sums, (char) => char.charCodeAt(0))]));
    await acceptIfStored(upload, `${composite}-${count}`, error);
    await discard(upload);
  });
  localStorage.removeItem(resumeKey(upload));
}

/**
 * Deletes the parts of an upload that will not be resumed.
 * @param {Upload} upload
 */
export async function discard(upload) {
  const uploadId = localStorage.getItem(resumeKey(upload));
  if (!uploadId) return;
  localStorage.removeItem(resumeKey(upload));
  // If this fails, the parts stay until a lifecycle rule or a client aborts the upload.
  await request("DELETE", `/${upload.bucket}/${upload.key}`, { query: { uploadId } }).catch(
    () => {},
  );
}
