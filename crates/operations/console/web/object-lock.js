// Object lock: a bucket's configuration, and the retention and legal hold of a version.

import { hasCode, may } from "./api.js";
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
  sideBySide,
  textButton,
} from "./dom.js";
import { date } from "./format.js";
import { showPage } from "./router.js";
import { putVersioning, sendXml } from "./s3.js";
import { readSetting, replaceSetting } from "./setting.js";
import { element, text } from "./xml.js";

/** @type {Record<string, string>} */
const MODES = { "": "None", GOVERNANCE: "Governance", COMPLIANCE: "Compliance" };

const MODE_HINT =
  "Users with the bypass permission can lift governance mode. Nobody can lift compliance mode, not even root.";

export const BYPASS = { "x-amz-bypass-governance-retention": "true" };

/**
 * A choice of mode. The controls that depend on a mode are disabled without one. Compliance mode
 * takes a confirmation, because a mistyped period cannot be corrected.
 * @param {string} chosen @param {(HTMLInputElement | HTMLSelectElement)[]} dependents
 */
function modeSelect(chosen, dependents) {
  const mode = select(Object.entries(MODES), chosen);
  const box = input({ type: "checkbox", required: true });
  const consent = choice("I understand that nobody can delete a version before this ends", box);
  function update() {
    for (const control of dependents) control.disabled = !mode.value;
    box.disabled = mode.value !== "COMPLIANCE";
    consent.hidden = box.disabled;
  }
  mode.addEventListener("change", update);
  update();
  return { modeBox: mode, consent };
}

/** @param {Setting} configuration */
export const isLockEnabled = (configuration) =>
  text(configuration.xml, "ObjectLockEnabled") === "Enabled";

/** @param {string} bucket @param {Setting} setting @param {boolean} mayEdit */
export function bucketLockSection(bucket, setting, mayEdit) {
  const stored = setting.xml;
  const isEnabled = isLockEnabled(setting);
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
    const { modeBox, consent } = modeSelect(mode, [lengthBox, unitBox]);
    async function submit() {
      const retention = [element("Mode", modeBox.value), element(unitBox.value, lengthBox.value)];
      const document = element("ObjectLockConfiguration", [
        element("ObjectLockEnabled", "Enabled"),
        modeBox.value && element("Rule", [element("DefaultRetention", retention)]),
      ]);
      const send = () => replaceSetting(setting, document);
      // Versioning cannot be turned off again, so it is enabled only when nothing else is wrong.
      await send().catch((error) => {
        if (!hasCode(error, /^InvalidBucketState$/)) throw error;
        return putVersioning(bucket, "Enabled").then(send);
      });
      showPage();
    }
    const warning = "This also enables versioning. Neither can be turned off afterwards.";
    const content = [
      !isEnabled && h("p", {}, warning),
      field("Default mode", modeBox, MODE_HINT),
      sideBySide(field("Retain new versions for", lengthBox), field("Unit", unitBox)),
      consent,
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
    readSetting(path, subresource, versionId).catch((error) => {
      if (hasCode(error, /^InvalidRequest$/)) return undefined;
      throw error;
    });
  const [retention, hold] = await Promise.all([
    allowed.GetObjectRetention ? read("retention") : undefined,
    allowed.GetObjectLegalHold ? read("legal-hold") : undefined,
  ]);
  if (!retention && !hold) return null;
  const isHeld = hold !== undefined && text(hold.xml, "Status") === "ON";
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
        editRetention(retention, allowed.BypassGovernanceRetention),
      ),
    hold && allowed.PutObjectLegalHold && textButton(holdLabel, toggleHold),
  ];
  const rows = facts([
    retention ? ["Retention", describeRetention(retention.xml)] : null,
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

/** @param {Setting} setting @param {boolean} mayBypass */
function editRetention(setting, mayBypass) {
  const stored = setting.xml;
  const until = text(stored, "RetainUntilDate");
  const shown = until && date(until).replace(" ", "T");
  const untilBox = input({ type: "datetime-local", required: true, value: shown });
  const { modeBox, consent } = modeSelect(text(stored, "Mode"), [untilBox]);
  const bypass = input({ type: "checkbox" });
  async function submit() {
    // The box has no seconds, and dropping them would shorten the retention.
    const chosen = untilBox.value === shown ? until : (new Date(untilBox.value).toJSON() ?? "");
    const children = [element("Mode", modeBox.value), element("RetainUntilDate", chosen)];
    const document = element("Retention", modeBox.value ? children : []);
    await replaceSetting(setting, document, bypass.checked ? BYPASS : {});
    showPage();
  }
  const content = [
    field("Mode", modeBox, MODE_HINT),
    field("Retain until", untilBox, "In your time zone."),
    consent,
    mayBypass &&
      text(stored, "Mode") === "GOVERNANCE" &&
      choice("Bypass governance mode to shorten, remove or change the retention", bypass),
  ];
  openDialog("Edit retention", content, { label: "Save", submit });
}
