//! Types that do not sprawl, and modules and directories without import cycles.

use std::collections::{BTreeMap, BTreeSet};

use crate::{crates::directories, imports, is_test_file, product, report, sources};

/// A type with methods in more files than these is several things under one name.
const FILES_OF_A_TYPE_MAX: usize = 3;

/// The sources of one member below its `src/`, tests left out.
fn of_member(member: &str, all: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let home = format!("{member}/src/");
    let own = all.iter().filter(|(name, _)| !is_test_file(name));
    own.filter_map(|(name, text)| {
        Some((name.strip_prefix(&home)?.to_owned(), product(text).to_owned()))
    })
    .collect()
}

/// The type that an `impl` block is for.
fn implemented_type(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("impl")?;
    let rest = match rest.strip_prefix('<') {
        Some(generics) => {
            let mut depth = 1;
            let end = generics.find(|sign| {
                depth += match sign {
                    '<' => 1,
                    '>' => -1,
                    _ => 0,
                };
                depth == 0
            });
            &generics[end? + 1..]
        }
        None => rest,
    };
    let name = rest.split_once(" for ").map_or(rest, |(_, name)| name).trim_start();
    let end = name.find(|sign: char| !sign.is_alphanumeric() && sign != '_').unwrap_or(name.len());
    (end > 0).then(|| &name[..end])
}

#[test]
fn types_do_not_sprawl() {
    let (all, mut broken) = (sources(), Vec::new());
    for member in &directories() {
        let mut homes: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (file, text) in &all {
            if file.starts_with(&format!("{member}/src/")) {
                for name in text.lines().filter_map(implemented_type) {
                    homes.entry(name.to_owned()).or_default().insert(file.clone());
                }
            }
        }
        let wide = homes.into_iter().filter(|(_, files)| files.len() > FILES_OF_A_TYPE_MAX);
        broken.extend(wide.map(|(name, files)| format!("{member}: {name}: {files:?}")));
    }
    report("types with methods in too many files", &broken);
}

#[test]
fn methods_of_traits_count_for_their_type() {
    assert_eq!(implemented_type("impl<'a, T: Into<Vec<u8>>> Page<'a, T> {"), Some("Page"));
    assert_eq!(implemented_type("impl Drive {"), Some("Drive"));
    assert_eq!(implemented_type("impl fmt::Display for Drive {"), Some("Drive"));
    assert_eq!(implemented_type("    let implied = 1;"), None);
}

#[test]
fn modules_use_each_other_one_way() {
    let (all, mut broken) = (sources(), Vec::new());
    for member in &directories() {
        let files = of_member(member, &all);
        let of_files = imports::circles(&imports::uses(&files));
        for circle in of_files.into_iter().chain(imports::cycles_between_directories(&files)) {
            let names: Vec<String> = circle.iter().map(|module| module.join("::")).collect();
            broken.push(format!("{member}: {}", names.join(", ")));
        }
    }
    report("modules that use each other in a circle", &broken);
}
