// One directory of a bucket: browse, jump, search, select and upload.

import { hasCode, may, request } from "../api.js";
import { copy, rename } from "../copy.js";
import { errorBox, notify, openDialog } from "../dialogs.js";
import {
  button,
  emptyState,
  field,
  fill,
  h,
  heading,
  icon,
  input,
  mono,
  muted,
  refill,
  row,
  table,
  visible,
} from "../dom.js";
import { bytes, date, number, plural } from "../format.js";
import { breadcrumbs, confirmDelete, download, share } from "../object-actions.js";
import { listOwn } from "../own-prefixes.js";
import { address, go } from "../router.js";
import { list, walk } from "../s3.js";
import { SUBJECTS } from "../setting.js";
import { droppedFiles, enqueue } from "../uploads.js";
import { versioningOf } from "../versioning.js";

const PAGE_ROWS = 200;
const ROWS_MAX = 1000;

/** @param {Page} page */
export default async function render({ main, params, signal }) {
  const bucket = params.get("bucket") ?? "";
  const prefix = params.get("prefix") ?? "";
  /** @param {string} key @returns {Record<"get" | "put" | "remove", Question>} */
  const questionsFor = (key) => ({
    get: ["s3:GetObject", `${bucket}/${key}`],
    put: ["s3:PutObject", `${bucket}/${key}`],
    remove: ["s3:DeleteObject", `${bucket}/${key}`],
  });
  const permissions = may({
    ...questionsFor(`${prefix}*`),
    versions: ["s3:ListBucketVersions", bucket, prefix],
    settings: ["s3:GetBucketPolicy", bucket],
  });
  const top = heading(breadcrumbs(bucket, prefix));
  const selectionBar = h("div", { class: "actions" });
  const status = h("p", { class: "status", role: "status" });
  const results = h("div");
  const listing = createListing(bucket, prefix, showSelection);
  let loading = new AbortController();
  let timer = 0;
  /** @type {Entry[]} */
  let selection = [];
  signal.addEventListener("abort", () => loading.abort());

  /**
   * Replaces the rows according to `params`, and records them in the address.
   * @param {Query} [change]
   */
  async function load(change) {
    clearTimeout(timer);
    if (signal.aborted) return;
    if (change) {
      const next = address("objects", { bucket, prefix: prefix || undefined, ...change });
      history.replaceState(null, "", next);
      params = new URLSearchParams(next.split("?")[1]);
    }
    loading.abort();
    loading = new AbortController();
    const { signal: current } = loading;
    const term = params.get("search");
    try {
      const token = params.get("token") ?? undefined;
      if (term) await search(term, current);
      else await browse(token, current).catch((error) => browseOwn(error, current));
    } catch (error) {
      if (current.aborted) return;
      fill(results, errorBox("Listing failed", error));
      fill(status);
    }
  }

  /** @param {string | undefined} start @param {AbortSignal} signal @param {boolean} [appends] */
  async function browse(start, signal, appends) {
    const from = params.get("from");
    const after = from && !start ? justBefore(prefix + from) : undefined;
    const query = {
      prefix,
      delimiter: "/",
      "max-keys": PAGE_ROWS,
      "start-after": after,
      "continuation-token": start,
    };
    const { entries, token } = await list(bucket, query, signal);
    if (!appends) listing.clear();
    listing.add(entries.filter((entry) => entry.key !== prefix));
    const isPartial = Boolean(from || params.has("token"));
    listing.allowSorting(!token && !isPartial);
    const hint = from ? "No name sorts after that." : "Drop files or folders here to upload them.";
    if (!appends)
      fill(results, listing.size() ? listing.table : emptyState("folder", "Nothing here", hint));
    function showMore() {
      if (more.ariaBusy) return;
      more.ariaBusy = "true";
      browse(token, signal, true).catch(
        (error) => signal.aborted || fill(status, errorBox("Listing failed", error)),
      );
    }
    const more =
      listing.size() + PAGE_ROWS <= ROWS_MAX
        ? button("Show more", showMore)
        : h(
            "a",
            { class: "button", href: address("objects", { bucket, prefix, token }) },
            "Next page",
          );
    const summary = `${plural(listing.size(), "item")}${from ? ` from “${visible(from)}” on` : ""}`;
    refill(status, listing.size() > 0 && summary, token && more);
  }

  /**
   * Shows what the user may use in a folder whose listing was denied.
   * @param {unknown} error @param {AbortSignal} signal
   */
  async function browseOwn(error, signal) {
    if (!hasCode(error, /^AccessDenied$/)) throw error;
    const [entries, allowed] = await Promise.all([listOwn(bucket, prefix, signal), permissions]);
    if (!entries.length && !allowed.put) throw error;
    listing.clear();
    listing.add(entries);
    listing.allowSorting(true);
    const hint = "You may upload to this folder, but not list it.";
    fill(results, entries.length ? listing.table : emptyState("upload", "Names are hidden", hint));
    fill(status, entries.length > 0 && "Only the names that your policies allow are shown.");
    finder.hidden = true;
  }

  /** @param {string} term @param {AbortSignal} signal */
  async function search(term, signal) {
    const wanted = term.toLowerCase();
    const progress = h("span");
    let scanned = 0;
    const summary = () => `${number(listing.size())} found in ${plural(scanned, "name")}`;
    function stop() {
      loading.abort();
      fill(status, `Stopped: ${summary()}`);
    }
    listing.clear();
    fill(results, listing.table);
    fill(status, progress, button("Stop", stop));
    for await (const entries of walk(bucket, prefix, signal)) {
      scanned += entries.length;
      const found = entries.filter(({ key }) =>
        key.slice(prefix.length).toLowerCase().includes(wanted),
      );
      listing.add(found.slice(0, ROWS_MAX - listing.size()));
      fill(progress, `Searching: ${summary()}`);
      if (listing.size() === ROWS_MAX) break;
    }
    listing.allowSorting(true);
    fill(
      status,
      summary(),
      listing.size() === ROWS_MAX && "; there may be more, so narrow the search",
    );
  }

  /** @param {Entry[]} chosen */
  async function showSelection(chosen) {
    selection = chosen;
    const isOne = chosen.length === 1;
    const isOneObject = isOne && chosen[0].size !== undefined;
    // The buttons of the previous selection must not stay while the node is asked.
    fill(selectionBar);
    const asked = isOne ? may(questionsFor(chosen[0].key + (isOneObject ? "" : "*"))) : permissions;
    // Without a response, using a control shows the error.
    const allowed = await asked.catch(() => ({ get: true, put: true, remove: true }));
    if (selection !== chosen) return;
    const mayRename = isOne && allowed.get && allowed.put && allowed.remove;
    const actions = [
      muted(`${number(chosen.length)} selected`),
      allowed.get &&
        button(
          isOneObject ? "Download" : "Download zip",
          () => download(bucket, prefix, chosen),
          "download",
        ),
      allowed.get && isOneObject && button("Share", () => share(bucket, chosen[0].key), "link"),
      allowed.get && button("Copy", () => copy(bucket, prefix, chosen, load), "copy"),
      mayRename && button("Rename", () => rename(bucket, chosen[0], () => load()), "pencil"),
      allowed.remove && button("Delete", () => confirmDelete(bucket, chosen, load), "trash"),
    ];
    fill(selectionBar, chosen.length > 0 && actions);
  }

  function oninput() {
    clearTimeout(timer);
    timer = setTimeout(() => load({ from: box.value || undefined }), 120);
  }
  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    load({ search: box.value || undefined });
  }
  const value = params.get("search") ?? params.get("from") ?? "";
  const box = input({
    type: "search",
    placeholder: "Jump to a name, or search",
    "aria-label": "Name",
    value,
    oninput,
  });
  const submit = h(
    "button",
    { title: "Search all names below this folder" },
    icon("search"),
    "Search",
  );
  const finder = h("form", { class: "joined", role: "search", onsubmit }, box, submit);
  fill(main, top, h("div", { class: "toolbar" }, finder, selectionBar), results, status);
  addEventListener("uploaded", () => params.has("search") || load(), { signal });
  const settings = permissions.then((allowed) => allowed.settings || maySeeSettings(bucket));
  Promise.all([permissions, versioningOf(bucket), settings]).then(
    ([allowed, versioning, hasSettings]) => {
      if (allowed.versions && versioning) {
        const href = address("deleted", { bucket, prefix: prefix || undefined });
        top.lastElementChild?.append(
          h("a", { class: "button", href }, icon("undo"), "Deleted objects"),
        );
      }
      if (hasSettings) {
        const href = address("settings", { bucket });
        top.lastElementChild?.append(
          h("a", { class: "button", href }, icon("sliders"), "Settings"),
        );
      }
      if (allowed.put)
        top.lastElementChild?.append(...uploadControls(main, signal, bucket, prefix));
    },
    (error) => top.after(errorBox("Reading your permissions failed", error)),
  );
  await load();
}

