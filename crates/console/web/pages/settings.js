// A bucket's settings. Public access, the policy and CORS are here; other sections have modules.

import { hasCode, may, request } from "../api.js";
import { errorBox, notify, openDialog } from "../dialogs.js";
import {
  badge,
  button,
  choice,
  field,
  fill,
  h,
  heading,
  iconButton,
  input,
  mono,
  muted,
  section,
  table,
  textButton,
} from "../dom.js";
import { encryptionSection } from "../encryption.js";
import { LIFECYCLE } from "../lifecycle.js";
import { bucketLockSection, isLockEnabled } from "../object-lock.js";
import { describePolicy, policyEditor, policyOf, principalsOf, statementsOf } from "../policy.js";
import { quotaSection } from "../quota.js";
import { address, go, showPage } from "../router.js";
import { getConfiguration, sendXml } from "../s3.js";
import { tagSection } from "../tags.js";
import { versioningSection } from "../versioning.js";
import { all, element, text } from "../xml.js";

const BLOCKS = [
  "BlockPublicAcls",
  "IgnorePublicAcls",
  "BlockPublicPolicy",
  "RestrictPublicBuckets",
];

/** The subjects of the Get and Put actions that the sections need. */
const SUBJECTS = [
  "BucketPolicy",
  "BucketPublicAccessBlock",
  "BucketVersioning",
  "BucketObjectLockConfiguration",
  "EncryptionConfiguration",
  "LifecycleConfiguration",
  "BucketCORS",
  "BucketTagging",
];

/** @param {Page} page */
export default async function render({ main, params }) {
  const bucket = params.get("bucket") ?? "";
  const path = `/${bucket}`;
  const actions = [
    ...SUBJECTS.flatMap((subject) => [`Get${subject}`, `Put${subject}`]),
    "DeleteBucket",
  ];
  const allowed = await may(
    Object.fromEntries(actions.map((action) => [action, [`s3:${action}`, bucket]])),
  );
  const policy = allowed.GetBucketPolicy && (await getPolicy(path));
  const lock = allowed.GetBucketObjectLockConfiguration
    ? getConfiguration(path, "object-lock")
    : undefined;
  const hasLock = Boolean(await lock?.then(isLockEnabled, () => false));
  const pending = [
    policy !== false && publicAccess(bucket, policy, allowed),
    policy !== false && policySection(bucket, policy, allowed.PutBucketPolicy),
    allowed.GetBucketVersioning && versioningSection(bucket, allowed.PutBucketVersioning, hasLock),
    lock?.then((it) => bucketLockSection(bucket, it, allowed.PutBucketObjectLockConfiguration)),
    allowed.GetEncryptionConfiguration &&
      encryptionSection(bucket, allowed.PutEncryptionConfiguration),
    allowed.GetLifecycleConfiguration &&
      ruleSection(path, LIFECYCLE, allowed.PutLifecycleConfiguration),
    allowed.GetBucketCORS && ruleSection(path, CORS, allowed.PutBucketCORS),
  ];
  const pendingSide = [
    quotaSection(bucket),
    allowed.GetBucketTagging && tagSection(path, allowed.PutBucketTagging),
  ];
  const [sections, side] = await Promise.all([pending, pendingSide].map(settle));
  function remove() {
    async function submit() {
      await request("DELETE", path);
      notify(`Deleted the bucket ${bucket}`);
      go("buckets");
    }
    const warning = h(
      "p",
      {},
      mono(bucket),
      " and its settings will be deleted. The bucket must be empty, without old versions or delete markers.",
    );
    openDialog("Delete bucket", warning, { label: "Delete", submit, isDangerous: true });
  }
  const title = [
    h("a", { href: address("objects", { bucket }) }, bucket),
    muted(" / "),
    "Settings",
  ];
  const nothing =
    ![...sections, ...side].some(Boolean) &&
    h("p", {}, "Your policies allow you to read none of this bucket's settings.");
  fill(
    main,
    heading(title, allowed.DeleteBucket && button("Delete bucket", remove, "trash")),
    h("div", { class: "split" }, h("div", {}, sections), h("div", {}, side)),
    nothing,
  );
}

/**
 * The sections, with an error in the place of each that failed.
 * @param {(Leaf | Promise<Leaf>)[]} pending
 */
async function settle(pending) {
  return (await Promise.allSettled(pending)).map((result) =>
    result.status === "fulfilled"
      ? result.value
      : errorBox("A setting failed to load", result.reason),
  );
}

