// Whether the cluster is healthy, how full it is, and its traffic in the last hour.

import { call, hasCode, session } from "../api.js";
import { chart } from "../chart.js";
import { levelOf, percentUsed } from "../cluster.js";
import { sentence } from "../dialogs.js";
import { fill, h, heading, icon, meter, muted, refill, section } from "../dom.js";
import { bytes, duration, plural } from "../format.js";
import { address, PAGES, poll } from "../router.js";

const PROBLEMS_MAX = 30;
const DETAILS_MAX = 5;

/**
 * Defined in crates/operations/diagnosis. An area is the name of a page, or `other`.
 * @typedef {{code: string, what: string, cure: string, severity: "critical" | "warning" | "risk",
 *   area: string, details?: Problem[]}} Problem
 */

/** @param {Page} page */
export default async function render(page) {
  const content = h("div");
  fill(page.main, heading("Overview"), content);
  await poll(page, 5, async () => {
    /** @type {{cluster: ClusterView, builds: string[], problems: Problem[], history: any}} */
    const { cluster, builds, problems, history } = await call("overview").catch(explain);
    const faults = problems.filter(({ severity }) => severity !== "risk");
    const risks = problems.filter(({ severity }) => severity === "risk");
    refill(
      content,
      verdict(faults, risks.length, Boolean(content.querySelector("details[open]"))),
      figures(cluster, builds),
      charts(history.samples),
      advice(risks),
    );
  });
}

/**
 * Without a read quorum, users and policies cannot be read, so only root is authorized.
 * @param {Error} error @returns {never}
 */
function explain(error) {
  if (!session.is_root && hasCode(error, /^ServiceUnavailable$/))
    error.message = `${sentence(error.message)}, so only root can see the cluster's state`;
  throw error;
}

/**
 * A sentence with its `commands` as code.
 * @param {string} words
 */
const withCode = (words) =>
  sentence(words)
    .split("`")
    .map((piece, at) => (at % 2 ? h("code", {}, piece) : piece));

/** @param {Problem} problem */
function problemItem({ code, what, cure, area, details = [] }) {
  const link = Object.hasOwn(PAGES, area) && h("a", { href: address(area) }, PAGES[area].title);
  const fix = cure && withCode(cure.replace(/\.?$/, ". "));
  const also = details
    .slice(0, DETAILS_MAX)
    .map((detail) => h("p", {}, muted(`Also: ${detail.what}`)));
  const more = details.length - also.length;
  return h(
    "li",
    {},
    h("strong", {}, withCode(what)),
    codeLabel(code),
    h("p", {}, fix, link),
    also,
    more > 0 && h("p", {}, muted(`and ${more} more`)),
  );
}

/**
 * The code under which the troubleshooting page lists a problem.
 * @param {string} [code]
 */
const codeLabel = (code) => code && [" ", h("code", { title: "Problem code" }, code)];

/** @param {Problem[]} problems */
function problemList(problems) {
  const more =
    problems.length > PROBLEMS_MAX && h("li", {}, `and ${problems.length - PROBLEMS_MAX} more`);
  return h("ul", {}, problems.slice(0, PROBLEMS_MAX).map(problemItem), more);
}

/**
 * Beside a critical problem the others are folded away, because they can wait.
 * @param {Problem[]} problems @param {number} risks @param {boolean} open
 */
function verdict(problems, risks, open) {
  const critical = problems.filter(({ severity }) => severity === "critical");
  const others = problems.filter(({ severity }) => severity !== "critical");
  const isCritical = critical.length > 0;
  const level = isCritical ? "bad" : problems.length ? "warn" : "good";
  const title = { good: "Healthy", warn: "Needs attention", bad: "Action required" }[level];
  const summary = h("summary", { tabindex: 0 }, plural(others.length, "more problem"));
  const folded =
    isCritical && others.length > 0 && h("details", { open }, summary, problemList(others));
  const details = problems.length
    ? [problemList(isCritical ? critical : others), folded]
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
 * @param {Problem[]} risks
 */
function advice(risks) {
  const items = risks
    .slice(0, PROBLEMS_MAX)
    .map(({ code, what }) =>
      h("div", { class: "callout" }, icon("alert"), h("p", {}, withCode(what), codeLabel(code))),
    );
  return items.length > 0 && section("Risks in the setup", null, items);
}

/**
 * The figure and its note, from the failures that the weakest set can take; -1 without a quorum.
 * @param {number} writes @param {number} reads @returns {Pair}
 */
function tolerance(writes, reads) {
  if (reads < 0) return ["None", "Reads and writes have stopped"];
  if (writes < 0) return ["None", "Writes have stopped; reads continue"];
  if (!writes) return ["None", `One drive failure would stop ${reads ? "" : "reads and "}writes`];
  return [plural(writes, "drive"), `per set can fail while writes continue; ${reads} for reads`];
}

/** @param {ClusterView} cluster @param {string[]} releases */
function figures({ nodes, drives, sets, total }, releases) {
  const { capacity_bytes, usable_used_bytes: used_bytes, usable_free_bytes: free_bytes } = total;
  const space = { capacity_bytes, used_bytes, free_bytes };
  const spare = Math.min(...sets.map((set) => set.write_failures_left ?? -1));
  const readSpare = Math.min(...sets.map((set) => set.read_failures_left ?? -1));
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
    figure("Fault tolerance", ...tolerance(spare, readSpare)),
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
