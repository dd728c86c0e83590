// Whether a bucket is public, by its policy, its ACL and its public access block.

import { IAM } from "./access.js";
import { getJson, hasCode, request, requestXml } from "./api.js";
import { KEEP_RULES } from "./bucket-policy.js";
import { requireUnchanged } from "./conflicts.js";
import { openDialog } from "./dialogs.js";
import { badge, choice, field, h, input, muted, section, textButton, warning } from "./dom.js";
import { describePolicy, policyOf, principalsOf, statementsOf } from "./policy.js";
import { showPage } from "./router.js";
import { refuseLeadingSlash } from "./s3.js";
import { readAgain, readSetting, replaceSetting, writeSetting } from "./setting.js";
import { all, element, text } from "./xml.js";

const BLOCKS = [
  ["BlockPublicAcls", "Reject new public ACLs"],
  ["IgnorePublicAcls", "Ignore public ACLs"],
  ["BlockPublicPolicy", "Reject new public policies"],
  ["RestrictPublicBuckets", "Ignore an existing public policy"],
];

const UNKNOWN_ACL = "You may not read the bucket's ACL, which can allow access without keys.";

/** @param {import("./policy.js").Statement} statement */
const isPublicGrant = ({ Effect, Principal, NotPrincipal }) =>
  Effect === "Allow" && (Boolean(NotPrincipal) || principalsOf(Principal).includes("*"));

/** @param {Setting} policy */
const publicGrants = (policy) => statementsOf(policy.body).filter(isPublicGrant);

/** @param {Setting} acl */
const isPublicAcl = (acl) =>
  all(acl.xml, "AccessControlList/Grant/Grantee/URI").some((uri) => uri.text.endsWith("AllUsers"));

/**
 * What the cluster makes of a grant to everyone. The bucket's block, its ownership controls and
 * the nodes' settings can each override one.
 * @param {string} bucket @param {Setting} policy
 * @returns {Promise<"public" | "ignored" | "conditional">}
 */
async function effectOfGrants(bucket, policy) {
  /** @type {{name: string, is_public: boolean}[]} */
  const usable = await getJson(`${IAM}own-buckets`);
  if (usable.find(({ name }) => name === bucket)?.is_public !== false) return "public";
  const grants = publicGrants(policy);
  if (!grants.length || grants.some((grant) => !grant.Condition)) return "ignored";
  // Only narrow conditions keep a policy from counting as public, and so from being blocked.
  const status = await requestXml("GET", policy.path, { query: { policyStatus: "" } }).catch(
    unlessDenied,
  );
  return status && text(status, "IsPublic") === "true" ? "ignored" : "conditional";
}

/** @param {unknown} error @returns {undefined} */
function unlessDenied(error) {
  if (!hasCode(error, /^AccessDenied$/)) throw error;
}

/** @param {string} bucket @param {Setting} policy @param {Record<string, boolean>} allowed */
export async function publicAccessSection(bucket, policy, allowed) {
  const [block, acl] = await Promise.all(
    ["publicAccessBlock", "acl"].map((name) => readSetting(policy.path, name).catch(unlessDenied)),
  );
  const isBlocked = block && BLOCKS.every(([name]) => text(block.xml, name) === "true");
  const ignoresAcls = block && text(block.xml, "IgnorePublicAcls") === "true";
  const isPublicByAcl = !ignoresAcls && acl && isPublicAcl(acl);
  const source = publicGrants(policy).length ? "policy" : isPublicByAcl && "ACL";
  const effect = source && (await effectOfGrants(bucket, policy));
  function state() {
    if (effect === "conditional")
      return [
        badge("warn", "Limited"),
        " The bucket's policy allows access without keys, under its conditions.",
      ];
    if (isBlocked)
      return [
        badge("good", "Blocked"),
        " No policy or ACL can make anything in this bucket public.",
      ];
    if (effect === "ignored")
      return [
        badge("idle", "Not public"),
        ` The bucket's ${source} would allow access without keys, but is ignored, because the`,
        " bucket's or the cluster's settings block that.",
      ];
    if (source)
      return [badge("warn", "Public"), ` The bucket's ${source} allows access without keys.`];
    if (ignoresAcls)
      return [
        badge("idle", "Private"),
        " Only signed requests have access. Public ACLs are ignored.",
      ];
    if (!acl) return [badge("idle", "Unknown"), ` ${UNKNOWN_ACL}`];
    return [
      badge("idle", "Private"),
      " Only signed requests have access, except to objects with a public ACL.",
    ];
  }
  const actions = [
    block &&
      allowed.PutBucketPublicAccessBlock &&
      textButton("Block public access", () => editBlock(block)),
    allowed.PutBucketPolicy &&
      (source
        ? textButton("Make private", () => makePrivate(policy, acl))
        : !isBlocked && textButton("Make public", () => makePublic(bucket, policy))),
  ];
  const note = !block && h("p", {}, muted("You may not read whether public access is blocked."));
  return section("Public access", actions, h("p", {}, state()), note);
}

