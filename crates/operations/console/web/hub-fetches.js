// The files that pull-through is fetching, or has fetched recently.

import { getJson, hasCode } from "./api.js";
import { sentence } from "./dialogs.js";
import { badge, h, meter, mono, muted, section, table } from "./dom.js";
import { bytes, date, number } from "./format.js";

/**
 * @typedef {{repository: string, path: string, size: number, fetched_bytes: number, error: string,
 *   state: "running" | "stored" | "failed", user: string, started_at: number}} HubFetch
 */

const SHOWN_MAX = 20;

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
  const status = await getJson("/_admin/v1/hub").catch(skipHidden);
  /** @type {HubFetch[]} */
  const fetches = status?.fetches ?? [];
  const rows = fetches.slice(0, SHOWN_MAX).map(cells);
  const more =
    fetches.length > SHOWN_MAX && muted(`The latest ${SHOWN_MAX} of ${number(fetches.length)}`);
  return rows.length > 0 && section("Fetches from upstream", more, table(COLUMNS, rows));
}

/** @param {unknown} error */
function skipHidden(error) {
  if (hasCode(error, /^(AccessDenied|NotImplemented)$/)) return null;
  throw error;
}

/** @param {HubFetch} item */
function cells(item) {
  return [
    [
      mono(`${item.repository}/${item.path}`),
      item.error && h("p", {}, muted(sentence(item.error))),
    ],
    stateOf(item),
    bytes(item.size),
    item.user || muted("anonymous"),
    muted(date(item.started_at)),
  ];
}

/** @param {HubFetch} item */
function stateOf({ state, path, size, fetched_bytes }) {
  if (state !== "running") return badge(state === "stored" ? "good" : "bad", state);
  const percent = Math.floor((100 * fetched_bytes) / (size || 1));
  return [meter(`Progress of ${path}`, percent), ` ${percent} %`];
}
