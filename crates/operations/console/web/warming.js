// The dialogs that fill caches with a model or a prefix, and withdraw such a request.

import { command, session } from "./api.js";
import { notify, openDialog, sentence } from "./dialogs.js";
import { choice, field, h, input, mono } from "./dom.js";
import { showPage } from "./router.js";

export const CACHE = "/_admin/v1/cache";

/**
 * @param {string} target `s3://BUCKET/PREFIX`, `NAME` or `NAME@REVISION`.
 * @returns {Query}
 */
function parseTarget(target) {
  const [, bucket, prefix] = target.match(/^s3:\/\/([^/]*)\/?(.*)/s) ?? [];
  if (bucket !== undefined) return { bucket, prefix };
  if (!session.hub_bucket) throw new Error("The model hub is off, so name s3://BUCKET/PREFIX");
  const [repository, revision = "main"] = target.split("@");
  return { bucket: session.hub_bucket, repository, revision };
}

/**
 * @param {string} text A target, and any ` --include PATTERN` and ` --exclude PATTERN` after it.
 * @returns {Query}
 */
function parseRequest(text) {
  const [target, ...options] = text.split(/ --(?=include |exclude )/);
  /** @param {string} name */
  const values = (name) =>
    options.filter((it) => it.startsWith(name)).map((it) => it.slice(name.length + 1));
  const patterns = JSON.stringify({ include: values("include"), exclude: values("exclude") });
  return { ...parseTarget(target), patterns };
}

/**
 * `check` throws if the page that offered the target is out of date.
 * @param {{target?: string, machines?: string, pin?: boolean, check?: () => Promise<void>}} preset
 */
export function warm({ target, machines, pin, check } = {}) {
  const name = input({ required: true, value: target, readonly: Boolean(target) });
  const chosen = input({ value: machines, placeholder: "All" });
  const isPinned = input({ type: "checkbox", checked: pin });
  async function submit() {
    await check?.();
    const query = {
      ...parseRequest(name.value),
      pin: String(isPinned.checked),
      machines: chosen.value.replaceAll(" ", ""),
    };
    const accepted = JSON.parse(await command(`${CACHE}/warm`, { query }));
    notify(`Requested ${accepted.target} on the caches`);
    showPage();
    /** @type {string[]} */
    const notes = accepted.notes ?? [];
    const lines = notes.map((note) => h("p", {}, sentence(note), "."));
    if (lines.length) openDialog("The request is stored", lines);
  }
  const content = [
    field("Model or prefix", name, !target && "ORG/NAME, ORG/NAME@REVISION or s3://BUCKET/PREFIX"),
    field("Machines", chosen, "Host names or patterns, such as gpu-a*,gpu-b1."),
    choice("Pin it, so that it stays cached and follows changes", isPinned),
  ];
  openDialog("Warm caches", content, { label: "Warm", submit });
}

/** @param {string} target The request's name. @param {() => Promise<void>} check */
export function withdraw(target, check) {
  async function submit() {
    await check();
    notify(await command(`${CACHE}/forget`, { query: { target } }));
    showPage();
  }
  const content = h("p", {}, "Machines may then evict ", mono(target), ", and new ones skip it.");
  openDialog("Withdraw request", content, { label: "Withdraw", submit });
}
