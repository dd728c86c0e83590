// One repository of the model hub: its card, files, history and tags.

import { filteredTable } from "../access.js";
import { call, encodeQuery, may, session } from "../api.js";
import { errorBox } from "../dialogs.js";
import {
  badge,
  button,
  emptyState,
  fill,
  h,
  heading,
  mono,
  muted,
  select,
  spaced,
  textButton,
  visible,
  warning,
} from "../dom.js";
import { bytes, date, number, plural } from "../format.js";
import {
  addTag,
  defaultRevision,
  findRevision,
  isLoadable,
  movableTags,
  readRepository,
  removeRevision,
  removeTag,
  rollBack,
  shortName,
  showSnippets,
  unpinRevision,
  warmRevision,
} from "../model-actions.js";
import { modelCard } from "../model-card.js";
import { objectUrl } from "../object-actions.js";
import { address, go } from "../router.js";

/**
 * @typedef {object} ModelView
 * @property {HubRepository} repository
 * @property {string} revision The tag or revision that the card and the files are of.
 * @property {string} tab
 * @property {Record<"put" | "delete" | "warm" | "unpin", boolean>} can
 * @property {AbortSignal} signal
 */

/** @type {Record<string, [string, (view: ModelView) => Content | Promise<Content>]>} */
const TABS = {
  card: ["Card", cardTab],
  files: ["Files", filesTab],
  history: ["History", historyTab],
  tags: ["Tags", tagsTab],
};

const UNTITLED = {
  commit: "No message",
  directory: "Plain directory",
  incomplete: "Files of an unfinished push or removal",
  shared: "Files that other commits use",
};

const COMMITS_AT_ONCE = 100;
const CACHE_PIN = "pinned on caches";

/** @param {Page} page */
export default async function render({ main, params, signal }) {
  const name = params.get("name") ?? "";
  const title = [h("a", { href: address("models") }, "Models"), muted(" / "), visible(name)];
  fill(main, heading(title));
  const repository = await readRepository(name, signal);
  const objects = `${session.hub_bucket}/${repository.prefix}*`;
  const can = await may({
    put: ["s3:PutObject", objects],
    delete: ["s3:DeleteObject", objects],
    warm: ["admin:StartBatchJob"],
    unpin: ["admin:CancelBatchJob"],
  });
  const revision = params.get("revision") ?? defaultRevision(repository) ?? "main";
  const wanted = params.get("tab") ?? "";
  const tab = Object.hasOwn(TABS, wanted) ? wanted : "card";
  const view = { repository, revision, tab, can, signal };
  const shown = findRevision(repository, revision);
  const content = h("div");
  fill(
    main,
    heading(
      spaced([h("span", {}, title), repository.revisions[0]?.private && badge("warn", "private")]),
      shown && isLoadable(shown) && actions(view, shown),
    ),
    notices(repository),
    tabBar(view),
    content,
  );
  try {
    fill(content, await TABS[tab][1](view));
  } catch (error) {
    fill(content, errorBox(`Reading the ${tab} failed`, error));
  }
}

/** @param {ModelView} view @param {HubRevision} shown */
function actions({ repository, revision, can }, shown) {
  const isPinned = repository.pinned_names.includes(revision);
  return [
    can.unpin && isPinned && button("Unpin", () => unpinRevision(repository, revision)),
    can.warm && button("Warm", () => warmRevision(repository, revision)),
    button("Load", () => showSnippets(shown), "download", "primary"),
  ];
}

/** @param {HubRepository} repository */
function notices({ revisions, pins_error }) {
  const count = revisions.filter((item) => item.damage).length;
  const command = mono("adminctl hub verify --repair");
  return [
    count > 0 &&
      warning(`Clients cannot load ${plural(count, "damaged revision")}. Run `, command, "."),
    pins_error && warning(`The pins of caches are unknown, so nothing is removed: ${pins_error}`),
  ];
}

/** @param {ModelView} view */
function tabBar({ repository: { name }, revision, tab }) {
  const links = Object.entries(TABS).map(([id, [title]]) => {
    const href = address("model", { name, tab: id, revision });
    return h("a", { href, "aria-current": id === tab && "page" }, title);
  });
  return h("div", { class: "tabs" }, links);
}

/**
 * The start of a text that any writer of the repository can choose.
 * @param {string} text
 */
const excerpt = (text) => visible(text.length > 200 ? `${text.slice(0, 200)}…` : text);

/**
 * A revision's ID, author and time.
 * @param {HubRevision} item
 */
function byline({ revision, author, modified }) {
  const time = modified && [" · ", h("time", {}, date(modified))];
  return [h("code", {}, shortName(revision)), muted(author && ` · ${excerpt(author)}`, time)];
}

/** @param {HubRevision} item */
const titleOf = ({ title, kind }) => excerpt(title) || UNTITLED[kind];

/**
 * The chooser of the revision, above what `draw` makes of its files.
 * @param {ModelView} view
 * @param {(shown: HubRevision, files: HubFile[]) => Content | Promise<Content>} draw
 */
