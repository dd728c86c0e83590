// Shows the first keys that a command gives up, in the dialog that confirms it.

import { getJson } from "./api.js";
import { fill, h, mono } from "./dom.js";

const SHOWN = 10;

/**
 * @param {string} subject The route is `SUBJECT/losses`.
 * @param {Record<string, string | number>} query
 * @param {string} command The `adminctl` command whose dry run lists all keys.
 */
export function lossList(subject, query, command) {
  const box = h("div", {}, h("p", {}, "Looking for the keys that are affected…"));
  const all = h("p", {}, mono(`adminctl ${command} --dry-run`), " lists all of them.");
  async function load() {
    /** @type {{ bucket: string, key: string, version: string }[]} */
    const keys = [];
    /** @type {Set<string>} */
    const unnamed = new Set();
    let marker = "";
    do {
      const page = await getJson(`/_admin/v1/${subject}/losses`, { query: { ...query, marker } });
      keys.push(...page.keys);
      for (const text of page.unnamed) unnamed.add(text);
      marker = page.next;
    } while (marker && keys.length <= SHOWN && box.isConnected);
    const rows = keys.slice(0, SHOWN).map(({ bucket, key, version }) => {
      const name = [bucket, key].filter(Boolean).join("/");
      return h("li", {}, mono(name), version && ` (version ${version})`);
    });
    fill(
      box,
      h("p", {}, keys.length ? "These keys are affected:" : "No affected key was found."),
      keys.length > 0 && h("ul", {}, rows),
      keys.length > SHOWN && all,
      [...unnamed].map((text) => h("p", {}, `Not listed: ${text}`)),
    );
  }
  load().catch((error) => fill(box, h("p", {}, `Cannot list the keys: ${error.message}`)));
  return box;
}
