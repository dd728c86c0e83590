// The pools, the move between them, and the commands that start one.

import { command, getJson, may } from "../api.js";
import { requireUnchanged } from "../conflicts.js";
import { attempt, errorBox, notify, openDialog, sentence } from "../dialogs.js";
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
  visible,
  warning,
} from "../dom.js";
import { bytes, number, plural } from "../format.js";
import { progress, rateButton } from "../progress.js";
import { poll } from "../router.js";

/** @typedef {{change: boolean, rebalance: boolean}} Permissions */

/** @type {Record<string, "good" | "warn" | "idle">} */
const LEVELS = { active: "good", joining: "warn", filling: "warn", draining: "warn" };

const LOST_ROWS_MAX = 200;

/** @param {number} part @param {number} whole */
const percent = (part, whole) => Math.round((100 * part) / (whole || 1));

/** @param {Page} page */
export default async function render(page) {
  const { main, signal } = page;
  const can = await may({ change: ["admin:Decommission"], rebalance: ["admin:Rebalance"] });
  const content = h("div");
  const actions = [
    can.rebalance && button("Rebalance", () => showPlan("Rebalance", "rebalance")),
    can.change && button("Add pool", addPool, "plus", "primary"),
  ];
  fill(main, heading("Pools", ...actions), content);
  await poll(page, 3, async () => {
    /** @type {PoolsView} */
    const view = await getJson("/_admin/v1/pools", { signal });
    refill(content, poolTable(view, can), moveSection(view, can), lossSection(view, can));
  });
}

/** @param {PoolsView} view @param {Permissions} can */
function poolTable({ pools, in_progress: isMoving }, can) {
  const inUse = pools.filter((pool) => pool.share_goal > 0);
  const rows = pools.map((pool) => {
    const { index, state, usable_bytes: usable } = pool;
    const used = percent(usable - pool.usable_free_bytes, usable);
    const mayEmpty =
      can.change &&
      ["active", "filling", "empty"].includes(state) &&
      inUse.some((other) => other !== pool);
    const mayWiden = can.change && state === "active" && !isMoving;
    const detail =
      state === "retired"
        ? retirement(pool)
        : `${plural(pool.sets, "set")}, ${plural(pool.drives, "drive")}`;
    const decommission = () =>
      showPlan(`Decommission pool ${index}`, "decommission", { pool: index });
    return [
      index,
      [mono(shorten(pool.argument)), h("p", {}, muted(detail))],
      badge(LEVELS[state] ?? "idle", state),
      usable > 0 &&
        h(
          "div",
          { class: "joined" },
          meter(`Pool ${index} used`, used),
          `${used}% of ${bytes(usable)}`,
        ),
      `${percent(pool.share_now, 1)}%`,
      `${percent(pool.share_goal, 1)}%`,
      [
        mayWiden && textButton("Widen", () => widenPool(pool)),
        mayEmpty && textButton("Decommission", decommission),
      ],
    ];
  });
  return table(
    [
      ["Pool"],
      ["Volumes", "grow"],
      ["State"],
      ["Used", "wide"],
      ["Share now", "end wide"],
      ["Goal", "end wide"],
      ["Actions", "end unnamed"],
    ],
    rows,
  );
}

/**
 * How a retired pool left the cluster.
 * @param {{compared_versions: number, lost_sets?: number[]}} pool
 */
function retirement(pool) {
  return pool.lost_sets?.length
    ? `${plural(pool.lost_sets.length, "set")} abandoned`
    : `${plural(pool.compared_versions, "version")} compared, none left`;
}

/**
 * A list of drives is cut to its first one.
 * @param {string} argument
 */
function shorten(argument) {
  const [first, ...others] = argument.split(" ");
  return others.length ? `${first} …` : first;
}

