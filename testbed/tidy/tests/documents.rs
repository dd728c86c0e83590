//! Goal: the documents describe today's product. Method: read every page and every source file as text; compare the
//! paths, links, ids and pages that they name with what is there.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use crate::{
    files::{TOP, files, root},
    report,
};

/// Ends of files that cite pages and invariants.
const SOURCES: [&str; 8] =
    [".rs", ".proto", ".py", ".toml", ".service", ".ci/run", "/build", "/build-trained"];

/// What a reader of the code cannot look up: a comment says the fact, or names a page.
const UNKNOWN_SOURCES: [&str; 4] = ["ADR 0", "DESIGN section", "STYLE rule", "PROTOCOL section"];

/// The limit for the pages directly in `docs`, counted as `wc -w` does.
const MANUAL_WORDS_MAX: usize = 42_000;

/// The limit for all pages below `docs/internals`.
const INTERNALS_WORDS_MAX: usize = 55_000;

fn pages() -> BTreeMap<String, String> {
    files(&[".md"])
}

/// Sources but this one, which names what it looks for.
fn sources() -> BTreeMap<String, String> {
    let mut sources = files(&SOURCES);
    sources.retain(|name, _| name != "testbed/tidy/tests/documents.rs");
    sources
}

/// Applies a check to each file and reports what it finds, by file.
fn check_each(
    what: &str,
    files: &BTreeMap<String, String>,
    check: impl Fn(&str, &str) -> Vec<String>,
) {
    let broken = files.iter().flat_map(|(name, text)| {
        let found = check(name, text);
        found.into_iter().map(move |found| format!("{name}: {found}"))
    });
    report(what, &broken.collect::<Vec<_>>());
}

/// The text of each `[...](target)` of a page.
fn links(page: &str) -> Vec<&str> {
    let behind = page.split("](").skip(1);
    behind.filter_map(|rest| rest.split_once(')').map(|(target, _)| target)).collect()
}

/// The anchors that a page's headings get: lower case, words joined by dashes.
fn anchors(page: &str) -> BTreeSet<String> {
    let headings = page.lines().filter(|line| line.starts_with('#'));
    let anchor = |line: &str| {
        let kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
        let text: String =
            line.trim_start_matches('#').trim().to_lowercase().chars().filter(kept).collect();
        text.replace(' ', "-")
    };
    headings.map(anchor).collect()
}

/// Links of a page that lead nowhere.
fn broken_links(name: &str, text: &str, pages: &BTreeMap<String, String>) -> Vec<String> {
    let folder = Path::new(name).parent().expect("a file is in a folder");
    let is_broken = |target: &&str| {
        let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
        let file = if path.is_empty() { PathBuf::from(name) } else { plain(&folder.join(path)) };
        let has_anchor = || {
            let page = pages.get(&file.display().to_string());
            anchor.is_empty() || page.is_some_and(|page| anchors(page).contains(anchor))
        };
        !(root().join(&file).exists() && has_anchor())
    };
    let inside = links(text).into_iter().filter(|target| !target.contains("://"));
    inside.filter(is_broken).map(str::to_owned).collect()
}

/// Pages below `docs` without a link in their index, which is the nearest other README.md above
/// them.
fn unlisted_pages(pages: &BTreeMap<String, String>) -> Vec<String> {
    let unlisted = |name: &String| {
        let page = Path::new(name);
        let (directory, index) = page
            .ancestors()
            .map(|directory| (directory, directory.join("README.md").display().to_string()))
            .find(|(_, index)| index != name && pages.contains_key(index))
            .expect("the repository has a README.md");
        let is_listed = links(&pages[&index]).iter().any(|link| directory.join(link) == page);
        (!is_listed).then(|| format!("{name}: add it to {index}"))
    };
    pages.keys().filter(|name| name.starts_with("docs/")).filter_map(unlisted).collect()
}

/// A path without `..`.
fn plain(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut plain, part| {
        if part.as_os_str() == ".." {
            plain.pop();
        } else {
            plain.push(part);
        }
        plain
    })
}

/// Paths of this repository that a text names and that are not there.
fn missing_paths(text: &str) -> Vec<String> {
    let is_part = |c: char| c.is_alphanumeric() || "._-/".contains(c);
    let words = text.split(|c| !is_part(c)).map(|word| word.trim_end_matches(['.', '/']));
    let is_ours = |word: &&str| {
        word.split_once('/').is_some_and(|(top, rest)| TOP.contains(&top) && !rest.is_empty())
    };
    let is_missing = |word: &&str| !root().join(word).exists();
    words.filter(is_ours).filter(is_missing).map(str::to_owned).collect()
}

/// Dates and issue numbers of a page: it tells how things are, not when they changed.
fn diary(page: &str) -> Vec<String> {
    let is_digit = |bytes: &[u8]| bytes.iter().all(u8::is_ascii_digit);
    let is_date = |at: &[u8]| {
        at.starts_with(b"20") && is_digit(&at[..4]) && at[4] == b'-' && is_digit(&at[5..])
    };
    // The version of the IAM policy language, which every example policy has to contain.
    let page = page.replace("2012-10-17", "");
    let dates = page.as_bytes().windows(7).filter(|at| is_date(at));
    let dates = dates.map(|at| String::from_utf8_lossy(at).into_owned());
    let words: Vec<&str> = page.split_whitespace().collect();
    let is_number = |word: &str| {
        let number = word.trim_matches(|c: char| !c.is_alphanumeric());
        !number.is_empty() && is_digit(number.as_bytes())
    };
    let issues = words.windows(2).filter(|pair| {
        let named =
            pair[0].trim_start_matches('(').eq_ignore_ascii_case("issue") && is_number(pair[1]);
        named || (pair[1].starts_with('#') && is_number(pair[1]))
    });
    dates.chain(issues.map(|pair| pair.join(" "))).collect()
}

