// S3's XML as plain trees. DOMParser rejects the control characters that keys may contain.

/** @type {Record<string, string>} */
const ENTITIES = { lt: "<", gt: ">", amp: "&", quot: '"', apos: "'" };

/**
 * Parses a document that the gateway wrote.
 * @param {string} source @returns {XmlNode}
 */
export function parseXml(source) {
  const open = [element("")];
  for (const [, end, name, empty, chars] of source.matchAll(
    /<(\/?)([^\s/>]+)[^>]*?(\/?)>|([^<]+)/g,
  )) {
    const parent = open[open.length - 1];
    if (chars) {
      parent.text += chars.replace(/&(#?)(\w+);/g, (_, isNumber, code) =>
        isNumber ? String.fromCodePoint(Number(`0${code}`)) : ENTITIES[code],
      );
    } else if (end) {
      // A proxy's error page may close more elements than it opens.
      if (open.length > 1) open.pop();
    } else if (name[0] !== "?") {
      const child = element(name);
      parent.children.push(child);
      if (!empty) open.push(child);
    }
  }
  return open[0].children[0] ?? element("");
}

/** @param {string} name @param {string | (XmlNode | false | "")[]} content @returns {XmlNode} */
export function element(name, content = []) {
  if (typeof content === "string") return { name, text: content, children: [] };
  return { name, text: "", children: content.filter((child) => !!child) };
}

/** @param {XmlNode} node @returns {string} */
export function toXml({ name, text, children }) {
  const escaped = text.replace(/[<>&\r]/g, (char) => `&#${char.charCodeAt(0)};`);
  return `<${name}>${children.length ? children.map(toXml).join("") : escaped}</${name}>`;
}

/**
 * The descendants at a path such as `TagSet/Tag`.
 * @param {XmlNode} node @param {string} path
 */
export function all(node, path) {
  let found = [node];
  for (const name of path.split("/")) {
    found = found.flatMap((parent) => parent.children.filter((child) => child.name === name));
  }
  return found;
}

/**
 * The text of the first of them.
 * @param {XmlNode} node @param {string} path
 */
export const text = (node, path) => all(node, path)[0]?.text ?? "";

/**
 * The children that have none of these names.
 * @param {XmlNode} node @param {string[]} names
 */
export const except = (node, names) => node.children.filter(({ name }) => !names.includes(name));
