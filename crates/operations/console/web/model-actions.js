// The dialogs of a repository. Each change names what the page showed, and the node refuses it if
// that is out of date.

import { finish } from "./access.js";
import { call, encodeQuery, hasCode, s3Endpoint, session } from "./api.js";
import { conflict, requireUnchanged } from "./conflicts.js";
import { copyField, openDialog } from "./dialogs.js";
import { choice, field, h, input, mono, select, warning } from "./dom.js";
import { bytes, plural } from "./format.js";
import { warm, withdraw } from "./warming.js";

/** @type {Record<string, [imports: string, loader: string, flag: string]>} */
const LOADERS = {
  "": ["from transformers import AutoModel", "AutoModel.from_pretrained", ""],
  "datasets/": ["from datasets import load_dataset", "load_dataset", " --repo-type dataset"],
  "kernels/": ["from kernels import get_kernel", "get_kernel", " --repo-type kernel"],
};

/**
 * @param {string} name @param {AbortSignal} [signal] @param {boolean} [hasPins]
 * @returns {Promise<HubRepository>}
 */
export async function readRepository(name, signal, hasPins = true) {
  const query = encodeQuery({ name, pins: String(hasPins) });
  /** @type {Omit<HubRepository, "tags">} */
  const found = await call(`hub-repository?${query}`, undefined, signal);
  const tags = found.revisions.flatMap(({ revision, tags, branches }) =>
    tags.map((tag) => ({ name: tag, commit: revision, is_branch: branches.includes(tag) })),
  );
  return { ...found, tags };
}

/**
 * The revision that a name stands for. A tag hides a directory of the same name.
 * @param {HubRepository} repository @param {string} name
 */
export function findRevision({ tags, revisions }, name) {
  const id = tags.find((tag) => tag.name === name)?.commit ?? name;
  return revisions.find((item) => item.revision === id);
}

/** @param {HubRevision} item */
export const isLoadable = ({ kind }) => kind === "commit" || kind === "directory";

/**
 * The name of the revision to show first.
 * @param {HubRepository} repository
 */
export const defaultRevision = (repository) =>
  findRevision(repository, "main") ? "main" : repository.revisions.find(isLoadable)?.revision;

/** @param {string} revision */
export const shortName = (revision) => revision.replace(/^([\da-f]{8})[\da-f]{32}$/, "$1");

/** @param {HubRepository} repository @param {string} subject @param {object} change */
function send({ name }, subject, change) {
  return call("hub-revisions", { repository: name, ...change }).catch((error) => {
    throw hasCode(error, /^PageOutOfDate$/) ? conflict(subject) : error;
  });
}

/** @param {HubRepository} repository @param {HubRevision} item */
export function addTag(repository, { revision }) {
  const name = input({ required: true });
  const isBranch = input({ type: "checkbox" });
  async function submit() {
    const tag = name.value;
    if (repository.tags.some((it) => it.name === tag))
      throw new Error(`${tag} exists already. Choose another name, or remove it first`);
    const change = { action: "tag", tag, revision, kind: isBranch.checked ? "branch" : "tag" };
    await send(repository, `The tag ${tag}`, change);
    finish(`The tag ${tag} now points to ${shortName(revision)}`);
  }
  const content = [
    field("Tag name", name, "For example v1.0. A tag stays at this commit."),
    choice("Create a branch, which pushes can move", isBranch),
  ];
  openDialog(`Tag ${shortName(revision)}`, content, { label: "Create", submit });
}

/**
 * The branches that can be moved to a commit.
 * @param {HubRepository} repository @param {HubRevision} item
 */
export const movableTags = ({ tags }, { revision }) =>
  tags.filter((tag) => tag.is_branch && tag.commit !== revision);

/** @param {HubRepository} repository @param {HubRevision} item */
export function rollBack(repository, item) {
  const { revision } = item;
  const tags = movableTags(repository, item);
  const branch = select(
    tags.map(({ name, commit }) => [name, `${name}, now at ${shortName(commit)}`]),
    "main",
  );
  async function submit() {
    const { name, commit } = tags[branch.selectedIndex];
    const change = { action: "move", tag: name, revision, shown: commit };
    await send(repository, `The branch ${name}`, change);
    finish(`The branch ${name} now points to ${shortName(revision)}`);
  }
  const content = [
    field("Branch", branch, "A branch that follows upstream stops doing so."),
    h("p", {}, "Clients that load the branch get this commit. No commit is deleted."),
  ];
  openDialog(`Roll back to ${shortName(revision)}`, content, { label: "Roll back", submit });
}

