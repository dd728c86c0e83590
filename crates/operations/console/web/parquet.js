// Reads a Parquet footer: a FileMetaData struct in Thrift's compact protocol. Field numbers and
// enums are those of parquet.thrift.

const PHYSICAL = "boolean int32 int64 int96 float double binary fixed".split(" ");
const LOGICAL = [
  ...["", "string", "map", "list", "enum", "decimal", "date", "time", "timestamp", "", "integer"],
  ...["null", "json", "bson", "uuid", "float16", "variant", "geometry", "geography"],
];
/** The older annotations. For some types, DuckDB and other writers store only these. */
const CONVERTED = [
  ...["string", "map", "map", "list", "enum", "decimal", "date", "time[ms]", "time[us]"],
  ...["timestamp[ms, UTC]", "timestamp[us, UTC]", "uint8", "uint16", "uint32", "uint64"],
  ...["int8", "int16", "int32", "int64", "json", "bson", "interval"],
];
const UNITS = ["", "ms", "us", "ns"];
const REPETITION = ["required", "optional", "repeated"];
const DEPTH_MAX = 32;

/**
 * Decodes a struct into an object by field number. Throws on damage.
 * @param {Uint8Array} data
 */
function decode(data) {
  const view = new DataView(data.buffer);
  let at = 0;
  const byte = () => view.getUint8(at++);
  function varint() {
    for (let value = 0, scale = 1; scale < 2 ** 70; scale *= 128) {
      const next = byte();
      value += (next & 127) * scale;
      if (next < 128) return value;
    }
    throw new RangeError();
  }
  function zigzag() {
    const value = varint();
    return value % 2 ? -(value + 1) / 2 : value / 2;
  }
  /** @param {number} length */
  function take(length) {
    at += length;
    return data.subarray(at - length, at);
  }
  /**
   * Each value consumes a byte or more, which limits the work.
   * @param {number} type @param {number} depth @returns {any}
   */
  function value(type, depth) {
    if (depth > DEPTH_MAX || at >= data.length) throw new RangeError();
    if (type >= 1 && type <= 3) return byte();
    if (type >= 4 && type <= 6) return zigzag();
    if (type === 7 || type === 8) return take(type === 7 ? 8 : varint());
    if (type === 9 || type === 10) {
      const head = byte();
      const items = [];
      for (let left = head >> 4 === 15 ? varint() : head >> 4; left > 0; left--)
        items.push(value(head & 15, depth + 1));
      return items;
    }
    if (type !== 12) throw new RangeError();
    /** @type {Record<number, any>} */
    const fields = {};
    for (let id = 0, head = byte(); head; head = byte()) {
      id = head >> 4 ? id + (head >> 4) : zigzag();
      // A boolean field is stored in its type.
      fields[id] = (head & 15) <= 2 ? (head & 15) === 1 : value(head & 15, depth + 1);
    }
    return fields;
  }
  return value(12, 0);
}

/**
 * The field number and the value of a Thrift union.
 * @param {Record<number, any>} union @returns {[number, any]}
 */
function variantOf(union = {}) {
  const [id, value] = Object.entries(union)[0] ?? [];
  return [Number(id), value];
}

/**
 * What the values of a SchemaElement mean; nothing if it has no annotation.
 * @param {Record<number, any>} element
 */
function meaningOf({ 1: type, 6: converted, 7: scale = 0, 8: precision, 10: logical }) {
  const [id, options] = variantOf(logical);
  const name = LOGICAL[id] || CONVERTED[converted];
  if (name === "decimal") return `decimal(${options?.[2] ?? precision}, ${options?.[1] ?? scale})`;
  if (name === "integer") return `${options[2] ? "" : "u"}int${options[1]}`;
  if (name === "time" || name === "timestamp")
    return `${name}[${UNITS[variantOf(options[2])[0]]}${options[1] ? ", UTC" : ""}]`;
  // Spark and Hive store timestamps in this type.
  return PHYSICAL[type] === "int96" ? "timestamp[ns]" : name;
}

/**
 * The footer's summary and leaf columns; undefined if it is damaged.
 * @param {Uint8Array} data
 */
export function readFooter(data) {
  const decoder = new TextDecoder();
  try {
    const { 2: schema, 3: rows, 4: groups, 6: writer } = decode(data);
    /** @type {string[][]} */
    const columns = [];
    let next = 1;
    /**
     * A list's elements are shown as `name[]`, without the two levels that Parquet adds for them.
     * @param {number} count @param {string} parent @param {number} hiddenLevels
     */
    function visit(count, parent, hiddenLevels) {
      for (let left = count; left > 0; left--) {
        const element = schema[next++];
        const { 1: type, 3: repetition, 4: name, 5: children } = element;
        const isHidden = hiddenLevels > 0 && count === 1;
        const own = isHidden ? "" : `${parent && "."}${decoder.decode(name)}`;
        const path = (parent + own).slice(0, 200);
        const meaning = meaningOf(element);
        const stored = PHYSICAL[type];
        const shown = meaning && meaning !== stored ? `${meaning} (${stored})` : stored;
        if (!children) columns.push([path, shown, REPETITION[repetition]]);
        else if (meaning === "list") visit(children, `${path}[]`, 2);
        else if (meaning === "map") visit(children, path, 1);
        else visit(children, path, isHidden ? hiddenLevels - 1 : 0);
      }
    }
    visit(schema[0][5], "", 0);
    if (!Number.isInteger(rows)) return undefined;
    return {
      rows,
      groups: Number(groups.length),
      writer: decoder.decode(writer).slice(0, 200),
      columns,
    };
  } catch {
    return undefined;
  }
}
