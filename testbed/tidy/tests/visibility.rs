//! What no other crate names is not public: whoever changes it sees all that it touches, and the compiler what is used by nobody.
//! Types are left to the compiler, for a public function may lead to one that nobody names.

use std::collections::{BTreeMap, BTreeSet};

use crate::{crates::directories, is_test_file, product, report, sources};

/// What a public item begins with, and what may stand before its kind.
const PUBLIC: &str = "pub ";
const BEFORE: &[&str] = &["const", "async", "unsafe"];

/// The words of a text that may be names.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|sign: char| !sign.is_alphanumeric() && sign != '_').filter(|word| !word.is_empty())
}

/// The name of a public function or constant that a line declares.
fn declared(line: &str) -> Option<&str> {
    let mut words = words(line.trim_start().strip_prefix(PUBLIC)?).peekable();
    let mut kind = words.next()?;
    while BEFORE.contains(&kind) && words.peek().is_some_and(|word| is_kind(word)) {
        kind = words.next()?;
    }
    words.next().filter(|_| is_kind(kind))
}

fn is_kind(word: &str) -> bool {
    ["fn", "const", "static"].contains(&word) || BEFORE.contains(&word)
}

/// Whose a file is. Tests, examples and programs see of a library what other crates see.
fn owner<'a>(name: &str, members: &'a [String]) -> Option<(&'a str, bool)> {
    let has = |member: &&String| name.strip_prefix(*member).is_some_and(|it| it.starts_with('/'));
    let member = members.iter().find(has)?;
    let own = name[member.len()..].strip_prefix("/src/");
    Some((member, own.is_some_and(|path| path != "main.rs" && !path.starts_with("bin/"))))
}

#[test]
fn what_no_other_crate_names_is_not_public() {
    let all = sources();
    let members = directories();
    // Who says a word: a member's library, or what stands outside of it.
    let mut said: BTreeMap<&str, BTreeSet<(&str, bool)>> = BTreeMap::new();
    for (name, text) in &all {
        if let Some(owner) = owner(name, &members) {
            for word in words(text) {
                said.entry(word).or_default().insert(owner);
            }
        }
    }
    let mut broken = Vec::new();
    for (name, text) in all.iter().filter(|(name, _)| !is_test_file(name)) {
        let Some(home) = owner(name, &members).filter(|(_, is_library)| *is_library) else {
            continue;
        };
        let alone = |item: &&str| said[item].iter().all(|who| *who == home);
        let own = product(text).lines().filter_map(declared).filter(alone);
        broken.extend(own.map(|item| format!("{name}: {item}")));
    }
    report("public, and named by no other crate: write pub(crate)", &broken);
}

#[test]
fn declarations_are_told_from_other_lines() {
    assert_eq!(declared("    pub const fn new(size: u64) -> Self {"), Some("new"));
    assert_eq!(declared("pub async fn run() {"), Some("run"));
    assert_eq!(declared("pub const SIZE: u64 = 1;"), Some("SIZE"));
    for other in ["pub(crate) fn own() {", "pub struct Const;", "pub use a::b;", "fn own() {"] {
        assert_eq!(declared(other), None, "{other}");
    }
}
