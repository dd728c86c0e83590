// The tags of an object or a bucket.

import { openDialog, pairEditor } from "./dialogs.js";
import { facts, h, muted, section, textButton, visible } from "./dom.js";
import { showPage } from "./router.js";
import { readSetting, replaceSetting } from "./setting.js";
import { all, element, text } from "./xml.js";

/** @param {Pair[]} pairs */
export const pairList = (pairs) =>
  pairs.length
    ? facts(pairs.map(([name, value]) => [visible(name), visible(value)]))
    : h("p", {}, muted("None"));

/**
 * @param {string} path @param {boolean} mayEdit @param {string} [versionId]
 * @param {() => Promise<void>} [checkObject] Throws if the object was replaced.
 */
export async function tagSection(path, mayEdit, versionId, checkObject) {
  const setting = await readSetting(path, "tagging", versionId);
  const stored = all(setting.xml, "TagSet/Tag");
  /** @type {Pair[]} */
  const tags = stored.map((tag) => [text(tag, "Key"), text(tag, "Value")]);
  function edit() {
    const editor = pairEditor(tags, "tag");
    async function submit() {
      const changed = editor
        .read()
        .map(([key, value]) => element("Tag", [element("Key", key), element("Value", value)]));
      await checkObject?.();
      await replaceSetting(setting, element("Tagging", [element("TagSet", changed)]));
      showPage();
    }
    openDialog("Edit tags", editor.content, { label: "Save", submit });
  }
  return section("Tags", mayEdit && textButton("Edit tags", edit), pairList(tags));
}
