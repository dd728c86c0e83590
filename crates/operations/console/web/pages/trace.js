// The requests of all nodes as they finish.

import { request, session } from "../api.js";
import { host } from "../cluster.js";
import { errorBox, openDialog } from "../dialogs.js";
import {
  badge,
  button,
  choice,
  facts,
  fill,
  h,
  heading,
  input,
  mono,
  muted,
  row,
  select,
  table,
  textButton,
  visible,
} from "../dom.js";
import { bytes, duration, plural } from "../format.js";

const ROWS_MAX = 200;

/** @type {import("../dom.js").Column[]} */
const COLUMNS = [
  ["Time", "wide"],
  ["Operation"],
  ["Object", "grow"],
  ["Status"],
  ["User", "wide"],
  ["Size", "end wide"],
  ["Duration", "end wide"],
];

/** @param {Page} page */
export default async function render({ main, signal }) {
  const bucket = input({ type: "search", placeholder: "Bucket", "aria-label": "Bucket" });
  const slower = select([
    [0, "Any duration"],
    [1e5, "Over 100 ms"],
    [1e6, "Over 1 s"],
  ]);
  slower.ariaLabel = "Duration";
  const errors = input({ type: "checkbox" });
  const list = table(COLUMNS, []);
  const body = list.tBodies[0];
  const status = h("p", { class: "status" });
  const problem = h("div");
  const pause = button("Pause", () => (feed.signal.aborted ? follow() : stop()));
  let feed = new AbortController();
  /**
   * Requests that are not drawn yet.
   * @type {RequestView[]}
   */
  let arrived = [];
  let seen = 0;
  let missed = 0;

  function stop() {
    feed.abort();
    pause.textContent = "Resume";
  }
  async function follow() {
    feed.abort();
    feed = new AbortController();
    const current = feed.signal;
    pause.textContent = "Pause";
    fill(problem);
    const filter = {
      bucket: bucket.value,
      errors_only: errors.checked,
      duration_micros_min: Number(slower.value),
    };
    try {
      const response = await request("GET", "/_admin/v1/requests", {
        query: { filter: JSON.stringify(filter) },
        signal: current,
      });
      read(response).catch((error) => current.aborted || fail(error));
    } catch (error) {
      if (!current.aborted) fail(error);
    }
  }
  /** @param {unknown} error */
  function fail(error) {
    stop();
    fill(problem, errorBox("The trace stopped", error));
  }
  /** @param {Response} response */
  async function read(response) {
    const reader = /** @type {ReadableStream} */ (response.body)
      .pipeThrough(new TextDecoderStream())
      .getReader();
    for (let rest = ""; ; ) {
      const { value, done } = await reader.read();
      if (done) throw new Error("The node closed the connection");
      const lines = (rest + value).split("\n");
      rest = lines.pop() ?? "";
      for (const line of lines.filter(Boolean)) take(JSON.parse(line));
      arrived = arrived.slice(-ROWS_MAX);
    }
  }
  /** @param {RequestView} item A request, or a notice about a node. */
  function take(item) {
    // The health banner of this very page sends these.
    if (
      item.path === "/_admin/v1/cluster" &&
      item.user_agent === navigator.userAgent &&
      item.user === session.user
    )
      return;
    if (item.request_id) {
      seen++;
      arrived.push(item);
    } else if (item.missed) {
      missed += item.missed;
    } else {
      fill(problem, item.error && errorBox(`No trace from ${host(item.node)}`, item.error));
    }
  }
  function draw() {
    body.prepend(...arrived.reverse().map(drawRequest));
    arrived = [];
    while (body.rows.length > ROWS_MAX) body.lastChild?.remove();
    const summary = [plural(seen, "request"), seen > ROWS_MAX && `; showing the last ${ROWS_MAX}`];
    fill(
      status,
      seen ? summary : "Waiting for requests",
      missed > 0 && `; ${missed} skipped to keep up`,
    );
  }
  function onchange() {
    arrived = [];
    seen = 0;
    missed = 0;
    fill(body);
    follow();
  }
  const timer = setInterval(draw, 400);
  signal.addEventListener("abort", () => {
    feed.abort();
    clearInterval(timer);
  });
  const filters = h(
    "div",
    { class: "actions filters", onchange },
    bucket,
    slower,
    choice("Errors only", errors),
  );
  fill(main, heading("Live trace", pause), filters, problem, list, status);
  draw();
  if (!signal.aborted) await follow();
}

/** @param {RequestView} it */
function drawRequest(it) {
  const target = it.bucket ? `${it.bucket}/${it.key}` : it.path;
  const level = it.status >= 500 ? "bad" : "warn";
  const show = () =>
    openDialog(
      it.operation,
      facts([
        ["Object", mono(target)],
        ["Status", `${it.status} ${it.error}`],
        it.why && ["Decided by", visible(it.why)],
        ["User", visible(it.user || "anonymous")],
        ["Client", `${it.client} ${visible(it.user_agent)}`],
        ["Node", host(it.node)],
        ["Bytes", `${bytes(it.received_bytes)} in, ${bytes(it.sent_bytes)} out`],
        ["Duration", duration(it.duration_micros / 1e6)],
        ["First byte", duration(it.first_byte_micros / 1e6)],
        ["Request ID", mono(it.request_id)],
      ]),
    );
  return row(COLUMNS, [
    muted(new Date(it.began_at / 1000).toTimeString().slice(0, 8)),
    textButton(it.operation, show),
    mono(target),
    badge(it.status < 400 ? "good" : level, String(it.status)),
    visible(it.user),
    muted(bytes(it.received_bytes + it.sent_bytes)),
    duration(it.duration_micros / 1e6),
  ]);
}
