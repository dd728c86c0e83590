// The form of a lifecycle rule.

import { keptElements, pairEditor } from "./dialogs.js";
import { badge, choice, exactValue, field, fill, h, input } from "./dom.js";
import { describeLoss, describeRule, parseRule, ruleElements } from "./lifecycle-rule.js";

/** @typedef {import("./lifecycle-rule.js").LifecycleRule} LifecycleRule */

/** @param {string} value */
const count = (value) => input({ type: "number", min: 1, value });

/** @param {Content[]} fields */
const columns = (...fields) => h("div", { class: "columns" }, ...fields);

/** @param {LifecycleRule} rule */
function filterFields(rule) {
  const prefix = input({ value: rule.prefix });
  const id = input({ value: rule.id });
  const tags = pairEditor(rule.tags, "tag");
  const above = input({ type: "number", min: 0, value: rule.above });
  const below = input({ type: "number", min: 0, value: rule.below });
  const content = [
    columns(
      field("Prefix", prefix, "Leave it empty for the whole bucket."),
      field("Rule ID", id, "Leave it empty to generate one."),
    ),
    h(
      "details",
      { open: Boolean(rule.tags.length || rule.above || rule.below) },
      h("summary", {}, "Only objects with these tags and sizes"),
      tags.content,
      columns(field("Larger than (bytes)", above), field("Smaller than (bytes)", below)),
    ),
  ];
  const read = () => ({
    id: exactValue(id),
    prefix: exactValue(prefix),
    tags: tags.read(),
    above: above.value,
    below: below.value,
  });
  return { content, read };
}

/** @param {LifecycleRule} rule */
function actionFields({ actions }) {
  const days = count(actions.days);
  const date = input({ type: "date", max: "9999-12-31", value: actions.date.slice(0, 10) });
  const allVersions = input({ type: "checkbox", checked: Boolean(actions.allVersions) });
  const noncurrentDays = count(actions.noncurrentDays);
  const kept = count(actions.kept);
  const markers = input({ type: "checkbox", checked: Boolean(actions.markers) });
  const deletedDays = count(actions.deletedDays);
  const uploadDays = count(actions.uploadDays);
  // S3 takes only one of the three. An expiration by age or date removes expired markers too.
  markers.disabled = Boolean(days.value || date.value);
  for (const box of [days, date]) {
    box.addEventListener("input", () => {
      if (box.value) (box === days ? date : days).value = "";
      markers.disabled = Boolean(days.value || date.value);
    });
  }
  const hasVersionRules = [noncurrentDays, kept, deletedDays].some((box) => box.value);
  const versions = h(
    "details",
    { open: hasVersionRules || allVersions.checked || markers.checked },
    h("summary", {}, "Versions and delete markers"),
    choice("Also delete all versions of objects of that age", allVersions),
    columns(
      field(
        "Delete noncurrent versions after (days)",
        noncurrentDays,
        "Counted from when a version was replaced or deleted.",
      ),
      field("Noncurrent versions to keep", kept, "The newest ones are kept whatever their age."),
    ),
    field("Delete all versions of deleted objects after (days)", deletedDays),
    choice("Remove delete markers that have no versions left", markers),
  );
  const content = [
    columns(field("Delete objects after (days)", days), field("Or from this date on (UTC)", date)),
    versions,
    field("Abort unfinished uploads after (days)", uploadDays),
  ];
  const read = () => ({
    days: days.value,
    date: date.value && `${date.value}T00:00:00Z`,
    allVersions: allVersions.checked ? "true" : "",
    markers: markers.checked && !markers.disabled ? "true" : "",
    noncurrentDays: noncurrentDays.value,
    kept: kept.value,
    deletedDays: deletedDays.value,
    uploadDays: uploadDays.value,
  });
  return { content, read };
}

/**
 * A transition's date and its number of versions have no fields, and are kept while it has a tier.
 * @param {LifecycleRule} rule
 */
function transitionFields({ actions }) {
  const tier = input({ value: actions.tier });
  const days = input({ type: "number", min: 0, value: actions.moveDate ? "" : actions.moveDays });
  const oldTier = input({ value: actions.noncurrentTier });
  const oldDays = input({ type: "number", min: 0, value: actions.noncurrentMoveDays });
  const content = h(
    "details",
    { open: Boolean(tier.value || oldTier.value) },
    h("summary", {}, "Move to a tier"),
    columns(
      field("Tier for objects", tier, "Objects below 128 KiB stay on the drives."),
      field("Move objects after (days)", days),
    ),
    columns(
      field("Tier for noncurrent versions", oldTier),
      field("Move noncurrent versions after (days)", oldDays),
    ),
  );
  const read = () => ({
    tier: tier.value.trim(),
    moveDays: days.value,
    moveDate: tier.value && !days.value ? actions.moveDate : "",
    noncurrentTier: oldTier.value.trim(),
    noncurrentMoveDays: oldDays.value,
    noncurrentUnmoved: oldTier.value && actions.noncurrentUnmoved,
  });
  return { content, read };
}

/** @param {XmlNode} stored */
function form(stored) {
  const rule = parseRule(stored);
  const filter = filterFields(rule);
  const actions = actionFields(rule);
  const transitions = transitionFields(rule);
  const enabled = input({ type: "checkbox", checked: rule.isEnabled });
  const edited = () => ({
    ...rule,
    ...filter.read(),
    actions: { ...actions.read(), ...transitions.read() },
    isEnabled: enabled.checked,
  });
  const summary = h("div", { class: "callout outcome", role: "status" });
  function summarize() {
    const draft = edited();
    const loss = draft.isEnabled && describeLoss(draft);
    const moves = draft.actions.tier || draft.actions.noncurrentTier;
    const effect = moves
      ? "Moved objects can be read only while their tier is up."
      : "Stored objects are not affected.";
    const harmless = draft.isEnabled
      ? !draft.otherActions.length && effect
      : "The rule does nothing while it is disabled.";
    summary.classList.toggle("warn", Boolean(loss));
    fill(summary, h("strong", {}, describeRule(draft)), h("p", {}, loss || harmless));
  }
  summarize();
  const fields = h(
    "div",
    // Removing a tag is a click, not an input.
    { class: "fields", oninput: summarize, onclick: summarize },
    filter.content,
    actions.content,
    transitions.content,
    keptElements([...rule.otherConditions, ...rule.otherActions]),
    choice("Enabled", enabled),
  );
  return { content: [fields, summary], read: () => ruleElements(edited()) };
}

/** @param {XmlNode} stored */
function describe(stored) {
  const rule = parseRule(stored);
  return [
    rule.isEnabled ? badge("good", "Enabled") : badge("idle", "Disabled"),
    describeRule(rule),
  ];
}

/** @type {RuleKind} */
export const LIFECYCLE = {
  title: "Lifecycle",
  noun: "lifecycle rule",
  subresource: "lifecycle",
  root: "LifecycleConfiguration",
  rules: ["Rule"],
  columns: [["State"], ["Rule", "grow"]],
  describe,
  form,
};
