// The model hub: repositories with their revisions, how to load them, and tokens.

import { change, filteredTable } from "../access.js";
import { call, encodeQuery, hasCode, s3Endpoint, session } from "../api.js";
import { copyable, openDialog } from "../dialogs.js";
import {
  badge,
  button,
  emptyState,
  field,
  fill,
  h,
  heading,
  input,
  mono,
  muted,
  select,
  textButton,
} from "../dom.js";
import { bytes, date, number } from "../format.js";
import { address, go } from "../router.js";

/**
 * @typedef {{repository: string, revision: string, kind: "commit" | "incomplete" | "directory",
 *   tags: string[], prefix: string, files: number, bytes: number, modified: string}} HubRevision
 */

/** @type {[days: number, label: string][]} */
const LIFETIMES = [
  [1, "In 1 day"],
  [30, "In 30 days"],
  [365, "In 1 year"],
];

/** @type {import("../dom.js").Column[]} */
const COLUMNS = [
  ["Repository", "grow"],
  ["Revision"],
  ["Files", "end wide"],
  ["Size", "end"],
  ["Written", "wide"],
  ["Actions", "end unnamed"],
];

/** @param {Page} page */
export default async function render({ main, params }) {
  if (!session.hub_bucket) {
    const hint = ["Set ", mono("HOLDFAST_HUB_BUCKET"), " on every node to turn it on."];
    fill(main, heading("Models"), emptyState("layers", "The model hub is off", ...hint));
    return;
  }
  const organization = params.get("organization");
  const lists = await Promise.all(
    ["models/", "datasets/"].map((kind) => load(organization ? `${kind}${organization}/` : kind)),
  );
  const isDenied = lists.every((list) => !list);
  fill(
    main,
    heading("Models", button("Create token", createToken, "key", "primary")),
    isDenied ? deniedNotice() : revisionTable(lists.flatMap((list) => list ?? [])),
  );
}

/**
 * Null if the user may not list the prefix.
 * @param {string} prefix @returns {Promise<HubRevision[] | null>}
 */
function load(prefix) {
  return call(`hub-revisions?${encodeQuery({ prefix })}`).catch((error) => {
    if (hasCode(error, /^AccessDenied$/)) return null;
    throw error;
  });
}

function deniedNotice() {
  function choose() {
    const name = input({ required: true });
    const submit = () => go("models", { organization: name.value });
    openDialog("Show one organization", field("Organization", name), { label: "Show", submit });
  }
  const action = button("Show one organization", choose);
  return emptyState("lock", "Your policies do not allow listing these models", action);
}

/** @param {HubRevision[]} revisions */
function revisionTable(revisions) {
  if (!revisions.length) {
    const command = mono("adminctl hub import ORG/NAME");
    return emptyState("layers", "No models yet", "Copy one from huggingface.co with ", command);
  }
  /** @param {HubRevision} item */
  const searchText = (item) => [item.repository, item.revision, ...item.tags].join(" ");
  return filteredTable("revision", revisions, searchText, COLUMNS, cells);
}

/** @param {HubRevision} item */
function cells(item) {
  const { repository, revision, kind, tags, prefix } = item;
  const href = address("objects", { bucket: session.hub_bucket ?? "", prefix });
  const marks = tags.map((tag) => badge("good", tag));
  if (kind !== "commit") marks.push(badge(kind === "directory" ? "idle" : "warn", kind));
  const name = h("code", {}, kind === "directory" ? revision : revision.slice(0, 8));
  return [
    h("a", { href }, mono(repository)),
    [name, ...marks.flatMap((mark) => [" ", mark])],
    number(item.files),
    bytes(item.bytes),
    muted(item.modified && date(item.modified)),
    kind !== "incomplete" && textButton("Load", () => showSnippets(item)),
  ];
}

/** @param {string} label @param {string} value */
const copyField = (label, value) =>
  h("div", { class: "field" }, h("span", {}, label), copyable(label, value));

/** @param {HubRevision} item */
function showSnippets({ repository, revision, prefix }) {
  const name = repository.replace(/^datasets\//, "");
  const [imports, loader, flag] =
    name === repository
      ? ["from transformers import AutoModel", "AutoModel.from_pretrained", ""]
      : ["from datasets import load_dataset", "load_dataset", " --repo-type dataset"];
  const python = `${imports}\n\n${loader}(\n    "${name}",\n    revision="${revision}",\n)`;
  const content = [
    copyField("Environment", `export HF_ENDPOINT=${s3Endpoint()}/_hub`),
    h("p", {}, "Unless the bucket is public, also create a token and set ", mono("HF_TOKEN"), "."),
    h("pre", { tabindex: 0 }, python),
    copyField("Command", `hf download ${name}${flag} --revision ${revision}`),
    copyField("S3 URL", `s3://${session.hub_bucket}/${prefix}`),
  ];
  openDialog(`Load ${name}`, content, { isWide: true });
}

function createToken() {
  const name = input({ value: "Model hub" });
  // The keys of SSO users expire after 90 days at the latest.
  const life = select(session.is_sso ? LIFETIMES.slice(0, 2) : LIFETIMES, 30);
  async function submit() {
    const expires_at = Math.floor(Date.now() / 1000) + Number(life.value) * 86_400;
    const arn = `arn:aws:s3:::${session.hub_bucket}`;
    const Statement = [
      { Effect: "Allow", Action: ["s3:GetObject", "s3:ListBucket"], Resource: [arn, `${arn}/*`] },
    ];
    const policy = JSON.stringify({ Version: "2012-10-17", Statement });
    const form = { user: "", name: name.value, description: "", policy, expires_at };
    const { access_key, secret_key } = JSON.parse(await change("add-access-key", form));
    const { token } = await call("hub-token", { access_key, secret_key, expires_at });
    openDialog("New token", [
      h("p", {}, "Copy the token now. It is not shown again."),
      copyField("HF_TOKEN", token),
      h("p", {}, "To revoke it, delete the access key ", mono(access_key), "."),
    ]);
  }
  const content = [
    h("p", {}, "The token gets its own access key, which can read the models that you can."),
    field("Name", name, "What the token is for."),
    field("Expires", life),
  ];
  openDialog("Create token", content, { label: "Create", submit });
}
