// Builds DOM nodes. Strings always become text nodes: the CSP forbids parsing markup.

/** Paths on a grid of 16 by 16. */
const ICONS = {
  bucket: "M2.5 4c0-2 11-2 11 0s-11 2-11 0l1.5 8.5c.5 1.7 7.5 1.7 8 0L13.5 4",
  folder: "M1.75 3.25h4.5l1.5 2h6.5v7.5H1.75z",
  file: "M3.75 1.75h5l3.5 3.5v9h-8.5zM8.5 2v3.5H12",
  upload: "M8 10.5v-8M4.5 6 8 2.5 11.5 6M2.5 13.5h11",
  download: "M8 2.5v8M4.5 7 8 10.5 11.5 7M2.5 13.5h11",
  link: "M6 10l4-4M7 4l1-1a3.5 3.5 0 0 1 5 5l-1 1M9 12l-1 1a3.5 3.5 0 0 1-5-5l1-1",
  trash: "M2.5 4.5h11M6 4.5v-2h4v2M4 4.5l.5 9h7l.5-9",
  undo: "M5.5 3 2.5 6l3 3M2.5 6h7a3.5 3.5 0 0 1 0 7H6",
  plus: "M8 3v10M3 8h10",
  close: "M4 4l8 8M12 4l-8 8",
  copy: "M5.5 5.5h8v8h-8zM2.5 10.5v-8h8",
  pencil: "M2.5 13.5l.7-3.2L11 2.5 13.5 5l-7.8 7.8zM9.5 4 12 6.5",
  search: "M7 2.5a4.5 4.5 0 1 0 .01 0M10.5 10.5l3 3",
  sliders: "M2 5h12M2 11h12M5.5 3v4M10.5 9v4",
  pulse: "M1.5 8h3l2-5 3 10 2-5h3",
  drive: "M2 3h12v4H2zM2 9h12v4H2zM4.5 5h.1M4.5 11h.1",
  layers: "M8 2l6 3-6 3-6-3zM2 8l6 3 6-3M2 11l6 3 6-3",
  shield: "M8 1.75l5 2v4c0 3-2 5.2-5 6.5-3-1.3-5-3.5-5-6.5v-4z",
  list: "M2.5 4h11M2.5 8h11M2.5 12h11",
  user: "M8 2.5a2.7 2.7 0 1 0 .01 0M2.5 14c.5-4.5 10.5-4.5 11 0",
  group: "M6 3a2.3 2.3 0 1 0 .01 0M1.5 13.5c.5-4.5 8.5-4.5 9 0M11 3.5q3 2 0 4M12.5 10.5q2 1 2 3",
  key: "M5 8a3 3 0 1 0 .01 0M7.3 8.7 13.5 2.5M11.5 4.5l2 2",
  lock: "M3.5 7h9v6.5h-9zM5.5 7V5a2.5 2.5 0 0 1 5 0v2M8 9.5V11",
  bell: "M2.5 11.5h11L12 9V6a4 4 0 0 0-8 0v3zM6.5 13.5q1.5 1 3 0",
  check: "M3 8.5l3.5 3.5L13 4.5",
  alert: "M8 2l6.5 11.5h-13zM8 6.5v3M8 11.5v.1",
  theme: "M8 2a6 6 0 1 0 .01 0M8 2v12M8 5h5M8 8h6M8 11h5",
  exit: "M6.5 2.5h-4v11h4M6.5 8h7M10.5 5l3 3-3 3",
};

/** @typedef {keyof typeof ICONS} IconName */

/**
 * Replaces an element's children.
 * @template {Element} E @param {E} parent @param {Content[]} content
 */
export function fill(parent, ...content) {
  const leaves = content.flat(3).filter((leaf) => leaf || leaf === 0);
  parent.replaceChildren(...leaves.map((leaf) => (leaf instanceof Node ? leaf : String(leaf))));
  return parent;
}

