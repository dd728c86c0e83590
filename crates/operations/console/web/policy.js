// Policies in sentences, and an editor that validates with the server's own parser.

import { call } from "./api.js";
import { sentence } from "./dialogs.js";
import { badge, choice, field, fill, h, input, mono, muted, table, warning } from "./dom.js";

/** @typedef {Record<string, any>} Statement */

export const MINIO_BUCKET_RULES =
  "This policy follows MinIO's rules: it applies only to anonymous requests, not to users.";
const MINIO_IDENTITY_RULES =
  "This policy follows MinIO's rules: for example, BUCKET/* also covers the bucket itself.";

/**
 * A number that JavaScript would round becomes a string, which means the same in a policy.
 * @param {string} _name @param {unknown} value @param {{source: string}} [context]
 */
const keepDigits = (_name, value, context) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) ? (context?.source ?? value) : value;

/** @param {string} document Empty if there is no policy. @returns {Statement[]} */
export const statementsOf = (document) =>
  [JSON.parse(document || "{}", keepDigits).Statement ?? []].flat();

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
    const conditions = Object.entries(statement.Condition ?? {}).flatMap(([operator, tests]) =>
      Object.entries(tests).map(([key, values]) => `${key} ${operator} ${values}`),
    );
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
      conditions.length > 0 && [muted(" if "), mono(conditions.join(" and "))],
    );
    return [badge(statement.Effect === "Allow" ? "good" : "bad", statement.Effect), words];
  });
  return table([["Effect"], ["Statement", "grow"]], rows);
}

/**
 * @param {string} document
 * @param {{bucket?: string, isMinio?: boolean}} kind `bucket` is set for a bucket policy.
 */
export function policyEditor(document, { bucket, isMinio } = {}) {
  const readable = document.trim().includes("\n")
    ? document
    : policyOf(statementsOf(document), document);
  const box = h("textarea", { rows: 14, spellcheck: "false", required: true }, readable);
  const verdict = h("div", { role: "status" });
  const switches = input({ type: "checkbox", onchange: validate });
  const origin = isMinio && [
    warning(bucket ? MINIO_BUCKET_RULES : MINIO_IDENTITY_RULES),
    choice("Switch to AWS's rules, which can change who has access", switches),
  ];
  let timer = 0;
  async function validate() {
    const checked = box.value;
    const rules = isMinio && !switches.checked ? "minio" : "aws";
    const { error } = await call("policy-check", { document: checked, bucket, rules }).catch(
      (error) => ({
        error: error.message,
      }),
    );
    if (checked !== box.value) return;
    fill(verdict, error ? warning(sentence(error)) : describePolicy(statementsOf(checked)));
  }
  box.addEventListener("input", () => {
    clearTimeout(timer);
    timer = setTimeout(validate, 300);
  });
  validate();
  return {
    content: [field("Policy document", box), origin, verdict],
    // Indentation alone can take a policy over its size limit.
    read: () => (box.value === readable ? document : box.value),
    switchesRules: () => switches.checked,
  };
}
