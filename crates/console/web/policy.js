// Policies in sentences, and an editor that validates with the server's own parser.

import { call } from "./api.js";
import { sentence } from "./dialogs.js";
import { badge, field, fill, h, icon, mono, muted, table } from "./dom.js";

/** @typedef {Record<string, any>} Statement */

/** @param {string} document @returns {Statement[]} */
export const statementsOf = (document) => [JSON.parse(document).Statement ?? []].flat();

/**
 * A document with these statements, and the version and id of `previous`.
 * @param {Statement[]} statements @param {string} [previous]
 */
export function policyOf(statements, previous) {
  const rest = previous ? JSON.parse(previous) : { Version: "2012-10-17" };
  return JSON.stringify({ ...rest, Statement: statements }, null, 2);
}

/**
 * The users that a principal names.
 * @param {any} principal @returns {string[]}
 */
export const principalsOf = (principal) =>
  typeof principal === "object" ? Object.values(principal).flat() : [principal];

/**
 * A row for each statement of a valid policy.
 * @param {Statement[]} statements
 */
export function describePolicy(statements) {
  /** @param {Statement} statement @param {string} name @param {(value: any) => string[]} [read] */
  function listed(statement, name, read = (value) => [value].flat()) {
    const value = statement[name] ?? statement[`Not${name}`];
    const names = value
      ? read(value).map((one) => one.replace(/^arn:aws:(s3:::|iam::\d*:(user\/)?)/, ""))
      : [];
    const who = name === "Principal" ? names.map((one) => (one === "*" ? "everyone" : one)) : names;
    return [value && !statement[name] && muted("all except "), mono(who.join(", "))];
  }
  const rows = statements.map((statement) => {
    const conditions = Object.values(statement.Condition ?? {}).flatMap(Object.keys);
    const words = h(
      "span",
      {},
      (statement.Principal || statement.NotPrincipal) && [
        ...listed(statement, "Principal", principalsOf),
        muted(" to do "),
      ],
      listed(statement, "Action"),
      (statement.Resource || statement.NotResource) && [
        muted(" on "),
        ...listed(statement, "Resource"),
      ],
      conditions.length > 0 && [muted(" depending on "), mono(conditions.join(", "))],
    );
    return [badge(statement.Effect === "Allow" ? "good" : "bad", statement.Effect), words];
  });
  return table([["Effect"], ["Statement", "grow"]], rows);
}

/** @param {string} document @param {string} [bucket] Set for a bucket policy. */
export function policyEditor(document, bucket) {
  const readable = document.trim().includes("\n")
    ? document
    : policyOf(statementsOf(document), document);
  const box = h("textarea", { rows: 14, spellcheck: "false", required: true }, readable);
  const verdict = h("div", { role: "status" });
  let timer = 0;
  async function validate() {
    const checked = box.value;
    const { error } = await call("policy-check", { document: checked, bucket }).catch((error) => ({
      error: error.message,
    }));
    if (checked !== box.value) return;
    const problem =
      error && h("div", { class: "callout warn" }, icon("alert"), h("p", {}, sentence(error)));
    fill(verdict, problem || describePolicy(statementsOf(checked)));
  }
  box.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(validate, 300);
  });
  validate();
  return { content: [field("Policy document", box), verdict], read: () => box.value };
}
