// A lifecycle rule as plain values: read from XML, written to XML, and described in words.

import { mono } from "./dom.js";
import { plural } from "./format.js";
import { all, element, except, text } from "./xml.js";

/** The values of a rule's actions, by their paths. */
const ACTIONS = {
  days: "Expiration/Days",
  date: "Expiration/Date",
  allVersions: "Expiration/ExpiredObjectAllVersions",
  markers: "Expiration/ExpiredObjectDeleteMarker",
  noncurrentDays: "NoncurrentVersionExpiration/NoncurrentDays",
  kept: "NoncurrentVersionExpiration/NewerNoncurrentVersions",
  deletedDays: "DelMarkerExpiration/Days",
  uploadDays: "AbortIncompleteMultipartUpload/DaysAfterInitiation",
  moveDays: "Transition/Days",
  moveDate: "Transition/Date",
  tier: "Transition/StorageClass",
  noncurrentMoveDays: "NoncurrentVersionTransition/NoncurrentDays",
  noncurrentUnmoved: "NoncurrentVersionTransition/NewerNoncurrentVersions",
  noncurrentTier: "NoncurrentVersionTransition/StorageClass",
};

/**
 * @typedef {object} LifecycleRule An empty string is a value that is not set.
 * @property {string} id
 * @property {boolean} isEnabled
 * @property {string} prefix
 * @property {Pair[]} tags
 * @property {string} above Bytes.
 * @property {string} below Bytes.
 * @property {Record<string, string>} actions By the names in ACTIONS.
 * @property {XmlNode[]} otherConditions Those that the form cannot edit.
 * @property {XmlNode[]} otherActions Those that the form cannot edit.
 */

/** @param {XmlNode} rule @returns {LifecycleRule} */
export function parseRule(rule) {
  const [filter = element("Filter")] = [...all(rule, "Filter/And"), ...all(rule, "Filter")];
  const tags = all(filter, "Tag").filter((tag) => text(tag, "Key"));
  const conditions = except(filter, ["Prefix", "ObjectSizeGreaterThan", "ObjectSizeLessThan"]);
  const actions = Object.entries(ACTIONS).map(([name, path]) => [
    name,
    // Only a transition can be due after 0 days.
    text(rule, path).replace(path.includes("Transition") ? "" : /^(false|0)$/, ""),
  ]);
  const known = Object.values(ACTIONS).flatMap((path) => all(rule, path));
  const otherActions = except(rule, ["ID", "Status", "Prefix", "Filter"])
    .map((node) => ({ ...node, children: node.children.filter((it) => !known.includes(it)) }))
    .filter((node) => node.children.length || node.text.trim());
  return {
    id: text(rule, "ID"),
    isEnabled: text(rule, "Status") !== "Disabled",
    prefix: text(rule, "Prefix") || text(filter, "Prefix"),
    tags: tags.map((tag) => [text(tag, "Key"), text(tag, "Value")]),
    above: text(filter, "ObjectSizeGreaterThan"),
    below: text(filter, "ObjectSizeLessThan"),
    actions: Object.fromEntries(actions),
    otherConditions: conditions.filter((node) => !tags.includes(node)),
    otherActions,
  };
}

/**
 * The children of a rule's element.
 * @param {LifecycleRule} rule
 */
export function ruleElements(rule) {
  const conditions = [
    rule.prefix && element("Prefix", rule.prefix),
    ...rule.tags.map(([key, value]) =>
      element("Tag", [element("Key", key), element("Value", value)]),
    ),
    rule.above && element("ObjectSizeGreaterThan", rule.above),
    rule.below && element("ObjectSizeLessThan", rule.below),
    ...rule.otherConditions,
  ].filter((node) => !!node);
  const filter = conditions.length > 1 ? element("And", conditions) : conditions[0];
  const written = element("Rule", [
    rule.id && element("ID", rule.id),
    element("Status", rule.isEnabled ? "Enabled" : "Disabled"),
    element("Filter", [filter ?? element("Prefix")]),
    ...structuredClone(rule.otherActions),
  ]);
  for (const [name, path] of Object.entries(ACTIONS)) {
    if (!rule.actions[name]) continue;
    const [action, child] = path.split("/");
    if (!all(written, action).length) written.children.push(element(action));
    all(written, action)[0].children.push(element(child, rule.actions[name]));
  }
  return written.children;
}

/** @param {string} days */
const after = (days) => `after ${plural(Number(days), "day")}`;

/**
 * Which objects a rule selects, and what it does to them.
 * @param {LifecycleRule} rule
 */
export function describeRule({ prefix, tags, above, below, actions, ...rule }) {
  const { days, date, noncurrentDays, kept, deletedDays, uploadDays } = actions;
  const noncurrent = [
    "delete noncurrent versions",
    noncurrentDays ? after(noncurrentDays) : "of any age",
    kept && `except the newest ${kept}`,
  ];
  const { tier, moveDate, noncurrentTier, noncurrentUnmoved } = actions;
  const moveTime = moveDate ? `from ${moveDate.slice(0, 10)} (UTC) on` : after(actions.moveDays);
  const effects = [
    tier && `move objects to ${tier} ${moveTime}`,
    noncurrentTier &&
      `move noncurrent versions to ${noncurrentTier} ${after(actions.noncurrentMoveDays)}` +
        (noncurrentUnmoved && ` except the newest ${noncurrentUnmoved}`),
    days && `delete objects ${actions.allVersions ? "with all versions " : ""}${after(days)}`,
    date && `delete objects of any age from ${date.slice(0, 10)} (UTC) on`,
    (noncurrentDays || kept) && noncurrent.filter(Boolean).join(" "),
    actions.markers && "remove expired delete markers",
    deletedDays && `delete all versions of deleted objects ${after(deletedDays)}`,
    uploadDays && `abort unfinished uploads ${after(uploadDays)}`,
    rule.otherActions.length > 0 && "actions that the console does not know",
  ];
  return [
    prefix ? mono(`${prefix}*`) : "Whole bucket",
    ...tags.flatMap(([key, value], at) => [at ? " and " : ", tagged ", mono(`${key}=${value}`)]),
    above && `, larger than ${plural(Number(above), "byte")}`,
    below && `, smaller than ${plural(Number(below), "byte")}`,
    rule.otherConditions.length > 0 && ", with further conditions",
    `: ${effects.filter(Boolean).join("; ") || "no action"}`,
  ];
}

/**
 * What saving a rule means for stored data; empty if the rule deletes no objects or versions.
 * @param {LifecycleRule} rule
 */
export function describeLoss({ prefix, tags, above, below, otherConditions, actions }) {
  const { days, date, noncurrentDays, kept, deletedDays, allVersions } = actions;
  const isFiltered = prefix || tags.length || above || below || otherConditions.length;
  const objects = isFiltered ? "all matching objects" : "all objects in the bucket";
  const when = Date.parse(date) <= Date.now() ? "That date has passed, so" : "On that date,";
  const sentences = [
    date && `${when} ${objects} will be deleted, and so will every new one.`,
    days && `This deletes ${objects} at that age, including existing ones.`,
    (days || date) && !allVersions && "Unless versioning is enabled, that is permanent.",
    (noncurrentDays || kept || deletedDays || allVersions) &&
      "Deleted versions cannot be restored.",
  ];
  return sentences.filter(Boolean).join(" ");
}
