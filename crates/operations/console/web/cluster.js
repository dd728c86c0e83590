// What the cluster pages share: the state of nodes and drives.

import { command, request } from "./api.js";
import { plural } from "./format.js";

/**
 * A node's URL without its scheme.
 * @param {string} url
 */
export const host = (url) => url.replace(/^\w+:\/\//, "");

/** @param {{node: string}} one @param {{node: string}} other */
export const byNode = (one, other) => one.node.localeCompare(other.node, "en", { numeric: true });

/**
 * The path that the volumes name. A widened pool keeps its drives in subdirectories `pool@N`.
 * @param {{path: string}} drive
 */
const volumeOf = (drive) => drive.path.replace(/\/pool@\d+$/, "");

/** @param {{node: string, path: string}} drive */
export const place = (drive) => host(drive.node) + drive.path;

/**
 * The shortest end of a drive's volume that no other volume of its node has.
 * @param {ClusterView} cluster @param {DriveView} drive
 */
export function shortName(cluster, drive) {
  const volume = volumeOf(drive);
  const others = cluster.drives
    .filter(({ node }) => node === drive.node)
    .map(volumeOf)
    .filter((other) => other !== volume);
  const ends = volume.split("/").map((_, at, names) => names.slice(-1 - at).join("/"));
  return ends.find((end) => !others.some((other) => other.endsWith(`/${end}`))) ?? volume;
}

/** @param {string} state @returns {"good" | "warn" | "bad"} */
export function levelOf(state) {
  if (state === "healthy") return "good";
  return ["suspect", "reindexing", "rebuilding"].includes(state) ? "warn" : "bad";
}

/**
 * A file system that leaves no space for objects is full, even if it stores none.
 * @param {Space} space
 */
export function percentUsed({ used_bytes, free_bytes, capacity_bytes }) {
  const room = used_bytes + free_bytes;
  return room ? Math.floor((100 * used_bytes) / room) : capacity_bytes && 100;
}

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

/**
 * Each node's own report.
 * @param {AbortSignal} signal @returns {Promise<NodeCondition[]>}
 */
export async function getNodes(signal) {
  const lines = (await (await request("GET", "/_admin/v1/nodes", { signal })).text()).split("\n");
  const nodes = lines.filter(Boolean).map((line) => JSON.parse(line));
  return nodes.sort(byNode);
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
