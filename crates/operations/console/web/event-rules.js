// How a bucket's settings page shows and edits an event notification rule.

import { getJson } from "./api.js";
import { choice, exactValue, field, fill, h, input, mono, muted } from "./dom.js";
import { all, element, text } from "./xml.js";

/** @type {Record<string, string>} The element of each kind of rule, and that of its target. */
const TARGET_OF = {
  QueueConfiguration: "Queue",
  TopicConfiguration: "Topic",
  CloudFunctionConfiguration: "CloudFunction",
};

/** @type {Record<string, string>} */
const LABELS = {
  "s3:ObjectCreated:*": "Created",
  "s3:ObjectRemoved:*": "Deleted",
  "s3:ObjectAccessed:*": "Read",
  "s3:LifecycleExpiration:*": "Expired",
  "s3:ObjectTagging:*": "Tags changed",
  "s3:ObjectAcl:Put": "ACL changed",
};

/** @param {XmlNode} rule */
const eventsOf = (rule) => all(rule, "Event").map((event) => event.text);

/** @param {XmlNode} rule @param {string} name */
function filterOf(rule, name) {
  const filters = all(rule, "Filter/S3Key/FilterRule");
  const found = filters.find((filter) => text(filter, "Name").toLowerCase() === name);
  return found ? text(found, "Value") : "";
}

/**
 * Suggests the cluster's targets. A user who may not list them types the ARN.
 * @param {HTMLInputElement} box
 */
function targetField(box) {
  const options = h("datalist", { id: "targets" });
  const hint = h("span", {}, "The ARN of a target, such as arn:minio:sqs::jobs:webhook.");
  box.setAttribute("list", options.id);
  /** @param {{arn: string}[]} targets */
  function suggest(targets) {
    options.append(...targets.map(({ arn }) => h("option", { value: arn })));
    if (targets.length === 1 && !box.value) {
      box.value = targets[0].arn;
      box.setSelectionRange(0, box.value.length);
    }
    if (!targets.length) fill(hint, "No target exists yet. Add one on the Notifications page.");
  }
  getJson("/_admin/v1/events").then(suggest, () => {});
  return [field("Target", box, hint), options];
}

/** @type {RuleKind} */
export const EVENT_RULES = {
  title: "Events",
  noun: "event rule",
  subresource: "notification",
  root: "NotificationConfiguration",
  rules: Object.keys(TARGET_OF),
  savesEmptyList: true,
  columns: [
    ["Target and events", "grow"],
    ["Objects", "wide unbroken"],
  ],
  describe(rule) {
    const events = eventsOf(rule).map((name) => LABELS[name] ?? name);
    const keys = `${filterOf(rule, "prefix")}*${filterOf(rule, "suffix")}`;
    return [
      [mono(text(rule, TARGET_OF[rule.name])), h("p", {}, muted(events.join(", ")))],
      keys === "*" ? "All" : mono(keys),
    ];
  },
  form(rule) {
    const target = input({ value: text(rule, TARGET_OF[rule.name]), required: true });
    const names = Object.keys(LABELS);
    const stored = rule.children.length ? eventsOf(rule) : [names[0]];
    const boxes = names.map((name) => input({ type: "checkbox", checked: stored.includes(name) }));
    const others = input({ value: stored.filter((name) => !names.includes(name)).join(", ") });
    const prefix = input({ value: filterOf(rule, "prefix") });
    const suffix = input({ value: filterOf(rule, "suffix") });
    const id = input({ value: text(rule, "Id") });
    const events = () => [
      ...names.filter((_, at) => boxes[at].checked),
      ...(others.value.match(/[^\s,]+/g) ?? []),
    ];
    function read() {
      const filters = Object.entries({ prefix, suffix })
        .filter(([, box]) => exactValue(box))
        .map(([name, box]) =>
          element("FilterRule", [element("Name", name), element("Value", exactValue(box))]),
        );
      return [
        ...(id.value ? [element("Id", exactValue(id))] : []),
        element(TARGET_OF[rule.name], target.value.trim()),
        ...events().map((name) => element("Event", name)),
        ...(filters.length ? [element("Filter", [element("S3Key", filters)])] : []),
      ];
    }
    const oninput = () =>
      boxes[0].setCustomValidity(events().length ? "" : "Select at least one event.");
    others.addEventListener("input", oninput);
    const choices = names.map((name, at) => choice(LABELS[name], boxes[at]));
    const content = [
      targetField(target),
      h(
        "fieldset",
        { oninput },
        h("legend", {}, "Events"),
        h("div", { class: "choices" }, choices),
      ),
      field("Other events", others, "For example s3:ObjectCreated:Copy. Separate with commas."),
      h(
        "div",
        { class: "columns" },
        field("Prefix", prefix, "For example incoming/"),
        field("Suffix", suffix, "For example .jpg"),
      ),
      field("Rule ID", id, "Optional."),
    ];
    return { content, read };
  },
};
