// The progress and the rate limit of background work.

import { notify, openDialog } from "./dialogs.js";
import { field, h, input, meter, muted, textButton } from "./dom.js";
import { duration } from "./format.js";

const MIB = 1 << 20;

/**
 * @param {string} label @param {number} done @param {number} total @param {number | null} seconds
 */
export function progress(label, done, total, seconds) {
  const percent = Math.min(100, Math.floor((100 * done) / (total || 1)));
  return h(
    "div",
    { class: "joined" },
    meter(label, percent),
    `${percent}%`,
    seconds ? muted(`${duration(seconds)} left`) : "",
  );
}

/**
 * @param {string} title @param {string} hint @param {number} current
 * @param {(bytes: number) => Promise<string>} send
 */
export function rateButton(title, hint, current, send) {
  return textButton(title, () => {
    const rate = input({
      type: "number",
      min: 0,
      step: "any",
      required: true,
      value: current / MIB,
    });
    const submit = async () => notify(await send(Math.round(rate.valueAsNumber * MIB)));
    openDialog(title, field("MiB per second", rate, hint), { label: "Save", submit });
  });
}