/** @param {string} bucket @param {Setting} policy */
function makePublic(bucket, policy) {
  const prefix = input({ pattern: "[^*?$]*" });
  const lists = input({ type: "checkbox" });
  async function submit() {
    refuseLeadingSlash(prefix.value);
    const current = await readAgain(policy);
    const statements = statementsOf(current.body);
    const grant = { Effect: "Allow", Principal: "*" };
    const arn = `arn:aws:s3:::${bucket}`;
    const pattern = `${prefix.value}*`;
    statements.push({ ...grant, Action: "s3:GetObject", Resource: `${arn}/${pattern}` });
    const Condition = prefix.value ? { StringLike: { "s3:prefix": pattern } } : undefined;
    if (lists.checked)
      statements.push({ ...grant, Action: "s3:ListBucket", Resource: arn, Condition });
    await writeSetting(current, policyOf(statements, current.body), KEEP_RULES);
    showPage();
  }
  const content = [
    h(
      "p",
      {},
      "Anyone who can reach the cluster will be able to download these objects without keys.",
    ),
    field("Prefix", prefix, "Leave it empty for the whole bucket."),
    choice("Also allow listing their names", lists),
  ];
  openDialog("Make public", content, { label: "Make public", submit, isDangerous: true });
}

/** @param {Setting} policy @param {Setting | undefined} acl Nothing if it may not be read. */
function makePrivate(policy, acl) {
  const grants = publicGrants(policy);
  const hasPublicAcl = acl && isPublicAcl(acl);
  async function submit() {
    const current = await readAgain(policy);
    requireUnchanged("The bucket policy", grants, publicGrants(current));
    if (acl) requireUnchanged("The bucket's ACL", acl.body, (await readAgain(acl)).body);
    const others = statementsOf(current.body).filter((statement) => !isPublicGrant(statement));
    if (grants.length)
      await writeSetting(current, others.length ? policyOf(others, current.body) : "", KEEP_RULES);
    if (hasPublicAcl)
      await request("PUT", acl.path, { query: { acl: "" }, headers: { "x-amz-acl": "private" } });
    showPage();
  }
  const content = [
    grants.length > 0 && h("p", {}, "These statements will be removed from the bucket policy:"),
    grants.length > 0 && describePolicy(grants),
    hasPublicAcl && h("p", {}, "The bucket's ACL will be set to private."),
    !acl && warning(UNKNOWN_ACL, " It stays as it is."),
  ];
  openDialog("Make private", content, { label: "Make private", submit });
}

/** @param {Setting} block */
function editBlock(block) {
  const boxes = BLOCKS.map(([name]) =>
    input({ type: "checkbox", checked: text(block.xml, name) === "true" }),
  );
  function submit() {
    const flags = BLOCKS.map(([name], at) => element(name, String(boxes[at].checked)));
    return replaceSetting(block, element("PublicAccessBlockConfiguration", flags)).then(showPage);
  }
  const choices = BLOCKS.map(([, label], at) => choice(label, boxes[at]));
  openDialog("Block public access", h("div", {}, choices), { label: "Save", submit });
}
