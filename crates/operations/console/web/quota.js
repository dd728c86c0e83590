// A bucket's usage and quota.

import { command, getJson, may } from "./api.js";
import { requireUnchanged } from "./conflicts.js";
import { openDialog } from "./dialogs.js";
import {
  choice,
  facts,
  field,
  h,
  input,
  meter,
  muted,
  section,
  select,
  sideBySide,
  textButton,
} from "./dom.js";
import { bytes, number } from "./format.js";
import { showPage } from "./router.js";

/** Each is 1024 times the one before. */
const UNITS = ["MiB", "GiB", "TiB", "PiB"];

/** @param {string} unit */
const unitBytes = (unit) => 1024 ** (2 + UNITS.indexOf(unit));

/**
 * The section of a bucket's settings; false if the user may read neither usage nor quota.
 * @param {string} bucket
 */
export async function quotaSection(bucket) {
  const allowed = await may({
    usage: ["admin:DataUsageInfo"],
    get: ["admin:GetBucketQuota"],
    set: ["admin:SetBucketQuota"],
  });
  if (!allowed.usage && !allowed.get) return false;
  const query = { bucket };
  const readLimit = () => getJson("/minio/admin/v3/get-bucket-quota", { query });
  const [[usage], limit] = await Promise.all([
    allowed.usage ? getJson("/_admin/v1/usage", { query }).catch(() => []) : [],
    allowed.get && readLimit(),
  ]);
  /** @type {number} */
  const quota = limit ? limit.size : 0;
  const evicts = limit?.quotatype === "fifo";
  /**
   * @param {number} size 0 removes the quota.
   * @param {string} route
   */
  async function save(size, route = "/_admin/v1/quota") {
    requireUnchanged("The quota", limit, await readLimit());
    await command(route, { query: { bucket, bytes: String(size) } });
    showPage();
  }
  function edit() {
    const shownUnit = quota ? (UNITS.findLast((it) => unitBytes(it) <= quota) ?? "MiB") : "GiB";
    const value = quota ? String(quota / unitBytes(shownUnit)) : "";
    const size = input({ type: "number", min: "0.000001", step: "any", required: true, value });
    const unit = select(
      UNITS.map((it) => [it, it]),
      shownUnit,
    );
    const evict = input({ type: "checkbox", checked: evicts });
    const submit = () =>
      save(
        Math.ceil(Number(size.value) * unitBytes(unit.value)),
        evict.checked ? "/_admin/v1/evicting-quota" : undefined,
      );
    const content = [
      h("p", {}, "Writes are rejected when all versions together would be larger than this."),
      sideBySide(field("Size", size), field("Unit", unit)),
      choice("Instead, permanently delete the oldest objects from 90% of this size", evict),
    ];
    openDialog("Set quota", content, { label: "Save", submit });
  }
  function remove() {
    const content = h("p", {}, "The bucket will be able to grow until the drives are full.");
    openDialog("Remove quota", content, { label: "Remove", submit: () => save(0) });
  }
  const percent = usage && Math.floor((100 * usage.bytes) / quota);
  const filled = usage && [`${percent}% of ${bytes(quota)}`, meter("Quota used", percent)];
  return section(
    "Usage and quota",
    allowed.get &&
      allowed.set && [
        quota > 0 && textButton("Remove quota", remove),
        textButton(quota ? "Edit quota" : "Set quota", edit),
      ],
    facts([
      allowed.usage && ["Size", usage ? bytes(usage.bytes) : muted("Could not be read")],
      usage && ["Objects", number(usage.objects)],
      usage && ["Versions", number(usage.versions)],
      usage && ["Delete markers", number(usage.delete_markers)],
      allowed.get && ["Quota", quota ? filled || bytes(quota) : muted("None")],
      quota > 0 && ["When full", evicts ? "Deletes the oldest objects" : "Rejects writes"],
    ]),
  );
}