/** @param {PoolsView} view @param {Permissions} can */
function moveSection(view, can) {
  const { paused, rate_limit: limit, bytes_moved: moved, ...counters } = view.progress;
  const [label, name] = paused ? ["Resume moves", "resume"] : ["Pause moves", "pause"];
  const actions = [
    can.rebalance && [
      textButton(label, () => attempt(label, () => command(`/_admin/v1/pool/${name}`))),
      rateButton("Limit moves", "For the whole cluster. 0 removes the limit.", limit, (bytes) =>
        command("/_admin/v1/pool/rate", { query: { bytes } }),
      ),
    ],
    can.change &&
      view.in_progress &&
      !["cancel", "abandon"].includes(view.command) &&
      textButton("Undo", () => showPlan(`Undo the ${view.command}`, "cancel")),
  ];
  const state = view.in_progress
    ? facts([
        ["Command", [sentence(view.command), " ", paused && badge("warn", "paused")]],
        ["Progress", progress("Move", moved, view.planned_bytes, view.seconds_left)],
        ["Moved", `${bytes(moved)} of about ${bytes(view.planned_bytes)}`],
        ["Rate", `${bytes(counters.bytes_per_second)}/s`],
        ["Buckets left", `${number(counters.buckets_left)} of ${number(counters.buckets)}`],
      ])
    : h("p", {}, muted("No move is in progress."));
  const obstacles = view.obstacles.map((it) =>
    h("p", { class: "callout warn" }, visible(sentence(it))),
  );
  const advice =
    counters.blockers.some((it) => it.key && !it.lacks_space) &&
    h(
      "p",
      {},
      "These keys are retried, so bring offline drives back. As a last resort, ",
      mono("adminctl pool accept-loss"),
      " gives up unreadable versions for good.",
    );
  const next = view.next_step && warning(`${sentence(view.next_step)}.`);
  return section("Move", actions, state, next, obstacles, advice);
}

/** @param {PoolsView} view @param {Permissions} can */
function lossSection(view, can) {
  const losses = view.pools.flatMap(({ index, lost_sets = [] }) =>
    lost_sets.map((set) => `Set ${set} of pool ${index} was abandoned with all objects in it.`),
  );
  const count = view.progress.versions_lost ?? 0;
  if (count) losses.push(`The move gave up ${plural(count, "unreadable version")}.`);
  const list = can.change && count > 0 && textButton("List lost versions", showLostVersions);
  return (
    losses.length > 0 &&
    section(
      "Lost data",
      list,
      losses.map((loss) => warning(loss)),
    )
  );
}

async function showLostVersions() {
  const content = h("div", {}, muted("Loading"));
  openDialog("Lost versions", content, { isWide: true });
  /** @type {Map<string, LostVersion>} A version can be on several pages. */
  const versions = new Map();
  let marker = "";
  try {
    do {
      const page = await getJson("/_admin/v1/pool/lost-versions", { query: { marker } });
      for (const version of page.versions) versions.set(JSON.stringify(version), version);
      marker = page.next;
    } while (marker && versions.size <= LOST_ROWS_MAX);
  } catch (error) {
    fill(content, errorBox("Listing failed", error));
    return;
  }
  const rows = [...versions.values()]
    .slice(0, LOST_ROWS_MAX)
    .map((it) => [
      [
        mono(`${it.bucket}/${it.key}`),
        h("p", {}, muted(it.part ? `Part ${it.part} of an upload` : `Version ${it.version_id}`)),
      ],
      bytes(it.size),
    ]);
  const more =
    versions.size > LOST_ROWS_MAX &&
    h("p", {}, "There are more. ", mono("adminctl pool lost-versions"), " lists all.");
  fill(
    content,
    table(
      [
        ["Object", "grow"],
        ["Size", "end"],
      ],
      rows,
    ),
    more,
  );
}

