// The files that pull-through is fetching, or has fetched recently.

import { hasCode, request, requestXml, session } from "./api.js";
import { sentence } from "./dialogs.js";
import { badge, h, meter, mono, muted, section, table } from "./dom.js";
import { bytes, date, number } from "./format.js";
import { all, text } from "./xml.js";

/**
 * @typedef {{repository: string, path: string, size: number, fetched_bytes: number, error: string,
 *   state: "running" | "stored" | "failed", user: string, started_at: number,
 *   updated_at: number}} HubFetch
 */

const SHOWN_MAX = 20;

/** A node rewrites the status of a running fetch every few seconds. */
const SILENCE_MS_MAX = 30_000;

/** @type {import("./dom.js").Column[]} */
const COLUMNS = [
  ["File", "grow"],
  ["State"],
  ["Size", "end"],
  ["User", "wide"],
  ["Started", "wide"],
];

/** Nothing if there are no fetches, or the user may not see them. */
export async function fetchSection() {
  const keys = (await listKeys().catch(skipHidden)) ?? [];
  const found = await Promise.all(
    keys.slice(0, SHOWN_MAX).map((key) => cells(key).catch(skipHidden)),
  );
  const rows = found.filter((row) => row !== null);
  const more =
    keys.length > SHOWN_MAX && muted(`The latest ${SHOWN_MAX} of ${number(keys.length)}`);
  return rows.length > 0 && section("Fetches from upstream", more, table(COLUMNS, rows));
}

/** @param {unknown} error */
function skipHidden(error) {
  if (hasCode(error, /^(AccessDenied|NoSuchBucket|NoSuchKey)$/)) return null;
  throw error;
}

/** The keys of the status objects, the most recently written first. */
async function listKeys() {
  const objects = [];
  let token = "";
  do {
    const query = {
      "list-type": "2",
      prefix: ".fetches/",
      "continuation-token": token || undefined,
    };
    const page = await requestXml("GET", `/${session.hub_bucket}`, { query });
    objects.push(...all(page, "Contents"));
    token = text(page, "NextContinuationToken");
  } while (token);
  objects.sort((a, b) => text(b, "LastModified").localeCompare(text(a, "LastModified")));
  return objects.map((object) => text(object, "Key"));
}

/** @param {string} key */
async function cells(key) {
  const response = await request("GET", `/${session.hub_bucket}/${key}`);
  /** @type {HubFetch} */
  const item = await response.json();
  // The browser's clock may differ from the cluster's.
  const now = Date.parse(response.headers.get("date") ?? "") || Date.now();
  return [
    [
      mono(`${item.repository}/${item.path}`),
      item.error && h("p", {}, muted(sentence(item.error))),
    ],
    stateOf(item, now),
    bytes(item.size),
    item.user || muted("anonymous"),
    muted(date(item.started_at)),
  ];
}

/** @param {HubFetch} item @param {number} now */
function stateOf({ state, path, size, fetched_bytes, updated_at }, now) {
  if (state !== "running") return badge(state === "stored" ? "good" : "bad", state);
  if (now - updated_at * 1000 > SILENCE_MS_MAX) return badge("warn", "interrupted");
  const percent = Math.floor((100 * fetched_bytes) / (size || 1));
  return [meter(`Progress of ${path}`, percent), ` ${percent} %`];
}
