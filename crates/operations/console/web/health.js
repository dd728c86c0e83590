// The banner above every page while a node is down or the cluster has no quorum.

import { ApiError, call, may } from "./api.js";
import { sentence } from "./dialogs.js";
import { fill, h, icon } from "./dom.js";
import { address } from "./router.js";

const POLL_MILLIS = 10_000;

/** Polls while it is in the document, if the user may see the cluster's state. */
export function healthBanner() {
  const banner = h("aside", { "aria-label": "Cluster health", "aria-live": "polite" });
  let shown = "";
  /** @param {string} message @param {boolean} isCritical */
  function show(message, isCritical) {
    // A screen reader announces every change.
    if (message === shown) return;
    shown = message;
    const link = h("a", { href: address("overview") }, "Details");
    const content = [icon("alert"), h("p", {}, sentence(message), ". ", link)];
    fill(banner, message && h("div", { class: `callout ${isCritical ? "bad" : "warn"}` }, content));
  }
  async function update() {
    try {
      const problem = await call("health");
      show(problem?.what ?? "", problem?.severity === "critical");
    } catch (error) {
      const isDown = error instanceof ApiError && (!error.status || error.status >= 500);
      show(isDown ? error.message || "The node did not respond" : "", true);
    }
  }
  async function watch() {
    const allowed = await may({ see: ["admin:ServerInfo"] }).catch(() => ({ see: true }));
    while (allowed.see && banner.isConnected) {
      if (!document.hidden && !document.querySelector("dialog")) await update();
      await nextTurn();
    }
  }
  watch();
  return banner;
}

/** Waits for the interval, for another page, or for the user to return to the tab. */
async function nextTurn() {
  const waiting = new AbortController();
  await new Promise((resolve) => {
    setTimeout(resolve, POLL_MILLIS);
    for (const type of ["hashchange", "visibilitychange"])
      addEventListener(type, resolve, { signal: waiting.signal });
  });
  waiting.abort();
}
