// The list of buckets, and first steps while there are none.

import { IAM } from "../access.js";
import { getJson, hasCode, may, request, requestXml, s3Endpoint, session } from "../api.js";
import { copyable, errorBox, openDialog } from "../dialogs.js";
import {
  badge,
  button,
  choice,
  emptyState,
  field,
  fill,
  h,
  heading,
  icon,
  input,
  muted,
  section,
  table,
} from "../dom.js";
import { bytes, date, number, plural } from "../format.js";
import { address, go } from "../router.js";
import { putVersioning } from "../s3.js";
import { all, element, text } from "../xml.js";

const ROWS_MAX = 1000;

/** @typedef {{name: string, created: string | number, is_public?: boolean}} Bucket */

/**
 * The buckets that the user may see, and those in which they may use some prefix.
 * @param {AbortSignal} [signal]
 */
async function listBuckets(signal) {
  const [xml, usable] = await Promise.all([
    requestXml("GET", "/", { signal }).catch((error) => {
      if (hasCode(error, /^AccessDenied$/)) return element("");
      throw error;
    }),
    getJson(`${IAM}own-buckets`, { signal }),
  ]);
  const listed = all(xml, "Buckets/Bucket").map((it) => ({
    name: text(it, "Name"),
    created: text(it, "CreationDate"),
  }));
  /** @type {Map<string, Bucket>} */
  const byName = new Map([...listed, ...usable].map((bucket) => [bucket.name, bucket]));
  return [...byName.values()].sort((one, other) => (one.name < other.name ? -1 : 1));
}

/** @param {Page} page */
export default async function render({ main, signal }) {
  const [buckets, allowed] = await Promise.all([
    listBuckets(signal),
    may({
      create: ["s3:CreateBucket", "*"],
      versioning: ["s3:PutBucketVersioning", "*"],
      lock: ["s3:PutBucketObjectLockConfiguration", "*"],
      usage: ["admin:DataUsageInfo"],
    }),
  ]);
  const top = heading(
    "Buckets",
    allowed.create && button("Create bucket", () => create(allowed), "plus", "primary"),
  );
  if (!buckets.length) {
    const hint = allowed.create
      ? "Create one here, or from any S3 client."
      : "Ask an administrator for access to one.";
    const title = allowed.create ? "No buckets yet" : "No buckets that you may use";
    fill(main, top, emptyState("bucket", title, hint), allowed.create && firstSteps());
    return;
  }
  /** @type {Record<string, {size: number, objectsCount: number}>} */
  let usage = {};
  const filter = input({
    type: "search",
    placeholder: "Filter buckets",
    "aria-label": "Filter buckets",
    oninput: draw,
  });
  const rows = h("div");
  /** @type {Map<string, HTMLElement[]>} */
  const usageCells = new Map();
  function drawUsage() {
    for (const [name, [count, size]] of usageCells) {
      if (!Object.hasOwn(usage, name)) continue;
      fill(count, number(usage[name].objectsCount));
      fill(size, bytes(usage[name].size));
    }
  }
  function draw() {
    const matches = buckets.filter(({ name }) => name.includes(filter.value.toLowerCase()));
    usageCells.clear();
    const cells = matches.slice(0, ROWS_MAX).map(({ name, created, is_public }) => {
      const figures = allowed.usage ? [muted(), muted()] : [];
      usageCells.set(name, figures);
      const link = h(
        "a",
        { class: "entry", href: address("objects", { bucket: name }) },
        icon("bucket"),
        name,
      );
      const marked = is_public && h("div", { class: "joined" }, link, badge("warn", "Public"));
      return [marked || link, ...figures, muted(date(created))];
    });
    /** @type {import("../dom.js").Column[]} */
    const figures = allowed.usage
      ? [
          ["Objects", "end"],
          ["Size", "end"],
        ]
      : [];
    const more = matches.length > ROWS_MAX && `; the first ${number(ROWS_MAX)} are shown`;
    const footer = h("p", { class: "status" }, plural(matches.length, "bucket"), more);
    fill(rows, table([["Name", "grow"], ...figures, ["Created", "end wide"]], cells), footer);
    drawUsage();
  }
  draw();
  fill(main, top, h("div", { class: "toolbar" }, filter), rows);
  if (!allowed.usage) return;
  // Offline drives can delay the usage, and the list is useful without it.
  getJson("/minio/admin/v3/datausageinfo", { signal }).then(
    (info) => {
      usage = info.bucketsUsageInfo ?? {};
      drawUsage();
    },
    () => {},
  );
}

/** @param {{versioning: boolean, lock: boolean}} allowed */
function create(allowed) {
  const name = input({ required: true, pattern: "[a-z0-9][a-z0-9.\\-]{1,61}[a-z0-9]" });
  const versioning = input({ type: "checkbox" });
  const lock = input({ type: "checkbox" });
  lock.addEventListener("change", () => {
    versioning.checked ||= lock.checked;
    versioning.disabled = lock.checked;
  });
  async function submit() {
    // S3 lets an owner create a bucket again, and the options would then change that bucket.
    if ((await listBuckets()).some((bucket) => bucket.name === name.value))
      throw new Error("A bucket with this name already exists");
    const headers = lock.checked ? { "x-amz-bucket-object-lock-enabled": "true" } : undefined;
    await request("PUT", `/${name.value}`, { headers });
    // The bucket exists now, so a failure must not offer to create it again.
    if (versioning.checked && !lock.checked)
      await putVersioning(name.value, "Enabled").catch((error) =>
        openDialog("The bucket has no versioning", errorBox("Enabling versioning failed", error)),
      );
    go("objects", { bucket: name.value });
  }
  const options = allowed.versioning && [
    choice("Versioning: keep overwritten and deleted objects", versioning),
    allowed.lock && choice("Object lock: allow retention and legal holds", lock),
  ];
  const hint = "3 to 63 lowercase letters, digits, dots and hyphens.";
  const content = [field("Name", name, hint), h("div", {}, options)];
  openDialog("Create bucket", content, { label: "Create", submit });
}

function firstSteps() {
  const endpoint = s3Endpoint();
  const lines = [
    ["AWS CLI", `aws --endpoint-url ${endpoint} s3 mb s3://first`],
    ["MinIO client", `mc alias set holdfast ${endpoint}`],
    [
      "Python",
      `s3 = boto3.client("s3", endpoint_url="${endpoint}", region_name="${session.region}")`,
    ],
  ];
  const steps = lines.map(([label, line]) =>
    h("div", { class: "field" }, h("span", {}, label), copyable(`${label} command`, line)),
  );
  return h(
    "div",
    { class: "narrow" },
    section("Connect a client", null, h("div", { class: "stack" }, steps)),
  );
}
