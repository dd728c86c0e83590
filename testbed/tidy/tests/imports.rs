//! Which module of a crate uses which, read from the text of its files.

use std::collections::{BTreeMap, BTreeSet};

/// A module by its path from the crate's root, which is the empty one.
pub type Module = Vec<String>;

/// The module that a file below `src/` is.
pub fn module_of(file: &str) -> Module {
    let path = file.strip_suffix(".rs").expect("a source file");
    let mut path: Module = path.split('/').map(str::to_owned).collect();
    if path.last().is_some_and(|last| ["lib", "main", "mod"].contains(&last.as_str())) {
        path.pop();
    }
    path
}

/// The leaves of a `use`: `a::{b, c::d}` has `a::b` and `a::c::d`.
pub fn leaves(tree: &str) -> Vec<Module> {
    let mut found = Vec::new();
    expand(tree, &[], &mut found);
    found
}

fn expand(tree: &str, before: &[String], found: &mut Vec<Module>) {
    let (mut depth, mut start) = (0, 0);
    let mut pieces = Vec::new();
    for (at, sign) in tree.char_indices() {
        match sign {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                pieces.push(&tree[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    pieces.push(&tree[start..]);
    for piece in pieces.iter().map(|piece| piece.trim()).filter(|piece| !piece.is_empty()) {
        let (head, rest) = piece.split_once('{').map_or((piece, None), |(h, r)| (h, Some(r)));
        let names = head.split("::").map(|name| name.trim().split(' ').next().unwrap_or_default());
        let names = names.filter(|name| !name.is_empty()).map(str::to_owned);
        let path: Module = before.iter().cloned().chain(names).collect();
        match rest {
            Some(rest) => expand(&rest[..rest.rfind('}').unwrap_or(rest.len())], &path, found),
            None => found.push(path),
        }
    }
}

/// All paths that a file names: those of its `use`s, and those written out.
fn paths(text: &str) -> Vec<Module> {
    let code: String = text
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"))
        .flat_map(|line| [line, "\n"])
        .collect();
    let mut found = Vec::new();
    for (at, _) in code.match_indices("use ") {
        let begins = code[..at].rsplit('\n').next().unwrap_or_default().trim();
        if begins.is_empty() || begins.starts_with("pub") {
            found.extend(leaves(code[at + 4..].split(';').next().unwrap_or_default()));
        }
    }
    for root in ["crate::", "super::", "self::"] {
        for (at, _) in code.match_indices(root) {
            let is_path = |sign: char| sign.is_alphanumeric() || sign == '_' || sign == ':';
            let before = code[..at].chars().next_back();
            if before.is_none_or(|sign| !is_path(sign)) {
                let end = code[at..].find(|sign| !is_path(sign)).unwrap_or(code.len() - at);
                let path = code[at..at + end].trim_end_matches(':');
                found.push(path.split("::").map(str::to_owned).collect());
            }
        }
    }
    found
}

/// `path`, as `here` writes it, from the crate's root; `None` when it leads out of the crate.
fn absolute(path: &[String], here: &Module, modules: &BTreeSet<Module>) -> Option<Module> {
    let ups = path.iter().take_while(|name| *name == "super").count();
    if ups > 0 {
        let left = here.len().checked_sub(ups)?;
        return Some([&here[..left], &path[ups..]].concat());
    }
    match path.first()?.as_str() {
        "crate" => Some(path[1..].to_vec()),
        "self" => Some([here, &path[1..]].concat()),
        _ => {
            let child = [here, &path[..1]].concat();
            modules.contains(&child).then(|| [here, path].concat())
        }
    }
}

/// Who uses whom among the files of one crate, by their paths below `src/`. Parents and children may use each other: they are one
/// thing in several files.
pub fn uses(files: &BTreeMap<String, String>) -> BTreeMap<Module, BTreeSet<Module>> {
    uses_where(files, |here, there| !there.starts_with(here) && !here.starts_with(there))
}

fn uses_where(
    files: &BTreeMap<String, String>,
    counts: fn(&Module, &Module) -> bool,
) -> BTreeMap<Module, BTreeSet<Module>> {
    let modules: BTreeSet<Module> = files.keys().map(|file| module_of(file)).collect();
    let mut uses = BTreeMap::new();
    for (file, text) in files {
        let here = module_of(file);
        let mut used = BTreeSet::new();
        for path in paths(text) {
            let Some(mut there) = absolute(&path, &here, &modules) else { continue };
            while !there.is_empty() && !modules.contains(&there) {
                there.pop();
            }
            if counts(&here, &there) {
                used.insert(there);
            }
        }
        uses.insert(here, used);
    }
    uses
}

/// Cycles that leave a top-level directory and come back. Here uses between a directory's own
/// `mod.rs` and its files count, too, because such a cycle often passes through it.
pub fn cycles_between_directories(files: &BTreeMap<String, String>) -> Vec<BTreeSet<Module>> {
    let mut cycles = circles(&uses_where(files, |here, there| here != there && !there.is_empty()));
    cycles.retain(|cycle| cycle.first().map(|it| &it[0]) != cycle.last().map(|it| &it[0]));
    cycles
}

/// Modules that can be reached from themselves, each circle once.
pub fn circles(uses: &BTreeMap<Module, BTreeSet<Module>>) -> Vec<BTreeSet<Module>> {
    let reached = |from: &Module| {
        let (mut seen, mut left) = (BTreeSet::new(), vec![from.clone()]);
        while let Some(at) = left.pop() {
            let next = uses.get(&at).into_iter().flatten();
            left.extend(next.filter(|next| seen.insert((*next).clone())).cloned());
        }
        seen
    };
    let reach: BTreeMap<&Module, BTreeSet<Module>> =
        uses.keys().map(|module| (module, reached(module))).collect();
    let mut circles: Vec<BTreeSet<Module>> = Vec::new();
    for (module, there) in &reach {
        let is_known = circles.iter().any(|circle| circle.contains(*module));
        if there.contains(*module) && !is_known {
            let back = |other: &&Module| reach.get(other).is_some_and(|all| all.contains(*module));
            circles.push(there.iter().filter(back).cloned().collect());
        }
    }
    circles
}

#[test]
fn a_circle_is_seen() {
    let file = |name: &str, text: &str| (name.to_owned(), text.to_owned());
    let mut files = BTreeMap::from([
        file("lib.rs", "mod a;\nmod b;\nmod c;\n"),
        file("a/mod.rs", "mod x;\nuse crate::{b::{self, Thing}, c};\n"),
        file("a/x.rs", "use super::Y;\n"),
        file("b.rs", "fn f() { crate::c::g() }\n"),
        file("c.rs", "// use crate::a;\nuse std::fmt;\n"),
    ]);
    assert_eq!(circles(&uses(&files)), []);
    files.extend([file("c.rs", "use super::a::x;\n"), file("a/x.rs", "use crate::b::Thing;\n")]);
    let circle = ["a/x.rs", "b.rs", "c.rs"].map(module_of);
    assert_eq!(circles(&uses(&files)), [BTreeSet::from(circle)]);
}

#[test]
fn a_cycle_between_directories_is_seen() {
    let files = [
        ("a/mod.rs", "mod x;\npub use x::Other;\n"),
        ("a/x.rs", "use crate::b::Thing;\n"),
        ("b.rs", "use crate::a::Other;\n"),
    ];
    let files = files.map(|(name, text)| (name.to_owned(), text.to_owned())).into();
    assert_eq!(circles(&uses(&files)), []);
    let cycle = ["a/mod.rs", "a/x.rs", "b.rs"].map(module_of);
    assert_eq!(cycles_between_directories(&files), [BTreeSet::from(cycle)]);
}
