//! Names are the field's, and no word is for two things: a search for the name of a type finds that type.

use std::collections::BTreeMap;

use crate::{is_test_file, product, report, sources};

/// Folders that say the same for different processors, of which a build has one.
const PROCESSORS: &[&str] = &["/aarch64/", "/x86/"];

/// A module's `Result` is the standard one with its error filled in.
const IDIOMS: &[&str] = &["Result"];

/// The name of the type that a line declares at the top of its file.
fn declared(line: &str) -> Option<&str> {
    let item = match line.strip_prefix("pub") {
        Some(rest) if rest.starts_with('(') => rest.split_once(") ")?.1,
        Some(rest) => rest.strip_prefix(' ')?,
        None => line,
    };
    let (kind, rest) = item.split_once(' ')?;
    let name = rest.split(|sign: char| !sign.is_alphanumeric()).next()?;
    ["struct", "enum", "trait", "type"].contains(&kind).then_some(name)
}

#[test]
fn declarations_are_told_from_other_lines() {
    assert_eq!(declared("pub(in crate::a) struct Page<'a> {"), Some("Page"));
    assert_eq!(declared("pub trait Clock: Send {"), Some("Clock"));
    assert_eq!(declared("type Words = [u64; 4];"), Some("Words"));
    assert_eq!(declared("    type Output = ();"), None);
    assert_eq!(declared("pub fn parse(text: &str) {"), None);
}

#[test]
fn no_two_types_of_the_product_share_a_name() {
    let all = sources();
    let mut homes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (file, text) in &all {
        if is_test_file(file) || file.contains("/testing.rs") || file.starts_with("testbed/") {
            continue;
        }
        let home = PROCESSORS.iter().fold(file.clone(), |home, one| home.replace(one, "/*/"));
        for name in product(text).lines().filter_map(declared) {
            let files = homes.entry(name).or_default();
            if !IDIOMS.contains(&name) && !files.contains(&home) {
                files.push(home.clone());
            }
        }
    }
    let shared = homes.into_iter().filter(|(_, files)| files.len() > 1);
    let broken: Vec<_> = shared.map(|(name, files)| format!("{name}: {files:?}")).collect();
    report("types that share a name; say in each what it is of", &broken);
}

/// Words that only this project would use in a name, and what the field says.
const PRIVATE_WORDS: &[(&str, &str)] = &[
    ("told", "reported, or what it is"),
    ("patience", "timeout"),
    ("chore", "pending item"),
    ("shelf", "buffer"),
    ("culprits", "owners"),
    ("wish", "request, desired state"),
];

/// The private words in the names of a line. Comments and strings are prose.
fn private_words(line: &str) -> Vec<&'static (&'static str, &'static str)> {
    let code = line.split("//").next().unwrap_or_default();
    let mut spaced = String::new();
    let mut before = ' ';
    for sign in code.split('"').step_by(2).flat_map(|part| part.chars().chain([' '])) {
        if before.is_lowercase() && sign.is_uppercase() {
            spaced.push(' ');
        }
        spaced.push(if sign.is_alphabetic() { sign.to_ascii_lowercase() } else { ' ' });
        before = sign;
    }
    let is_there = |word: &str| spaced.split(' ').any(|one| one == word);
    PRIVATE_WORDS.iter().filter(|(word, _)| is_there(word)).collect()
}

#[test]
fn private_words_are_found_in_names_alone() {
    for name in ["OPEN_PATIENCE", "let is_told = 1;", "struct NextChore;"] {
        assert_eq!(private_words(name).len(), 1, "{name}");
    }
    assert!(private_words("say(\"it was told\", AdoptOldBallot) // with patience").is_empty());
}

#[test]
fn names_of_the_product_are_the_fields() {
    let mut broken = Vec::new();
    for (file, text) in sources().iter().filter(|(file, _)| !is_test_file(file)) {
        for (at, line) in product(text).lines().enumerate() {
            let tell =
                |(word, better): &(&str, &str)| format!("{file}:{}: {word}: say {better}", at + 1);
            broken.extend(private_words(line).into_iter().map(tell));
        }
    }
    report("names with private words", &broken);
}