/** @param {HubRepository} repository @param {HubTag} tag */
export function removeTag(repository, { name, commit }) {
  async function submit() {
    await send(repository, `The tag ${name}`, { action: "untag", tag: name, shown: commit });
    finish(`Removed the tag ${name}`);
  }
  const content = h("p", {}, "Clients can then no longer load ", mono(name), ". Its commit stays.");
  openDialog(`Remove ${name}`, content, { label: "Remove", submit, isDangerous: true });
}

/** @param {HubRepository} repository @param {HubRevision} item */
export function removeRevision(repository, { revision, tags, modified, kind }) {
  const name = shortName(revision);
  async function submit() {
    const change = { action: "remove", revision, tags, modified };
    const done = await send(repository, `The revision ${name}`, change);
    finish(`Removed ${plural(done.files, "file")}, ${bytes(done.bytes)}`);
  }
  const content = [
    h("p", {}, "This cannot be undone. Files that other revisions use are kept."),
    kind === "incomplete" && warning("A push or an import that is still running will fail."),
    tags.length > 0 && warning("Its tags are removed too: ", mono(tags.join(", ")), "."),
  ];
  openDialog(`Remove ${name}`, content, { label: "Remove", submit, isDangerous: true });
}

/**
 * Throws if a name stands for another revision than the page showed.
 * @param {HubRepository} shown @param {string} name
 */
async function requireSameRevision(shown, name) {
  const current = await readRepository(shown.name, undefined, false);
  const [before, after] = [shown, current].map((it) => findRevision(it, name)?.revision);
  requireUnchanged(`The revision ${shortName(name)}`, before, after);
}

/** @param {HubRepository} repository @param {string} name A tag or a revision. */
export const warmRevision = (repository, name) =>
  warm({
    target: `${repository.name}@${name}`,
    check: () => requireSameRevision(repository, name),
  });

/** @param {HubRepository} repository @param {string} name A tag or a revision. */
export const unpinRevision = (repository, name) =>
  withdraw(`${repository.name}@${name}`, () => requireSameRevision(repository, name));

/** @param {HubRevision} item */
export function showSnippets({ repository, revision, prefix, unfetched_files }) {
  const kind = repository.match(/^(datasets|kernels)\//)?.[0] ?? "";
  const name = repository.slice(kind.length);
  const [imports, loader, flag] = LOADERS[kind];
  const python = `${imports}\n\n${loader}(\n    "${name}",\n    revision="${revision}",\n)`;
  const pull = mono(`adminctl hub pull ${repository}@${revision}`);
  const content = [
    copyField("Environment", `export HF_ENDPOINT=${s3Endpoint()}/_hub`),
    h("p", {}, "Unless the bucket is public, also create a token and set ", mono("HF_TOKEN"), "."),
    h("pre", { tabindex: 0 }, python),
    copyField("Command", `hf download ${name}${flag} --revision ${revision}`),
    unfetched_files > 0
      ? h("p", {}, "For an S3 URL, first run ", pull, ".")
      : copyField("S3 URL", `s3://${session.hub_bucket}/${prefix}`),
    !kind && registryFields(name, revision),
  ];
  openDialog(`Load ${name}`, content, { isWide: true });
}

/** @param {string} name @param {string} revision */
function registryFields(name, revision) {
  const { host, protocol } = new URL(s3Endpoint());
  const image = `${host}/${name.toLowerCase()}:${revision}`;
  const [insecure, plain] = protocol === "http:" ? [" --insecure", " --plain-http"] : ["", ""];
  return [
    copyField("Ollama, for GGUF files", `ollama pull${insecure} ${image}`),
    copyField("oras", `oras pull${plain} ${image}`),
    copyField("Image volume", `${image}-tar`),
  ];
}
