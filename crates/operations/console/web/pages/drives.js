// A map of nodes, erasure sets and drives, with the commands for a drive.

import { command, getJson, may } from "../api.js";
import { fullness, host, levelOf, percentUsed, place, shortName } from "../cluster.js";
import { conflict } from "../conflicts.js";
import { notify, openDialog, sentence } from "../dialogs.js";
import {
  badge,
  button,
  choice,
  facts,
  field,
  fill,
  h,
  heading,
  input,
  meter,
  mono,
  muted,
  refill,
  section,
  table,
  textButton,
  warning,
} from "../dom.js";
import { bytes, date, plural } from "../format.js";
import { lossList } from "../losses.js";
import { poll } from "../router.js";

const CLUSTER = "/_admin/v1/cluster";

/** Commands by their paths, each with its label and what it does. */
const COMMANDS = {
  offline: ["Take offline", "It serves nothing until you bring it online or its node restarts."],
  online: ["Bring online", "It serves again, and catches up on the writes that it missed."],
  replace: [
    "Replace",
    "Its files are moved aside, and a new drive is rebuilt in the same directory.",
  ],
};

const ONLY_DRIVE_LOSS = "It has the only copy of its objects, so the new drive starts empty.";

/** @param {ClusterView} cluster @param {DriveView} drive */
function isOnlyDrive(cluster, drive) {
  return cluster.sets.some((set) => set.set === drive.set && set.drives === 1);
}

/** @param {Page} page */
export default async function render(page) {
  const content = h("div");
  fill(page.main, heading("Drives"), content);
  const { manage } = await may({ manage: ["admin:Decommission"] });
  await poll(page, 3, async () => {
    /** @type {ClusterView} */
    const cluster = await getJson(CLUSTER, { signal: page.signal });
    const nodes = cluster.nodes.map(({ node, answers }) => {
      const tiles = cluster.drives
        .filter((drive) => drive.node === node)
        .map((drive) => tile(cluster, drive, manage));
      const state = answers ? badge("good", "online") : badge("bad", "unreachable");
      return h(
        "div",
        { class: "node" },
        h("div", {}, h("h3", {}, host(node)), state),
        h("div", { class: "tiles" }, tiles),
      );
    });
    refill(
      content,
      section("Erasure sets", null, setTable(cluster, manage)),
      section("Nodes", null, nodes),
    );
  });
}

/** @param {RedundancyView} view */
function redundancy({ state, running, error, last }) {
  const badges = {
    full: badge("good", "full"),
    partial: badge("warn", "drives left out"),
    reduced: badge("bad", "reduced"),
    unknown: muted(error ? "unknown" : "not measured"),
  };
  const result = last && `${plural(last.spare_shards, "spare shard")} at ${date(last.finished_at)}`;
  const details = last && `${result}; ${plural(last.shards_sampled, "shard")} sampled`;
  return [badges[state], running && " (comparing)", details && h("div", {}, muted(details))];
}

/** @param {ClusterView} cluster @param {boolean} mayManage */
function setTable(cluster, mayManage) {
  const spare = (/** @type {number | null} */ left) =>
    left === null ? badge("bad", "stopped") : plural(left, "drive failure");
  const rows = cluster.sets.map((set) => {
    const isWhole = set.drives_serving === set.drives && !set.drives_rebuilding;
    const rebuilding = set.drives_rebuilding ? `, ${set.drives_rebuilding} rebuilding` : "";
    const percent = fullness(cluster, set.set);
    const recover =
      mayManage && set.can_recover && textButton("Recover", () => recoverSet(cluster, set.set));
    return [
      `Set ${set.set}`,
      set.pool,
      [
        badge(isWhole ? "good" : "warn", `${set.drives_serving} of ${set.drives}${rebuilding}`),
        recover,
      ],
      spare(set.write_failures_left),
      spare(set.read_failures_left),
      redundancy(set.redundancy),
      h("div", { class: "joined" }, meter(`Space used in set ${set.set}`, percent), `${percent}%`),
    ];
  });
  return table(
    [
      ["Set"],
      ["Pool", "wide"],
      ["Drives online"],
      ["Writes tolerate"],
      ["Reads tolerate", "wide"],
      ["Measured redundancy", "wide"],
      ["Fullest drive", "wide"],
    ],
    rows,
  );
}

/** @param {ClusterView} cluster @param {DriveView} drive @param {boolean} mayManage */
function tile(cluster, drive, mayManage) {
  const level = levelOf(drive.state);
  const state = level === "good" ? `${percentUsed(drive.share ?? drive)}% used` : drive.state;
  const summary = `Set ${drive.set} · ${state}`;
  const attributes = {
    type: "button",
    class: `tile ${level}`,
    title: drive.path,
    onclick: () => showDrive(cluster, drive, mayManage),
  };
  return h("button", attributes, mono(shortName(cluster, drive)), h("small", {}, summary));
}

/**
 * What stops without a drive; empty if its erasure set keeps both quorums.
 * @param {ClusterView} cluster @param {string} id
 */