/** @param {string} bucket */
async function maySeeSettings(bucket) {
  const actions = [...SUBJECTS.map((subject) => `s3:Get${subject}`), "s3:DeleteBucket"];
  const allowed = await may(Object.fromEntries(actions.map((name) => [name, [name, bucket]])));
  return Object.values(allowed).includes(true);
}

/**
 * A string that sorts just before `key`, because `start-after` excludes its own value.
 * @param {string} key
 */
function justBefore(key) {
  const chars = [...key];
  const last = chars.pop()?.codePointAt(0) ?? 1;
  return `${chars.join("")}${String.fromCodePoint(Math.max(1, last - 1))}\u{10ffff}`;
}

/**
 * The table with its selection.
 * @param {string} bucket @param {string} prefix @param {(chosen: Entry[]) => unknown} onSelect
 */
function createListing(bucket, prefix, onSelect) {
  /** @type {{entry: Entry, box: HTMLInputElement, line: HTMLElement}[]} */
  let items = [];
  function report() {
    const chosen = items.filter((item) => item.box.checked).map((item) => item.entry);
    allBox.checked = chosen.length > 0 && chosen.length === items.length;
    allBox.indeterminate = chosen.length > 0 && !allBox.checked;
    onSelect(chosen);
  }
  function selectAll() {
    for (const { box } of items) box.checked = allBox.checked;
    report();
  }
  let direction = 1;
  /** @param {string} title @param {keyof Entry} property */
  function sorter(title, property) {
    function sort() {
      direction = -direction;
      items.sort((one, other) =>
        (one.entry[property] ?? "") < (other.entry[property] ?? "") ? -direction : direction,
      );
      element.tBodies[0].append(...items.map((item) => item.line));
    }
    return button(title, sort, undefined, "sorter");
  }
  const allBox = input({ type: "checkbox", "aria-label": "Select all", onchange: selectAll });
  const sorters = [sorter("Name", "key"), sorter("Size", "size"), sorter("Modified", "modified")];
  /** @type {import("../dom.js").Column[]} */
  const columns = [
    [allBox, "pick"],
    [sorters[0], "grow"],
    [sorters[1], "end"],
    [sorters[2], "end wide"],
  ];
  const element = table(columns, []);
  /** @param {boolean} isComplete */
  function allowSorting(isComplete) {
    for (const control of sorters) {
      control.disabled = !isComplete;
      control.title = isComplete ? "Sort" : "Sorting needs the whole list";
    }
  }
  /** @param {Entry[]} entries */
  function add(entries) {
    for (const entry of entries) {
      const { key, size, modified } = entry;
      const name = key.slice(prefix.length) || key;
      const href =
        size === undefined
          ? address("objects", { bucket, prefix: key })
          : address("object", { bucket, key });
      const link = h(
        "a",
        { class: "entry", href },
        icon(size === undefined ? "folder" : "file"),
        mono(name),
      );
      const box = input({
        type: "checkbox",
        "aria-label": `Select ${visible(name)}`,
        onchange: report,
      });
      const line = row(columns, [
        box,
        link,
        size !== undefined && muted(bytes(size)),
        modified && muted(date(modified)),
      ]);
      items.push({ entry, box, line });
      element.tBodies[0].append(line);
    }
  }
  function clear() {
    items = [];
    fill(element.tBodies[0]);
    allowSorting(false);
    report();
  }
  return { table: element, add, clear, allowSorting, size: () => items.length };
}

