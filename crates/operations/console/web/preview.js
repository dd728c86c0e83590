// Previews. Media elements show images, audio and video; everything else is read by range and
// shown as text, so no object is ever rendered as a document.

import { request } from "./api.js";
import { readCsv, SEPARATORS } from "./csv.js";
import { emptyState, facts, field, fill, h, mono, section, select, table, visible } from "./dom.js";
import { ENCODINGS, guessEncoding } from "./encodings.js";
import { bytes, number, plural } from "./format.js";
import { objectUrl } from "./object-actions.js";
import { readFooter } from "./parquet.js";

const TEXT_BYTES_MAX = 256 << 10;
const IMAGE_BYTES_MAX = 64 << 20;
const HEADER_BYTES_MAX = 16 << 20;
const ROWS_MAX = 200;
const COLUMNS_MAX = 50;

const MEDIA = /** @type {const} */ ([
  ["img", /^image\/|\.(a?png|jpe?g|gif|webp|avif|bmp|ico|svg)$/],
  ["audio", /^audio\/|\.(mp3|wav|flac|ogg|opus|m4a|aac)$/],
  ["video", /^video\/|\.(mp4|webm|mov|m4v|ogv)$/],
]);

/** @typedef {(start: number, length: number) => Promise<Uint8Array<ArrayBuffer>>} RangeReader */

/** @param {string} reason */
const noPreview = (reason) => emptyState("file", "No preview", reason);

/**
 * @param {{bucket: string, key: string, versionId?: string, size: number, type: string,
 *   signal: AbortSignal}} object
 * @returns {Promise<Content>}
 */
export async function preview({ bucket, key, versionId, size, type, signal }) {
  if (!size) return noPreview("The object is empty.");
  const name = key.toLowerCase();
  /** @type {RangeReader} */
  async function read(start, length) {
    const headers = { range: `bytes=${start}-${start + length - 1}` };
    return new Uint8Array(
      await (
        await request("GET", `/${bucket}/${key}`, { query: { versionId }, headers, signal })
      ).arrayBuffer(),
    );
  }
  const [tag] = MEDIA.find(([, pattern]) => pattern.test(type) || pattern.test(name)) ?? [];
  if (tag === "img" && size > IMAGE_BYTES_MAX)
    return noPreview("The image is too large. Download it to view it.");
  if (tag) {
    const src = objectUrl(bucket, key, {
      versionId,
      svg: name.endsWith(".svg") || type.includes("svg") ? 1 : undefined,
    });
    const frame = h("div", { class: "media" });
    const onerror = () => frame.replaceWith(noPreview("The browser cannot decode this file."));
    return fill(
      frame,
      h(tag, { src, onerror, ...(tag === "img" ? { alt: visible(key) } : { controls: true }) }),
    );
  }
  if (name.endsWith(".parquet")) return parquet(read, size);
  if (name.endsWith(".safetensors")) return safetensors(read, size);
  const start = await read(0, TEXT_BYTES_MAX);
  // Hive and Trino write Parquet files without an extension.
  const isParquet = /^PAR[1E]/.test(String.fromCharCode(...start.subarray(0, 4)));
  if (isParquet && start.includes(0)) return parquet(read, size);
  const isGzip = start[0] === 0x1f && start[1] === 0x8b;
  const { data, isWhole } = isGzip
    ? await gunzip(start)
    : { data: start, isWhole: size <= TEXT_BYTES_MAX };
  const encoding = data.length > 0 && guessEncoding(data, isWhole, type);
  if (!encoding) return noPreview("This is a binary file. Download it to open it.");
  const text = new TextDecoder(encoding).decode(data, { stream: !isWhole });
  // Excel's "Unicode Text" is UTF-16 with tabs, in a .txt file.
  const isTable =
    /\.([ctp]sv|tab)(\.gz)?$/.test(name) ||
    /^(text|application)\/(csv|tab-separated)/.test(type) ||
    (encoding === "utf-16le" && /^.+\t/.test(text));
  if (isTable) return csv(data, isWhole, encoding);
  const isJson = isWhole && (name.endsWith(".json") || type.startsWith("application/json"));
  const whole = isGzip ? "the uncompressed text" : bytes(size);
  const note =
    !isWhole && h("p", { class: "status" }, `The first ${bytes(data.length)} of ${whole}`);
  return [h("pre", { tabindex: 0 }, isJson ? indentJson(text) : text), note];
}

/**
 * Up to TEXT_BYTES_MAX bytes from the start of a gzip file.
 * @param {Uint8Array<ArrayBuffer>} start
 */
async function gunzip(start) {
  let sent = 0;
  // Small pieces limit the memory, because one byte can expand to a thousand.
  const pieces = new ReadableStream({
    pull(stream) {
      if (sent < start.length) stream.enqueue(start.subarray(sent, sent + 1024));
      else stream.close();
      sent += 1024;
    },
  });
  const reader = pieces.pipeThrough(new DecompressionStream("gzip")).getReader();
  const data = new Uint8Array(TEXT_BYTES_MAX);
  for (let length = 0; length < data.length; ) {
    // A stream that is cut short ends with an error.
    const next = await reader.read().catch(() => undefined);
    if (!next?.value) return { data: data.subarray(0, length), isWhole: Boolean(next) };
    data.set(next.value.subarray(0, data.length - length), length);
    length += next.value.length;
  }
  return { data, isWhole: false };
}

/**
 * Indents valid JSON token by token, because parsing would round large numbers.
 * @param {string} text
 */
