// How a bucket's settings page shows and edits a lifecycle rule.

import { badge, choice, field, h, input, mono } from "./dom.js";
import { date, plural } from "./format.js";
import { all, element, text } from "./xml.js";

/**
 * The children that a form does not show, and therefore keeps.
 * @param {XmlNode} rule @param {string[]} shown
 */
const except = (rule, shown) => rule.children.filter((child) => !shown.includes(child.name));

/**
 * An element with the children that have a value; nothing if none has.
 * @param {string} name @param {Record<string, string | false>} values
 */
function action(name, values) {
  const children = Object.entries(values).map(([child, value]) => value && element(child, value));
  return children.some(Boolean) && element(name, children);
}

/** @param {XmlNode} rule */
function parts(rule) {
  const [filter = element("Filter")] = [...all(rule, "Filter/And"), ...all(rule, "Filter")];
  return {
    prefix: text(rule, "Prefix") || text(filter, "Prefix"),
    conditions: except(filter, ["Prefix"]),
    days: text(rule, "Expiration/Days"),
    day: text(rule, "Expiration/Date"),
    allVersions: text(rule, "Expiration/ExpiredObjectAllVersions") === "true",
    markers: text(rule, "Expiration/ExpiredObjectDeleteMarker") === "true",
    noncurrentDays: text(rule, "NoncurrentVersionExpiration/NoncurrentDays"),
    kept: text(rule, "NoncurrentVersionExpiration/NewerNoncurrentVersions"),
    deletedDays: text(rule, "DelMarkerExpiration/Days"),
    uploadDays: text(rule, "AbortIncompleteMultipartUpload/DaysAfterInitiation"),
    isEnabled: text(rule, "Status") !== "Disabled",
  };
}

/** @param {string} days */
const after = (days) => `after ${plural(Number(days), "day")}`;

/** @param {XmlNode} rule */
function describe(rule) {
  const known = parts(rule);
  const { prefix, days, day, noncurrentDays, kept, deletedDays, uploadDays } = known;
  const noncurrent = [
    "delete noncurrent versions",
    noncurrentDays && after(noncurrentDays),
    Number(kept) > 0 && `except the newest ${kept}`,
  ];
  const effects = [
    days && `delete objects ${known.allVersions ? "with all versions " : ""}${after(days)}`,
    day && `delete objects from ${date(day)} on`,
    (noncurrentDays || kept) && noncurrent.filter(Boolean).join(" "),
    known.markers && "remove expired delete markers",
    deletedDays && `delete all versions of deleted objects ${after(deletedDays)}`,
    uploadDays && `abort unfinished uploads ${after(uploadDays)}`,
  ];
  const scope = [
    prefix ? mono(`${prefix}*`) : "Whole bucket",
    known.conditions.length > 0 && ", filtered by tag or size",
  ];
  return [
    known.isEnabled ? badge("good", "Enabled") : badge("idle", "Disabled"),
    [...scope, `: ${effects.filter(Boolean).join("; ") || "no action"}`],
  ];
}

/** @param {XmlNode} rule */
function form(rule) {
  const known = parts(rule);
  const count = (/** @type {string} */ value) => input({ type: "number", min: 1, value });
  const prefix = input({ value: known.prefix });
  const days = count(known.days);
  const allVersions = input({ type: "checkbox", checked: known.allVersions });
  const noncurrentDays = count(known.noncurrentDays);
  const kept = count(Number(known.kept) > 0 ? known.kept : "");
  const markers = input({ type: "checkbox", checked: known.markers });
  const deletedDays = count(known.deletedDays);
  const uploadDays = count(known.uploadDays);
  const enabled = input({ type: "checkbox", checked: known.isEnabled });
  function read() {
    const conditions = [element("Prefix", prefix.value), ...known.conditions];
    // An expiration by age or date removes expired delete markers too, and S3 rejects both at once.
    const expires = days.value || known.day;
    return [
      ...all(rule, "ID"),
      element("Status", enabled.checked ? "Enabled" : "Disabled"),
      element("Filter", conditions.length > 1 ? [element("And", conditions)] : conditions),
      action("Expiration", {
        Days: days.value,
        Date: !days.value && known.day,
        ExpiredObjectAllVersions: allVersions.checked && "true",
        ExpiredObjectDeleteMarker: !expires && markers.checked && "true",
      }),
      action("NoncurrentVersionExpiration", {
        NoncurrentDays: noncurrentDays.value,
        NewerNoncurrentVersions: kept.value,
      }),
      action("DelMarkerExpiration", { Days: deletedDays.value }),
      action("AbortIncompleteMultipartUpload", { DaysAfterInitiation: uploadDays.value }),
    ].filter((node) => !!node);
  }
  const hasVersionRules = [noncurrentDays, kept, deletedDays].some((box) => box.value);
  const versions = h(
    "details",
    { open: hasVersionRules || known.allVersions || known.markers },
    h("summary", {}, "Versions and delete markers"),
    choice("Also delete all versions of objects of that age", allVersions),
    field(
      "Delete noncurrent versions after (days)",
      noncurrentDays,
      "Counted from when a version was replaced or deleted.",
    ),
    field("Noncurrent versions to keep", kept, "The newest ones are kept whatever their age."),
    field("Delete all versions of deleted objects after (days)", deletedDays),
    choice("Remove delete markers that have no versions left", markers),
  );
  const content = [
    field("Prefix", prefix, "Leave it empty for the whole bucket."),
    field(
      "Delete objects after (days)",
      days,
      "Existing objects of that age are deleted too. Without versioning, that is permanent.",
    ),
    versions,
    field("Abort unfinished uploads after (days)", uploadDays),
    choice("Enabled", enabled),
  ];
  return { content, read };
}

/** @type {RuleKind} */
export const LIFECYCLE = {
  title: "Lifecycle",
  subresource: "lifecycle",
  root: "LifecycleConfiguration",
  rule: "Rule",
  columns: [["State"], ["Rule", "grow"]],
  describe,
  form,
};
