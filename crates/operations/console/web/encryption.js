// Encryption at rest: a bucket's default, and what an object's headers say.

import { keptElements, openDialog } from "./dialogs.js";
import { badge, field, h, input, mono, section, select, textButton } from "./dom.js";
import { showPage } from "./router.js";
import { readSetting, replaceSetting } from "./setting.js";
import { all, element, except, text } from "./xml.js";

const DEFAULT = "Rule/ApplyServerSideEncryptionByDefault";

/** @type {Record<string, string>} */
const MODES = { "": "Off", AES256: "SSE-S3", "aws:kms": "SSE-KMS" };

/**
 * How an object is encrypted; nothing if it is not.
 * @param {Headers} headers
 */
export function encryptionOf(headers) {
  const algorithm = headers.get("x-amz-server-side-encryption");
  const key = headers.get("x-amz-server-side-encryption-aws-kms-key-id");
  return algorithm && h("span", {}, MODES[algorithm], key && [" with ", mono(key)]);
}

/** @param {string} bucket @param {boolean} mayEdit */
export async function encryptionSection(bucket, mayEdit) {
  const path = `/${bucket}`;
  const setting = await readSetting(path, "encryption");
  const stored = setting.xml;
  const algorithm = text(stored, `${DEFAULT}/SSEAlgorithm`);
  const key = text(stored, `${DEFAULT}/KMSMasterKeyID`);
  function change() {
    const mode = select(Object.entries(MODES), algorithm);
    const name = input({ value: key });
    const others = all(stored, "Rule").flatMap((rule) =>
      except(rule, ["ApplyServerSideEncryptionByDefault"]),
    );
    const update = () => {
      name.disabled = mode.value !== "aws:kms";
    };
    mode.addEventListener("change", update);
    update();
    async function submit() {
      const rule = element("ApplyServerSideEncryptionByDefault", [
        element("SSEAlgorithm", mode.value),
        name.disabled ? "" : name.value && element("KMSMasterKeyID", name.value),
      ]);
      const document = element("ServerSideEncryptionConfiguration", [
        element("Rule", [rule, ...others]),
      ]);
      await replaceSetting(setting, mode.value ? document : "");
      showPage();
    }
    const content = [
      h("p", {}, "This applies to new objects. Existing objects stay as they are."),
      field("Mode", mode),
      field("KMS key", name, "Leave it empty for the default key."),
      keptElements(others),
    ];
    openDialog("Default encryption", content, { label: "Save", submit });
  }
  const effect = algorithm
    ? ["New objects are encrypted with ", key ? ["the key ", mono(key)] : "the default key", "."]
    : "New objects are encrypted only if the request or the cluster's settings ask for it.";
  return section(
    "Encryption",
    mayEdit && textButton("Change encryption", change),
    h("p", {}, badge(algorithm ? "good" : "idle", MODES[algorithm]), " ", effect),
  );
}
