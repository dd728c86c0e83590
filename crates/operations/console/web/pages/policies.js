// Policies, and the question "may this user do that?".

import { change, confirmRemoval, filteredTable, finish, IAM, lookUp, nameList } from "../access.js";
import { getJson, may, request, session } from "../api.js";
import { requireUnchanged } from "../conflicts.js";
import { errorBox, openDialog, sentence } from "../dialogs.js";
import {
  badge,
  button,
  field,
  fill,
  h,
  heading,
  icon,
  iconButton,
  input,
  muted,
  section,
  textButton,
  visible,
} from "../dom.js";
import { ldapHolders, ldapSection, shortName } from "../ldap-policies.js";
import { describePolicy, policyEditor, policyOf, statementsOf } from "../policy.js";

const EXAMPLE = [
  { Effect: "Allow", Action: ["s3:ListBucket"], Resource: ["arn:aws:s3:::my-bucket"] },
  {
    Effect: "Allow",
    Action: ["s3:GetObject", "s3:PutObject"],
    Resource: ["arn:aws:s3:::my-bucket/*"],
  },
];

const COMMON_ACTIONS =
  "s3:GetObject s3:PutObject s3:DeleteObject s3:ListBucket s3:CreateBucket admin:ServerInfo";

/** @param {Page} page */
export default async function render({ main, signal }) {
  const [policies, allowed] = await Promise.all([
    /** @type {Promise<PolicyView[]>} */ (getJson(`${IAM}policies`, { signal })),
    may({
      create: ["admin:CreatePolicy"],
      remove: ["admin:DeletePolicy"],
      attach: ["admin:UpdatePolicyAssociation"],
      explain: ["admin:GetPolicy"],
    }),
  ]);

  /** @param {PolicyView} [current] Left out for a new policy. */
  function edit(current) {
    const title = current ? `Policy ${visible(current.policy)}` : "Create policy";
    if (current && (current.is_built_in || !allowed.create)) {
      const source = h(
        "pre",
        { tabindex: 0 },
        JSON.stringify(JSON.parse(current.document), null, 2),
      );
      openDialog(title, [describePolicy(statementsOf(current.document)), source], { isWide: true });
      return;
    }
    const name = input({ required: true, value: current?.policy });
    const editor = policyEditor(current?.document ?? policyOf(EXAMPLE), {
      isMinio: current?.is_minio,
    });
    async function submit() {
      const stored = await lookUp("policy", name.value);
      if (!current && stored) throw new Error("A policy with this name already exists");
      requireUnchanged(
        "This policy",
        [current?.document, current?.is_minio],
        [stored?.document, stored?.is_minio],
      );
      // The same document has another meaning under AWS's rules, so an edit keeps MinIO's.
      const order =
        current?.is_minio && !editor.switchesRules() ? "set-minio-policy" : "set-policy";
      const query = editor.switchesRules() ? { rules: "aws" } : {};
      finish(await change(order, { policy: name.value, document: editor.read() }, query));
    }
    openDialog(title, [!current && field("Name", name), ...editor.content], {
      label: "Save",
      submit,
      isWide: true,
    });
  }

  const list = filteredTable(
    "policy",
    policies,
    (it) => it.policy,
    [
      ["Name", "name"],
      ["Allows", "grow wide"],
      ["Users", "name wraps"],
      ["Groups", "name wide wraps"],
      ["Actions", "end unnamed"],
    ],
    (it) => {
      const { policy } = it;
      const remove = () => confirmRemoval("policy", it, `${policy} is deleted.`);
      const isUnused = !it.users.length && !it.groups.length;
      return [
        textButton(visible(policy), () => edit(it)),
        muted(nameList(allowedActions(it.document))),
        nameList(it.users.map(shortName)),
        nameList(it.groups.map(shortName)),
        it.is_built_in
          ? badge("idle", "built in")
          : allowed.remove && isUnused && iconButton(`Delete ${policy}`, remove, "trash"),
      ];
    },
  );
  const holders = ldapHolders(policies);
  fill(
    main,
    heading("Policies", allowed.create && button("Create policy", () => edit(), "plus", "primary")),
    list,
    (session.has_ldap || holders.length > 0) && ldapSection(holders, policies, allowed.attach),
    allowed.explain && checker(),
  );
}

/** @param {string} document @returns {string[]} */
function allowedActions(document) {
  const grants = statementsOf(document).filter((statement) => statement.Effect === "Allow");
  return [...new Set(grants.flatMap((statement) => statement.Action ?? "most actions"))];
}

function checker() {
  const user = input({ placeholder: "anonymous" });
  const action = input({ required: true, value: "s3:GetObject", list: "actions" });
  const resource = input({ placeholder: "bucket/key" });
  const result = h("div", { role: "status" });
  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault();
    const question = {
      user: user.value,
      is_anonymous: !user.value,
      action: action.value,
      resource: resource.value,
    };
    try {
      const response = await request("POST", `${IAM}decision`, { body: JSON.stringify(question) });
      const { is_allowed, why, note } = await response.json();
      const words = h(
        "div",
        {},
        h("strong", {}, is_allowed ? "Allowed" : "Denied"),
        [why, note].map((line) => line && h("p", {}, sentence(line))),
      );
      fill(
        result,
        h(
          "div",
          { class: `callout ${is_allowed ? "good" : "warn"}` },
          icon(is_allowed ? "check" : "close"),
          words,
        ),
      );
    } catch (error) {
      fill(result, errorBox("The check failed", error));
    }
  }
  const suggestions = h(
    "datalist",
    { id: "actions" },
    COMMON_ACTIONS.split(" ").map((value) => h("option", { value })),
  );
  const fields = [
    field("User or access key", user),
    field("Action", action),
    field("Resource", resource),
  ];
  return section(
    "May this user do that?",
    null,
    h("form", { class: "inline", onsubmit }, fields, suggestions, h("button", {}, "Check")),
    result,
  );
}
