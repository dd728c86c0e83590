// Bucket jobs: their progress, and the pace of each kind.

import { command, getJson, may } from "../api.js";
import { host } from "../cluster.js";
import { attempt, notify, openDialog, sentence } from "../dialogs.js";
import {
  badge,
  field,
  fill,
  h,
  heading,
  input,
  mono,
  muted,
  refill,
  section,
  table,
  textButton,
} from "../dom.js";
import { date, number } from "../format.js";
import { poll } from "../router.js";

/**
 * @typedef {{bucket: string, key: string, counts: Record<string, number>, findings: string[]}}
 *   JobProgress
 * @typedef {{id: string, kind: string, bucket: string, state: string, owner: string,
 *   started_micros: number, error: string, progress: JobProgress, verdict?: string}} JobView
 */

const JOBS = "/_admin/v1/jobs";

/** @param {Page} page */
export default async function render(page) {
  const allowed = await may({ cancel: ["admin:CancelBatchJob"], pace: ["admin:ConfigUpdate"] });
  const content = h("div");
  fill(page.main, heading("Jobs"), content);
  await poll(page, 3, async () => {
    /** @type {{jobs: JobView[], paces: Record<string, number>}} */
    const { jobs, paces } = await getJson(JOBS, { signal: page.signal });
    const list = table(
      [
        ["Job", "grow"],
        ["State"],
        ["Node", "wide"],
        ["Started", "wide"],
        ["Actions", "end unnamed"],
      ],
      jobs.toReversed().map((job) => jobRow(job, paces[job.kind] === 0, allowed.cancel)),
    );
    const none = h("p", {}, muted("No job has run recently."));
    const paceRows = Object.entries(paces).map(([kind, percent]) => [
      kind,
      percent ? `${percent}% of the time` : badge("warn", "paused"),
      allowed.pace && textButton("Change", () => changePace(kind, percent)),
    ]);
    refill(
      content,
      section("Running and recent", null, jobs.length ? list : none),
      section(
        "Pace",
        null,
        table([["Kind", "grow"], ["Works"], ["Actions", "end unnamed"]], paceRows),
      ),
    );
  });
}

/** @param {JobView} job @param {boolean} isPaused @param {boolean} mayCancel */
function jobRow(
  { id, kind, bucket, state, owner, started_micros, error, progress, verdict },
  isPaused,
  mayCancel,
) {
  const isActive = state === "running" || state === "waiting";
  const counts = Object.entries(progress.counts).map(
    ([name, count]) => `${number(count)} ${name.replaceAll("_", " ")}`,
  );
  const result = verdict ? sentence(verdict) : counts.join(", ");
  const problem = error || progress.findings[0];
  const cancel = () => command(`${JOBS}/cancel`, { query: { id } });
  return [
    [
      `${kind} of ${bucket || "all buckets"}`,
      result && h("p", {}, muted(result)),
      isActive && progress.key && h("p", {}, "At ", mono(`${progress.bucket}/${progress.key}`)),
      problem && h("p", {}, mono(problem)),
    ],
    isActive && isPaused
      ? badge("warn", "paused")
      : badge(problem ? "bad" : state === "done" ? "good" : "idle", state),
    owner && host(owner),
    date(started_micros / 1e6),
    isActive && mayCancel && textButton("Cancel job", () => attempt("Cancel job", cancel)),
  ];
}

/** @param {string} kind @param {number} current */
function changePace(kind, current) {
  const percent = input({ type: "number", min: 0, max: 100, required: true, value: `${current}` });
  async function submit() {
    notify(sentence(await command(`${JOBS}/pace`, { query: { kind, percent: percent.value } })));
  }
  const content = field("Percent of the time", percent, "0 pauses these jobs.");
  openDialog(`Pace of ${kind} jobs`, content, { label: "Save", submit });
}
