// How a bucket's settings page shows and edits a CORS rule.

import { keptElements } from "./dialogs.js";
import { exactValue, field, input, mono } from "./dom.js";
import { all, element, except, text } from "./xml.js";

const CORS_FIELDS = [
  ["AllowedOrigin", "Origins", "For example https://app.example.com. Separate values with commas."],
  ["AllowedMethod", "Methods", "GET, HEAD, PUT, POST, DELETE"],
  ["AllowedHeader", "Request headers", "* allows all."],
  ["ExposeHeader", "Exposed response headers", "Uploads in parts need ETag."],
  ["MaxAgeSeconds", "Cache preflight responses for (seconds)", ""],
];

/** @param {XmlNode} rule @param {string} name */
const joined = (rule, name) =>
  all(rule, name)
    .map((node) => node.text)
    .join(", ");

/** @type {RuleKind} */
export const CORS = {
  title: "CORS",
  noun: "CORS rule",
  subresource: "cors",
  root: "CORSConfiguration",
  rules: ["CORSRule"],
  columns: [["Origins", "grow"], ["Methods"]],
  describe: (rule) => [mono(joined(rule, "AllowedOrigin")), joined(rule, "AllowedMethod")],
  form(rule) {
    const boxes = CORS_FIELDS.map(([name], at) =>
      input({ value: joined(rule, name), required: at < 2 }),
    );
    const id = input({ value: text(rule, "ID") });
    const others = except(rule, ["ID", ...CORS_FIELDS.map(([name]) => name)]);
    const read = () => [
      ...(id.value ? [element("ID", exactValue(id))] : []),
      ...CORS_FIELDS.flatMap(([name], at) =>
        // A stored value may itself contain a comma, so only an edited field is split.
        exactValue(boxes[at]) === joined(rule, name)
          ? all(rule, name)
          : (boxes[at].value.match(/[^\s,]+/g) ?? []).map((value) => element(name, value)),
      ),
      ...others,
    ];
    const fields = CORS_FIELDS.map(([, label, hint], at) => field(label, boxes[at], hint));
    return { content: [...fields, field("Rule ID", id, "Optional."), keptElements(others)], read };
  },
};
