// A line chart of the last hour.

import { fill, h, svg } from "./dom.js";
import { date } from "./format.js";

const SPAN_SECONDS = 3600;

/** @typedef {Record<string, number | null> & {at: number}} Sample */

/**
 * @param {string} title @param {Sample[]} samples
 * @param {[property: string, label: string][]} series
 * @param {(value: number) => string} format
 */
export function chart(title, samples, series, format) {
  const last = samples.at(-1);
  const end = last?.at ?? 0;
  const shown = samples.filter((sample) => sample.at >= end - SPAN_SECONDS);
  // A node that started a moment ago still fills a useful part of the width.
  const span = Math.max(300, Math.ceil((end - (shown[0]?.at ?? end)) / 300) * 300);
  const peak = Math.max(0, ...shown.flatMap((sample) => series.map(([name]) => sample[name] ?? 0)));
  const x = (/** @type {Sample} */ sample) => 100 - (100 * (end - sample.at)) / span;
  const lines = series.map(([name], index) => {
    // The line has a gap where a value is missing.
    const steps = shown.map((sample, at) => {
      const value = sample[name];
      if (value === null) return "";
      const y = 100 - (96 * value) / (peak || 1);
      return `${at && shown[at - 1][name] !== null ? "L" : "M"}${x(sample)} ${y}h0`;
    });
    const d = steps.join("");
    const isFilled = !index && shown.length > 1 && steps.every(Boolean);
    const area = isFilled && svg("path", { class: "area", d: `${d}V100H${x(shown[0])}z` });
    return [area, svg("path", { class: `series${index}`, d })];
  });
  const legend = h("p");
  /** @param {Sample | undefined} sample */
  function describe(sample) {
    const values = series.map(([name, label], index) => {
      const value = sample?.[name] ?? null;
      return h(
        "span",
        { class: `series${index}` },
        `${label} `,
        h("b", {}, value === null ? "–" : format(value)),
      );
    });
    fill(legend, values, sample && sample !== last && h("small", {}, date(sample.at).slice(11)));
  }
  /** @param {PointerEvent} event */
  function onpointermove(event) {
    const position = (100 * event.offsetX) / plot.clientWidth;
    describe(shown.find((sample) => x(sample) >= position) ?? last);
  }
  const attributes = { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": "true" };
  const plot = svg("svg", attributes, svg("path", { d: "M0 4h100M0 52h100M0 100h100" }), lines);
  plot.addEventListener("pointermove", onpointermove);
  plot.addEventListener("pointerleave", () => describe(last));
  describe(last);
  const top = h("small", {}, peak ? `peak ${format(peak)}` : "none");
  const axis = [`${span / 60} min ago`, "now"].map((label) => h("small", {}, label));
  return h(
    "figure",
    {},
    h("figcaption", {}, h("h3", {}, title), legend),
    top,
    plot,
    h("footer", {}, axis),
  );
}
