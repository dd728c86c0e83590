// Numbers and times for people.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** @param {number} count */
export function bytes(count) {
  const power = Math.min(5, Math.floor(Math.log2(Math.max(count, 1)) / 10));
  const value = count / 1024 ** power;
  return `${value.toFixed(power && value < 100 ? 1 : 0)} ${UNITS[power]}`;
}

/** @param {number | bigint} value */
export const number = (value) => value.toLocaleString("en");

/**
 * `1 object`, `2 objects`.
 * @param {number} count @param {string} noun
 */
export const plural = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;

/**
 * Local time to the minute, or to the second.
 * @param {string | number} time A date, or seconds since 1970. @param {boolean} [hasSeconds]
 */
export function date(time, hasSeconds) {
  const at = new Date(typeof time === "number" ? time * 1000 : time);
  const local = new Date(at.getTime() - at.getTimezoneOffset() * 60_000).toJSON() ?? "";
  return local.slice(0, hasSeconds ? 19 : 16).replace("T", " ");
}

/** @param {number} seconds */
export function duration(seconds) {
  if (seconds < 1) return `${(seconds * 1000).toFixed(seconds < 0.01 ? 1 : 0)} ms`;
  if (seconds < 90) return `${seconds.toFixed(seconds < 10 ? 1 : 0)} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  return seconds < 172_800
    ? `${Math.round(seconds / 3600)} h`
    : `${Math.round(seconds / 86_400)} days`;
}