/**
 * @template {Element} E @param {E} node @param {Attributes} attributes @param {Content[]} content
 */
function build(node, attributes, content) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") node.addEventListener(name.slice(2), value);
    else if (value !== false && value !== undefined)
      node.setAttribute(name, value === true ? "" : String(value));
  }
  return fill(node, ...content);
}

/**
 * An HTML element. A function as the attribute `onclick` is a listener for `click`.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag @param {Attributes} attributes @param {Content[]} content
 */
export const h = (tag, attributes = {}, ...content) =>
  build(document.createElement(tag), attributes, content);

/** @param {string} tag @param {Attributes} attributes @param {Content[]} content */
export const svg = (tag, attributes, ...content) =>
  build(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, content);

/** @param {IconName} name */
export const icon = (name) =>
  svg(
    "svg",
    { class: `icon ${name}`, viewBox: "0 0 16 16", "aria-hidden": "true" },
    svg("path", { d: ICONS[name] }),
  );

/**
 * A name with its control and direction characters spelled out, so that it cannot pose as another.
 * @param {string} name
 */
export const visible = (name) =>
  name.replace(
    /[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );

/**
 * A key, path or id.
 * @param {string} name
 */
export const mono = (name) => h("bdi", { class: "mono" }, visible(name));

/** @param {Content[]} content */
export const muted = (...content) => h("span", { class: "muted" }, ...content);

/**
 * @param {string} label @param {(event: Event) => unknown} onclick @param {IconName} [symbol]
 * @param {string} [style]
 */
export const button = (label, onclick, symbol, style) =>
  h("button", { type: "button", class: style, onclick }, symbol && icon(symbol), label);

/** @param {string} label @param {(event: Event) => unknown} onclick @param {IconName} symbol */
export const iconButton = (label, onclick, symbol) =>
  h(
    "button",
    { type: "button", class: "quiet square", title: label, "aria-label": label, onclick },
    icon(symbol),
  );

/** @param {string} label @param {() => unknown} onclick */
export const textButton = (label, onclick) => button(label, onclick, undefined, "quiet");

/**
 * A state in a word and a colour.
 * @param {"good" | "warn" | "bad" | "idle"} level @param {string} word
 */
export const badge = (level, word) => h("span", { class: `badge ${level}` }, word);

/**
 * The items that are present, with spaces between them.
 * @param {Leaf[]} items
 */
export const spaced = (items) =>
  items.filter(Boolean).flatMap((item, at) => (at ? [" ", item] : [item]));

/** @param {Content[]} content */
export const warning = (...content) =>
  h("div", { class: "callout warn" }, icon("alert"), h("p", {}, ...content));

/** @param {string} label @param {number} percent */
export const meter = (label, percent) =>
  h("progress", { max: 100, value: percent, "aria-label": label });

/** @param {Content} title @param {Content[]} actions */
export const heading = (title, ...actions) =>
  h(
    "header",
    { class: "heading" },
    h("h1", { tabindex: -1 }, title),
    h("div", { class: "actions" }, ...actions),
  );

/** @param {string} title @param {Content} actions @param {Content[]} content */
export const section = (title, actions, ...content) =>
  h(
    "section",
    {},
    h("header", {}, h("h2", {}, title), h("div", { class: "actions" }, actions)),
    ...content,
  );

/** @param {IconName} symbol @param {string} title @param {Content[]} hint */
export const emptyState = (symbol, title, ...hint) =>
  h("div", { class: "empty" }, icon(symbol), h("h2", {}, title), h("p", {}, ...hint));

/** @param {([string, Content] | false | "" | null)[]} rows */
export const facts = (rows) =>
  h("dl", {}, ...rows.map((row) => row && [h("dt", {}, row[0]), h("dd", {}, row[1])]));

/**
 * A column's title and classes: `end` aligns numbers, `wide` hides it on phones, `grow` takes the
 * free width, and `unnamed` shows the title to screen readers alone.
 * @typedef {[title: Content, classes?: string]} Column
 */

/** @param {Column[]} columns @param {Content[]} cells */
export const row = (columns, cells) =>
  h(
    "tr",
    {},
    cells.map((cell, at) => h("td", { class: columns[at][1] }, cell)),
  );

/** @param {Column[]} columns @param {Content[][]} rows */
export function table(columns, rows) {
  const titles = columns.map(([title, classes]) =>
    h("th", { class: classes }, h("span", {}, title)),
  );
  const body = h("tbody");
  for (const cells of rows) body.append(row(columns, cells));
  return h("table", {}, h("thead", {}, h("tr", {}, titles)), body);
}

/** @param {string} label @param {HTMLElement} control @param {Content} [hint] */
export const field = (label, control, hint) =>
  h("label", { class: "field" }, h("span", {}, label), control, hint && h("small", {}, hint));

/** @param {Content[]} fields */
export const sideBySide = (...fields) => h("div", { class: "side-by-side" }, ...fields);

/** @param {Attributes} attributes */
export const input = (attributes = {}) =>
  h("input", { autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes });

/**
 * The text of a box. If it was not edited, that includes the line breaks that a box drops.
 * @param {HTMLInputElement} box
 */
export const exactValue = ({ value, defaultValue }) =>
  value === defaultValue.replace(/[\r\n]/g, "") ? defaultValue : value;

/** @param {[value: string | number, label: string][]} options @param {string | number} [chosen] */
export const select = (options, chosen) =>
  h(
    "select",
    {},
    options.map(([value, label]) => h("option", { value, selected: value === chosen }, label)),
  );

/** @param {Content} label @param {HTMLInputElement} box */
export const choice = (label, box) => h("label", { class: "choice" }, box, h("span", {}, label));

/**
 * The index of each node among its siblings, on the way from `parent` down to `node`.
 * @param {Node} parent @param {Node} node @returns {number[]}
 */
function pathTo(parent, node) {
  const above = node.parentNode;
  if (node === parent || !above) return [];
  return [
    ...pathTo(parent, above),
    [.../** @type {Iterable<Node>} */ (above.childNodes)].indexOf(node),
  ];
}

/**
 * Returns a function that selects the same text in new content, if it is at the same position.
 * @param {Node} parent
 */
function saveSelection(parent) {
  const selection = getSelection();
  if (!selection || selection.isCollapsed) return;
  const { anchorNode, anchorOffset, focusNode, focusOffset } = selection;
  if (!anchorNode || !focusNode || !parent.contains(anchorNode) || !parent.contains(focusNode))
    return;
  const paths = [anchorNode, focusNode].map((node) => pathTo(parent, node));
  const words = String(selection);
  return () => {
    const [anchor, focus] = paths.map((path) =>
      path.reduce((node, at) => node?.childNodes[at], parent),
    );
    /** @param {Node} node @param {number} offset */
    const fits = (node, offset) => node && offset <= (node.nodeValue ?? node.childNodes).length;
    if (!fits(anchor, anchorOffset) || !fits(focus, focusOffset)) return;
    selection.setBaseAndExtent(anchor, anchorOffset, focus, focusOffset);
    if (String(selection) !== words) selection.removeAllRanges();
  };
}

/**
 * Like `fill`, but keyboard focus stays on the control at the same position, and selected text
 * stays selected.
 * @param {Element} parent @param {Content[]} content
 */
export function refill(parent, ...content) {
  const controls = () =>
    /** @type {HTMLElement[]} */ ([...parent.querySelectorAll("a, button, input, [tabindex]")]);
  const focused = controls().indexOf(/** @type {HTMLElement} */ (document.activeElement));
  const restoreSelection = saveSelection(parent);
  fill(parent, ...content);
  controls()[focused]?.focus({ preventScroll: true });
  restoreSelection?.();
}
