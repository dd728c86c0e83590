// Reads a Parquet footer: a FileMetaData struct in Thrift's compact protocol. Field numbers and
// enums are those of parquet.thrift.

const PHYSICAL = "boolean int32 int64 int96 float double binary fixed".split(" ");
const LOGICAL =
  " string map list enum decimal date time timestamp  integer null json bson uuid float16".split(
    " ",
  );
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
    /** @param {number} count @param {string} parent */
    function visit(count, parent) {
      for (let left = count; left > 0; left--) {
        const { 1: type, 3: repetition, 4: name, 5: children, 10: logical } = schema[next++];
        const path = (parent + decoder.decode(name)).slice(0, 200);
        const meaning = LOGICAL[Number(Object.keys(logical ?? {})[0])];
        if (children) visit(children, `${path}.`);
        else
          columns.push([
            path,
            meaning ? `${meaning} (${PHYSICAL[type]})` : PHYSICAL[type],
            REPETITION[repetition],
          ]);
      }
    }
    visit(schema[0][5], "");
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
