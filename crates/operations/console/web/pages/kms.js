// The keys for encryption at rest.

import { command, getJson, may } from "../api.js";
import { byNode, host } from "../cluster.js";
import { errorBox, notify, openDialog, sentence } from "../dialogs.js";
import {
  badge,
  button,
  emptyState,
  facts,
  field,
  fill,
  h,
  heading,
  input,
  mono,
  muted,
  section,
  table,
  textButton,
} from "../dom.js";
import { date } from "../format.js";

/**
 * @typedef {{name: string, versions: number, created_at: number, rotated_at: number,
 *   error: string}} KmsKey
 * @typedef {{node: string, root_keys: string[], warnings: string[], error: string}} KmsNode
 * @typedef {{root_key: string, default_key: string, keys: KmsKey[], nodes: KmsNode[],
 *   unused_root_keys: string[]}} KmsView
 */

const KMS = "/_admin/v1/kms";

/** @param {string} problem */
const note = (problem) => problem && h("p", {}, muted(sentence(problem)));

/** @param {Page} page */
export default async function render(page) {
  const [view, allowed] = await Promise.all([
    /** @type {Promise<KmsView>} */ (getJson(KMS, { signal: page.signal })),
    may({ create: ["admin:KMSCreateKey"], rotate: ["admin:KMSKeyRotate"] }),
  ]);

  /**
   * @param {string} title @param {"Create" | "Rotate" | "Rewrap"} label
   * @param {Content} content @param {() => Query} query
   */
  function confirm(title, label, content, query) {
    async function submit() {
      notify(sentence(await command(`${KMS}/${label.toLowerCase()}`, { query: query() })));
      render(page).catch((error) => fill(page.main, errorBox("This page failed to load", error)));
    }
    openDialog(title, content, { label, submit });
  }

  function create() {
    const name = input({ required: true });
    const hint = "With Vault, a Transit key of this name must exist.";
    confirm("Create key", "Create", field("Name", name, hint), () => ({ name: name.value }));
  }

  /** @param {KmsKey} key */
  function keyRow({ name, versions, created_at, rotated_at, error }) {
    const effect = "New objects use a new version of the key. Existing objects stay readable.";
    const rotate = () => confirm(`Rotate ${name}`, "Rotate", effect, () => ({ name }));
    return [
      [mono(name), name === view.default_key && muted(" (default)"), note(error)],
      error ? badge("bad", "Unavailable") : badge("good", "Available"),
      String(versions),
      date(created_at),
      versions > 1 ? date(rotated_at) : "Never",
      allowed.rotate && textButton("Rotate", rotate),
    ];
  }

  /** @param {KmsNode} node */
  const nodeRow = ({ node, root_keys, warnings, error }) => [
    [host(node), ...[error, ...warnings].map(note)],
    mono(root_keys[0] ?? ""),
    error || warnings.length ? badge("warn", "Needs attention") : badge("good", "OK"),
  ];

  const keys = table(
    [
      ["Name", "grow"],
      ["State"],
      ["Versions", "wide"],
      ["Created", "wide"],
      ["Last rotated", "wide"],
      ["Actions", "end unnamed"],
    ],
    view.keys.map(keyRow),
  );
  const effect = "The key ring is wrapped with the preferred root key. No object is rewritten.";
  const rewrap = () => confirm("Rewrap the key ring", "Rewrap", effect, () => ({}));
  const hasProblems = view.nodes.some(({ warnings, error }) => error || warnings.length);
  const unused = hasProblems ? "" : view.unused_root_keys.join(", ");
  fill(
    page.main,
    heading("Encryption keys", allowed.create && button("Create key", create, "plus", "primary")),
    view.keys.length
      ? section("Key ring", null, keys)
      : emptyState("lock", "No keys yet", `The key ${view.default_key} is created on first use.`),
    section(
      "Root key",
      allowed.rotate && view.root_key && textButton("Rewrap key ring", rewrap),
      facts([
        view.root_key && ["In use", mono(view.root_key)],
        unused && ["Not needed by the key ring", mono(unused)],
      ]),
      table(
        [["Node", "grow"], ["Preferred root key", "unbroken wide"], ["State"]],
        view.nodes.toSorted(byNode).map(nodeRow),
      ),
    ),
  );
}
