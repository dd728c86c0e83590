// A revision's README.md, with the facts from its front matter.

import { request, session } from "./api.js";
import { emptyState, facts, h, visible, warning } from "./dom.js";
import { renderMarkdown } from "./markdown.js";
import { objectUrl } from "./object-actions.js";

/** The front matter alone can have hundreds of KiB of benchmark results. */
const CARD_BYTES_MAX = 512 << 10;
const IMAGE_BYTES_MAX = 8 << 20;

/** The fields of the front matter that are shown. */
const FIELDS = {
  pipeline_tag: "Task",
  library_name: "Library",
  license: "License",
  base_model: "Base model",
  language: "Languages",
  datasets: "Datasets",
  tags: "Keywords",
};

/**
 * @param {string} prefix The start of the files' keys. @param {HubFile[]} files
 * @param {AbortSignal} signal @returns {Promise<Content>}
 */
export async function modelCard(prefix, files, signal) {
  const bucket = session.hub_bucket ?? "";
  const byPath = new Map(files.map((file) => [file.path, file]));
  const card = byPath.get("README.md");
  if (!card?.size) return emptyState("file", "No card", "Push a README.md to describe it.");
  if (!card.is_stored)
    return emptyState("file", "No card yet", "README.md has not been fetched from upstream.");
  const headers = { range: `bytes=0-${CARD_BYTES_MAX - 1}` };
  const response = await request("GET", `/${bucket}/${prefix}${card.path}`, { headers, signal });
  const [, matter = "", body = ""] =
    (await response.text()).match(/^(?:---\r?\n(.*?)\n---\r?(?:\n|$))?(.*)/s) ?? [];
  /** @type {import("./markdown.js").FileUrl} */
  function fileUrl(path, isImage) {
    const file = byPath.get(path.replace(/^\.\//, "").replaceAll("%20", " "));
    if (!file?.is_stored || (isImage && file.size > IMAGE_BYTES_MAX)) return undefined;
    return objectUrl(bucket, prefix + file.path, { svg: path.endsWith(".svg") ? 1 : undefined });
  }
  const { content, isWhole } = renderMarkdown(body, fileUrl);
  const download = h("a", { href: fileUrl(card.path, false) }, "Download it");
  const isCut = !isWhole || card.size > CARD_BYTES_MAX;
  return [
    isCut && warning("Only the start of this card is shown. ", download, " to read the rest."),
    frontMatter(matter),
    content,
  ];
}

/**
 * Reads the plain values and lists at the top level of YAML.
 * @param {string} yaml
 */
function frontMatter(yaml) {
  /** @type {Map<string, string[]>} */
  const fields = new Map();
  /** @type {string[]} */
  let values = [];
  for (const line of yaml.split("\n")) {
    const [, name, value] = line.slice(0, 200).match(/^(?:(\w+):| {0,2}- )(.*)/) ?? [];
    if (name) {
      values = [];
      fields.set(name, values);
    }
    const text = value?.replace(/["'[\]]/g, "").trim();
    if (text && values.length < 12) values.push(visible(text));
  }
  const rows = Object.entries(FIELDS).flatMap(([name, label]) => {
    const text = fields.get(name)?.join(", ");
    return text ? [/** @type {Pair} */ ([label, text])] : [];
  });
  return rows.length > 0 && facts(rows);
}
