// The site's role, and each destination of replication with its recovery point and backlog.

import { command, getJson, may } from "../api.js";
import { attempt, notify, openDialog, sentence } from "../dialogs.js";
import {
  badge,
  button,
  choice,
  emptyState,
  facts,
  field,
  fill,
  h,
  heading,
  input,
  mono,
  muted,
  refill,
  section,
  select,
  sideBySide,
  table,
  textButton,
} from "../dom.js";
import { date, duration, number } from "../format.js";
import { poll, showPage } from "../router.js";

/**
 * @typedef {{recovery_point_micros: number | null, lag_seconds: number | null}} Progress
 * @typedef {Progress & {id: string, kind: string, bucket: string, url: string, is_used: boolean,
 *   waiting: number, has_more_waiting: boolean, unknown_reason: string, resync: string,
 *   error: string, blocking_write: string,
 *   failing_keys: {bucket: string, key: string, error: string}[]}} Destination
 * @typedef {Progress & {role: string, term: number, peer: string[], problem: string,
 *   notes: string[], stopped_destinations: string[]}} Site
 */

const REPLICATION = "/_admin/v1/replication";
const ADD = "/minio/admin/holdfast/v1/replication/add";
const POINT_HINT = "Every write that was acknowledged before the recovery point has arrived.";

/** As in crates/operations/diagnosis. */
const LAG_SECONDS_MAX = 300;

/** @type {import("../dom.js").Column[]} */
const COLUMNS = [
  ["Bucket and destination", "grow"],
  ["State"],
  ["Recovery point", "wide"],
  ["Waiting", "end"],
  ["Actions", "end unnamed wide"],
];

/** @param {Page} page */
export default async function render(page) {
  const allowed = await may({ change: ["admin:SetBucketTarget"] });
  const content = h("div");
  const add = allowed.change && button("Add destination", addDestination, "plus", "primary");
  fill(page.main, heading("Replication", add), content);
  await poll(page, 5, async () => {
    const options = { signal: page.signal };
    /** @type {[Site, Destination[]]} */
    const [site, destinations] = await Promise.all([
      getJson("/_admin/v1/site", options),
      getJson(REPLICATION, options),
    ]);
    const rows = destinations.map((destination) => destinationRow(destination, allowed.change));
    const isPaired = site.role !== "none";
    const hint = ["Add one for a bucket, or pair a standby with ", mono("adminctl site add"), "."];
    refill(
      content,
      isPaired && siteSection(site),
      rows.length
        ? section(
            "Destinations",
            null,
            table(COLUMNS, rows),
            h("p", { class: "status" }, POINT_HINT),
          )
        : !isPaired && emptyState("copy", "No destinations yet", hint),
      failingKeys(destinations),
    );
  });
}

function addDestination() {
  const bucket = input({ required: true });
  const kind = select([
    ["replica", "Replica: all versions, to Holdfast or MinIO"],
    ["mirror", "Mirror: current objects, to any S3 server"],
  ]);
  const url = input({ type: "url", required: true, placeholder: "https://HOST:PORT/BUCKET" });
  const accessKey = input({ required: true });
  const secretKey = input({ type: "password", required: true, autocomplete: "new-password" });
  const prefix = input();
  const deletes = input({ type: "checkbox", checked: true });
  kind.addEventListener("change", () => {
    deletes.checked = kind.value === "replica";
  });
  async function submit() {
    const parts = /^(https?:\/\/[^/]+)\/([^/]+)\/?(.*)$/i.exec(url.value.trim());
    const [, endpoint, remote, remotePrefix] = parts ?? [];
    if (!remote) throw new Error("The URL must have the form http(s)://HOST[:PORT]/BUCKET");
    const mirror = kind.value === "mirror";
    const body = JSON.stringify({
      bucket: bucket.value.trim(),
      endpoints: [endpoint],
      remote_bucket: remote,
      remote_prefix: remotePrefix,
      access_key: accessKey.value.trim(),
      secret_key: secretKey.value,
      prefix: prefix.value || null,
      mirror,
      ...(mirror ? { deletes: deletes.checked } : { no_deletes: !deletes.checked }),
    });
    await command(ADD, { body });
    notify("The destination is saved, and existing objects are being copied.");
    showPage();
  }
  const allow = ["A Holdfast replica first needs ", mono("adminctl replicate allow"), " there."];
  const content = [
    field("Source bucket", bucket),
    field("Type", kind, allow),
    field("Destination URL", url, "Without HTTPS, even encrypted objects are sent in the clear."),
    sideBySide(field("Access key", accessKey), field("Secret key", secretKey)),
    field("Key prefix", prefix, "Leave it empty to send all keys."),
    choice("Send deletes too", deletes),
  ];
  openDialog("Add destination", content, { label: "Add", submit });
}

