// How a bucket's settings page shows and edits its website.

import { call, s3Endpoint } from "./api.js";
import { openDialog } from "./dialogs.js";
import {
  badge,
  exactValue,
  field,
  h,
  input,
  mono,
  section,
  select,
  textButton,
  warning,
} from "./dom.js";
import { showPage } from "./router.js";
import { list, refuseLeadingSlash } from "./s3.js";
import { readSetting, replaceSetting } from "./setting.js";
import { element, text } from "./xml.js";

const MODES = { "": "Off", documents: "Serve objects", redirect: "Redirect to another host" };
const PROTOCOLS = { "": "That of the request", https: "HTTPS", http: "HTTP" };

/** @param {XmlNode} stored */
const fieldsOf = (stored) => ({
  index: text(stored, "IndexDocument/Suffix"),
  error: text(stored, "ErrorDocument/Key"),
  host: text(stored, "RedirectAllRequestsTo/HostName"),
  protocol: text(stored, "RedirectAllRequestsTo/Protocol"),
});

/**
 * The status of an anonymous request for an object, which is how a website reads its pages.
 * @param {string} bucket @param {string} key @returns {Promise<number>}
 */
const visit = async (bucket, key) => (await call("anonymous-status", { bucket, key })).status;

/**
 * Why visitors do not get an object; nothing if they do. A private bucket hides which keys it has,
 * so the user's own listing decides whether the object is missing.
 * @param {string} bucket @param {string} key @returns {Promise<Leaf[] | undefined>}
 */
async function findObstacle(bucket, key) {
  const status = await visit(bucket, key);
  if (status < 300) return;
  if (status !== 403 && status !== 404) return [mono(key), ` fails with status ${status}.`];
  /** @param {Query} query */
  const keys = (query) =>
    list(bucket, query).then(
      ({ entries }) => entries.map((entry) => entry.key),
      () => undefined,
    );
  const first = await keys({ prefix: key, "max-keys": 1 });
  if (first?.includes(key))
    return [mono(key), " is not public. Allow it under Public access, above."];
  if (!first && status === 403) return [mono(key), " is missing or not public."];
  const below = ((await keys({})) ?? []).filter((other) => other.endsWith(`/${key}`));
  const [nearest] = below.sort((one, other) => one.length - other.length);
  const hint = nearest
    ? [" There is ", mono(nearest), ", so upload the contents of its folder instead."]
    : [];
  return [mono(key), " does not exist.", ...hint];
}

/**
 * A website is on the port of S3.
 * @param {string} host
 */
function siteLink(host) {
  const url = new URL(s3Endpoint());
  url.hostname = host;
  return h("a", { href: url.href, target: "_blank", rel: "noreferrer" }, url.href);
}

/** @param {string} bucket @param {Setting} setting @returns {Promise<Leaf[]>} */
async function describe(bucket, setting) {
  /** @param {Content[]} content */
  const line = (...content) => h("p", {}, ...content);
  if (!setting.body) return [line(badge("idle", "Off"), " This bucket has no website.")];
  if (!setting.websiteHost)
    return [line(badge("warn", "Not served"), " Set HOLDFAST_WEBSITE_DOMAIN on this node.")];
  const link = siteLink(setting.websiteHost);
  const { index, error, host } = fieldsOf(setting.xml);
  if (host) return [line(badge("good", "On"), " ", link, " redirects to ", mono(host), ".")];
  const [ofIndex, ofError] = await Promise.all([
    findObstacle(bucket, index),
    error ? findObstacle(bucket, error) : undefined,
  ]);
  const errors = error && [" and ", mono(error), " for errors"];
  const state = ofIndex
    ? line(badge("bad", "Failing"), " Visitors of ", link, " get an error: ", ofIndex)
    : line(badge("good", "On"), " ", link, " serves the index ", mono(index), errors, ".");
  return [state, ofError && warning("Visitors do not get the error document: ", ofError)];
}

/** @param {string} bucket @param {boolean} mayEdit */
export async function websiteSection(bucket, mayEdit) {
  const setting = await readSetting(`/${bucket}`, "website");
  const action = mayEdit && textButton("Change website", () => change(setting));
  return section("Website", action, await describe(bucket, setting));
}

/** @param {Setting} setting */
function change(setting) {
  const stored = fieldsOf(setting.xml);
  const mode = select(
    Object.entries(MODES),
    stored.host ? "redirect" : stored.index && "documents",
  );
  const index = input({ value: stored.index || "index.html", required: true });
  const error = input({ value: stored.error });
  const host = input({ value: stored.host, required: true });
  const protocol = select(Object.entries(PROTOCOLS), stored.protocol);
  const update = () => {
    for (const box of [index, error]) box.disabled = mode.value !== "documents";
    for (const box of [host, protocol]) box.disabled = mode.value !== "redirect";
  };
  mode.addEventListener("change", update);
  update();
  async function submit() {
    if (!error.disabled) refuseLeadingSlash(error.value);
    const target = [
      element("HostName", host.value),
      protocol.value && element("Protocol", protocol.value),
    ];
    const documents = [
      element("IndexDocument", [element("Suffix", exactValue(index))]),
      error.value && element("ErrorDocument", [element("Key", exactValue(error))]),
    ];
    const parts =
      mode.value === "redirect" ? [element("RedirectAllRequestsTo", target)] : documents;
    await replaceSetting(setting, mode.value ? element("WebsiteConfiguration", parts) : "");
    showPage();
  }
  const content = [
    h("p", {}, "A website shows only objects that anonymous clients may read."),
    field("Mode", mode),
    field("Index document", index),
    field("Error document", error, "Optional."),
    field("Target host", host),
    field("Protocol", protocol),
  ];
  openDialog("Website", content, { label: "Save", submit });
}
