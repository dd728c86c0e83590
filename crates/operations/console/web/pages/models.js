// The repositories of the model hub.

import { filteredTable } from "../access.js";
import { getJson, session } from "../api.js";
import { errorBox, sentence } from "../dialogs.js";
import { badge, button, emptyState, fill, h, heading, mono, muted, spaced } from "../dom.js";
import { bytes, date, plural } from "../format.js";
import { fetchSection } from "../hub-fetches.js";
import { createToken } from "../hub-token.js";
import { defaultRevision, findRevision, readRepository } from "../model-actions.js";
import { address, poll } from "../router.js";

/** Each row that is shown reads its repository's commits. */
const ROWS_AT_ONCE = 25;
const TAGS_SHOWN_MAX = 4;

/** @type {import("../dom.js").Column[]} */
const COLUMNS = [
  ["Repository", "grow"],
  ["Size", "end"],
  ["Updated", "wide"],
];

/** @param {Page} page */
export default async function render(page) {
  const { main, signal } = page;
  if (!session.hub_bucket) {
    const hint = ["Set ", mono("HOLDFAST_HUB_BUCKET"), " on every node to turn it on."];
    fill(main, heading("Models"), emptyState("layers", "The model hub is off", ...hint));
    return;
  }
  /** @type {{repository: string}[]} */
  const listed = await getJson("/_admin/v1/hub/repositories", { signal });
  const names = listed.map(({ repository }) => repository.replace(/^models\//, ""));
  const fetches = h("div");
  fill(
    main,
    heading("Models", button("Create token", createToken, "key", "primary")),
    names.length ? repositoryTable(names, page) : emptyNotice(),
    fetches,
  );
  const showFailure = (/** @type {unknown} */ error) => errorBox("Listing fetches failed", error);
  await poll(page, 5, async () => fill(fetches, await fetchSection().catch(showFailure)));
}

function emptyNotice() {
  const hint = ["Push one with ", mono("hf upload"), ", or run ", mono("adminctl hub import"), "."];
  return emptyState("layers", "No models that you may list", ...hint);
}

/** @param {string[]} names @param {Page} page */
function repositoryTable(names, { main, signal }) {
  /** @type {Map<string, Promise<HubRepository>>} */
  const known = new Map();
  /** @type {Promise<unknown>} */
  let queue = Promise.resolve();
  /** @param {string} name */
  function cells(name) {
    const [marks, size, updated] = [h("p"), h("span"), muted()];
    // One at a time, and only for the rows that a search has not replaced meanwhile.
    queue = queue.then(async () => {
      if (!main.contains(marks)) return;
      const reading = known.get(name) ?? readRepository(name, signal, false);
      known.set(name, reading);
      try {
        const repository = await reading;
        const shown = findRevision(repository, defaultRevision(repository) ?? "");
        const modified = repository.revisions[0]?.modified;
        fill(marks, spaced(marksOf(repository)));
        fill(size, shown && bytes(shown.bytes));
        fill(updated, modified && date(modified));
      } catch (error) {
        fill(marks, muted(sentence(error instanceof Error ? error.message : String(error))));
      }
    });
    const link = h("a", { class: "link", href: address("model", { name }) }, mono(name));
    return [[link, marks], size, updated];
  }
  return filteredTable("repository", names, (name) => name, COLUMNS, cells, ROWS_AT_ONCE);
}

/** @param {HubRepository} repository */
function marksOf({ revisions, tags }) {
  const damaged = revisions.filter((item) => item.damage).length;
  return [
    muted(plural(revisions.length, "revision")),
    revisions[0]?.private && badge("warn", "private"),
    damaged > 0 && badge("bad", `${damaged} damaged`),
    ...tags.slice(0, TAGS_SHOWN_MAX).map((tag) => badge("good", tag.name)),
    tags.length > TAGS_SHOWN_MAX && muted(`and ${tags.length - TAGS_SHOWN_MAX} more`),
  ];
}