/** @param {Site} site */
function siteSection(site) {
  const role = sentence(site.role.replace("-", " "));
  const stopped = site.stopped_destinations.map((text) => h("p", {}, sentence(text)));
  const rows = facts([
    ["Role", badge(site.problem ? "warn" : "good", role)],
    ["Term", number(site.term)],
    ["Other site", mono(site.peer.join(", "))],
    ["Recovery point", recoveryPoint(site)],
    site.problem && ["Problem", sentence(site.problem)],
    stopped.length > 0 && ["Stopped", stopped],
    site.notes.length > 0 && ["Notes", site.notes.map((note) => h("p", {}, sentence(note)))],
  ]);
  return section("This site", null, rows);
}

/** @param {Progress} progress */
function recoveryPoint({ recovery_point_micros: micros, lag_seconds: lag }) {
  if (micros === null) return "Unknown";
  return date(micros / 1e6, true) + (lag ? ` (${duration(lag)} ago)` : "");
}

/** @param {Destination} destination */
function state({ error, failing_keys, is_used, resync, lag_seconds }) {
  if (error || failing_keys.length) return badge("bad", "Failing");
  if (!is_used) return badge("warn", "Unused");
  if (lag_seconds === null) return badge("warn", resync ? "Resyncing" : "Unknown");
  return lag_seconds > LAG_SECONDS_MAX ? badge("warn", "Behind") : badge("good", "OK");
}

/** @param {Destination} destination @param {boolean} mayChange */
function destinationRow(destination, mayChange) {
  const { id, bucket, url, kind } = destination;
  const query = { bucket, destination: id };
  const resync = () => attempt("Resync", () => command(`${REPLICATION}/resync`, { query }));
  const notes = [destination.error, destination.unknown_reason, destination.resync].filter(Boolean);
  return [
    [
      bucket ? mono(bucket) : "All buckets",
      h("p", {}, muted(`${url} (${kind})`)),
      ...notes.map((note) => h("p", {}, muted(sentence(note)))),
    ],
    state(destination),
    recoveryPoint(destination),
    number(destination.waiting) + (destination.has_more_waiting ? "+" : ""),
    mayChange &&
      kind !== "site" && [
        destination.is_used && textButton("Resync", resync),
        textButton("Remove", () => remove(destination)),
      ],
  ];
}

/** @param {Destination} destination */
function remove({ id, bucket, url }) {
  async function submit() {
    notify(await command(`${REPLICATION}/remove`, { query: { bucket, destination: id } }));
    showPage();
  }
  const effect = [
    "Waiting and future changes of ",
    mono(bucket),
    " will not be sent to ",
    mono(url),
  ];
  const warning = h("p", {}, effect, ". The objects there stay.");
  openDialog("Remove destination", warning, { label: "Remove", submit, isDangerous: true });
}

/** @param {Destination[]} destinations */
function failingKeys(destinations) {
  const rows = destinations.flatMap(({ url, failing_keys }) =>
    failing_keys.map(({ bucket, key, error }) => [
      [mono(`${bucket}/${key}`), h("p", {}, muted(sentence(error)))],
      url,
    ]),
  );
  /** @type {import("../dom.js").Column[]} */
  const columns = [
    ["Key", "grow"],
    ["Destination", "wide"],
  ];
  const blocked = destinations.filter((it) => it.blocking_write);
  const notes = blocked.map((it) => h("p", {}, sentence(it.blocking_write)));
  return rows.length > 0 && section("Failing keys", null, [table(columns, rows), notes]);
}
