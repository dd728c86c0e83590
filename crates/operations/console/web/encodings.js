// The encodings of text files.

/** Those in which Excel and Windows save text, by their labels for TextDecoder. */
export const ENCODINGS = {
  "utf-8": "UTF-8",
  "utf-16le": "UTF-16",
  "utf-16be": "UTF-16, big-endian",
  "windows-1252": "Western (Windows-1252)",
  "windows-1250": "Central European (Windows-1250)",
  "windows-1251": "Cyrillic (Windows-1251)",
  "windows-1253": "Greek (Windows-1253)",
  "windows-1254": "Turkish (Windows-1254)",
  "windows-1255": "Hebrew (Windows-1255)",
  "windows-1256": "Arabic (Windows-1256)",
  macintosh: "Mac Roman",
  shift_jis: "Japanese (Shift JIS)",
  gbk: "Simplified Chinese (GBK)",
  big5: "Traditional Chinese (Big5)",
  "euc-kr": "Korean (EUC-KR)",
};

/**
 * The likely encoding of a file; nothing if it is binary. The bytes do not tell one legacy code
 * page from another, so that comes from the content type, or is the most common one.
 * @param {Uint8Array} data @param {boolean} isWhole @param {string} contentType
 */
export function guessEncoding(data, isWhole, contentType) {
  if (data[0] === 0xff && data[1] === 0xfe && (data[2] || data[3])) return "utf-16le";
  if (data[0] === 0xfe && data[1] === 0xff) return "utf-16be";
  if (data.includes(0)) return ["utf-16le", "utf-16be"].find((it) => isMostlyAscii(data, it));
  try {
    new TextDecoder("utf-8", { fatal: true }).decode(data, { stream: !isWhole });
    return "utf-8";
  } catch {
    const declared = contentType.toLowerCase().match(/charset="?([\w-]+)/)?.[1] ?? "";
    return Object.hasOwn(ENCODINGS, declared) ? declared : "windows-1252";
  }
}

/** @param {Uint8Array} data @param {string} encoding */
function isMostlyAscii(data, encoding) {
  const text = new TextDecoder(encoding).decode(data.subarray(0, 2000));
  return !/[^\P{Cc}\s]/u.test(text) && text.replace(/[ -~\s]/g, "").length * 2 < text.length;
}
