//! Rules for new Rust lines: at most 100 columns, also in comments and strings, which rustfmt does
//! not wrap; and one binding for each `let`. Lines that were written before these rules stay as
//! they are until their code changes, wherever they are moved.

use std::{collections::BTreeSet, process::Command};

use crate::{files::root, report, sources};

const COLUMNS_MAX: usize = 100;

/// The last commit before these rules.
const OLD_COMMIT: &str = "61df99ce";

/// The lines of that commit, trimmed; `None` in a copy without the history.
fn old_lines() -> Option<BTreeSet<String>> {
    let mut git = Command::new("git");
    let all = git.current_dir(root()).args(["grep", "-h", "-e", ".", OLD_COMMIT, "--", "*.rs"]);
    let output = all.output().ok().filter(|output| output.status.success())?;
    let text = String::from_utf8_lossy(&output.stdout);
    Some(text.lines().map(|line| line.trim().to_owned()).collect())
}

/// Whether a line builds a tuple only to take it apart: `let (a, b) = (x, y)`.
fn binds_several(line: &str) -> bool {
    let Some(rest) = line.trim().strip_prefix("let (") else { return false };
    let value = rest.split_once(") = (").map(|(_, value)| value);
    value.is_some_and(|value| {
        let mut depth = 1;
        let mut has_comma = false;
        for (at, character) in value.char_indices() {
            match character {
                '(' | '[' | '{' => depth += 1,
                ')' | ']' | '}' => depth -= 1,
                ',' if depth == 1 => has_comma = true,
                _ => {}
            }
            if depth == 0 {
                return has_comma && &value[at..] == ");";
            }
        }
        false
    })
}

#[test]
fn new_lines_are_short_and_bind_one_variable() {
    let Some(old) = old_lines() else {
        eprintln!("NOT CHECKED: new lines, because commit {OLD_COMMIT} is not in this copy");
        return;
    };
    let mut broken = Vec::new();
    for (name, text) in &sources() {
        for (at, line) in text.lines().enumerate().filter(|(_, line)| !old.contains(line.trim())) {
            if line.chars().count() > COLUMNS_MAX {
                broken.push(format!("{name}:{}: more than {COLUMNS_MAX} columns", at + 1));
            }
            if binds_several(line) {
                broken.push(format!("{name}:{}: write one `let` for each variable", at + 1));
            }
        }
    }
    report("new lines", &broken);
}

#[test]
fn only_tuples_that_are_built_to_be_taken_apart_count() {
    assert!(binds_several("    let (a, mut b) = (f(1, 2), 3);"));
    assert!(!binds_several("let (a, b) = text.split_at(3);"));
    assert!(!binds_several("let (a, b) = (x, y).into();"));
    assert!(!binds_several("let (Some(a), Some(b)) = (x, y) else { return };"));
}
