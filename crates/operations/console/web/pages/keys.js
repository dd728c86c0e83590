// Access keys (service accounts). Users see their own; administrators see all.

import { confirmChange, filteredTable, IAM, showSecret, stateBadge } from "../access.js";
import { command, getJson, may, session } from "../api.js";
import { openDialog } from "../dialogs.js";
import {
  badge,
  button,
  choice,
  emptyState,
  field,
  fill,
  h,
  heading,
  iconButton,
  input,
  mono,
  muted,
  select,
  textButton,
  visible,
} from "../dom.js";
import { date } from "../format.js";
import { describePolicy, policyEditor, policyOf, statementsOf } from "../policy.js";

const READ_ONLY = [
  { Effect: "Allow", Action: ["s3:GetObject", "s3:ListBucket"], Resource: ["arn:aws:s3:::*"] },
];

/** @type {[days: number, label: string][]} */
const LIFETIMES = [
  [0, "Never"],
  [1, "In 1 day"],
  [30, "In 30 days"],
  [365, "In 1 year"],
];

/**
 * The keys of SSO users must expire, after 90 days at the latest.
 * @type {typeof LIFETIMES}
 */
const SSO_LIFETIMES = [[0, "As late as allowed (90 days for SSO users)"], ...LIFETIMES.slice(1, 3)];

/** @param {Page} page */
export default async function render({ main, params, signal }) {
  const owner = params.get("user") ?? undefined;
  const [keys, allowed] = await Promise.all([
    /** @type {Promise<AccessKeyView[]>} */ (
      getJson(`${IAM}accesskeys`, { query: { user: owner }, signal })
    ),
    may({
      create: ["admin:CreateServiceAccount"],
      update: ["admin:UpdateServiceAccount"],
      remove: ["admin:RemoveServiceAccount"],
    }),
  ]);
  // Everybody manages their own keys, except with a restricted or expiring key.
  const signer = keys.find((key) => key.access_key === session.access_key);
  const isRestricted = Boolean(signer?.policy || signer?.expires_at);

  function create() {
    const name = input();
    const user = input({ value: owner, placeholder: session.user });
    const id = input({ minlength: 3, placeholder: "Generated" });
    const secret = input({
      type: "password",
      autocomplete: "new-password",
      minlength: 8,
      placeholder: "Generated",
    });
    const life = select(session.is_sso ? SSO_LIFETIMES : LIFETIMES);
    const editor = policyEditor(policyOf(READ_ONLY));
    const limits = h("div", { class: "stack", hidden: true }, editor.content);
    const restricts = input({ type: "checkbox", onchange: showLimits });
    function showLimits() {
      limits.hidden = !restricts.checked;
      // A required box that is hidden and empty would silently keep the form from being sent.
      for (const box of limits.querySelectorAll("textarea")) box.disabled = !restricts.checked;
    }
    async function submit() {
      const days = Number(life.value);
      const expires_at = days && Math.floor(Date.now() / 1000) + days * 86_400;
      const policy = restricts.checked ? editor.read() : "";
      const body = JSON.stringify({
        user: user.value,
        name: name.value,
        access_key: id.value,
        secret_key: secret.value,
        policy,
        expires_at,
      });
      showSecret(await command(`${IAM}accesskeys`, { body }));
    }
    const content = [
      field("Name", name, "What the key is for."),
      allowed.create && [
        field("User", user),
        field("Access key", id, "3 to 128 characters, or empty to generate one."),
        field("Secret key", secret, "8 to 128 characters, or empty to generate one."),
      ],
      field("Expires", life),
      choice("Restrict it to less than the user may do", restricts),
      limits,
    ];
    openDialog("Create access key", content, { label: "Create", submit });
  }

  /** @param {AccessKeyView} key */
  function cells({ access_key, user, name, is_enabled, policy, expires_at }) {
    const isOwn = user === session.account && !isRestricted;
    const verb = is_enabled ? "Disable" : "Enable";
    const effect = `${access_key} ${is_enabled ? "stops working" : "works again"}.`;
    const toggle = () =>
      confirmChange(`${verb} access key`, effect, "enable-access-key", {
        access_key,
        is_enabled: !is_enabled,
      });
    const remove = () =>
      confirmChange("Delete access key", `${access_key} stops working.`, "remove-access-key", {
        access_key,
      });
    const showPolicy = () =>
      openDialog("Restriction", describePolicy(statementsOf(policy)), { isWide: true });
    const actions = [
      (isOwn || (allowed.update && !isRestricted)) && textButton(verb, toggle),
      (isOwn || allowed.remove) && iconButton(`Delete ${access_key}`, remove, "trash"),
    ];
    return [
      [mono(access_key), " ", muted(visible(name))],
      visible(user),
      policy ? textButton("restricted", showPolicy) : muted("as the user"),
      muted(expires_at ? date(expires_at) : "never"),
      expires_at && expires_at < Date.now() / 1000
        ? badge("idle", "expired")
        : stateBadge(is_enabled),
      h("div", { class: "actions" }, actions),
    ];
  }

  /** @type {import("../dom.js").Column[]} */
  const columns = [
    ["Access key", "grow"],
    ["User", "name wide wraps"],
    ["Permissions", "wide"],
    ["Expires", "wide"],
    ["State"],
    ["Actions", "end unnamed"],
  ];
  const list = filteredTable(
    "access key",
    keys,
    (key) => `${key.access_key} ${key.user} ${key.name}`,
    columns,
    cells,
  );
  const empty = emptyState(
    "key",
    "No access keys yet",
    "Give each application its own key, so that you can revoke it separately.",
  );
  const title = owner ? `Access keys of ${visible(owner)}` : "Access keys";
  fill(
    main,
    heading(title, !isRestricted && button("Create access key", create, "plus", "primary")),
    keys.length ? list : empty,
  );
}