/**
 * The policy's text; empty if there is none.
 * @param {string} path
 */
async function getPolicy(path) {
  try {
    return await (await request("GET", path, { query: { policy: "" } })).text();
  } catch (error) {
    if (hasCode(error, /^NoSuchBucketPolicy$/)) return "";
    throw error;
  }
}

/** @param {string} bucket @param {string} body Empty to remove the policy. */
const putPolicy = (bucket, body) =>
  request(body ? "PUT" : "DELETE", `/${bucket}`, {
    query: { policy: "" },
    body: body || undefined,
  });

/** @param {string} bucket @param {string} policy @param {Record<string, boolean>} allowed */
async function publicAccess(bucket, policy, allowed) {
  const path = `/${bucket}`;
  const [block, acl] = await Promise.all(
    ["publicAccessBlock", "acl"].map((name) =>
      getConfiguration(path, name).catch((error) => {
        if (hasCode(error, /^AccessDenied$/)) return element("");
        throw error;
      }),
    ),
  );
  const statements = policy ? statementsOf(policy) : [];
  const open = statements.filter(
    (it) => it.Effect === "Allow" && principalsOf(it.Principal).includes("*"),
  );
  const others = statements.filter((it) => !open.includes(it));
  const hasPublicAcl = all(acl, "AccessControlList/Grant/Grantee/URI").some((uri) =>
    uri.text.endsWith("AllUsers"),
  );
  const isBlocked = BLOCKS.every((name) => text(block, name) === "true");
  const isPublic = open.length > 0 || hasPublicAcl;

  function makePublic() {
    const prefix = input({ pattern: "[^*?$]*" });
    const lists = input({ type: "checkbox" });
    async function submit() {
      const grant = { Effect: "Allow", Principal: "*" };
      const reading = {
        ...grant,
        Action: "s3:GetObject",
        Resource: `arn:aws:s3:::${bucket}/${prefix.value}*`,
      };
      const Condition = prefix.value
        ? { StringLike: { "s3:prefix": `${prefix.value}*` } }
        : undefined;
      const listing = {
        ...grant,
        Action: "s3:ListBucket",
        Resource: `arn:aws:s3:::${bucket}`,
        Condition,
      };
      await putPolicy(
        bucket,
        policyOf([...statements, reading, ...(lists.checked ? [listing] : [])], policy),
      );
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
  function makePrivate() {
    async function submit() {
      if (open.length) await putPolicy(bucket, others.length ? policyOf(others, policy) : "");
      if (hasPublicAcl)
        await request("PUT", path, { query: { acl: "" }, headers: { "x-amz-acl": "private" } });
      showPage();
    }
    const content = [
      open.length > 0 && h("p", {}, "These statements will be removed from the bucket policy:"),
      open.length > 0 && describePolicy(open),
      hasPublicAcl && h("p", {}, "The bucket's ACL will be set to private."),
    ];
    openDialog("Make private", content, { label: "Make private", submit });
  }
  function editBlocks() {
    const boxes = BLOCKS.map((name) =>
      input({ type: "checkbox", checked: text(block, name) === "true" }),
    );
    const labels = [
      "Reject new public ACLs",
      "Ignore existing public ACLs",
      "Reject new public policies",
      "Ignore an existing public policy",
    ];
    async function submit() {
      const flags = BLOCKS.map((name, at) => element(name, String(boxes[at].checked)));
      await sendXml(
        "PUT",
        path,
        "publicAccessBlock",
        element("PublicAccessBlockConfiguration", flags),
      );
      showPage();
    }
    const content = h(
      "div",
      {},
      boxes.map((box, at) => choice(labels[at], box)),
    );
    openDialog("Block public access", content, { label: "Save", submit });
  }
  let state = [
    badge("idle", "Private"),
    " Only signed requests have access, except to objects with a public ACL.",
  ];
  if (isPublic)
    state = [
      badge("warn", "Public"),
      ` The bucket's ${open.length ? "policy" : "ACL"} allows access without keys.`,
    ];
  if (isBlocked)
    state = [
      badge("good", "Blocked"),
      " No policy or ACL can make anything in this bucket public.",
    ];
  const actions = [
    allowed.PutBucketPublicAccessBlock && textButton("Block public access", editBlocks),
    allowed.PutBucketPolicy &&
      (isPublic
        ? textButton("Make private", makePrivate)
        : !isBlocked && textButton("Make public", makePublic)),
  ];
  return section("Public access", actions, h("p", {}, state));
}

/** @param {string} bucket @param {string} policy @param {boolean} mayEdit */
function policySection(bucket, policy, mayEdit) {
  function edit() {
    const example = {
      Effect: "Allow",
      Principal: { AWS: ["USER"] },
      Action: ["s3:GetObject"],
      Resource: [`arn:aws:s3:::${bucket}/*`],
    };
    const editor = policyEditor(policy || policyOf([example]), bucket);
    const submit = () => putPolicy(bucket, editor.read()).then(showPage);
    openDialog("Edit bucket policy", editor.content, { label: "Save", submit, isWide: true });
  }
  function remove() {
    const submit = () => putPolicy(bucket, "").then(showPage);
    openDialog("Remove bucket policy", describePolicy(statementsOf(policy)), {
      label: "Remove",
      submit,
      isDangerous: true,
    });
  }
  const actions = mayEdit && [
    policy && textButton("Remove policy", remove),
    textButton(policy ? "Edit policy" : "Add policy", edit),
  ];
  return section(
    "Bucket policy",
    actions,
    policy ? describePolicy(statementsOf(policy)) : h("p", {}, muted("None")),
  );
}

/** @param {string} path @param {RuleKind} kind @param {boolean} mayEdit */
async function ruleSection(path, kind, mayEdit) {
  const rules = all(await getConfiguration(path, kind.subresource), kind.rule);
  /** @param {XmlNode[]} changed */
  async function save(changed) {
    if (changed.length) await sendXml("PUT", path, kind.subresource, element(kind.root, changed));
    else await request("DELETE", path, { query: { [kind.subresource]: "" } });
    showPage();
  }
  /** @param {number} at */
  function edit(at) {
    const form = kind.form(rules[at] ?? element(kind.rule));
    const submit = () => save(rules.toSpliced(at, 1, element(kind.rule, form.read())));
    openDialog(`${kind.title} rule`, form.content, { label: "Save", submit });
  }
  /** @param {number} at */
  function remove(at) {
    const submit = () => save(rules.toSpliced(at, 1));
    openDialog("Remove rule", table(kind.columns, [kind.describe(rules[at])]), {
      label: "Remove",
      submit,
      isDangerous: true,
    });
  }
  const rows = rules.map((rule, at) => {
    const controls = [
      textButton("Edit", () => edit(at)),
      iconButton("Remove rule", () => remove(at), "trash"),
    ];
    return [...kind.describe(rule), mayEdit && h("div", { class: "actions" }, controls)];
  });
  const list = rules.length
    ? table([...kind.columns, ["Actions", "end unnamed"]], rows)
    : h("p", {}, muted("No rules"));
  return section(
    kind.title,
    mayEdit &&
      textButton(`Add ${kind.title.replace("Life", "life")} rule`, () => edit(rules.length)),
    list,
  );
}

const CORS_FIELDS = [
  ["AllowedOrigin", "Origins", "For example https://app.example.com. Separate values with commas."],
  ["AllowedMethod", "Methods", "GET, HEAD, PUT, POST, DELETE"],
  ["AllowedHeader", "Request headers", "* allows all."],
  ["ExposeHeader", "Exposed response headers", "Uploads in parts need ETag."],
  ["MaxAgeSeconds", "Cache preflight responses for (seconds)", ""],
];

/** @param {XmlNode} rule @param {string} name */
const joined = (rule, name) =>
  all(rule, name)
    .map((node) => node.text)
    .join(", ");

/** @type {RuleKind} */
const CORS = {
  title: "CORS",
  subresource: "cors",
  root: "CORSConfiguration",
  rule: "CORSRule",
  columns: [["Origins", "grow"], ["Methods"]],
  describe: (rule) => [mono(joined(rule, "AllowedOrigin")), joined(rule, "AllowedMethod")],
  form(rule) {
    const boxes = CORS_FIELDS.map(([name], at) =>
      input({ value: joined(rule, name), required: at < 2 }),
    );
    const read = () => [
      ...all(rule, "ID"),
      ...CORS_FIELDS.flatMap(([name], at) =>
        (boxes[at].value.match(/[^\s,]+/g) ?? []).map((value) => element(name, value)),
      ),
    ];
    return {
      content: CORS_FIELDS.map(([, label, hint], at) => field(label, boxes[at], hint)),
      read,
    };
  },
};
