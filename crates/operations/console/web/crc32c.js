// CRC32C, which the gateway compares with the bytes that it receives.

/** Eight tables of 256 entries, to process eight bytes per step. */
const TABLE = new Int32Array(2048);
for (let index = 0; index < 2048; index++) {
  let crc = index < 256 ? index : TABLE[index - 256];
  for (let bit = 0; bit < 8; bit++) crc = (crc >>> 1) ^ (crc & 1 ? 0x82f63b78 : 0);
  TABLE[index] = crc;
}

/** Small reads keep memory flat and the page responsive. */
const READ_BYTES = 2 << 20;

/** @param {number} crc @param {DataView} data */
function update(crc, data) {
  let at = 0;
  for (const end = data.byteLength - 8; at <= end; at += 8) {
    const low = crc ^ data.getInt32(at, true);
    const high = data.getInt32(at + 4, true);
    crc = TABLE[1792 + (low & 255)] ^ TABLE[1536 + ((low >>> 8) & 255)];
    crc ^= TABLE[1280 + ((low >>> 16) & 255)] ^ TABLE[1024 + (low >>> 24)];
    crc ^= TABLE[768 + (high & 255)] ^ TABLE[512 + ((high >>> 8) & 255)];
    crc ^= TABLE[256 + ((high >>> 16) & 255)] ^ TABLE[high >>> 24];
  }
  for (; at < data.byteLength; at++) crc = (crc >>> 8) ^ TABLE[(crc ^ data.getUint8(at)) & 255];
  return crc;
}

/**
 * The checksum in base64, as S3 writes it.
 * @param {Blob} blob
 */
export async function crc32c(blob) {
  let crc = -1;
  for (let at = 0; at < blob.size; at += READ_BYTES) {
    crc = update(crc, new DataView(await blob.slice(at, at + READ_BYTES).arrayBuffer()));
  }
  return btoa(String.fromCharCode(...[24, 16, 8, 0].map((shift) => (~crc >>> shift) & 255)));
}
