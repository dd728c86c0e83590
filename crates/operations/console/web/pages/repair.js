// Rebuilds, re-encoding, the scrub, and objects that cannot be restored.

import { command, getJson } from "../api.js";
import { commandAll, getNodes, host, place } from "../cluster.js";
import { attempt, sentence } from "../dialogs.js";
import {
  badge,
  fill,
  h,
  heading,
  mono,
  muted,
  refill,
  section,
  table,
  textButton,
  warning,
} from "../dom.js";
import { bytes, date, number, plural } from "../format.js";
import { progress, rateButton } from "../progress.js";
import { poll } from "../router.js";

const ROWS_MAX = 200;

/** @type {Record<string, string>} */
const PHASES = { urgent: "most exposed objects", all: "all objects", proof: "verifying" };

/** @param {Page} page */
export default async function render(page) {
  const { main, signal } = page;
  const content = h("div");
  fill(main, heading("Repair"), content);
  await poll(page, 3, async () => {
    const [nodes, scrub] = await Promise.all([
      getNodes(signal),
      getJson("/_admin/v1/scrub", { signal }),
    ]);
    const silent = nodes.filter((node) => node.error).map(({ node }) => host(node));
    const gap =
      silent.length > 0 &&
      warning(`This page is incomplete: there is no status from ${silent.join(", ")}.`);
    refill(
      content,
      gap,
      rebuilds(nodes),
      reencoding(nodes),
      quarantine(nodes),
      scrubs(scrub.drives),
    );
  });
}

/**
 * Stands in for an empty list. `message` is only known to be true if every node responded.
 * @param {NodeCondition[]} nodes @param {string} message
 */
const nothing = (nodes, message) =>
  h("p", {}, muted(nodes.some((it) => it.error) ? "None on the nodes that respond." : message));

/** @param {NodeCondition[]} nodes */
function rebuilds(nodes) {
  const heals = nodes.flatMap((node) => node.heal ?? []);
  /** @param {string} label @param {string} name */
  const action = (label, name) =>
    textButton(label, () => attempt(label, () => commandAll(nodes, `/_admin/v1/heal/${name}`)));
  const actions = [
    action("Heal now", "start"),
    heals.some((heal) => heal.paused)
      ? action("Resume rebuilds", "resume")
      : action("Pause rebuilds", "pause"),
    rateButton(
      "Limit rebuilds",
      "For each node. 0 removes the limit.",
      heals[0]?.bytes_per_second ?? 0,
      (bytes) => commandAll(nodes, "/_admin/v1/heal/rate", { bytes }),
    ),
  ];
  const rows = heals.flatMap(({ rebuilds, paused }) =>
    rebuilds.map((it) => {
      const isDone = it.phase === "done";
      const note =
        it.error ||
        (it.short_count > 0 && `${plural(it.short_count, "object")} still short of shards`);
      return [
        [mono(place(it)), note && h("p", {}, muted(sentence(note)))],
        isDone
          ? badge("good", "done")
          : badge("warn", paused ? "paused" : (PHASES[it.phase] ?? it.phase)),
        progress(
          `Rebuild of ${place(it)}`,
          isDone ? 1 : it.seen,
          isDone ? 1 : it.registers,
          it.seconds_left,
        ),
        `${bytes(it.bytes)} at ${bytes(it.rate)}/s`,
      ];
    }),
  );
  const list = table(
    [["Drive", "grow"], ["Phase", "wide"], ["Progress"], ["Restored", "end wide"]],
    rows,
  );
  return section(
    "Rebuilds",
    actions,
    rows.length ? list : nothing(nodes, "No drive is being rebuilt."),
  );
}

/**
 * Every node of a set counts all of the set's waiting versions, but only its own finished ones.
 * @param {NodeCondition[]} nodes
 */
