// Renders untrusted Markdown, such as a model card: headings, paragraphs, lists, quotes, code,
// tables, emphasis and links. HTML is never interpreted, and nothing is loaded from other hosts.
//
// The time is linear in the text. Nesting is limited, and a pattern that fails has read no further
// than to the next place where it could start, or a fixed number of characters.

import { h } from "./dom.js";

const CHARACTERS_MAX = 128 << 10;
/** Longer lines and paragraphs are split. A very long run of combining marks crashes Chromium. */
const LINE_MAX = 2000;
const ELEMENTS_MAX = 10_000;
const DEPTH_MAX = 6;
const COLUMNS_MAX = 40;
const IMAGES_MAX = 20;

const LINE_PIECE = new RegExp(`.{1,${LINE_MAX}}`, "gsu");
const FENCE = /^\s*(`{3,}|~{3,})/;
const HEADING = /^ {0,3}(#{1,6})\s(.*)/s;
const UNDERLINE = /^ {0,3}(=+|-+)$/;
const RULE = /^ {0,3}([-*_])(?: *\1){2,}$/;
const QUOTE = /^ {0,3}> ?/;
const ITEM = /^ {0,3}(?:[-*+]|(\d{1,9})[.)]) {1,4}/;
const COMMENT = /^\s*<!--/;
const INDENTED_CODE = /^ {4}(?!\s*<)/;

/** Layout tags, which are left out. Any other tag stays as text, because it may be a token. */
const TAGS =
  "a|b|big|blockquote|center|code|details|div|em|font|h[1-6]|hr|i|img|li|ol|p|picture|small|" +
  "source|span|strong|sub|summary|sup|table|tbody|td|th|thead|tr|u|ul";

/** @type {Record<string, string>} */
const ENTITIES = { amp: "&", lt: "<", gt: ">", quot: '"', nbsp: "\u00a0" };

const LINK = [
  /(?<image>!?)\[(?<label>(?:[^[\]]|\[[^[\]]*\]){0,500})\]/,
  /\((?<target>(?:[^\s()]|\([^\s()]*\)){1,2000})(?: "[^"]{0,200}")?\)/,
];

const INLINE = new RegExp(
  [
    /\\(?<escaped>[!-/:-@[-`{-~])/,
    /``(?<double>.{1,1000}?)``|`(?<code>[^`]+)`/,
    new RegExp(LINK.map((part) => part.source).join("")),
    /<(?<bracketed>https?:\/\/[^\s<>]+)>|(?<url>https?:\/\/[^\s<>()]*[^\s<>().,;:!?*"'])/,
    /(?<!\*)\*\*(?<strong>\S.{0,1000}?)\*\*(?!\*)/,
    /\*(?<starred>[^\s*][^*]*)(?<=\S)\*|(?<!\w)_(?<underscored>[^\s_][^_]*)_(?!\w)/,
    /~~(?<deleted>[^~]+)~~/,
    /&(?<entity>amp|lt|gt|quot|nbsp);/,
    /(?<newline><br ?\/?>)/,
    new RegExp(`<!--[^<]{0,1000}?-->|</?(?:${TAGS})(?:\\s[^<>]*|/)?>`),
  ]
    .map((pattern) => pattern.source)
    .join("|"),
  "gs",
);

/**
 * @typedef {(path: string, isImage: boolean) => string | undefined} FileUrl The URL of a file that
 *   the text names by a relative path.
 * @typedef {{fileUrl: FileUrl, elements: number, images: number, headings: number[]}} Rendering
 *   `headings` has the levels of the headings that the current one is below.
 * @typedef {[content: Leaf, next: number]} Block A block, and the index of the line after it.
 */

/**
 * `isWhole` is false if the text was too long, or had too many elements.
 * @param {string} text @param {FileUrl} fileUrl
 */
export function renderMarkdown(text, fileUrl) {
  const state = { fileUrl, elements: 0, images: 0, headings: [] };
  const start = text.slice(0, CHARACTERS_MAX).replaceAll("\t", "    ");
  const lines = start.split("\n").flatMap((line) => line.match(LINE_PIECE) ?? "");
  const trimmed = lines.map((line) => line.trimEnd());
  const content = h("div", { class: "markdown" }, blocks(trimmed, state, 0));
  return { content, isWhole: text.length <= CHARACTERS_MAX && state.elements < ELEMENTS_MAX };
}

/**
 * The index of the first line from `start` on that fails a test.
 * @param {string[]} lines @param {number} start @param {(line: string, at: number) => unknown} test
 */
function skipWhile(lines, start, test) {
  let at = start;
  while (at < lines.length && test(lines[at], at)) at++;
  return at;
}

/** @param {string[]} lines @param {Rendering} state @param {number} depth */
function blocks(lines, state, depth) {
  /** @type {Leaf[]} */
  const nodes = [];
  let at = skipWhile(lines, 0, (line) => !line);
  while (at < lines.length && state.elements++ < ELEMENTS_MAX) {
    const [node, next] = block(lines, at, state, depth);
    nodes.push(node);
    at = skipWhile(lines, next, (line) => !line);
  }
  return nodes;
}

/**
 * @param {string[]} lines @param {number} at @param {Rendering} state @param {number} depth
 * @returns {Block}
 */
function block(lines, at, state, depth) {
  const line = lines[at];
  const fence = line.match(FENCE)?.[1];
  if (fence) {
    const end = skipWhile(lines, at + 1, (other) => !other.trimStart().startsWith(fence));
    return [codeBlock(lines.slice(at + 1, end)), end + 1];
  }
  if (COMMENT.test(line))
    return [null, skipWhile(lines, at, (other) => !other.includes("-->")) + 1];
  if (INDENTED_CODE.test(line)) {
    const end = skipWhile(lines, at, (other) => !other || other.startsWith("    "));
    return [codeBlock(lines.slice(at, end).map((other) => other.slice(4))), end];
  }
  const title = line.match(HEADING);
  if (title) return [heading(title[1].length, title[2], state), at + 1];
  if (RULE.test(line)) return [h("hr"), at + 1];
  if (depth < DEPTH_MAX && QUOTE.test(line)) {
    const end = skipWhile(lines, at, (other) => QUOTE.test(other));
    const quoted = lines.slice(at, end).map((other) => other.replace(QUOTE, ""));
    return [h("blockquote", {}, blocks(quoted, state, depth + 1)), end];
  }
  if (depth < DEPTH_MAX && ITEM.test(line)) return list(lines, at, state, depth);
  return startsTable(lines, at) ? table(lines, at, state) : paragraph(lines, at, state);
}

/** @param {string[]} lines */
const codeBlock = (lines) => h("pre", { tabindex: 0 }, lines.join("\n").trimEnd());

/** @param {string[]} lines @param {number} at */
const startsBlock = (lines, at) =>
  [FENCE, HEADING, RULE, QUOTE, ITEM, COMMENT].some((pattern) => pattern.test(lines[at])) ||
  startsTable(lines, at);

/** @param {string[]} lines @param {number} at */
function startsTable(lines, at) {
  const below = lines[at + 1] ?? "";
  const isDivider = /^[ |:-]+$/.test(below) && below.includes("-") && below.includes("|");
  return isDivider && lines[at].includes("|");
}

/**
 * The page has the only `h1`, and no level is skipped, so that screen readers can follow.
 * @param {number} level @param {string} text @param {Rendering} state
 */
function heading(level, text, state) {
  const content = h("span", {}, inline(text, state));
  if (!content.textContent?.trim()) return content;
  state.headings = [...state.headings.filter((above) => above < level), level];
  const tags = /** @type {const} */ (["h2", "h3", "h4", "h5", "h6"]);
  return h(tags[state.headings.length - 1] ?? "h6", {}, content);
}

/** @param {string[]} lines @param {number} start @param {Rendering} state @returns {Block} */
function paragraph(lines, start, state) {
  let length = 0;
  const end = skipWhile(lines, start + 1, (line, at) => {
    length += lines[at - 1].length;
    return line && length < LINE_MAX && !UNDERLINE.test(line) && !startsBlock(lines, at);
  });
  const text = lines.slice(start, end).join("\n");
  const underline = lines[end]?.match(UNDERLINE)?.[1];
  if (underline) return [heading(underline[0] === "=" ? 1 : 2, text, state), end + 1];
  return [h("p", {}, inline(text, state)), end];
}

/**
 * @param {string[]} lines @param {number} start @param {Rendering} state @param {number} depth
 * @returns {Block}
 */
function list(lines, start, state, depth) {
  const first = lines[start].match(ITEM)?.[1];
  const items = [];
  let at = start;
  for (;;) {
    const marker = lines[at]?.match(ITEM);
    if (!marker || !marker[1] !== !first || state.elements++ >= ELEMENTS_MAX) break;
    const indent = " ".repeat(marker[0].search(/\S/) + 2);
    const end = skipWhile(
      lines,
      at + 1,
      (line, below) =>
        !line || line.startsWith(indent) || (lines[below - 1] && !startsBlock(lines, below)),
    );
    const width = marker[0].length;
    const rest = lines
      .slice(at + 1, end)
      .map((line) => line.slice(0, width).trimStart() + line.slice(width));
    items.push(h("li", {}, blocks([lines[at].slice(width), ...rest], state, depth + 1)));
    at = end;
  }
  return [first ? h("ol", { start: Number(first) }, items) : h("ul", {}, items), at];
}

/** @param {string[]} lines @param {number} start @param {Rendering} state @returns {Block} */
function table(lines, start, state) {
  /** @param {string} line @param {"th" | "td"} tag */
  function row(line, tag) {
    if (state.elements >= ELEMENTS_MAX) return null;
    const inner = line.trim().replace(/^\||\|$/g, "");
    const cells = inner.split(/(?<!\\)\|/, COLUMNS_MAX).map((text) => {
      const content = h("span", {}, inline(text.trim(), state));
      return h(content.textContent ? tag : "td", {}, content);
    });
    state.elements += cells.length;
    return h("tr", {}, cells);
  }
  const end = skipWhile(lines, start + 2, (line) => line.includes("|"));
  const head = h("thead", {}, row(lines[start], "th"));
  const rows = lines.slice(start + 2, end).map((line) => row(line, "td"));
  const frame = h("div", { class: "scroll", tabindex: 0 });
  frame.append(h("table", {}, head, h("tbody", {}, rows)));
  return [frame, end];
}

/**
 * @param {string} text @param {Rendering} state @param {number} [depth]
 * @param {boolean} [isInLink] @returns {Leaf[]}
 */
function inline(text, state, depth = 0, isInLink = false) {
  if (depth >= DEPTH_MAX) return [text];
  /** @type {Leaf[]} */
  const nodes = [];
  let at = 0;
  for (const match of text.matchAll(INLINE)) {
    if (state.elements++ >= ELEMENTS_MAX) return nodes;
    nodes.push(text.slice(at, match.index), span(match.groups ?? {}, state, depth, isInLink));
    at = match.index + match[0].length;
  }
  return [...nodes, text.slice(at)];
}

/**
 * @param {Record<string, string | undefined>} found The groups of `INLINE`.
 * @param {Rendering} state @param {number} depth @param {boolean} isInLink @returns {Leaf}
 */
function span(found, state, depth, isInLink) {
  const inner = (/** @type {string} */ text) => inline(text, state, depth + 1, isInLink);
  const code = found.double ?? found.code;
  if (code) return h("code", {}, code);
  if (found.strong) return h("strong", {}, inner(found.strong));
  const emphasized = found.starred ?? found.underscored;
  if (emphasized) return h("em", {}, inner(emphasized));
  if (found.deleted) return h("del", {}, inner(found.deleted));
  if (found.newline) return h("br");
  const target = found.target ?? found.bracketed ?? found.url;
  if (!target) return found.entity ? ENTITIES[found.entity] : found.escaped;
  const src = found.image && state.images < IMAGES_MAX && state.fileUrl(target, true);
  const alt = found.label?.trim() || "Image";
  if (src) {
    state.images++;
    return h("img", { src, alt, loading: "lazy" });
  }
  const label = found.image
    ? `[${alt}]`
    : inline(found.label ?? "", state, depth + 1, true).filter(Boolean);
  const content = h("span", {}, label.length ? label : target);
  const href = !isInLink && (webUrl(target) ?? state.fileUrl(target, false));
  return href ? h("a", { href, target: "_blank", rel: "noopener noreferrer" }, content) : content;
}

/**
 * Nothing unless the text is an absolute HTTP URL. A user name could make it pose as another host.
 * @param {string} text
 */
function webUrl(text) {
  const url = /^https?:\/\//i.test(text) && URL.canParse(text) && new URL(text);
  return url && !url.username && !url.password ? url.href : undefined;
}