function quorumLoss(cluster, id) {
  const drive = cluster.drives.find((it) => it.drive === id);
  const set = cluster.sets.find((it) => it.set === drive?.set);
  if (!drive || !set || levelOf(drive.state) === "bad") return "";
  const stopsReads = drive.state !== "rebuilding" && !set.read_failures_left;
  if (!stopsReads && set.write_failures_left) return "";
  const loss = stopsReads ? "read quorum: reads and writes" : "write quorum: writes and deletes";
  const effect = `${loss} of its objects fail until enough drives are back`;
  return `Without this drive, set ${set.set} has no ${effect}.`;
}

/**
 * @param {ClusterView} cluster @param {DriveView} drive @param {keyof typeof COMMANDS} name
 * @param {() => void} onDone
 */
function confirmCommand(cluster, drive, name, onDone) {
  const [label, effect] = COMMANDS[name];
  const isDangerous = name !== "online";
  const note = h("div");
  let loss = "";
  /** @param {ClusterView} view */
  function warn(view) {
    loss = quorumLoss(view, drive.drive);
    fill(note, loss && warning(loss));
  }
  if (isDangerous) {
    warn(cluster);
    // The page is not refreshed behind a dialog. If this fails, `submit` reports it.
    getJson(CLUSTER).then(warn, () => {});
  }
  async function submit() {
    const accepted = loss;
    if (isDangerous) warn(await getJson(CLUSTER));
    if (loss && loss !== accepted)
      throw new Error("The erasure set has changed. Read the warning, then confirm again");
    const options = { node: drive.node, query: { drive: drive.drive } };
    notify(await command(`/_admin/v1/drive/${name}`, options));
    onDone();
  }
  const isLoss = name === "replace" && isOnlyDrive(cluster, drive);
  const outcome = isLoss ? warning(ONLY_DRIVE_LOSS) : h("p", {}, effect);
  const content = [h("p", {}, mono(place(drive))), outcome, note];
  if (name === "replace" && levelOf(drive.state) !== "bad") {
    const query = { set: drive.set, scope: "needing", drives: drive.drive };
    content.push(lossList("set", query, `drive replace ${drive.drive}`));
  }
  openDialog(label, content, { label, submit, isDangerous });
}

/** @param {ClusterView} cluster @param {DriveView} drive @param {boolean} mayManage */
function showDrive(cluster, drive, mayManage) {
  /** @param {keyof typeof COMMANDS} name @returns {HTMLElement} */
  const offer = (name) =>
    button(COMMANDS[name][0], () => confirmCommand(cluster, drive, name, () => dialog.close()));
  const hasSpace = drive.capacity_bytes > 0;
  const details = facts([
    ["State", [badge(levelOf(drive.state), drive.state), " ", sentence(drive.detail)]],
    ["Location", mono(place(drive))],
    drive.moved_from && ["Moved from", mono(drive.moved_from)],
    ["ID", mono(drive.drive)],
    ["Erasure set", drive.set],
    isOnlyDrive(cluster, drive) && ["Parity", "None. Copy its files before you swap its disk."],
    hasSpace && ["Space", `${bytes(drive.used_bytes)} used, ${bytes(drive.free_bytes)} free`],
    hasSpace && [
      "Since opened",
      `${bytes(drive.io.read_bytes)} read, ${bytes(drive.io.written_bytes)} written`,
    ],
  ]);
  const actions =
    mayManage &&
    h(
      "div",
      { class: "joined" },
      offer(levelOf(drive.state) === "bad" ? "online" : "offline"),
      offer("replace"),
    );
  const { dialog } = openDialog("Drive", [details, actions]);
}

/** @param {ClusterView} cluster @param {number} set */
function recoverSet(cluster, set) {
  const missing = cluster.drives.filter(
    (drive) => drive.set === set && levelOf(drive.state) === "bad",
  );
  const boxes = missing.map(() => input({ type: "checkbox" }));
  async function submit() {
    const dead = missing.filter((_, at) => boxes[at].checked).map((drive) => drive.drive);
    if (!dead.length) throw new Error("Select the drives that are permanently lost");
    /** @type {ClusterView} */
    const { drives } = await getJson(CLUSTER);
    const back = drives.find((it) => dead.includes(it.drive) && levelOf(it.state) !== "bad");
    if (back) throw conflict(`The state of ${place(back)}`);
    notify(await command("/_admin/v1/set/recover", { query: { set, dead: dead.join(",") } }));
  }
  const content = [
    h(
      "p",
      {},
      "Do this only if the drives will never come back. Objects with too few shards are lost.",
    ),
    h(
      "div",
      {},
      missing.map((drive, at) => choice(mono(place(drive)), boxes[at])),
    ),
    lossList("set", { set, scope: "short" }, `set recover ${set} --dead ID`),
    field("Type recover to confirm", input({ required: true, pattern: "recover" })),
  ];
  openDialog(`Recover set ${set}`, content, {
    label: "Give up these drives",
    submit,
    isDangerous: true,
  });
}