function reencoding(nodes) {
  const reports = nodes.flatMap((node) => node.heal?.reencoding ?? []);
  const sets = [...new Set(reports.map((it) => it.set))].sort((one, other) => one - other);
  const rows = sets.map((set) => {
    const own = reports.filter((it) => it.set === set);
    const counts = own.flatMap((it) => it.pending_versions ?? []);
    const sizes = own.flatMap((it) => it.pending_bytes ?? []);
    const obstacle = own.find((it) => it.obstacle)?.obstacle;
    return [
      [`Set ${set}`, obstacle && h("p", {}, muted(sentence(obstacle)))],
      counts.length ? plural(Math.max(...counts), "version") : muted("unknown"),
      sizes.length > 0 && bytes(Math.max(...sizes)),
      number(own.reduce((sum, it) => sum + it.done, 0)),
    ];
  });
  const hint = "Objects written during an outage take more space until they are encoded again.";
  const list = table(
    [
      ["Set", "grow"],
      ["Waiting", "end"],
      ["Size", "end"],
      ["Re-encoded", "end wide"],
    ],
    rows,
  );
  return rows.length > 0 && section("Re-encoding", null, h("p", {}, muted(hint)), list);
}

/** @param {NodeCondition[]} nodes */
function quarantine(nodes) {
  const entries = nodes.flatMap(({ node, quarantine }) =>
    (quarantine?.entries ?? []).map((entry) => ({ node, ...entry })),
  );
  const rows = entries
    .slice(0, ROWS_MAX)
    .map(({ node, register, bucket, key, good, need, why }) => {
      const restore = () => command("/_admin/v1/quarantine/restore", { node, query: { register } });
      return [
        [mono(`${bucket}/${key}`), h("p", {}, muted(sentence(why)))],
        `${good} of ${need}`,
        textButton("Retry", () => attempt("Restore", restore)),
      ];
    });
  const list = table([["Object", "grow"], ["Shards"], ["Actions", "end unnamed"]], rows);
  const count = entries.length > ROWS_MAX && muted(`The first ${ROWS_MAX} of ${entries.length}`);
  return section(
    "Quarantine",
    count,
    rows.length ? list : nothing(nodes, "No object is beyond repair."),
  );
}

/** @param {ScrubRow[]} drives */
function scrubs(drives) {
  /** @param {string} label @param {string} name */
  const action = (label, name) =>
    textButton(label, () => attempt(label, () => command(`/_admin/v1/scrub/${name}`)));
  const actions = [
    action("Start scrub", "start"),
    drives.some((drive) => drive.state === "paused")
      ? action("Resume scrub", "resume")
      : action("Pause scrub", "pause"),
    rateButton(
      "Limit scrub",
      "For each drive.",
      Math.max(...drives.map((drive) => drive.bytes_per_second)),
      (bytes) => command("/_admin/v1/scrub/rate", { query: { bytes } }),
    ),
  ];
  const inOrder = drives.toSorted((one, other) =>
    place(one).localeCompare(place(other), "en", { numeric: true }),
  );
  const rows = inOrder.map((it) => {
    const isReading = it.state === "shards" || it.state === "runs";
    return [
      mono(place(it)),
      it.error
        ? badge("bad", "no status")
        : badge(isReading ? "good" : "idle", isReading ? "reading" : it.state),
      it.bytes_left > 0 &&
        it.state !== "idle" &&
        progress(
          `Scrub of ${place(it)}`,
          it.bytes_read,
          it.bytes_read + it.bytes_left,
          it.seconds_left,
        ),
      it.found ? badge("warn", plural(it.found, "shard")) : muted(it.error ? "" : "none"),
      muted(it.last_complete ? date(it.last_complete.finished_at) : !it.error && "never"),
    ];
  });
  return section(
    "Scrub",
    actions,
    table(
      [
        ["Drive", "grow"],
        ["State"],
        ["Progress", "wide"],
        ["Corrupt", "wide"],
        ["Last complete", "end wide"],
      ],
      rows,
    ),
  );
}
