// Leads a user who may not list a folder to the prefixes below it that they may use.

import { IAM } from "./access.js";
import { getJson, hasCode } from "./api.js";
import { list } from "./s3.js";

/** @param {string} bucket @param {string} folder @param {AbortSignal} signal */
export async function listOwn(bucket, folder, signal) {
  /** @type {string[]} */
  const prefixes = await getJson(`${IAM}own-prefixes`, { query: { bucket }, signal });
  /** @type {Map<string, Entry>} */
  const found = new Map();
  for (const prefix of prefixes.filter((it) => it.startsWith(folder) && it !== folder)) {
    const slash = prefix.indexOf("/", folder.length);
    const entries =
      slash < 0
        ? await startingWith(bucket, prefix, signal)
        : [{ key: prefix.slice(0, slash + 1) }];
    for (const entry of entries) found.set(entry.key, entry);
  }
  return [...found.values()];
}

/**
 * The names for a pattern such as `report-*`. If they fill more than a page, the prefix itself is
 * the entry, and opens like a folder.
 * @param {string} bucket @param {string} prefix @param {AbortSignal} signal
 */
async function startingWith(bucket, prefix, signal) {
  try {
    const { entries, token } = await list(bucket, { prefix, delimiter: "/" }, signal);
    return token ? [{ key: prefix }] : entries;
  } catch (error) {
    if (hasCode(error, /^AccessDenied$/)) return [];
    throw error;
  }
}
