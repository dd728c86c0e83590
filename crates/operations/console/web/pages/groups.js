// Groups, with their members and policies.

import {
  change,
  checklist,
  confirmRemoval,
  filteredTable,
  finish,
  IAM,
  lookUp,
  nameList,
  namesOf,
  requireGroups,
  savePolicies,
  stateBadge,
} from "../access.js";
import { getJson, may } from "../api.js";
import { openDialog } from "../dialogs.js";
import {
  button,
  choice,
  emptyState,
  field,
  fill,
  heading,
  iconButton,
  input,
  textButton,
  visible,
} from "../dom.js";

/** @param {Page} page */
export default async function render({ main, signal }) {
  const [groups, policies, users, allowed] = await Promise.all([
    /** @type {Promise<GroupView[]>} */ (getJson(`${IAM}groups`, { signal })),
    namesOf("policies", "policy"),
    namesOf("users", "user"),
    may({
      join: ["admin:AddUserToGroup"],
      attach: ["admin:UpdatePolicyAssociation"],
      enable: ["admin:EnableGroup"],
      disable: ["admin:DisableGroup"],
    }),
  ]);

  /** @param {GroupView} [current] Left out for a new group. */
  function edit(current) {
    const name = input({ required: true, value: current?.group });
    const members = checklist("Members", users, current?.members);
    const attached = checklist("Policies", policies, current?.policies);
    const wasEnabled = current?.is_enabled ?? true;
    const maySwitch = wasEnabled ? allowed.disable : allowed.enable;
    const enabled = input({ type: "checkbox", checked: wasEnabled });
    async function submit() {
      const group = name.value;
      if (current) await requireGroups([group]);
      else if (await lookUp("group", group))
        throw new Error("A group with this name already exists");
      if (!current || members.added().length)
        await change("add-members", { group, users: members.added() });
      if (members.removed().length)
        await change("remove-members", { group, users: members.removed() });
      await savePolicies({ group }, attached);
      if (enabled.checked !== wasEnabled)
        await change("enable-group", { group, is_enabled: enabled.checked });
      finish(`Saved ${group}`);
    }
    const content = [
      !current && field("Name", name),
      allowed.join && members.content,
      allowed.attach && attached.content,
      maySwitch && current && choice("Enabled: members have these policies", enabled),
    ];
    openDialog(current ? `Group ${visible(current.group)}` : "Create group", content, {
      label: "Save",
      submit,
    });
  }

  const mayEdit = Object.values(allowed).includes(true);
  const list = filteredTable(
    "group",
    groups,
    (it) => it.group,
    [
      ["Name", "name"],
      ["State"],
      ["Members", "grow wide"],
      ["Policies", "name wide"],
      ["Actions", "end unnamed"],
    ],
    (it) => [
      mayEdit ? textButton(visible(it.group), () => edit(it)) : visible(it.group),
      stateBadge(it.is_enabled),
      nameList(it.members),
      nameList(it.policies),
      allowed.join &&
        !it.members.length &&
        iconButton(
          `Delete ${it.group}`,
          () => confirmRemoval("group", it, `${it.group} is deleted.`),
          "trash",
        ),
    ],
  );
  const empty = emptyState(
    "group",
    "No groups yet",
    "A group gives the same policies to several users.",
  );
  fill(
    main,
    heading("Groups", allowed.join && button("Create group", () => edit(), "plus", "primary")),
    groups.length ? list : empty,
  );
}
