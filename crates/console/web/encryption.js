// Encryption at rest: a bucket's default, and what an object's headers say.

import { request } from "./api.js";
import { openDialog } from "./dialogs.js";
import { badge, field, h, input, mono, section, select, textButton } from "./dom.js";
import { showPage } from "./router.js";
import { getConfiguration, sendXml } from "./s3.js";
import { element, text } from "./xml.js";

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
  const stored = await getConfiguration(path, "encryption");
  const algorithm = text(stored, `${DEFAULT}/SSEAlgorithm`);
  const key = text(stored, `${DEFAULT}/KMSMasterKeyID`);
  function change() {
    const mode = select(Object.entries(MODES), algorithm);
    const name = input({ value: key });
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
      const document = element("ServerSideEncryptionConfiguration", [element("Rule", [rule])]);
      if (mode.value) await sendXml("PUT", path, "encryption", document);
      else await request("DELETE", path, { query: { encryption: "" } });
      showPage();
    }
    const content = [
      h("p", {}, "This applies to new objects. Existing objects stay as they are."),
      field("Mode", mode),
      field("KMS key", name, "Leave it empty for the default key."),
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