function indentJson(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const line = (/** @type {number} */ level) => `\n${"  ".repeat(Math.min(level, 20))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\[\]|\{\}|[[\]{},:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + line(++depth);
    if (token === "}" || token === "]") return line(--depth) + token;
    if (token === ",") return token + line(depth);
    return token === ":" ? ": " : token.trim();
  });
}

/** @param {string} cell */
const oneLine = (cell) =>
  cell.slice(0, 200).replace(/\r\n?|\n/g, " ↵ ") + (cell.length > 200 ? "…" : "");

/**
 * A table that scrolls, with at most ROWS_MAX rows.
 * @param {string[]} titles @param {string[][]} rows @param {string} summary
 */
function grid(titles, rows, summary) {
  const cells = rows
    .slice(0, ROWS_MAX)
    .map((row) => titles.map((_, at) => mono(oneLine(row[at] ?? ""))));
  const columns = titles.map(
    (title, at) => /** @type {[string]} */ ([visible(oneLine(title)).trim() || `${at + 1}`]),
  );
  return [
    h("div", { class: "scroll", tabindex: 0 }, table(columns, cells)),
    h("p", { class: "status" }, summary),
  ];
}

/**
 * A table, with controls that show and correct the guessed encoding and separator.
 * @param {Uint8Array} data @param {boolean} isWhole @param {string} guessed The encoding.
 */
function csv(data, isWhole, guessed) {
  const encoding = select(Object.entries(ENCODINGS), guessed);
  const separator = select(Object.entries(SEPARATORS));
  const content = h("div", { class: "stack" });
  /** @param {string} [chosen] */
  function draw(chosen) {
    const text = new TextDecoder(encoding.value).decode(data, { stream: !isWhole });
    const file = readCsv(text, isWhole, ROWS_MAX, chosen);
    separator.value = file.separator;
    const columns = file.header.length > COLUMNS_MAX ? `, the first ${COLUMNS_MAX} columns` : "";
    const summary = `${file.isCut ? "The first " : ""}${plural(file.rows.length, "row")}${columns}`;
    fill(
      content,
      file.titles.map((title) => mono(oneLine(title))),
      grid(file.header.slice(0, COLUMNS_MAX), file.rows, summary),
    );
  }
  draw();
  const controls = [field("Encoding", encoding), field("Separator", separator)];
  return [content, h("div", { class: "inline", onchange: () => draw(separator.value) }, controls)];
}

/** @param {string} format @param {string} why */
const damaged = (format, why) => new Error(`This is not a valid ${format} file: ${why}`);

/** @param {number} count @param {string} noun */
const shownOf = (count, noun) =>
  `${count > ROWS_MAX ? `The first ${ROWS_MAX} of ` : ""}${plural(count, noun)}`;

/** @param {RangeReader} read @param {number} size */
async function parquet(read, size) {
  const tail = size >= 12 ? await read(size - 8, 8) : new Uint8Array();
  const magic = String.fromCharCode(...tail.slice(4));
  if (magic === "PARE") return noPreview("This Parquet file is encrypted.");
  if (magic !== "PAR1") throw damaged("Parquet", "it does not end with PAR1");
  const length = new DataView(tail.buffer).getUint32(0, true);
  if (!length || length > size - 12) throw damaged("Parquet", "the footer's length is wrong");
  if (length > HEADER_BYTES_MAX) return noPreview(`The footer is too large: ${bytes(length)}.`);
  const footer = readFooter(await read(size - 8 - length, length));
  if (!footer) throw damaged("Parquet", "the footer is damaged");
  const { rows, groups, writer, columns } = footer;
  const summary = facts([
    ["Rows", number(rows)],
    ["Row groups", number(groups)],
    writer && ["Written by", visible(writer)],
  ]);
  return section(
    "Parquet schema",
    null,
    summary,
    grid(["Column", "Type", "Repetition"], columns, shownOf(columns.length, "column")),
  );
}

/** @param {RangeReader} read @param {number} size */
async function safetensors(read, size) {
  const length =
    size > 8 ? Number(new DataView((await read(0, 8)).buffer).getBigUint64(0, true)) : 0;
  if (!length || length > size - 8) throw damaged("safetensors", "the header's length is wrong");
  if (length > HEADER_BYTES_MAX) return noPreview(`The header is too large: ${bytes(length)}.`);
  const source = new TextDecoder().decode(await read(8, length));
  let parameters = 0n;
  /** @type {string[][]} */
  const rows = [];
  /** @type {Pair[]} */
  let notes;
  try {
    const { __metadata__: metadata, ...tensors } = JSON.parse(source);
    notes = Object.entries(metadata ?? {})
      .slice(0, 20)
      .map(([name, value]) => [visible(name), visible(value.slice(0, 200))]);
    for (const [name, { dtype, shape, data_offsets: range }] of Object.entries(tensors)) {
      if (!(range[1] <= size - 8 - length) || shape.length > 32) throw new RangeError();
      parameters += /** @type {number[]} */ (shape).reduce(
        (product, side) => product * BigInt(side),
        1n,
      );
      rows.push([name, String(dtype), shape.join(" × "), bytes(range[1] - range[0])]);
    }
  } catch {
    throw damaged("safetensors", "the header is damaged, or the file is cut short");
  }
  const summary = facts([["Parameters", number(parameters)], ...notes]);
  return section(
    "Tensors",
    null,
    summary,
    grid(["Tensor", "Type", "Shape", "Size"], rows, shownOf(rows.length, "tensor")),
  );
}
