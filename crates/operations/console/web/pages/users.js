// Users, with their policies and groups.

import {
  change,
  checklist,
  confirmChange,
  confirmRemoval,
  filteredTable,
  finish,
  IAM,
  nameList,
  namesOf,
  requireGroups,
  savePolicies,
  showSecret,
  stateBadge,
} from "../access.js";
import { getJson, may } from "../api.js";
import { openDialog } from "../dialogs.js";
import { button, emptyState, field, fill, h, heading, input, textButton, visible } from "../dom.js";
import { address } from "../router.js";

/** @param {Page} page */
export default async function render({ main, signal }) {
  const [users, policies, groups, allowed] = await Promise.all([
    /** @type {Promise<UserView[]>} */ (getJson(`${IAM}users`, { signal })),
    namesOf("policies", "policy"),
    namesOf("groups", "group"),
    may({
      create: ["admin:CreateUser"],
      enable: ["admin:EnableUser"],
      disable: ["admin:DisableUser"],
      remove: ["admin:DeleteUser"],
      attach: ["admin:UpdatePolicyAssociation"],
      join: ["admin:AddUserToGroup"],
    }),
  ]);

  function create() {
    const name = input({ required: true, minlength: 3 });
    const secret = input({ type: "password", autocomplete: "new-password", minlength: 8 });
    const attached = checklist("Policies", allowed.attach ? policies : []);
    const joined = checklist("Groups", allowed.join ? groups : []);
    async function submit() {
      const fields = {
        user: name.value,
        secret_key: secret.value,
        policies: attached.added(),
        groups: joined.added(),
      };
      await requireGroups(fields.groups);
      await change("add-user", fields).then(secret.value ? finish : showSecret);
    }
    const content = [
      field("Name", name, "The name is also the access key."),
      field("Secret key", secret, "Leave it empty to generate one."),
      attached.content,
      joined.content,
    ];
    openDialog("Create user", content, { label: "Create", submit });
  }

  /** @param {UserView} view */
  function edit(view) {
    const { user, is_enabled, ...current } = view;
    const attached = checklist("Policies", policies, current.policies);
    const joined = checklist("Groups", groups, current.groups);
    async function submit() {
      await requireGroups(joined.added());
      await savePolicies({ user }, attached);
      for (const group of joined.added()) await change("add-members", { group, users: [user] });
      for (const group of joined.removed())
        await change("remove-members", { group, users: [user] });
      finish(`Saved ${user}`);
    }
    /** @param {string} label @param {() => void} action */
    const instead = (label, action) =>
      button(label, () => {
        dialog.close();
        action();
      });
    function replaceSecret() {
      const submit = () => change("set-secret-key", { user, secret_key: "" }).then(showSecret);
      const effect = h("p", {}, `The current secret key of ${visible(user)} stops working.`);
      openDialog("New secret key", effect, { label: "Generate", submit, isDangerous: true });
    }
    const verb = is_enabled ? "Disable" : "Enable";
    const effect = `${user} and their access keys ${is_enabled ? "stop working" : "work again"}.`;
    const removal = `${user} and their access keys are deleted. Their buckets stay.`;
    const actions = [
      allowed.create && instead("New secret key", replaceSecret),
      (is_enabled ? allowed.disable : allowed.enable) &&
        instead(verb, () =>
          confirmChange(`${verb} user`, effect, "enable-user", { user, is_enabled: !is_enabled }),
        ),
      allowed.remove && instead("Delete", () => confirmRemoval("user", view, removal)),
    ];
    const content = [
      h("div", { class: "actions start" }, actions),
      allowed.attach && attached.content,
      allowed.join && joined.content,
    ];
    const { dialog } = openDialog(
      `User ${visible(user)}`,
      content,
      allowed.attach || allowed.join ? { label: "Save", submit } : {},
    );
  }

  const mayEdit = Object.values(allowed).includes(true);
  const list = filteredTable(
    "user",
    users,
    (it) => it.user,
    [
      ["Name", "name"],
      ["State"],
      ["Policies", "grow wide"],
      ["Groups", "name wide"],
      ["Access keys", "end wide"],
    ],
    (it) => [
      mayEdit ? textButton(visible(it.user), () => edit(it)) : visible(it.user),
      stateBadge(it.is_enabled),
      nameList(it.policies),
      nameList(it.groups),
      h("a", { href: address("keys", { user: it.user }) }, it.access_keys),
    ],
  );
  const empty = emptyState(
    "user",
    "No users yet",
    "Give each person and application a user, and keep the root keys for emergencies.",
  );
  fill(
    main,
    heading("Users", allowed.create && button("Create user", create, "plus", "primary")),
    users.length ? list : empty,
  );
}
