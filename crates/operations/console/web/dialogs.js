// Dialogs, notices and errors.

import { ApiError } from "./api.js";
import { button, exactValue, fill, h, icon, iconButton, input, mono } from "./dom.js";
import { toXml } from "./xml.js";

const notices = h("div", { class: "notices", role: "status" });

/** The live region that `notify` writes to. */
export const noticeArea = () => notices;

/** @param {string} message */
export function notify(message) {
  const notice = h("p", {}, icon("check"), sentence(message));
  fill(notices, notice);
  setTimeout(() => notice.remove(), 6000);
}

/**
 * Without a quorum, the server's errors list each missing drive with its transport error.
 * @param {string} words
 */
const withoutTransportErrors = (words) =>
  words
    .replace(
      /set (\d+) lacks drives: need (\d+), have (\d+): (.*)/s,
      (whole, set, need, have, why) =>
        /down: |offline/.test(why)
          ? `erasure set ${set} has no quorum, with ${have} of the ${need} drives that it needs`
          : whole,
    )
    .replace(/(?:down: )?call to (\S+) failed: /g, "$1 is unreachable: ")
    .replace(/( \(os error \d+\))?: transport error/g, "");

/**
 * A message of the server, for people.
 * @param {string} words
 */
export const sentence = (words) =>
  withoutTransportErrors(words).replace(/^[a-z](?![\w-]*:)/, (first) => first.toUpperCase());

/**
 * Shows what failed, the S3 code and the server's explanation.
 * @param {string} what @param {unknown} error
 */
export function errorBox(what, error) {
  const message = error instanceof Error ? error.message : String(error);
  const code = error instanceof ApiError && h("code", {}, error.code);
  const body = h("div", {}, h("strong", {}, what), " ", code, h("p", {}, sentence(message)));
  return h("div", { class: "callout bad", role: "alert" }, icon("alert"), body);
}

/**
 * Opens a modal dialog. With `submit` it is a form that closes when `submit` succeeds, and shows
 * the error when it fails.
 * @param {string} title @param {Content} content
 * @param {{label?: string, submit?: () => unknown, isDangerous?: boolean, isWide?: boolean}} how
 */
export function openDialog(title, content, { label, submit, isDangerous, isWide } = {}) {
  const problem = h("div");
  const confirm = h("button", { class: isDangerous ? "danger" : "primary" }, label);
  const cancel = button(submit ? "Cancel" : "Close", () => dialog.close());
  /** @param {Event} event */
  async function onsubmit(event) {
    event.preventDefault();
    if (!submit || confirm.ariaBusy) return;
    confirm.ariaBusy = "true";
    fill(problem);
    try {
      await submit();
      dialog.close();
    } catch (error) {
      fill(problem, errorBox(`${title} failed`, error));
      dialog.scrollTop = dialog.scrollHeight;
    }
    confirm.ariaBusy = null;
  }
  const footer = h("div", { class: "actions" }, cancel, submit && confirm);
  const form = h("form", { onsubmit }, h("h2", {}, title), content, problem, footer);
  const dialog = h("dialog", { "aria-label": title, class: isWide && "large" }, form);
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return { dialog, confirm };
}

/**
 * Runs an action that has no dialog, and reports its result.
 * @param {string} what @param {() => Promise<string>} action
 */
export async function attempt(what, action) {
  try {
    notify(await action());
  } catch (error) {
    openDialog(what, errorBox(`${what} failed`, error));
  }
}

/**
 * A read-only value with a button that copies it.
 * @param {string} label @param {string} value
 */
export function copyable(label, value) {
  const box = input({ class: "mono", readonly: true, value, "aria-label": label });
  function copy() {
    box.select();
    // navigator.clipboard does not exist on plain HTTP.
    if (!document.execCommand("copy")) return;
    notify(`${label} copied`);
    fill(control, icon("check"));
    setTimeout(() => fill(control, icon("copy")), 1500);
  }
  const control = iconButton(`Copy ${label}`, copy, "copy");
  return h("div", { class: "joined" }, box, control);
}

/** @param {string} label @param {string} value */
export const copyField = (label, value) =>
  h("div", { class: "field" }, h("span", {}, label), copyable(label, value));

/**
 * Shows the parts of a document that a form saves without having fields for them.
 * @param {XmlNode[]} nodes
 */
export const keptElements = (nodes) =>
  nodes.length > 0 && h("p", {}, "Also saved, unchanged: ", mono(nodes.map(toXml).join(" ")));

/**
 * An editable list of names and values.
 * @param {Pair[]} pairs @param {string} noun
 */
export function pairEditor(pairs, noun) {
  const list = h("div", { class: "stack" });
  /** @param {Pair} pair */
  function add([name, value]) {
    const first = input({ value: name, placeholder: "Name", "aria-label": `Name of ${noun}` });
    const second = input({ value, placeholder: "Value", "aria-label": `Value of ${noun}` });
    const line = h("div", { class: "joined" }, first, second);
    line.append(iconButton(`Remove ${noun}`, () => line.remove(), "close"));
    list.append(line);
    return first;
  }
  for (const pair of pairs.length ? pairs : [/** @type {Pair} */ (["", ""])]) add(pair);
  const read = () =>
    [...list.children]
      .map((line) => /** @type {Pair} */ ([...line.querySelectorAll("input")].map(exactValue)))
      .filter(([name, value]) => name || value);
  const more = button(`Add ${noun}`, () => add(["", ""]).focus(), "plus", "quiet");
  return { content: [list, h("div", {}, more)], read };
}
