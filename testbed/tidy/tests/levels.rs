//! A build knows two cluster levels: the floor, which the last release has, and at most one more.

use crate::{is_test_file, product, report, sources};

const LEVELS: &str = "crates/base/types/src/level.rs";

/// The constants of `ClusterLevel` that are given as a number, with that number.
fn numbered(text: &str) -> Vec<(&str, u8)> {
    let constant = |line| {
        let (name, value) = str::trim(line).strip_prefix("pub const ")?.split_once(": Self = ")?;
        Some((name, value.strip_prefix("Self(")?.strip_suffix(");")?.parse().ok()?))
    };
    text.lines().filter_map(constant).collect()
}

/// The constants that name neither the floor nor the level after it.
fn other_levels(text: &str) -> Vec<String> {
    let levels = numbered(text);
    let (_, floor) = levels.iter().find(|(name, _)| *name == "FLOOR").expect("there is a floor");
    let others = levels.iter().filter(|(name, level)| *name != "FLOOR" && *level != floor + 1);
    others.map(|(name, level)| format!("{name} is level {level}")).collect()
}

#[test]
fn only_the_floor_and_the_next_level_have_constants() {
    report("delete these levels with their checks", &other_levels(&sources()[LEVELS]));
}

#[test]
fn a_level_that_the_floor_has_reached_is_found() {
    let with =
        |floor| format!("pub const FLOOR: Self = Self({floor});\npub const A: Self = Self(8);");
    assert_eq!(other_levels(&with(7)), [""; 0]);
    for floor in [6, 8, 9] {
        assert_eq!(other_levels(&with(floor)), ["A is level 8"]);
    }
}

#[test]
fn no_code_names_a_level_by_its_number() {
    let is_number = |rest: &str| rest.starts_with(|sign: char| sign.is_ascii_digit());
    let mut broken = Vec::new();
    for (name, text) in sources().iter().filter(|(name, _)| !is_test_file(name)) {
        if product(text).split("ClusterLevel(").skip(1).any(is_number) {
            broken.push(name.clone());
        }
    }
    report("use a constant of ClusterLevel", &broken);
}
