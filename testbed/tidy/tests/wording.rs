//! Pages, help, messages and the product's comments use the field's words. Only words that are
//! never the right choice are listed; good writing takes more than avoiding them.

use crate::{files::files, is_test_file, product, report, sources};

/// Each word, and what to write instead.
const BANNED_WORDS: &[(&str, &str)] = &[
    ("anew", "again, recreate"),
    ("he", "they, the user"),
    ("him", "them"),
    ("his", "their"),
    ("mend", "fix, repair"),
    ("mended", "fixed, repaired"),
    ("rotten", "corrupt"),
    ("stranger", "anonymous client"),
    ("strangers", "anonymous clients"),
    ("whoever", "a user who, anyone who"),
];

/// More words for comments. Text for users may need them, as in "bit rot".
const BANNED_IN_COMMENTS: &[(&str, &str)] = &[
    ("folder", "directory, prefix"),
    ("folders", "directories, prefixes"),
    ("rot", "corruption"),
    ("whom", "the user that, the node that"),
];

/// Files of the repository's first commit, whose comments are left as they are.
const OLDEST_FILES: &[&str] = &[
    "admin-cli/src/lib.rs",
    "crates/base/types/src/drive.rs",
    "crates/base/types/src/error.rs",
    "crates/storage/drive-api/src/node.rs",
    "crates/storage/drive/src/lib.rs",
    "crates/storage/engine-api/src/error.rs",
    "crates/storage/erasure/src/lib.rs",
    "daemon/src/lib.rs",
    "daemon/src/main.rs",
];

/// The banned words of a text. Names do not count: those in backticks or braces, and those that
/// are joined to others as in `rotten_bytes` or `mend-link`.
fn banned_words(text: &str) -> Vec<String> {
    listed_words(text, BANNED_WORDS)
}

fn listed_words(text: &str, list: &[(&str, &str)]) -> Vec<String> {
    let prose = text.split('`').step_by(2);
    let is_part = |character: char| character.is_alphanumeric() || "_-/{}=".contains(character);
    let words = prose.flat_map(|prose| prose.split(move |character| !is_part(character)));
    let find = |word: &str| list.iter().find(|(bad, _)| word.eq_ignore_ascii_case(bad));
    words.filter_map(find).map(|(word, better)| format!("{word}: write {better}")).collect()
}

/// The string literals of Rust code that have several words, including panic messages.
fn messages(code: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Some(character) = code[at..].chars().next() {
        let rest = &code[at..];
        let length = match character {
            '/' if rest.starts_with("//") => rest.find('\n').unwrap_or(rest.len()),
            '\'' if rest[1..].starts_with('\\') => rest[3..].find('\'').map_or(1, |end| end + 4),
            '\'' if rest.as_bytes().get(2) == Some(&b'\'') => 3,
            'r' if rest.starts_with("r#\"") => rest.find("\"#").map_or(1, |end| end.max(2) + 2),
            '"' => {
                let length = literal_length(rest);
                if rest[..length].contains(' ') {
                    found.push(&rest[..length]);
                }
                length
            }
            _ => character.len_utf8(),
        };
        at += length;
    }
    found
}

/// The length of the string literal that `text` begins with, both quotes included.
fn literal_length(text: &str) -> usize {
    let mut is_escaped = false;
    for (at, character) in text.char_indices().skip(1) {
        if character == '"' && !is_escaped {
            return at + 1;
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    text.len()
}

/// The doc comments that clap prints as help: those of the items that derive one of its traits.
fn help(code: &str) -> Vec<&str> {
    let derives = ["Parser", "Args", "Subcommand", "ValueEnum"];
    let is_of_clap = |item: &&str| {
        let mut lines = item.lines().filter(|line| line.starts_with("#[derive("));
        lines.any(|line| derives.iter().any(|name| line.contains(name)))
    };
    let items = code.split("\n}\n").filter(is_of_clap);
    let lines = items.flat_map(|item| item.lines().skip_while(|l| !l.starts_with("#[derive(")));
    lines.filter_map(|line| line.trim().strip_prefix("///")).collect()
}

/// The banned words in the comments of Rust code.
fn banned_words_in_comments(code: &str) -> Vec<String> {
    let list = [BANNED_WORDS, BANNED_IN_COMMENTS].concat();
    let comments = code.lines().filter_map(|line| line.trim_start().strip_prefix("//"));
    comments
        .flat_map(|comment| listed_words(comment.trim_start_matches(['/', '!']), &list))
        .collect()
}

#[test]
fn comments_use_the_usual_words() {
    let mut broken = Vec::new();
    for (name, text) in &sources() {
        if !is_test_file(name) && !name.starts_with("testbed/") && !OLDEST_FILES.contains(&&**name)
        {
            broken.extend(
                banned_words_in_comments(text).iter().map(|word| format!("{name}: {word}")),
            );
        }
    }
    report("words that the field does not use", &broken);
    let code = "/// Whoever finds rot (INV-ROT-1) in `folder`\nlet folder = 1;\n";
    assert_eq!(banned_words_in_comments(code).len(), 2);
}

#[test]
fn pages_use_the_usual_words() {
    let mut broken = Vec::new();
    for (name, text) in files(&[".md", "values.yaml", "alerts.yaml", "holdfast.default"]) {
        broken.extend(banned_words(&text).iter().map(|word| format!("{name}: {word}")));
    }
    report("words that the field does not use", &broken);
}

#[test]
fn help_and_messages_use_the_usual_words() {
    let mut broken = Vec::new();
    for (name, text) in sources().iter().filter(|(name, _)| !is_test_file(name)) {
        let code = product(text);
        // The testbed's own messages are for developers.
        let messages = if name.starts_with("testbed/") { Vec::new() } else { messages(code) };
        for text in help(code).into_iter().chain(messages) {
            broken.extend(banned_words(text).iter().map(|word| format!("{name}: {word}: {text}")));
        }
    }
    report("words that the field does not use", &broken);
}

#[test]
fn messages_and_help_are_checked_but_names_are_not() {
    assert_eq!(banned_words("Whoever asks, the `rotten` {rotten} rotten_bytes").len(), 1);
    let code = "// \"a b\"\nf('\"', \"c \\\" d\", \"name\"); x.expect(g(\"e f\")); h(\"i j\")";
    assert_eq!(messages(code), ["\"c \\\" d\"", "\"e f\"", "\"i j\""]);
    let code = "#[derive(clap::Args)]\nstruct A {\n    /// Shown.\n}\n/// Hidden.\nfn f() {\n}\n";
    assert_eq!(help(code), [" Shown."]);
}