async function withFiles({ repository, revision, tab, signal }, draw) {
  const { name, tags, revisions } = repository;
  const shown = findRevision(repository, revision);
  const directories = revisions.filter((item) => item.kind === "directory");
  const names = [...tags.map((tag) => tag.name), ...directories.map((item) => item.revision)];
  const options = [...new Set([...names, revision])];
  const chooser = select(
    options.map((it) => [it, shortName(it)]),
    revision,
  );
  chooser.ariaLabel = "Revision";
  chooser.addEventListener("change", () => go("model", { name, tab, revision: chooser.value }));
  const about = shown && [h("p", {}, titleOf(shown)), h("p", {}, byline(shown))];
  const bar = h("div", { class: "revision" }, chooser, h("div", {}, about));
  if (!shown || !isLoadable(shown)) {
    const hint = "Push it, or choose another one in History.";
    return [
      bar,
      emptyState("layers", `There is no revision ${visible(shortName(revision))}`, hint),
    ];
  }
  const query = encodeQuery({ name, revision: shown.revision });
  const files = await call(`hub-files?${query}`, undefined, signal);
  return [bar, h("div", {}, await draw(shown, files))];
}

/** @param {ModelView} view */
function cardTab(view) {
  return withFiles(view, ({ prefix }, files) => modelCard(prefix, files, view.signal));
}

/** @param {ModelView} view */
function filesTab(view) {
  /** @type {import("../dom.js").Column[]} */
  const columns = [
    ["File", "grow"],
    ["Size", "end"],
  ];
  return withFiles(view, ({ prefix }, files) => {
    /** @param {HubFile} file */
    function cells({ path, size, is_stored }) {
      if (!is_stored) return [spaced([mono(path), badge("idle", "not fetched")]), bytes(size)];
      const href = objectUrl(session.hub_bucket ?? "", prefix + path, {});
      return [h("a", { class: "link", href, download: true }, mono(path)), bytes(size)];
    }
    return filteredTable("file", files, (file) => file.path, columns, cells);
  });
}

/** @param {ModelView} view */
function historyTab(view) {
  /** @type {import("../dom.js").Column[]} */
  const columns = [
    ["Revision", "grow"],
    ["Size", "end wide"],
    ["Actions", "end unnamed controls"],
  ];
  /** @param {HubRevision} item */
  const searchText = (item) => [item.revision, item.title, item.author, ...item.tags].join(" ");
  const cells = (/** @type {HubRevision} */ item) => revisionCells(view, item);
  const { revisions } = view.repository;
  return filteredTable("revision", revisions, searchText, columns, cells, COMMITS_AT_ONCE);
}

/** @param {ModelView} view @param {HubRevision} item */
function revisionCells({ repository, can }, item) {
  const { revision, kind, tags, files, unfetched_files } = item;
  const href = address("model", { name: repository.name, tab: "files", revision });
  const marks = [
    ...tags.map((tag) => badge("good", tag)),
    !isLoadable(item) && badge(kind === "incomplete" ? "warn" : "idle", kind),
    repository.pinned_revisions.includes(revision) && badge("warn", CACHE_PIN),
    item.pinned && !tags.length && badge("idle", "never pruned"),
    item.unchecked && badge("idle", "not checked"),
    item.damage && badge("bad", "damaged"),
  ];
  const title = isLoadable(item) ? h("a", { class: "link", href }, titleOf(item)) : titleOf(item);
  const total = plural(files + unfetched_files, "file");
  const mayTag = can.put && kind === "commit";
  return [
    [
      h("p", {}, spaced([title, ...marks])),
      h("p", {}, byline(item)),
      item.damage && h("p", {}, muted(item.damage)),
    ],
    [bytes(item.bytes), h("p", {}, muted(unfetched_files > 0 && `${number(files)} of `, total))],
    [
      mayTag &&
        movableTags(repository, item).length > 0 &&
        textButton("Roll back", () => rollBack(repository, item)),
      mayTag && textButton("Tag", () => addTag(repository, item)),
      can.put &&
        can.delete &&
        kind !== "shared" &&
        textButton("Remove", () => removeRevision(repository, item)),
    ],
  ];
}

/** @param {ModelView} view */
function tagsTab({ repository, can }) {
  if (!repository.tags.length) return emptyState("layers", "No tags", "Tag a commit in History.");
  /** @type {import("../dom.js").Column[]} */
  const columns = [
    ["Tag", "grow"],
    ["Actions", "end unnamed controls"],
  ];
  /** @param {HubTag} tag */
  function cells(tag) {
    const { name, commit } = tag;
    const item = findRevision(repository, commit);
    const isPinned = repository.pinned_names.includes(name);
    const href = address("model", { name: repository.name, revision: name });
    const marks = [
      badge("idle", tag.is_branch ? "branch" : "tag"),
      isPinned && badge("warn", CACHE_PIN),
    ];
    return [
      [
        h("p", {}, spaced([h("a", { class: "link", href }, mono(name)), ...marks])),
        item && [h("p", {}, titleOf(item)), h("p", {}, byline(item))],
      ],
      [
        can.warm && textButton("Warm", () => warmRevision(repository, name)),
        can.unpin && isPinned && textButton("Unpin", () => unpinRevision(repository, name)),
        can.delete && textButton("Remove", () => removeTag(repository, tag)),
      ],
    ];
  }
  return filteredTable("tag", repository.tags, (tag) => tag.name, columns, cells);
}
