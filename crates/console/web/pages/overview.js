// Whether the cluster is healthy, how full it is, and its traffic in the last hour.

import { call, getJson } from "../api.js";
import { chart } from "../chart.js";
import { findProblems, getNodes, levelOf, meter, percentUsed } from "../cluster.js";
import { sentence } from "../dialogs.js";
import { fill, h, heading, icon, muted, refill, section } from "../dom.js";
import { bytes, duration, plural } from "../format.js";
import { address, PAGES, poll } from "../router.js";

const PROBLEMS_MAX = 30;

/** @param {Page} page */
export default async function render(page) {
  const { main, signal } = page;
  const content = h("div");
  fill(main, heading("Overview"), content);
  await poll(page, 5, async () => {
    const [cluster, nodes, history] = await Promise.all([
      getJson("/_admin/v1/cluster", { signal }),
      getNodes(signal),
      call("history"),
    ]);
    refill(
      content,
      verdict(findProblems(cluster, nodes), cluster.warnings.length),
      figures(cluster, nodes),
      charts(history.samples),
      advice(cluster.warnings),
    );
  });
}

/** @param {import("../cluster.js").Problem[]} problems @param {number} risks */
function verdict(problems, risks) {
  const level = problems[0]?.level ?? "good";
  const title = { good: "Healthy", warn: "Needs attention", bad: "Action required" }[level];
  const items = problems.slice(0, PROBLEMS_MAX).map(({ what, fix, page }) => {
    const link = page && h("a", { href: address(page) }, PAGES[page].title);
    return h(
      "li",
      {},
      h("strong", {}, what),
      h("p", {}, sentence(fix ?? "").replace(/\.?$/, ". "), link),
    );
  });
  const more =
    problems.length > PROBLEMS_MAX && h("li", {}, `and ${problems.length - PROBLEMS_MAX} more`);
  const details = problems.length
    ? h("ul", {}, items, more)
    : h(
        "p",
        {},
        "All nodes and drives are online.",
        risks > 0 && ` The setup has ${plural(risks, "risk")}; see below.`,
      );
  return h(
    "div",
    { class: `callout verdict ${level}` },
    icon(problems.length ? "alert" : "check"),
    h("div", {}, h("h2", {}, title), details),
  );
}

/**
 * Risks in the setup, which are not faults.
 * @param {string[]} warnings
 */
function advice(warnings) {
  const items = warnings
    .slice(0, PROBLEMS_MAX)
    .map((warning) => h("div", { class: "callout" }, icon("alert"), h("p", {}, sentence(warning))));
  return items.length > 0 && section("Risks in the setup", null, items);
}

/** @param {ClusterView} cluster @param {NodeCondition[]} conditions */
function figures({ nodes, drives, sets, total }, conditions) {
  const space = { used_bytes: total.usable_used_bytes, free_bytes: total.usable_free_bytes };
  const spare = Math.min(...sets.map((set) => set.write_failures_left ?? -1));
  const readSpare = Math.min(...sets.map((set) => set.read_failures_left ?? -1));
  const releases = [...new Set(conditions.map((node) => node.release).filter(Boolean))];
  /** @type {(title: string, value: string, ...note: Content[]) => HTMLElement} */
  const figure = (title, value, ...note) =>
    h("div", {}, muted(title), h("b", {}, value), h("small", {}, ...note));
  return h(
    "div",
    { class: "figures" },
    figure(
      "Space used",
      bytes(space.used_bytes),
      meter("Space used", percentUsed(space)),
      `${bytes(space.free_bytes)} free`,
    ),
    figure(
      "Nodes online",
      `${nodes.filter((node) => node.answers).length} of ${nodes.length}`,
      `Release ${releases.join(", ")}`,
    ),
    figure(
      "Drives online",
      `${drives.filter((drive) => levelOf(drive.state) !== "bad").length} of ${drives.length}`,
      plural(sets.length, "erasure set"),
    ),
    figure(
      "Writes survive",
      spare < 0 ? "Stopped" : plural(spare, "lost drive"),
      readSpare < 0 ? "Reads have stopped" : `per set; reads survive ${readSpare}`,
    ),
  );
}

/** @param {import("../chart.js").Sample[]} samples */
function charts(samples) {
  const rate = (/** @type {number} */ value) => `${value.toFixed(value < 10 ? 1 : 0)}/s`;
  const all = [
    chart(
      "Throughput",
      samples,
      [
        ["sent_bytes", "Out"],
        ["received_bytes", "In"],
      ],
      (value) => `${bytes(value)}/s`,
    ),
    chart("Requests", samples, [["requests", "All"]], rate),
    chart(
      "Latency",
      samples,
      [
        ["median_micros", "Median"],
        ["p99_micros", "p99"],
      ],
      (value) => duration(value / 1e6),
    ),
    chart(
      "Errors",
      samples,
      [
        ["client_errors", "4xx"],
        ["server_errors", "5xx"],
      ],
      rate,
    ),
  ];
  const note = muted(
    samples.length ? "Sampled every 15 seconds" : "The first sample is due in 15 seconds",
  );
  return section("S3 traffic", note, h("div", { class: "charts" }, all));
}
