// Refuses a change whose dialog shows a state that is no longer stored.

import { showPage } from "./router.js";

/**
 * Reloads the page behind the dialog, and returns the error for the dialog, which keeps its input.
 * @param {string} subject
 */
export function conflict(subject) {
  showPage();
  return new Error(
    `${subject} has changed since this page was loaded, so your change was not made. ` +
      "Close this dialog to see the current state, then try again.",
  );
}

/** @param {unknown} one @param {unknown} other */
export const isSame = (one, other) => JSON.stringify(one) === JSON.stringify(other);

/** @param {string} subject @param {unknown} shown @param {unknown} current */
export function requireUnchanged(subject, shown, current) {
  if (!isSame(shown, current)) throw conflict(subject);
}
