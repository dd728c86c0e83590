// The section of a bucket's settings that shows and edits its policy.

import { openDialog } from "./dialogs.js";
import { h, muted, section, textButton } from "./dom.js";
import {
  describePolicy,
  MINIO_BUCKET_RULES,
  policyEditor,
  policyOf,
  statementsOf,
} from "./policy.js";
import { showPage } from "./router.js";
import { replaceSetting } from "./setting.js";

const RULES = "x-holdfast-policy-rules";

/** Without this header, an edited policy from MinIO would be evaluated by AWS's rules. */
export const KEEP_RULES = { [RULES]: "keep" };

/** @param {string} bucket @param {Setting} policy @param {boolean} mayEdit */
export function policySection(bucket, policy, mayEdit) {
  const { body, isMinio } = policy;
  function edit() {
    const example = {
      Effect: "Allow",
      Principal: { AWS: ["USER"] },
      Action: ["s3:GetObject"],
      Resource: [`arn:aws:s3:::${bucket}/*`],
    };
    const editor = policyEditor(body || policyOf([example]), { bucket, isMinio });
    function submit() {
      const headers = editor.switchesRules() ? { [RULES]: "aws" } : KEEP_RULES;
      return replaceSetting(policy, editor.read(), headers).then(showPage);
    }
    openDialog("Edit bucket policy", editor.content, { label: "Save", submit, isWide: true });
  }
  function remove() {
    const submit = () => replaceSetting(policy, "").then(showPage);
    const content = describePolicy(statementsOf(body));
    openDialog("Remove bucket policy", content, { label: "Remove", submit, isDangerous: true });
  }
  const actions = mayEdit && [
    body && textButton("Remove policy", remove),
    textButton(body ? "Edit policy" : "Add policy", edit),
  ];
  return section(
    "Bucket policy",
    actions,
    isMinio && h("p", {}, muted(MINIO_BUCKET_RULES)),
    body ? describePolicy(statementsOf(body)) : h("p", {}, muted("None")),
  );
}
