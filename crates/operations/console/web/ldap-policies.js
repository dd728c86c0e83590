// The policies of LDAP users and groups, which the pages for local users and groups do not list.

import { checklist, filteredTable, finish, nameList, savePolicies } from "./access.js";
import { openDialog } from "./dialogs.js";
import { button, field, h, input, section, select, textButton, visible } from "./dom.js";

/** @typedef {{kind: string, dn: string, policies: string[]}} LdapHolder */

/**
 * The first component of a DN, or all of a local name.
 * @param {string} name
 */
export const shortName = (name) => name.split(/(?<!\\),/)[0];

/**
 * The LDAP users and groups that have a policy. Only a DN can contain a comma.
 * @param {PolicyView[]} policies @returns {LdapHolder[]}
 */
export function ldapHolders(policies) {
  /** @type {Map<string, LdapHolder>} */
  const holders = new Map();
  for (const { policy, users, groups } of policies)
    for (const [kind, names] of Object.entries({ user: users, group: groups }))
      for (const dn of names.filter((name) => name.includes(","))) {
        const earlier = holders.get(kind + dn)?.policies ?? [];
        holders.set(kind + dn, { kind, dn, policies: [...earlier, policy] });
      }
  return [...holders.values()].sort((one, other) => one.dn.localeCompare(other.dn));
}

/** @param {LdapHolder[]} holders @param {PolicyView[]} policies @param {boolean} mayAttach */
export function ldapSection(holders, policies, mayAttach) {
  const names = policies.map((it) => it.policy);
  const list = filteredTable(
    "name",
    holders,
    (it) => it.dn,
    [
      ["Name", "grow"],
      ["Type", "wide"],
      ["Policies", "name wide"],
      ["Actions", "end unnamed"],
    ],
    (it) => [
      visible(it.dn),
      it.kind,
      nameList(it.policies),
      mayAttach && textButton("Edit", () => edit(names, it)),
    ],
  );
  const attach = mayAttach && button("Attach policies", () => edit(names), "plus");
  const empty = h("p", {}, "LDAP users can sign in once they or one of their groups has a policy.");
  return section("LDAP users and groups", attach, holders.length ? list : empty);
}

/** @param {string[]} policyNames @param {LdapHolder} [current] Left out for a new one. */
function edit(policyNames, current) {
  const kind = select(
    [
      ["group", "Group"],
      ["user", "User"],
    ],
    current?.kind,
  );
  const name = input({ required: true, value: current?.dn });
  const attached = checklist("Policies", policyNames, current?.policies);
  async function submit() {
    if (!current && !attached.added().length) throw new Error("Select at least one policy");
    await savePolicies({ [kind.value]: name.value }, attached, { ldap: "true" });
    finish(`Saved the policies of ${visible(name.value)}`);
  }
  const holder = current
    ? [h("p", { class: "wraps" }, visible(current.dn))]
    : [field("Type", kind), field("Name", name, "The full DN, or a user's login name.")];
  const title = current ? "Edit policies" : "Attach policies";
  openDialog(title, [...holder, attached.content], { label: "Save", submit });
}
