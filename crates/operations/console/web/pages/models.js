// The model hub: repositories with their revisions, how to load them, and tokens.

import { change, filteredTable, finish } from "../access.js";
import { call, encodeQuery, hasCode, may, s3Endpoint, session } from "../api.js";
import { copyable, errorBox, openDialog } from "../dialogs.js";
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
  warning,
} from "../dom.js";
import { bytes, date, number, plural } from "../format.js";
import { fetchSection } from "../hub-fetches.js";
import { address, go, poll } from "../router.js";

/**
 * @typedef {{repository: string, revision: string, tags: string[], prefix: string, files: number,
 *   kind: "commit" | "incomplete" | "shared" | "directory", bytes: number, modified: string,
 *   shared_files: number, unfetched_files: number, damage: string | null, unchecked: boolean,
 *   pinned: boolean}} HubRevision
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

/** @type {Record<string, [imports: string, loader: string, flag: string]>} */
const LOADERS = {
  "": ["from transformers import AutoModel", "AutoModel.from_pretrained", ""],
  "datasets/": ["from datasets import load_dataset", "load_dataset", " --repo-type dataset"],
  "kernels/": ["from kernels import get_kernel", "get_kernel", " --repo-type kernel"],
};

/** @param {Page} page */
export default async function render(page) {
  const { main, params } = page;
  if (!session.hub_bucket) {
    const hint = ["Set ", mono("HOLDFAST_HUB_BUCKET"), " on every node to turn it on."];
    fill(main, heading("Models"), emptyState("layers", "The model hub is off", ...hint));
    return;
  }
  const organization = params.get("organization");
  const lists = await Promise.all(
    ["models/", "datasets/", "kernels/"].map((kind) =>
      load(organization ? `${kind}${organization}/` : kind),
    ),
  );
  const isDenied = lists.every((list) => !list);
  const revisions = lists.flatMap((list) => list ?? []);
  const objects = `${session.hub_bucket}/*`;
  const can = await may({ put: ["s3:PutObject", objects], delete: ["s3:DeleteObject", objects] });
  const fetches = h("div");
  fill(
    main,
    heading("Models", button("Create token", createToken, "key", "primary")),
    damageNotice(revisions.filter((item) => item.damage).length),
    isDenied ? deniedNotice() : revisionTable(revisions, can.put && can.delete),
    fetches,
  );
  const showFailure = (/** @type {unknown} */ error) => errorBox("Listing fetches failed", error);
  await poll(page, 5, async () => fill(fetches, await fetchSection().catch(showFailure)));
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

/** @param {number} count */
function damageNotice(count) {
  const command = mono("adminctl hub verify --repair");
  return (
    count > 0 &&
    warning(`Clients cannot load ${plural(count, "damaged revision")}. Run `, command, ".")
  );
}

/** @param {HubRevision[]} revisions @param {boolean} mayChange */
function revisionTable(revisions, mayChange) {
  if (!revisions.length) {
    const command = mono("adminctl hub import ORG/NAME");
    return emptyState("layers", "No models yet", "Copy one from huggingface.co with ", command);
  }
  /** @param {HubRevision} item */
  const searchText = (item) => [item.repository, item.revision, ...item.tags].join(" ");
  return filteredTable("revision", revisions, searchText, COLUMNS, (item) =>
    cells(item, mayChange),
  );
}

/** @param {HubRevision} item @param {boolean} mayChange */
function cells(item, mayChange) {
  const { repository, revision, kind, tags, prefix } = item;
  const href = address("objects", { bucket: session.hub_bucket ?? "", prefix });
  const marks = tags.map((tag) => badge("good", tag));
  if (kind !== "commit") marks.push(badge(kind === "incomplete" ? "warn" : "idle", kind));
  if (item.pinned && !tags.length) marks.push(badge("idle", "pinned"));
  if (item.unchecked) marks.push(badge("idle", "not checked"));
  if (item.damage) marks.push(badge("bad", "damaged"));
  const name = h("code", {}, kind === "directory" ? revision : revision.slice(0, 8));
  return [
    [h("a", { href }, mono(repository)), item.damage && h("p", {}, muted(item.damage))],
    [name, ...marks.flatMap((mark) => [" ", mark])],
    [
      number(item.files),
      item.unfetched_files > 0 && ` of ${number(item.files + item.unfetched_files)}`,
    ],
    bytes(item.bytes),
    muted(item.modified && date(item.modified)),
    [
      (kind === "commit" || kind === "directory") && textButton("Load", () => showSnippets(item)),
      mayChange && kind === "commit" && textButton("Tag", () => addTag(item)),
      mayChange && kind !== "shared" && textButton("Remove", () => remove(item)),
    ],
  ];
}

/** @param {HubRevision} item */
function addTag({ repository, revision }) {
  const name = input({ required: true });
  async function submit() {
    await call("hub-revisions", { action: "tag", repository, revision, tag: name.value });
    finish(`The tag ${name.value} now points to ${revision.slice(0, 8)}`);
  }
  const hint = "An existing tag is moved, and stops following upstream. Clients load main.";
  openDialog(`Tag ${repository}@${revision.slice(0, 8)}`, field("Tag name", name, hint), {
    label: "Set tag",
    submit,
  });
}

/** @param {HubRevision} item */
function remove({ repository, revision, tags }) {
  /** @type {[string, string][]} */
  const onlyTags = tags.map((tag) => [tag, `Only the tag ${tag}`]);
  const scope = select([...onlyTags, ["", "The revision with its files and tags"]]);
  async function submit() {
    const tag = scope.value;
    const done = await call("hub-revisions", {
      action: tag ? "untag" : "remove",
      repository,
      revision,
      tag,
    });
    finish(
      tag
        ? `Removed the tag ${tag}`
        : `Removed ${plural(done.files, "file")}, ${bytes(done.bytes)}`,
    );
  }
  const content = [
    tags.length > 0 && field("What to remove", scope),
    h(
      "p",
      {},
      "Removing the revision ",
      mono(revision),
      " cannot be undone. ",
      "Files that other revisions use are kept.",
    ),
  ];
  openDialog(`Remove from ${repository}`, content, { label: "Remove", submit, isDangerous: true });
}

/** @param {string} label @param {string} value */
const copyField = (label, value) =>
  h("div", { class: "field" }, h("span", {}, label), copyable(label, value));

/** @param {HubRevision} item */
function showSnippets({ repository, revision, prefix, shared_files, unfetched_files }) {
  const kind = repository.match(/^(datasets|kernels)\//)?.[0] ?? "";
  const name = repository.slice(kind.length);
  const [imports, loader, flag] = LOADERS[kind];
  const python = `${imports}\n\n${loader}(\n    "${name}",\n    revision="${revision}",\n)`;
  const content = [
    copyField("Environment", `export HF_ENDPOINT=${s3Endpoint()}/_hub`),
    h("p", {}, "Unless the bucket is public, also create a token and set ", mono("HF_TOKEN"), "."),
    h("pre", { tabindex: 0 }, python),
    copyField("Command", `hf download ${name}${flag} --revision ${revision}`),
    shared_files + unfetched_files > 0
      ? h(
          "p",
          {},
          "For an S3 URL, first run ",
          mono(
            `adminctl hub ${unfetched_files ? "pull" : "materialize"} ${repository}@${revision}`,
          ),
          ".",
        )
      : copyField("S3 URL", `s3://${session.hub_bucket}/${prefix}`),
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
