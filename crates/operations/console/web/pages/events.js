// The targets of bucket notifications, with their backlogs and errors.

import { command, getJson, may } from "../api.js";
import { attempt, notify, openDialog, sentence } from "../dialogs.js";
import {
  badge,
  button,
  emptyState,
  fill,
  h,
  heading,
  mono,
  muted,
  refill,
  section,
  table,
  textButton,
} from "../dom.js";
import { addTarget } from "../event-target.js";
import { duration, number } from "../format.js";
import { lossList } from "../losses.js";
import { poll, showPage } from "../router.js";

/**
 * @typedef {{name: string, arn: string, address: string, error: string, delivered: number,
 *   failed: number, waiting: number, has_more_waiting: boolean, oldest_seconds: number}} Target
 */

const EVENTS = "/_admin/v1/events";
const RULES_HINT = "To send a bucket's events to a target, add an event rule in its settings.";

/** @type {import("../dom.js").Column[]} */
const COLUMNS = [
  ["Target", "grow"],
  ["State"],
  ["Waiting", "end"],
  ["Oldest", "end wide"],
  ["Delivered", "end wide"],
  ["Failed attempts", "end wide"],
  ["Actions", "end unnamed wide"],
];

/** @param {string} target */
function discard(target) {
  async function submit() {
    notify(await command(`${EVENTS}/drop`, { query: { target } }));
    showPage();
  }
  const warning = h("p", {}, "The events that wait for ", mono(target), " will never be sent.");
  const content = [warning, lossList("events", { target }, `events drop ${target}`)];
  openDialog("Discard events", content, { label: "Discard", submit, isDangerous: true });
}

/** @param {string} target */
function remove(target) {
  async function submit() {
    notify(await command(`${EVENTS}/remove`, { query: { target } }));
    showPage();
  }
  const effect = "Its events are kept, and keep growing in number while a bucket's rule names it.";
  const warning = h("p", {}, "Nothing more will be sent to ", mono(target), ". ", effect);
  openDialog("Remove target", warning, { label: "Remove", submit, isDangerous: true });
}

/**
 * A target without an error need not work: it may be untried, and errors expire.
 * @param {Target} target
 */
function state({ error, delivered, failed }) {
  if (error || (failed && !delivered)) return badge("bad", "Failing");
  return delivered ? badge("good", "OK") : badge("idle", "Not tried yet");
}

/** @param {Target} target @param {boolean} mayChange */
function targetRow(target, mayChange) {
  const query = { target: target.name };
  const test = () => attempt("Test", () => command(`${EVENTS}/test`, { query }));
  return [
    [
      mono(target.arn),
      h("p", {}, muted(target.address)),
      target.error && h("p", {}, muted(sentence(target.error))),
    ],
    state(target),
    number(target.waiting) + (target.has_more_waiting ? "+" : ""),
    target.waiting > 0 && duration(target.oldest_seconds),
    number(target.delivered),
    number(target.failed),
    mayChange && [
      textButton("Test", test),
      target.address && textButton("Remove", () => remove(target.name)),
      target.waiting > 0 && textButton("Discard events", () => discard(target.name)),
    ],
  ];
}

/** @param {Page} page */
export default async function render(page) {
  const allowed = await may({ change: ["admin:ConfigUpdate"] });
  const content = h("div");
  const add = allowed.change && button("Add target", addTarget, "plus", "primary");
  fill(page.main, heading("Notifications", add), content);
  await poll(page, 5, async () => {
    /** @type {Target[]} */
    const targets = await getJson(EVENTS, { signal: page.signal });
    const rows = targets.map((target) => targetRow(target, allowed.change));
    const hint = "A target is a webhook, a Kafka topic or a NATS subject that receives events.";
    refill(
      content,
      rows.length
        ? section("Targets", null, table(COLUMNS, rows), h("p", { class: "status" }, RULES_HINT))
        : emptyState("bell", "No targets yet", hint),
    );
  });
}