function addPool() {
  const texts = {
    volumes:
      "For example http://new{1...4}:9000/mnt/d{1...4}. Start the new nodes first, with the " +
      "cluster's volumes followed by this argument.",
    parity: "Leave it empty for the new nodes' setting or the default.",
    force: "Accept a pool that survives fewer failures, or ends up over 90% full",
  };
  askForShape("New pool", input({ class: "mono", required: true }), texts, async (query) => {
    confirmPlan("Add pool", "add", query, await getPlan("add", query));
  });
}

/** @param {PoolStatus} pool */
function widenPool({ index, argument }) {
  const texts = {
    volumes:
      "The pool's old and new drives. First mount the new disks, or start the new nodes with " +
      "these volumes. Leave it unchanged to change only the parity.",
    parity: "Leave it empty to keep a chosen parity, or else for the new sets' default.",
    force: "Force: accept no gain in space, surviving fewer failures, or over 90% full",
  };
  const volumes = input({ class: "mono", value: argument });
  askForShape(`Widen pool ${index}`, volumes, texts, async (entered) => {
    const query = { ...entered, volumes: entered.volumes || String(index) };
    confirmPlan("Widen pool", "widen", query, await getPlan("widen", query));
  });
}

/**
 * Opens the dialog for a pool's volumes and parity.
 * @param {string} title
 * @param {HTMLInputElement} volumes
 * @param {{ volumes: string, parity: string, force: string }} texts
 * @param {(query: Query) => Promise<void>} plan
 */
function askForShape(title, volumes, texts, plan) {
  const parity = input({ type: "number", min: 1, max: 8 });
  const force = input({ type: "checkbox" });
  const parityRange = "Parity drives per erasure set, from 1 to half of a set.";
  const content = [
    field("Volumes", volumes, texts.volumes),
    field("Parity", parity, `${parityRange} ${texts.parity}`),
    choice(texts.force, force),
  ];
  const submit = () =>
    plan({
      volumes: volumes.value.trim().replace(/\s+/g, "\n"),
      force: String(force.checked),
      ...(parity.value ? { parity: parity.value } : {}),
    });
  openDialog(title, content, { label: "Show plan", submit });
}

/** @param {string} name @param {Query} query @returns {Promise<PoolPlan>} */
async function getPlan(name, query) {
  const options = { query: { ...query, "dry-run": "true" } };
  return JSON.parse(await command(`/_admin/v1/pool/${name}`, options));
}

/** @param {string} title @param {string} name @param {Query} query */
async function showPlan(title, name, query = {}) {
  try {
    confirmPlan(title, name, query, await getPlan(name, query));
  } catch (error) {
    openDialog(title, errorBox(`${title} is not possible`, error));
  }
}

/** @param {string} title @param {string} name @param {Query} query @param {PoolPlan} plan */
function confirmPlan(title, name, query, plan) {
  const rows = plan.pools.map((pool) => [
    pool.index,
    bytes(pool.usable_bytes),
    `${percent(pool.stored_bytes, pool.usable_bytes)}%`,
    `${percent(pool.final_bytes, pool.usable_bytes)}%`,
  ]);
  const content = [
    h("p", {}, `${sentence(plan.summary)}.`),
    rows.length > 0 &&
      table([["Pool"], ["Usable", "end"], ["Full now", "end"], ["Full after", "end"]], rows),
    Boolean(plan.next_step) && h("p", {}, plan.next_step),
  ];
  async function submit() {
    // Sizes change with every write, so they are not compared.
    const targets = (/** @type {PoolPlan} */ it) => [
      it.has_effect,
      it.pools.length || it.summary,
      it.pools.map((pool) => [pool.index, pool.share_goal > 0, pool.tolerance]),
    ];
    requireUnchanged("The plan", targets(plan), targets(await getPlan(name, query)));
    await command(`/_admin/v1/pool/${name}`, { query });
    notify("Started");
  }
  const isDangerous = name === "decommission";
  openDialog(title, content, plan.has_effect ? { label: "Start", submit, isDangerous } : {});
}
