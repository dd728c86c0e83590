// Object lock: a bucket's configuration, and the retention and legal hold of a version.

import { hasCode, may, requestXml } from "./api.js";
import { crc32c } from "./crc32c.js";
import { openDialog } from "./dialogs.js";
import {
  badge,
  choice,
  facts,
  field,
  h,
  input,
  muted,
  section,
  select,
  textButton,
} from "./dom.js";
import { date } from "./format.js";
import { showPage } from "./router.js";
import { getConfiguration, sendXml } from "./s3.js";
import { element, text, toXml } from "./xml.js";

/** @type {Record<string, string>} */
const MODES = { "": "None", GOVERNANCE: "Governance", COMPLIANCE: "Compliance" };

const MODE_HINT =
  "Users with the bypass permission can lift governance mode. Nobody can lift compliance mode, not even root.";

/**
 * A choice of mode. The controls that depend on a mode are disabled without one.
 * @param {string} chosen @param {(HTMLInputElement | HTMLSelectElement)[]} dependents
 */
function modeSelect(chosen, dependents) {
  const mode = select(Object.entries(MODES), chosen);
  function update() {
    for (const control of dependents) control.disabled = !mode.value;
  }
  mode.addEventListener("change", update);
  update();
  return mode;
}

/** @param {string} bucket @param {boolean} mayEdit */
export async function bucketLockSection(bucket, mayEdit) {
  const stored = await getConfiguration(`/${bucket}`, "object-lock").catch((error) => {
    if (hasCode(error, /^ObjectLockConfigurationNotFoundError$/)) return element("");
    throw error;
  });
  const isEnabled = text(stored, "ObjectLockEnabled") === "Enabled";
  const mode = text(stored, "Rule/DefaultRetention/Mode");
  const unit = text(stored, "Rule/DefaultRetention/Years") ? "Years" : "Days";
  const length = text(stored, `Rule/DefaultRetention/${unit}`);
  const label = isEnabled ? "Edit default retention" : "Enable object lock";
  function edit() {
    const lengthBox = input({ type: "number", min: 1, required: true, value: length });
    const unitBox = select(
      ["Days", "Years"].map((name) => [name, name]),
      unit,
    );
    const modeBox = modeSelect(mode, [lengthBox, unitBox]);
    async function submit() {
      const retention = [element("Mode", modeBox.value), element(unitBox.value, lengthBox.value)];
      const document = element("ObjectLockConfiguration", [
        element("ObjectLockEnabled", "Enabled"),
        modeBox.value && element("Rule", [element("DefaultRetention", retention)]),
      ]);
      await sendXml("PUT", `/${bucket}`, "object-lock", document);
      showPage();
    }
    const warning = "Object lock needs versioning. Neither can be turned off afterwards.";
    const content = [
      !isEnabled && h("p", {}, warning),
      field("Default mode", modeBox, MODE_HINT),
      field("Retain new versions for", lengthBox),
      field("Unit", unitBox),
    ];
    openDialog(label, content, { label: isEnabled ? "Save" : "Enable", submit });
  }
  const period = `${length} ${unit.toLowerCase().slice(0, length === "1" ? -1 : undefined)}`;
  const effect = mode
    ? `New versions are retained for ${period} in ${mode.toLowerCase()} mode.`
    : "New versions have no retention by default.";
  return section(
    "Object lock",
    mayEdit && textButton(label, edit),
    isEnabled
      ? h("p", {}, badge("good", "Enabled"), " ", effect)
      : h("p", {}, badge("idle", "Off"), " Versions cannot be protected from deletion."),
  );
}

/**
 * Nothing if the bucket has no object lock, or the user may read neither setting.
 * @param {string} path @param {string} versionId
 */
export async function versionLockSection(path, versionId) {
  const actions = ["ObjectRetention", "ObjectLegalHold"].flatMap((it) => [`Get${it}`, `Put${it}`]);
  const allowed = await may(
    Object.fromEntries(
      [...actions, "BypassGovernanceRetention"].map((it) => [it, [`s3:${it}`, path.slice(1)]]),
    ),
  );
  const read = (/** @type {string} */ subresource) =>
    getConfiguration(path, subresource, versionId).catch((error) => {
      if (hasCode(error, /^InvalidRequest$/)) return undefined;
      throw error;
    });
  const [retention, hold] = await Promise.all([
    allowed.GetObjectRetention ? read("retention") : undefined,
    allowed.GetObjectLegalHold ? read("legal-hold") : undefined,
  ]);
  if (!retention && !hold) return null;
  const isHeld = hold !== undefined && text(hold, "Status") === "ON";
  const holdLabel = isHeld ? "Remove legal hold" : "Place legal hold";
  function toggleHold() {
    const document = element("LegalHold", [element("Status", isHeld ? "OFF" : "ON")]);
    const submit = () => sendXml("PUT", path, "legal-hold", document, versionId).then(showPage);
    const effect = isHeld
      ? "This version can then be deleted, unless it has a retention."
      : "Nobody can delete this version until the hold is removed.";
    openDialog(holdLabel, h("p", {}, effect), { label: isHeld ? "Remove" : "Place", submit });
  }
  const controls = [
    retention &&
      allowed.PutObjectRetention &&
      textButton("Edit retention", () =>
        editRetention(path, versionId, retention, allowed.BypassGovernanceRetention),
      ),
    hold && allowed.PutObjectLegalHold && textButton(holdLabel, toggleHold),
  ];
  const rows = facts([
    retention ? ["Retention", describeRetention(retention)] : null,
    hold ? ["Legal hold", isHeld ? badge("warn", "On") : muted("Off")] : null,
  ]);
  return section("Object lock", controls, rows);
}

/** @param {XmlNode} retention */
function describeRetention(retention) {
  const until = text(retention, "RetainUntilDate");
  if (!until) return muted("None");
  const hasEnded = Date.parse(until) < Date.now();
  return [MODES[text(retention, "Mode")], hasEnded ? ", ended " : ", until ", date(until)];
}

/**
 * @param {string} path @param {string} versionId @param {XmlNode} stored
 * @param {boolean} mayBypass
 */
function editRetention(path, versionId, stored, mayBypass) {
  const until = text(stored, "RetainUntilDate");
  const untilBox = input({ type: "datetime-local", required: true, value: until.slice(0, 16) });
  const modeBox = modeSelect(text(stored, "Mode"), [untilBox]);
  const bypass = input({ type: "checkbox" });
  async function submit() {
    // The box has no seconds, and dropping them would shorten the retention.
    const chosen = untilBox.value === until.slice(0, 16) ? until : `${untilBox.value}:00Z`;
    const children = [element("Mode", modeBox.value), element("RetainUntilDate", chosen)];
    const body = new Blob([toXml(element("Retention", modeBox.value ? children : []))]);
    const headers = {
      "x-amz-checksum-crc32c": await crc32c(body),
      "x-amz-bypass-governance-retention": String(bypass.checked),
    };
    await requestXml("PUT", path, { query: { retention: "", versionId }, headers, body });
    showPage();
  }
  const content = [
    field("Mode", modeBox, MODE_HINT),
    field("Retain until (UTC)", untilBox),
    mayBypass &&
      text(stored, "Mode") === "GOVERNANCE" &&
      choice("Bypass governance mode to shorten, remove or change the retention", bypass),
  ];
  openDialog("Edit retention", content, { label: "Save", submit });
}
