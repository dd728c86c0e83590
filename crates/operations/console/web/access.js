// What the pages for users, groups, policies and access keys share.

import { command, getJson, hasCode } from "./api.js";
import { conflict, requireUnchanged } from "./conflicts.js";
import { copyField, notify, openDialog, sentence } from "./dialogs.js";
import { badge, choice, h, input, muted, refill, table, textButton, visible } from "./dom.js";
import { number, plural } from "./format.js";
import { showPage } from "./router.js";

export const IAM = "/minio/admin/holdfast/v1/";
const ROWS_AT_ONCE = 500;

/**
 * Sends a `UserOrder`, and returns the response's message, or its JSON with a new secret key.
 * @param {string} kind @param {object} fields @param {Query} [query] @returns {Promise<string>}
 */
export async function change(kind, fields, query) {
  const body = JSON.stringify({ [kind]: fields });
  const response = await command(`${IAM}users`, { query: { ...query, format: "json" }, body });
  const { message, warning } = JSON.parse(response);
  if (warning) openDialog("Revoked only at this site", h("p", {}, sentence(warning)));
  return message ?? response;
}

/**
 * Reports a change, and shows the page with it.
 * @param {string} message
 */
export function finish(message) {
  notify(message.replaceAll("`", ""));
  showPage();
}

/**
 * The names in a list, or none if the user may not read it.
 * @param {string} list @param {string} property @returns {Promise<string[]>}
 */
export async function namesOf(list, property) {
  try {
    return (await getJson(IAM + list)).map((/** @type {any} */ item) => item[property]);
  } catch (error) {
    if (hasCode(error, /^AccessDenied$/)) return [];
    throw error;
  }
}

/**
 * A user, group or policy as it is stored now; nothing if it does not exist.
 * @param {"user" | "group" | "policy"} kind @param {string} name
 * @returns {Promise<Record<string, unknown> | undefined>}
 */
export async function lookUp(kind, name) {
  const path = IAM + (kind === "policy" ? "policies" : `${kind}s`);
  const items = await getJson(path, { query: { name } });
  return items.find((/** @type {any} */ item) => item[kind] === name);
}

/**
 * Throws if a group was deleted, because adding a member would create it again.
 * @param {string[]} groups
 */
export async function requireGroups(groups) {
  for (const group of groups)
    if (!(await lookUp("group", group))) throw conflict(`The group ${visible(group)}`);
}

/**
 * Asks before deleting a user, group or policy, and refuses if it is no longer as shown.
 * @param {"user" | "group" | "policy"} kind @param {Record<string, any>} shown
 * @param {string} effect
 */
export function confirmRemoval(kind, shown, effect) {
  async function submit() {
    requireUnchanged(`This ${kind}`, shown, await lookUp(kind, shown[kind]));
    finish(await change(`remove-${kind}`, { [kind]: shown[kind] }));
  }
  const content = h("p", {}, visible(effect));
  openDialog(`Delete ${kind}`, content, { label: "Delete", submit, isDangerous: true });
}

/**
 * Asks before a change.
 * @param {string} title @param {string} effect @param {string} kind @param {object} fields
 */
export function confirmChange(title, effect, kind, fields) {
  const submit = () => change(kind, fields).then(finish);
  const label = title.split(" ")[0];
  openDialog(title, h("p", {}, visible(effect)), {
    label,
    submit,
    isDangerous: label !== "Enable",
  });
}

/**
 * Shows a new secret key, which the server never reveals again.
 * @param {string} response
 */
export function showSecret(response) {
  const { access_key, secret_key } = JSON.parse(response);
  const fields = [copyField("Access key", access_key), copyField("Secret key", secret_key)];
  const note = h("p", {}, "Copy the secret key now. It is not shown again.");
  openDialog("New credentials", [note, ...fields]).dialog.addEventListener("close", showPage);
}

/**
 * Check boxes for names.
 * @param {string} title @param {string[]} names @param {string[]} [current]
 */
export function checklist(title, names, current = []) {
  const all = [...new Set([...current, ...names])];
  const boxes = all.map((name) => input({ type: "checkbox", checked: current.includes(name) }));
  const choices = h(
    "div",
    { class: "choices" },
    all.map((name, at) => choice(visible(name), boxes[at])),
  );
  return {
    content: all.length > 0 && h("fieldset", {}, h("legend", {}, title), choices),
    added: () => all.filter((name, at) => boxes[at].checked && !current.includes(name)),
    removed: () => all.filter((name, at) => !boxes[at].checked && current.includes(name)),
  };
}

/**
 * Attaches and detaches policies as a checklist says.
 * @param {object} holder @param {ReturnType<typeof checklist>} list @param {Query} [query]
 */
export async function savePolicies(holder, list, query) {
  if (list.added().length) await change("attach", { holder, policies: list.added() }, query);
  if (list.removed().length) await change("detach", { holder, policies: list.removed() }, query);
}

/** @param {boolean} isEnabled */
export const stateBadge = (isEnabled) =>
  isEnabled ? badge("good", "enabled") : badge("idle", "disabled");

/** @param {string[]} names */
export function nameList(names) {
  if (!names.length) return muted("none");
  return (
    visible(names.slice(0, 3).join(", ")) +
    (names.length > 3 ? ` and ${names.length - 3} more` : "")
  );
}

/**
 * A table with a filter box.
 * @template T
 * @param {string} noun @param {T[]} items @param {(item: T) => string} searchText
 * @param {import("./dom.js").Column[]} columns @param {(item: T) => Content[]} cells
 * @param {number} [rowsAtOnce]
 */
export function filteredTable(noun, items, searchText, columns, cells, rowsAtOnce = ROWS_AT_ONCE) {
  const filter = input({
    type: "search",
    placeholder: "Filter",
    "aria-label": "Filter",
    oninput: () => draw(rowsAtOnce),
  });
  const rows = h("div");
  /** @param {number} shown */
  function draw(shown) {
    const matches = items.filter((item) =>
      searchText(item).toLowerCase().includes(filter.value.toLowerCase()),
    );
    const more = matches.length > shown && [
      `; the first ${number(shown)} are shown`,
      textButton("Show more", () => draw(shown + rowsAtOnce)),
    ];
    const count = plural(matches.length, noun).replace(/([cr])ys$/, "$1ies");
    refill(
      rows,
      table(columns, matches.slice(0, shown).map(cells)),
      h("p", { class: "status" }, count, more),
    );
  }
  draw(rowsAtOnce);
  return [h("div", { class: "toolbar" }, filter), rows];
}