/// Ids of invariants in a text.
fn invariants(text: &str) -> BTreeSet<String> {
    let is_part = |c: char| c.is_ascii_uppercase() || c.is_ascii_digit() || c == '-';
    let ids = text.split("INV-").skip(1).map(|rest| {
        let end = rest.find(|c: char| !is_part(c)).unwrap_or(rest.len());
        rest[..end].trim_end_matches('-')
    });
    ids.filter(|id| !id.is_empty()).map(|id| format!("INV-{id}")).collect()
}

/// Pages that a source file cites and that are not there, and citations that nobody can look up.
fn unknown_citations(text: &str) -> Vec<String> {
    let is_part = |c: char| c.is_alphanumeric() || "._-/".contains(c);
    let words = text.split(|c| !is_part(c)).map(|word| word.trim_end_matches('.'));
    // Pages at the root have names in capitals; other names may be a test's own files.
    let is_cited = |word: &&str| {
        let stem = word.strip_suffix(".md").unwrap_or_default();
        word.starts_with("docs/")
            || (!stem.is_empty() && stem.chars().all(|c| c.is_ascii_uppercase()))
    };
    let pages = words.filter(|word| word.ends_with(".md")).filter(is_cited);
    let missing = pages.filter(|page| !root().join(page).exists()).map(str::to_owned);
    let unknown = UNKNOWN_SOURCES.iter().filter(|source| text.contains(**source));
    missing.chain(unknown.map(|source| (*source).to_owned())).collect()
}

#[test]
fn links_lead_somewhere() {
    let pages = pages();
    check_each("links that lead nowhere", &pages, |name, text| broken_links(name, text, &pages));
}

#[test]
fn every_page_is_in_its_index() {
    report("pages that their index does not list", &unlisted_pages(&pages()));
}

/// Checks the words of the pages that belong to a part of the documents, such as the manual.
fn check_length(index: &str, words_max: usize, belongs: impl Fn(&Path) -> bool) {
    let mut part = pages();
    part.retain(|name, _| belongs(Path::new(name)));
    assert!(part.contains_key(index), "{index} was not found");
    let words: usize = part.values().map(|text| text.split_whitespace().count()).sum();
    assert!(
        words < words_max,
        "the pages of {index} have {words} words, and must stay under {words_max}; cut what is \
         outdated, or what another page or the code already says"
    );
}

#[test]
fn the_manual_stays_short() {
    let belongs = |page: &Path| page.parent() == Some(Path::new("docs"));
    check_length("docs/README.md", MANUAL_WORDS_MAX, belongs);
}

#[test]
fn the_internals_stay_short() {
    let belongs = |page: &Path| page.starts_with("docs/internals");
    check_length("docs/internals/README.md", INTERNALS_WORDS_MAX, belongs);
}

#[test]
fn paths_in_pages_exist() {
    check_each("paths that are not there", &pages(), |_, text| missing_paths(text));
}

#[test]
fn pages_are_no_diary() {
    check_each("dates and issue numbers", &pages(), |_, text| diary(text));
}

#[test]
fn invariants_are_listed_and_cited() {
    let listed = invariants(&pages()["INVARIANTS.md"]);
    let mut texts = sources();
    let cited: BTreeSet<String> = texts.values().flat_map(|text| invariants(text)).collect();
    let idle: Vec<String> = listed.difference(&cited).cloned().collect();
    report("invariants that no code and no test cites", &idle);
    texts.extend(pages());
    let unlisted = |text: &str| invariants(text).difference(&listed).cloned().collect();
    check_each("invariants that INVARIANTS.md does not list", &texts, |_, text| unlisted(text));
}

#[test]
fn cited_pages_exist() {
    check_each("citations of what is not there", &sources(), |_, text| unknown_citations(text));
}

/// Goal: each check sees what it is for. Method: a text with one fault of each kind, and its faultless twin.
#[test]
fn the_checks_see_faults() {
    let pages = pages();
    let broken = |text: &str| broken_links("docs/internals/reads.md", text, &pages);
    assert_eq!(broken("[a](drive.md#checksums) [b](../s3.md) [c](https://x.org/y)"), [""; 0]);
    assert_eq!(broken("[a](drives.md) [b](drive.md#sums)"), ["drives.md", "drive.md#sums"]);
    assert_eq!(
        missing_paths("see `crates/storage/drive/src/lib.rs`, crates/storage/drive."),
        [""; 0]
    );
    assert_eq!(
        missing_paths("see `crates/storage/drive/src/libs.rs`"),
        ["crates/storage/drive/src/libs.rs"]
    );
    assert_eq!(diary("from 10 to 20 MB, commit 2017-a, a # b"), [""; 0]);
    assert_eq!(diary("on 2026-12-18 (issue 5) and #7"), ["2026-12", "(issue 5)", "and #7"]);
    assert_eq!(
        invariants("(INV-LOG-1), INV-FORM-ONCE: INV-"),
        ["INV-FORM-ONCE", "INV-LOG-1"].map(str::to_owned).into()
    );
    assert_eq!(unknown_citations("README.md, docs/s3.md, folder/notes.md"), [""; 0]);
    assert_eq!(
        unknown_citations("docs/none.md, PLAN.md, ADR 0007"),
        ["docs/none.md", "PLAN.md", "ADR 0"]
    );
}
