// The tiers to which lifecycle rules move versions, with their usage and errors.

import { command, getJson, may } from "../api.js";
import { attempt, notify, openDialog, sentence } from "../dialogs.js";
import {
  badge,
  button,
  choice,
  emptyState,
  field,
  fill,
  h,
  heading,
  input,
  mono,
  muted,
  refill,
  section,
  sideBySide,
  table,
  textButton,
} from "../dom.js";
import { bytes, date, number, plural } from "../format.js";
import { go, poll, showPage } from "../router.js";

/**
 * @typedef {{name: string, endpoints: string[], bucket: string, prefix: string, region: string,
 *   storage_class: string, access_key: string, keep_days: number}} TierSettings
 * @typedef {{began_micros: number, versions: number, bytes: number, missing: number}} TierCheck
 * @typedef {{settings: TierSettings, phase: string, pause: string | null, error: string,
 *   write_error: string, check_error: string, check: TierCheck | null,
 *   lost: {bucket: string, key: string}[]}} Tier
 */

const TIER = "/_admin/v1/tier";
const HINT = "To move a bucket's old objects to a tier, add a lifecycle rule in its settings.";

/** @type {import("../dom.js").Column[]} */
const COLUMNS = [
  ["Tier", "grow"],
  ["State"],
  ["Size", "end"],
  ["Versions", "end wide"],
  ["Last check", "wide"],
  ["Actions", "end unnamed wide"],
];

/** @param {TierSettings} settings */
const urlOf = ({ endpoints, bucket, prefix }) => `${endpoints[0]}/${bucket}/${prefix}`;

/** @param {TierSettings} [stored] Nothing to add a tier. */
function editTier(stored) {
  const name = input({ required: true, placeholder: "WARM", value: stored?.name ?? "" });
  const placeholder = "https://HOST:PORT/BUCKET/PREFIX";
  const url = input({
    type: "url",
    required: true,
    placeholder,
    value: stored ? urlOf(stored) : "",
  });
  const accessKey = input({ required: true, value: stored?.access_key ?? "" });
  const secretKey = input({ type: "password", autocomplete: "new-password", required: !stored });
  const region = input({ value: stored?.region ?? "" });
  const storageClass = input({ value: stored?.storage_class ?? "" });
  const keepDays = input({ type: "number", min: 1, required: true, value: stored?.keep_days ?? 7 });
  async function submit() {
    const body = JSON.stringify({
      name: name.value.trim(),
      // A new URL replaces all endpoints.
      url: stored && url.value === urlOf(stored) ? null : url.value.trim(),
      access_key: accessKey.value.trim(),
      secret_key: secretKey.value || null,
      region: region.value.trim(),
      storage_class: storageClass.value.trim(),
      keep_days: Number(keepDays.value),
    });
    await command(`/minio/admin/holdfast/v1/tier/${stored ? "edit" : "add"}`, { body });
    showPage();
  }
  const content = [
    !stored && field("Name", name, "In capital letters. Clients see it as the storage class."),
    field("URL", url, "A bucket without versioning, which every node can reach."),
    sideBySide(
      field("Access key", accessKey),
      field("Secret key", secretKey, stored && "Leave it empty to keep it."),
    ),
    sideBySide(field("Region", region), field("Remote storage class", storageClass)),
    field("Keep unused objects for (days)", keepDays, "Cover the age of your oldest backup."),
  ];
  const title = stored ? `Edit tier ${stored.name}` : "Add tier";
  openDialog(title, content, { label: stored ? "Save" : "Add", submit });
}

/** @param {Tier} tier */
function recall({ settings: { name }, check }) {
  async function submit() {
    await command(`${TIER}/recall`, { query: { name } });
    go("jobs");
  }
  const size = check ? ` (${bytes(check.bytes)} at the last check)` : "";
  const effect = `${size} comes back to the drives, and no more is moved until you resume the tier.`;
  const content = h("p", {}, "All data in ", mono(name), effect);
  openDialog("Recall data", content, { label: "Recall", submit });
}

/** @param {string} name */
function resume(name) {
  async function submit() {
    notify(await command(`${TIER}/resume`, { query: { name } }));
    showPage();
  }
  const warning =
    "The remote objects that this cluster does not use will be deleted. " +
    "First stop any other copy of this cluster for good.";
  openDialog("Resume tier", h("p", {}, warning), { label: "Resume", submit, isDangerous: true });
}

/** @param {string} name */
function remove(name) {
  const abandon = input({ type: "checkbox" });
  async function submit() {
    notify(await command(`${TIER}/remove`, { query: { name, abandon: String(abandon.checked) } }));
    showPage();
  }
  const content = [
    h("p", {}, mono(name), " is removed only if it has no versions and no rule names it."),
    choice("Never contact its server again, and leave unused objects there", abandon),
  ];
  openDialog("Remove tier", content, { label: "Remove", submit, isDangerous: true });
}

/** @param {Tier} tier */
function state({ phase, pause, error, write_error, check_error, check, lost }) {
  if (phase === "removed" || phase === "abandoned") return badge("idle", "Removed");
  if (error) return badge("bad", "Unreachable");
  if (lost.length || check?.missing) return badge("bad", "Objects lost");
  if (pause) return badge("warn", "Paused");
  if (write_error || check_error) return badge("warn", "Failing");
  return phase === "closed" ? badge("idle", "Closed") : badge("good", "OK");
}

/** @param {Tier} tier */
function actions(tier) {
  const { settings, phase, pause } = tier;
  const { name } = settings;
  if (phase === "abandoned") return [];
  if (phase === "removed") return [textButton("Remove", () => remove(name))];
  const check = () => attempt("Check", () => command(`${TIER}/check`, { query: { name } }));
  return [
    textButton("Check", check),
    textButton("Edit", () => editTier(settings)),
    textButton("Recall data", () => recall(tier)),
    (pause || phase === "closed") && textButton("Resume", () => resume(name)),
    textButton("Remove", () => remove(name)),
  ];
}

/** @param {Tier} tier @param {boolean} mayChange */
function tierRow(tier, mayChange) {
  const { settings, check, lost } = tier;
  const lostCount = Math.max(lost.length, check?.missing ?? 0);
  const remarks = [
    tier.error || tier.write_error || tier.check_error,
    lostCount && `${plural(lostCount, "version")} cannot be read; see adminctl tier list`,
  ];
  return [
    [
      mono(settings.name),
      h("p", {}, muted(urlOf(settings))),
      ...remarks.map((remark) => !!remark && h("p", {}, muted(sentence(remark)))),
    ],
    state(tier),
    check && bytes(check.bytes),
    check && number(check.versions),
    check ? date(check.began_micros / 1e6) : muted("Not yet"),
    mayChange && actions(tier),
  ];
}

/** @param {Page} page */
export default async function render(page) {
  const allowed = await may({ change: ["admin:SetTier"] });
  const content = h("div");
  const add = allowed.change && button("Add tier", () => editTier(), "plus", "primary");
  fill(page.main, heading("Tiers", add), content);
  await poll(page, 5, async () => {
    /** @type {Tier[]} */
    const tiers = await getJson(`${TIER}s`, { signal: page.signal });
    const rows = tiers.map((tier) => tierRow(tier, allowed.change));
    const hint = "A tier is a bucket on another S3 server, which takes old objects off the drives.";
    refill(
      content,
      rows.length
        ? section("Remote buckets", null, table(COLUMNS, rows), h("p", { class: "status" }, HINT))
        : emptyState("layers", "No tiers yet", hint),
    );
  });
}
