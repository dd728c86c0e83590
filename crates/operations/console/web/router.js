// Shows the page that the address names: `#/NAME?QUERY`. The fragment keeps every URL relative, so
// the console works below any path prefix.
//
// To add a page:
// 1. Write `pages/NAME.js`. Its default export takes a `Page` (types.js) and fills `page.main`,
//    starting with a `heading`. An error that it throws is shown in its place.
// 2. Build nodes with dom.js, and change things in dialogs (dialogs.js). Send S3 and admin requests
//    with api.js, and offer a control only if `may` allows its action.
// 3. Add a line to PAGES below, and the file to FILES in ../src/assets.rs.
// 4. Visit it in testbed/e2e/web_console/test_console_pages.py, which runs axe-core on every page.

import { encodeQuery } from "./api.js";
import { errorBox } from "./dialogs.js";
import { fill, h, heading } from "./dom.js";

/**
 * A page with a `group` is in the navigation, for users who may do its `action`. Other pages name
 * the `parent` that is highlighted for them.
 * @type {Record<string, {title: string, group?: string, icon?: import("./dom.js").IconName,
 *   action?: string, parent?: string}>}
 */
export const PAGES = {
  buckets: { title: "Buckets", group: "Storage", icon: "bucket" },
  objects: { title: "Objects", parent: "buckets" },
  object: { title: "Object", parent: "buckets" },
  deleted: { title: "Deleted objects", parent: "buckets" },
  settings: { title: "Bucket settings", parent: "buckets" },
  models: { title: "Models", group: "Storage", icon: "layers" },
  model: { title: "Model", parent: "models" },
  overview: { title: "Overview", group: "Cluster", icon: "pulse", action: "admin:ServerInfo" },
  drives: { title: "Drives", group: "Cluster", icon: "drive", action: "admin:ServerInfo" },
  pools: { title: "Pools", group: "Cluster", icon: "layers", action: "admin:ServerInfo" },
  caches: { title: "Caches", group: "Cluster", icon: "drive", action: "admin:ServerInfo" },
  repair: { title: "Repair", group: "Cluster", icon: "shield", action: "admin:Heal" },
  jobs: { title: "Jobs", group: "Cluster", icon: "list", action: "admin:ListBatchJobs" },
  trace: { title: "Live trace", group: "Cluster", icon: "list", action: "admin:ServerTrace" },
  events: { title: "Notifications", group: "Cluster", icon: "bell", action: "admin:ServerInfo" },
  replication: { title: "Replication", group: "Cluster", icon: "copy", action: "admin:ServerInfo" },
  tiers: { title: "Tiers", group: "Cluster", icon: "layers", action: "admin:ListTier" },
  kms: { title: "Encryption keys", group: "Cluster", icon: "lock", action: "admin:KMSKeyStatus" },
  users: { title: "Users", group: "Access", icon: "user", action: "admin:ListUsers" },
  groups: { title: "Groups", group: "Access", icon: "group", action: "admin:ListGroups" },
  policies: { title: "Policies", group: "Access", icon: "file", action: "admin:ListUserPolicies" },
  keys: { title: "Access keys", group: "Access", icon: "key" },
};

/** The previous page stays this long while the next one loads, which avoids flicker. */
const SWAP_MILLIS = 200;

let current = new AbortController();
let section = "";

/** @param {string} page @param {Query} query */
export const address = (page, query = {}) => `#/${page}?${encodeQuery(query)}`.replace(/\?$/, "");

/** @param {string} page @param {Query} [query] */
export function go(page, query) {
  location.hash = address(page, query);
}

/** Highlights the current page in the navigation. */
export function markCurrentLink() {
  for (const link of document.querySelectorAll("nav a")) {
    link.ariaCurrent = link.getAttribute("href") === address(section) ? "page" : null;
  }
}

/** Stops the requests and timers of the current page. */
export const leavePage = () => current.abort();

/** Shows the page of the current address, or shows it again with new data. */
export async function showPage() {
  const outlet = document.querySelector("main.page");
  if (!outlet) return;
  const [, wanted, query] = location.hash.match(/^#\/([\w-]+)\??(.*)/) ?? [];
  const name = Object.hasOwn(PAGES, wanted) ? wanted : "buckets";
  const { title, parent } = PAGES[name];
  leavePage();
  current = new AbortController();
  const { signal } = current;
  section = parent ?? name;
  markCurrentLink();
  const main = h("div", { "aria-busy": "true" });
  function swap() {
    if (signal.aborted || main.isConnected) return;
    outlet?.replaceChildren(main);
    scrollTo(0, 0);
  }
  setTimeout(swap, SWAP_MILLIS);
  try {
    const page = await import(`./pages/${name}.js`);
    await page.default({ main, params: new URLSearchParams(query), signal });
  } catch (error) {
    fill(
      main,
      main.querySelector(".heading") ?? heading(title),
      errorBox("This page failed to load", error),
    );
  }
  if (signal.aborted) return;
  swap();
  main.ariaBusy = null;
  document.title = `${main.querySelector("h1")?.textContent} · Holdfast`;
  if (!document.activeElement?.closest("main, dialog"))
    main.querySelector("h1")?.focus({ preventScroll: true });
}

/**
 * Runs `update` now, and again every few seconds while the page is visible and no dialog is open.
 * @param {Page} page @param {number} seconds @param {() => Promise<unknown>} update
 */
export async function poll({ main, signal }, seconds, update) {
  const problem = h("div");
  async function repeat() {
    if (signal.aborted) return;
    if (!document.hidden && !document.querySelector("dialog")) {
      await update().then(
        () => problem.remove(),
        (error) =>
          main.firstElementChild?.after(fill(problem, errorBox("This page is out of date", error))),
      );
    }
    setTimeout(repeat, seconds * 1000);
  }
  await update();
  setTimeout(repeat, seconds * 1000);
}
