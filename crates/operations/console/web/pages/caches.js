// The disks of caches and gateways, and their progress with the requests to warm them.

import { getJson, may } from "../api.js";
import { requireUnchanged } from "../conflicts.js";
import { sentence } from "../dialogs.js";
import {
  badge,
  button,
  emptyState,
  fill,
  h,
  heading,
  mono,
  muted,
  refill,
  section,
  table,
  textButton,
} from "../dom.js";
import { bytes, duration, plural } from "../format.js";
import { poll } from "../router.js";
import { CACHE, warm, withdraw } from "../warming.js";

/**
 * Defined in crates/operations/diagnosis.
 * @typedef {{state: "warming" | "ready" | "failed", total_bytes: number, cached_bytes: number,
 *   small_objects: number, error: string, notes?: string[]}} WarmProgress
 * @typedef {{address: string, received_bytes: number, store_bytes: number, sent_bytes: number,
 *   notes?: string[]}} Sharing
 * @typedef {{name: string, silent_seconds: number | null, has_cache: boolean, fault: string,
 *   capacity_bytes: number, used_bytes: number, pinned_bytes: number, hit_bytes: number,
 *   miss_bytes: number, requests: Record<string, WarmProgress>, peers?: Sharing}} Gateway
 * @typedef {{target: string, pinned: boolean}} WarmRequest
 */

/** @type {import("../dom.js").Column[]} */
const COLUMNS = [
  ["Machine", "grow"],
  ["State"],
  ["Size", "end wide"],
  ["Used", "end"],
  ["Pinned", "end wide"],
  ["Hit rate", "end wide"],
];

/** @type {import("../dom.js").Column[]} */
const SHARING_COLUMNS = [
  ["Machine", "grow"],
  ["Peer address", "wide"],
  ["From peers", "end"],
  ["From the store", "end"],
  ["To peers", "end wide"],
];

/** @param {Page} page */
export default async function render(page) {
  const allowed = await may({ warm: ["admin:StartBatchJob"], forget: ["admin:CancelBatchJob"] });
  const content = h("div");
  const add = allowed.warm && button("Warm", () => warm(), "plus", "primary");
  fill(page.main, heading("Caches", add), content);
  await poll(page, 3, async () => {
    /** @type {{gateways: Gateway[], requests: WarmRequest[]}} */
    const { gateways, requests } = await getJson(CACHE, { signal: page.signal });
    const hint = "Start one on each GPU node, and warm it with the models that it serves.";
    const sharing = gateways.flatMap(({ name, peers }) => (peers ? [sharingRow(name, peers)] : []));
    refill(
      content,
      gateways.length
        ? section("Machines", null, table(COLUMNS, gateways.map(gatewayRow)))
        : emptyState("drive", "No caches or gateways", hint),
      sharing.length > 0 && section("Sharing", null, table(SHARING_COLUMNS, sharing)),
      requests.map((request) => requestSection(request, gateways, allowed)),
    );
  });
}

/** @param {string} name @param {string[]} notes */
const named = (name, ...notes) => [
  mono(name),
  notes.map((note) => note && h("p", {}, muted(sentence(note)))),
];

/** @param {Gateway} gateway */
function gatewayState({ silent_seconds, has_cache, fault }) {
  if (silent_seconds !== null) return badge("bad", `Unreachable for ${duration(silent_seconds)}`);
  if (!has_cache) return badge("warn", "No disk cache");
  return fault ? badge("bad", "Faulty") : badge("good", "OK");
}

/** @param {Gateway} gateway */
function gatewayRow(gateway) {
  const read = gateway.hit_bytes + gateway.miss_bytes;
  return [
    named(gateway.name, gateway.fault),
    gatewayState(gateway),
    ...[gateway.capacity_bytes, gateway.used_bytes, gateway.pinned_bytes].map((it) => bytes(it)),
    read > 0 && `${Math.floor((100 * gateway.hit_bytes) / read)}%`,
  ];
}

/** @param {string} name @param {Sharing} peers */
function sharingRow(name, { address, received_bytes, store_bytes, sent_bytes, notes = [] }) {
  const amounts = [received_bytes, store_bytes, sent_bytes].map((it) => bytes(it));
  return [named(name, ...notes), mono(address), ...amounts];
}

/**
 * @param {WarmRequest} request @param {Gateway[]} gateways
 * @param {{warm: boolean, forget: boolean}} allowed
 */
function requestSection({ target, pinned }, gateways, allowed) {
  const chosen = gateways.filter(({ requests }) => target in requests);
  const rows = chosen.map(({ name, requests }) => {
    const { state, cached_bytes, total_bytes, small_objects, error, notes } = requests[target];
    const small = small_objects ? `not cached: ${plural(small_objects, "small object")}` : "";
    const states = {
      warming: badge("warn", "Warming"),
      ready: badge("good", "Ready"),
      failed: badge("bad", "Failed"),
    };
    const cached = `${bytes(cached_bytes)} of ${bytes(total_bytes)}`;
    return [named(name, error || notes?.[0] || small), states[state], cached];
  });
  async function check() {
    /** @type {{requests: WarmRequest[]}} */
    const { requests } = await getJson(CACHE);
    requireUnchanged("This request", pinned, requests.find((it) => it.target === target)?.pinned);
  }
  const [, data = target, machines] = target.match(/^(.*) on (\S+)$/s) ?? [];
  const pin = () => warm({ target: data, machines, pin: true, check });
  return section(
    pinned ? `${target} (pinned)` : target,
    [
      allowed.warm && !pinned && textButton("Pin", pin),
      allowed.forget && textButton("Withdraw", () => withdraw(target, check)),
    ],
    rows.length > 0 && table([["Machine", "grow"], ["State"], ["Cached", "end"]], rows),
  );
}
