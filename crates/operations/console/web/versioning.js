// A bucket's versioning state.

import { may } from "./api.js";
import { openDialog } from "./dialogs.js";
import { badge, h, muted, section, textButton } from "./dom.js";
import { showPage } from "./router.js";
import { putVersioning } from "./s3.js";
import { readSetting } from "./setting.js";
import { text } from "./xml.js";

/** @type {Record<string, string>} */
const EFFECTS = {
  "": "Overwriting or deleting an object is permanent.",
  Enabled: "Overwritten and deleted objects are kept as versions, and use space until they expire.",
  Suspended: "Existing versions are kept. New writes replace the version with the ID null.",
};

/** @param {string} bucket */
const getStatus = async (bucket) =>
  text((await readSetting(`/${bucket}`, "versioning")).xml, "Status");

/**
 * `Enabled` or `Suspended`; empty if it was never enabled, and `Unknown` if it cannot be read.
 * @param {string} bucket
 */
export async function versioningOf(bucket) {
  const allowed = await may({ get: ["s3:GetBucketVersioning", bucket] });
  return allowed.get ? getStatus(bucket).catch(() => "Unknown") : "Unknown";
}

/** @param {string} bucket @param {boolean} mayEdit @param {boolean} hasLock */
export async function versioningSection(bucket, mayEdit, hasLock) {
  const status = await getStatus(bucket);
  const isEnabled = status === "Enabled";
  const label = isEnabled ? "Suspend" : "Enable";
  function change() {
    const next = isEnabled ? "Suspended" : "Enabled";
    const submit = () => putVersioning(bucket, next).then(showPage);
    const warning = !status && " Versioning can be suspended later, but not turned off.";
    openDialog(`${label} versioning`, h("p", {}, EFFECTS[next], warning), { label, submit });
  }
  return section(
    "Versioning",
    hasLock
      ? muted("Required by object lock")
      : mayEdit && textButton(`${label} versioning`, change),
    h("p", {}, badge(isEnabled ? "good" : "idle", status || "Off"), " ", EFFECTS[status]),
  );
}
