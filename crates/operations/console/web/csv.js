// Reads the start of a CSV file as spreadsheets and data tools save it.

/** In the order of preference for a tie: a comma can also be a decimal separator. */
export const SEPARATORS = { "\t": "Tab", ";": "Semicolon", ",": "Comma", "|": "Pipe" };

const SAMPLE_ROWS = 50;
const TITLE_ROWS_MAX = 10;

/**
 * Up to `count` rows that are not blank lines, and the number of quotes outside quoted cells.
 * @param {string} text @param {string} separator @param {number} count
 */
function split(text, separator, count) {
  const cell = new RegExp(`(?: *"([^"]*(?:""[^"]*)*)")?([^${separator}\\r\\n]*)(.?)`, "gs");
  /** @type {string[][]} */
  const rows = [];
  let row = [];
  let strayQuotes = 0;
  for (const [, quoted, plain, end] of text.matchAll(cell)) {
    row.push((quoted ?? "").replaceAll('""', '"') + plain);
    if (quoted === undefined ? plain.includes('"') : plain.trim()) strayQuotes++;
    if (end === separator) continue;
    if (row.length > 1 || plain.trim() || quoted !== undefined) rows.push(row);
    row = [];
    if (!end || rows.length === count) break;
  }
  return { rows, strayQuotes };
}

/**
 * The separator that gives the most rows the same number of columns.
 * @param {string} text
 */
function guessSeparator(text) {
  const scores = Object.keys(SEPARATORS).map((separator) => {
    const { rows, strayQuotes } = split(text, separator, SAMPLE_ROWS);
    const widths = rows.map((row) => row.length).filter((width) => width > 1);
    const alike = Math.max(0, ...widths.map((one) => widths.filter((it) => it === one).length));
    return { separator, alike: widths.length * 4 < rows.length ? 0 : alike, strayQuotes };
  });
  scores.sort((one, other) => other.alike - one.alike || one.strayQuotes - other.strayQuotes);
  const hasOnlyDecimalCommas = /^[^,\r\n]+([\r\n]+-?\d+(,\d+)?)+\s*$/.test(text);
  return hasOnlyDecimalCommas ? ";" : scores[0].separator;
}

/**
 * The number of rows above the header, such as a title, a comment or empty cells.
 * @param {string[][]} rows
 */
function countTitleRows(rows) {
  const isTitle = (/** @type {string[]} */ [first, ...rest]) =>
    rest.every((cell) => !cell.trim()) ||
    (first.startsWith("#") && rest.length + 1 !== rows.at(-1)?.length);
  return Math.max(
    0,
    rows.slice(0, TITLE_ROWS_MAX + 1).findIndex((row) => !isTitle(row)),
  );
}

/**
 * @param {string} source @param {boolean} isWhole Whether the text is the whole file.
 * @param {number} rowsMax @param {string} [chosen] The separator, if the user has chosen one.
 */
export function readCsv(source, isWhole, rowsMax, chosen) {
  // Excel takes the separator from such a first line.
  const [directive = "", declared] = source.match(/^"?sep=([\t;,|])"?[\r\n]+/i) ?? [];
  const text = source.slice(directive.length);
  const separator = chosen ?? declared ?? guessSeparator(text);
  const { rows } = split(text, separator, TITLE_ROWS_MAX + rowsMax + 2);
  if (!isWhole && rows.length > 1) rows.pop();
  const titles = rows
    .splice(0, countTitleRows(rows))
    .map((row) => row.filter(Boolean).join(separator));
  const [header = [], ...body] = rows;
  const width = Math.max(0, ...rows.map((row) => row.length));
  return {
    separator,
    titles: titles.filter(Boolean),
    header: Array.from({ length: width }, (_, at) => header[at] ?? ""),
    rows: body.slice(0, rowsMax),
    isCut: !isWhole || body.length > rowsMax,
  };
}
