//! Goal: users' pages stand without docs/internals. Method: look for that directory's name in them.

use crate::{files::files, report};

const INDEX: &str = "docs/README.md";

/// Pages at the root that are written for users. The others there are for developers.
const ROOT_PAGES: [&str; 3] = ["README.md", "CHANGELOG.md", "GLOSSARY.md"];

/// The lines of a users' page that name the internals. The manual's index may link to theirs.
fn references(name: &str, text: &str) -> Vec<String> {
    let is_in_manual = name.strip_prefix("docs/").is_some_and(|rest| !rest.contains('/'));
    if !is_in_manual && !ROOT_PAGES.contains(&name) {
        return Vec::new();
    }
    let text =
        if name == INDEX { text.replace("(internals/README.md)", "") } else { text.to_owned() };
    let lines = text.lines().zip(1..).filter(|(line, _)| line.contains("internals/"));
    lines.map(|(_, number)| format!("{name}:{number}")).collect()
}

#[test]
fn pages_for_users_do_not_link_to_the_internals() {
    let pages = files(&[".md"]);
    let found: Vec<String> = pages.iter().flat_map(|(name, text)| references(name, text)).collect();
    report("links to the internals; say on the page what a user needs", &found);
}

#[test]
fn only_the_index_may_link_to_the_index_of_the_internals() {
    let text = "[a](internals/README.md)\n[b](internals/hub.md#tags)\n";
    assert_eq!(references(INDEX, text), ["docs/README.md:2"]);
    assert_eq!(references("docs/hub.md", text), ["docs/hub.md:1", "docs/hub.md:2"]);
    assert_eq!(references("CHANGELOG.md", "[a](docs/internals/hub.md)"), ["CHANGELOG.md:1"]);
    assert_eq!(references("ARCHITECTURE.md", text), [""; 0]);
}