/**
 * Makes the page a drop target, and returns the buttons.
 * @param {HTMLElement} main @param {AbortSignal} signal @param {string} bucket
 * @param {string} prefix
 */
function uploadControls(main, signal, bucket, prefix) {
  /** @param {DragEvent} event */
  function onDrag(event) {
    if (!event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    main.classList.toggle("dropping", event.type === "dragover");
    if (event.type !== "drop") return;
    droppedFiles(event.dataTransfer).then(
      (files) => enqueue(bucket, prefix, files),
      (error) => openDialog("Upload", errorBox("Reading the dropped files failed", error)),
    );
  }
  for (const type of /** @type {const} */ (["dragover", "dragleave", "drop"]))
    addEventListener(type, onDrag, { signal });
  /** @param {boolean} webkitdirectory */
  function pick(webkitdirectory) {
    const picker = input({ type: "file", multiple: true, webkitdirectory, hidden: true });
    picker.onchange = () => {
      enqueue(
        bucket,
        prefix,
        [...(picker.files ?? [])].map((file) => [file.webkitRelativePath || file.name, file]),
      );
      picker.remove();
    };
    main.append(picker);
    picker.click();
  }
  function createFolder() {
    const name = input({ required: true });
    async function submit() {
      const folder = `${prefix}${name.value.replace(/\/+$/, "")}/`;
      const headers = { "if-none-match": "*" };
      await request("PUT", `/${bucket}/${folder}`, { headers }).catch((error) => {
        if (!hasCode(error, /^PreconditionFailed$/)) throw error;
        notify("This folder already exists");
      });
      go("objects", { bucket, prefix: folder });
    }
    openDialog("New folder", field("Name", name), { label: "Create", submit });
  }
  return [
    button("New folder", createFolder, "plus"),
    button("Upload folder", () => pick(true), "folder"),
    button("Upload files", () => pick(false), "upload", "primary"),
  ];
}
