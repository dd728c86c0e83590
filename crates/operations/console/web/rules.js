// A bucket setting that is a list of rules. A dialog changes one rule of the list that is stored.

import { conflict, isSame } from "./conflicts.js";
import { openDialog, sentence } from "./dialogs.js";
import { h, iconButton, muted, section, table, textButton } from "./dom.js";
import { showPage } from "./router.js";
import { readAgain, readSetting, writeSetting } from "./setting.js";
import { element } from "./xml.js";

/** @param {string} path @param {RuleKind} kind @param {boolean} mayEdit */
export async function ruleSection(path, kind, mayEdit) {
  const shown = await readSetting(path, kind.subresource);
  /** @param {XmlNode} document */
  const rulesOf = (document) => document.children.filter(({ name }) => kind.rules.includes(name));
  /** @param {XmlNode | undefined} old Nothing to append. @param {XmlNode[]} replacement */
  async function save(old, ...replacement) {
    const current = await readAgain(shown);
    const { children } = current.xml;
    const at = old ? children.findIndex((rule) => isSame(rule, old)) : children.length;
    if (at < 0) throw conflict("This rule");
    const document = element(kind.root, children.toSpliced(at, 1, ...replacement));
    await writeSetting(current, rulesOf(document).length || kind.savesEmptyList ? document : "");
    showPage();
  }
  /** @param {XmlNode} [rule] */
  function edit(rule) {
    const name = rule?.name ?? kind.rules[0];
    const form = kind.form(rule ?? element(name));
    const untouched = form.read();
    function submit() {
      const edited = form.read();
      return save(rule, rule && isSame(edited, untouched) ? rule : element(name, edited));
    }
    openDialog(sentence(kind.noun), form.content, { label: "Save", submit, isWide: true });
  }
  /** @param {XmlNode} rule */
  function remove(rule) {
    const content = table(kind.columns, [kind.describe(rule)]);
    const submit = () => save(rule);
    openDialog("Remove rule", content, { label: "Remove", submit, isDangerous: true });
  }
  const rows = rulesOf(shown.xml).map((rule) => {
    const controls = [
      textButton("Edit", () => edit(rule)),
      iconButton("Remove rule", () => remove(rule), "trash"),
    ];
    return [...kind.describe(rule), mayEdit && h("div", { class: "actions" }, controls)];
  });
  return section(
    kind.title,
    mayEdit && textButton(`Add ${kind.noun}`, () => edit()),
    rows.length
      ? table([...kind.columns, ["Actions", "end unnamed"]], rows)
      : h("p", {}, muted("No rules")),
  );
}
