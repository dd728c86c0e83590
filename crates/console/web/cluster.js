// What the cluster pages share: reading the state of nodes, and saying what is wrong.

import { command, request } from "./api.js";
import { h } from "./dom.js";
import { number, plural } from "./format.js";

/** Above this, an operator should free space: a full set accepts no writes. */
const FULL_PERCENT = 85;

/** @typedef {{level: "bad" | "warn", what: string, fix?: string, page?: string}} Problem */

/**
 * A node's URL without its scheme.
 * @param {string} url
 */
export const host = (url) => url.replace(/^\w+:\/\//, "");

/** @param {{node: string, path: string}} drive */
export const place = (drive) => host(drive.node) + drive.path;

/** @param {string} state @returns {"good" | "warn" | "bad"} */
export function levelOf(state) {
  if (state === "healthy") return "good";
  return ["suspect", "reindexing", "rebuilding"].includes(state) ? "warn" : "bad";
}

/** @param {{used_bytes: number, free_bytes: number}} space */
export const percentUsed = (space) =>
  Math.round((100 * space.used_bytes) / (space.used_bytes + space.free_bytes || 1));

/**
 * A set is as full as its fullest drive.
 * @param {ClusterView} cluster @param {number} set
 */
export const fullness = (cluster, set) =>
  Math.max(
    0,
    ...cluster.drives
      .filter((drive) => drive.set === set)
      .map((drive) => percentUsed(drive.share ?? drive)),
  );

/** @param {string} label @param {number} percent */
export const meter = (label, percent) =>
  h("progress", { max: 100, value: percent, "aria-label": label });

/**
 * Each node's own report.
 * @param {AbortSignal} signal @returns {Promise<NodeCondition[]>}
 */
export async function getNodes(signal) {
  const lines = (await (await request("GET", "/_admin/v1/nodes", { signal })).text()).split("\n");
  const nodes = lines.filter(Boolean).map((line) => JSON.parse(line));
  return nodes.sort((one, other) => one.node.localeCompare(other.node, "en", { numeric: true }));
}

/**
 * Sends a command to each node that responds.
 * @param {NodeCondition[]} nodes @param {string} path @param {Query} [query]
 */
export async function commandAll(nodes, path, query) {
  const responding = nodes.filter((node) => !node.error);
  const replies = await Promise.all(responding.map(({ node }) => command(path, { node, query })));
  return `${replies[0]} on ${responding.length} of ${plural(nodes.length, "node")}`;
}

/**
 * Everything that is wrong, the worst first.
 * @param {ClusterView} cluster @param {NodeCondition[]} nodes
 */
export function findProblems(cluster, nodes) {
  /** @type {Problem[]} */
  const found = [];
  /** @type {(level: Problem["level"], what: string, fix?: string, page?: string) => unknown} */
  const add = (level, what, fix, page) => found.push({ level, what, fix, page });
  const offline = cluster.nodes.filter((node) => !node.answers && node.drives > 0);
  const isReachable = (/** @type {{node: string}} */ it) =>
    !offline.some(({ node }) => node === it.node);
  for (const { node, detail } of offline) {
    const fix = "Check its log (journalctl -u holdfast), then restart it or move its drives";
    add("warn", `Node ${host(node)} is unreachable`, detail ? `${detail}. ${fix}` : fix, "drives");
  }
  for (const drive of cluster.drives.filter(isReachable)) {
    const what = `Drive ${place(drive)} is ${drive.state}`;
    if (drive.state === "rebuilding") add("warn", what, "No action is needed", "repair");
    else if (levelOf(drive.state) === "bad")
      add("warn", what, drive.detail || "Bring it online or replace it", "drives");
    else if (drive.detail)
      add("warn", `Drive ${place(drive)} needs attention`, drive.detail, "drives");
  }
  for (const { set, drives, write_failures_left: left, cure } of cluster.sets) {
    if (left === null) add("bad", `Erasure set ${set} cannot accept writes`, cure, "drives");
    if (left === 0 && drives > 1) {
      add(
        "warn",
        `Erasure set ${set} stops accepting writes if one more drive fails`,
        "Bring the missing drives or nodes back first",
      );
    }
    const percent = fullness(cluster, set);
    if (percent >= FULL_PERCENT) {
      add(
        "warn",
        `Erasure set ${set} is ${percent}% full`,
        "Delete objects, or free other space on its disks",
        "drives",
      );
    }
  }
  for (const { node, error, heal, quarantine, failed_requests: failed } of nodes.filter(
    isReachable,
  )) {
    const name = host(node);
    const lost = quarantine?.entries.length;
    if (lost)
      add(
        "bad",
        `${name} cannot restore ${plural(lost, "object")}`,
        "Bring missing drives back, or upload the objects again",
        "repair",
      );
    if (error) add("warn", `No status from ${name}`, error);
    if (heal?.paused) add("warn", `Rebuilds are paused on ${name}`, "Resume them", "repair");
    for (const job of [...(heal?.rebuilds ?? []), ...(heal?.workers ?? [])]) {
      if (job.error) add("warn", `${name} has unfinished repair work`, job.error, "repair");
    }
    if (failed)
      add(
        "warn",
        `${name} failed ${number(failed)} of its requests in the last 15 minutes`,
        "Run adminctl status request to list them",
      );
  }
  for (const { node, key_warnings: warnings } of nodes)
    for (const warning of warnings ?? [])
      add("warn", `Encryption keys on ${host(node)} need attention`, warning);
  for (const { node, certificate_warnings: warnings, abandoned_uploads: abandoned } of nodes) {
    for (const warning of warnings ?? [])
      add("warn", `A certificate on ${host(node)} needs attention`, warning);
    if (abandoned?.uploads)
      add(
        "warn",
        `${plural(abandoned.uploads, "multipart upload")} received no part for over a day`,
        `Abort them, starting in ${abandoned.largest_bucket}, or set HOLDFAST_STALE_UPLOADS_EXPIRY`,
      );
  }
  return found.sort((one, other) => one.level.localeCompare(other.level));
}
