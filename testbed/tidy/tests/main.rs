//! Goal: the house stays as ARCHITECTURE.md draws it. Method: read every source file of the workspace
//! as text and check caps, crate edges, banned calls and leftovers.
//!
//! The checks work on text, not on syntax trees: a file that is formatted by rustfmt has its functions
//! opened and closed at the same indentation, which is all that the caps need.

mod audience;
mod crates;
mod documents;
mod files;
mod imports;
mod layers;
mod levels;
mod names;
mod new_lines;
mod shape;
mod visibility;
mod wording;

use std::collections::BTreeMap;

use files::files;

/// Without the unit tests at the end of a file.
const FILE_LINES_MAX: usize = 800;
const FUNCTION_LINES_MAX: usize = 70;

/// Code that starts threads only outside a simulation.
const REAL_THREADS: &[&str] = &[
    "crates/base/blocking/",
    "crates/storage/drive/src/host/supervisor/start.rs",
    "crates/storage/drive/src/index/sled",
    "crates/operations/preflight/",
    "daemon/",
    "testbed/",
    "admin-cli/",
];

/// Calls that belong to one home each: everything else gets them through a seam.
const QUORUM_FROM_LAYOUT: &str = "a quorum comes from the set's layout or view";

const ADMIN_ROUTE: &str = "name a route of holdfast-admin-api";

/// (needle, why, path prefixes that may use it)
const BANNED: &[(&str, &str, &[&str])] = &[
    (
        "Instant::now",
        "time comes through types::seam::Clock",
        &[
            "daemon/",
            "testbed/",
            "admin-cli/",
            "crates/storage/drive/src/device/real",
            "crates/operations/node/",
            "crates/shared/providers/src/vault/",
        ],
    ),
    (
        "SystemTime::now",
        "time comes through types::seam::Clock",
        &["daemon/", "testbed/", "admin-cli/", "crates/shared/providers/src/vault/"],
    ),
    ("spawn_blocking", "use holdfast_blocking::spawn", &["crates/base/blocking/", "testbed/"]),
    ("thread::spawn", "use holdfast_blocking::Thread", REAL_THREADS),
    ("thread::Builder", "use holdfast_blocking::Thread", REAL_THREADS),
    ("thread::scope", "use holdfast_blocking::Thread", REAL_THREADS),
    ("with_default_parity(", QUORUM_FROM_LAYOUT, &["crates/base/types/", "testbed/"]),
    (
        "Quorum::new(",
        QUORUM_FROM_LAYOUT,
        &[
            "crates/base/types/",
            "crates/storage/placement/",
            "crates/storage/drive/",
            "crates/storage/salvage/",
            "testbed/",
        ],
    ),
    (
        "replace_document(",
        "a cluster document is written through its DocumentFormat",
        &[
            "crates/storage/engine-api/",
            "crates/storage/engine/src/object/store.rs",
            "crates/features/replication/src/site/receiving.rs",
            "crates/operations/admin/src/provision/ledger.rs",
            "crates/shared/services/src/directory_writes.rs",
            "crates/shared/services/src/log_slots.rs",
            "crates/shared/services/src/minio_origin.rs",
            "crates/shared/services/src/users.rs",
            "testbed/",
        ],
    ),
    ("thread_rng", "randomness comes through types::seam::Random", &[]),
    ("panic = \"abort\"", "a drive's panic must not take the node down", &[]),
    ("SyncArbiter", "it dies on a panic and its queue is unbounded", &[]),
    (
        "std::fs",
        "files are reached through the device seam",
        &[
            "daemon/",
            "testbed/",
            "admin-cli/",
            "crates/base/tls/",
            "crates/operations/node/",
            "crates/features/csi/",
            "crates/features/minio-drives/",
            "crates/storage/salvage/",
            "crates/storage/disk-cache/src/directory.rs",
            "crates/operations/preflight/src/machine",
            "crates/storage/drive/src/device/real",
            "crates/storage/drive/src/index/sled",
        ],
    ),
    (
        "_admin/v1",
        ADMIN_ROUTE,
        &["crates/operations/admin", "crates/operations/console/", "testbed/"],
    ),
    (
        "admin/holdfast/v1",
        ADMIN_ROUTE,
        &[
            "crates/operations/admin",
            "crates/operations/console/",
            "crates/features/cache/src/peers.rs",
            "crates/features/replication/src/site/link.rs",
            "testbed/",
        ],
    ),
    ("todo!(", "nothing is left for later where a user would stand", &[]),
    ("unimplemented!(", "nothing is left for later where a user would stand", &[]),
    ("TODO", "nothing is left for later where a user would stand", &[]),
    ("FIXME", "nothing is left for later where a user would stand", &[]),
    ("dbg!(", "left over from debugging", &[]),
];

/// All Rust sources of the workspace by path relative to it.
fn sources() -> BTreeMap<String, String> {
    files(&[".rs"])
}

/// The part of a file above its unit tests.
fn product(text: &str) -> &str {
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or(text)
}

fn is_test_file(name: &str) -> bool {
    ["/tests/", "/examples/", "/testing/", "tests/", "tests.rs"].iter().any(|t| name.contains(t))
}

fn report(what: &str, broken: &[String]) {
    assert!(broken.is_empty(), "{what}:\n  {}", broken.join("\n  "));
}

/// It once ended at `mod tests;`, too, which stands among the first lines: no rule saw the rest of such a file.
#[test]
fn the_product_ends_where_tests_are_written_out() {
    let named = "mod a;\n#[cfg(test)]\nmod tests;\n\nstruct Seen;\n";
    assert_eq!(product(named), named);
    assert_eq!(product("struct Seen;\n#[cfg(test)]\nmod tests {\n}\n"), "struct Seen;\n");
}

#[test]
fn files_are_at_most_800_lines() {
    let long = |(name, text): (&String, &String)| {
        let lines = product(text).lines().count();
        (lines > FILE_LINES_MAX).then(|| format!("{name}: {lines} lines"))
    };
    report("files too long", &sources().iter().filter_map(long).collect::<Vec<_>>());
}

#[test]
fn functions_are_at_most_70_lines() {
    let mut broken = Vec::new();
    for (name, text) in &sources() {
        broken.extend(long_functions(text).into_iter().map(|f| format!("{name}: {f}")));
    }
    report("functions too long", &broken);
}

/// Functions longer than the cap, as `name (lines)`.
fn long_functions(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().collect();
    let mut long = Vec::new();
    for (start, line) in lines.iter().enumerate() {
        let code = line.trim_start();
        let before = ["pub ", "pub(crate) ", "pub(super) ", "const ", "async ", "unsafe "];
        let bare = before.iter().fold(code, |code, word| code.strip_prefix(word).unwrap_or(code));
        let head = bare.strip_prefix("fn ");
        let Some(rest) = head else { continue };
        let indent = &line[..line.len() - code.len()];
        let close = format!("{indent}}}");
        let one_line = code.ends_with('}') || code.ends_with(';');
        let end = lines[start..].iter().position(|l| *l == close);
        let len = if one_line { 1 } else { end.unwrap_or(0) + 1 };
        if len > FUNCTION_LINES_MAX {
            let name = rest.split(['(', '<']).next().unwrap_or(rest);
            long.push(format!("{name} ({len} lines)"));
        }
    }
    long
}

#[test]
fn the_function_cap_sees_a_long_function() {
    let body = "    let x = 1;\n".repeat(FUNCTION_LINES_MAX);
    let text = format!(
        "impl A {{\n    pub(super) async fn long() {{\n{body}    }}\n}}\nfn short() {{}}\n"
    );
    assert_eq!(long_functions(&text), ["long (72 lines)"]);
}

#[test]
fn only_the_gateway_knows_s3s() {
    let uses = |(name, text): (&String, &String)| {
        let outside = !name.starts_with("s3-gateway/") && !name.starts_with("testbed/tidy/");
        (outside && text.contains("s3s::")).then(|| name.clone())
    };
    report("s3s outside the gateway", &sources().iter().filter_map(uses).collect::<Vec<_>>());
}

#[test]
fn banned_calls_stay_in_their_homes() {
    let mut broken = Vec::new();
    for (name, text) in &sources() {
        if is_test_file(name) {
            continue;
        }
        for (needle, why, homes) in BANNED {
            let at_home = homes.iter().any(|home| name.starts_with(home));
            let code = product(text).lines().filter(|l| !l.trim_start().starts_with("//"));
            if !at_home && code.into_iter().any(|line| line.contains(needle)) {
                broken.push(format!("{name}: {needle}: {why}"));
            }
        }
    }
    report("banned calls", &broken);
}

#[test]
fn every_crate_says_what_it_owns() {
    let mut broken = Vec::new();
    for (name, text) in &sources() {
        if name.ends_with("src/lib.rs") && !text.starts_with("//! ") {
            broken.push(name.clone());
        }
    }
    report("crates without a head", &broken);
}

/// A test that does not run proves nothing. `.ci/run --long` runs those that are ignored as long.
#[test]
fn every_test_runs() {
    let is_ignored = |line: &str| line.starts_with("#[ignore") && line != r#"#[ignore = "long"]"#;
    let is_left_out = |text: &str| text.lines().map(str::trim_start).any(is_ignored);
    let left_out = sources().into_iter().filter(|(_, text)| is_left_out(text));
    report("tests that are left out", &left_out.map(|(name, _)| name).collect::<Vec<_>>());
}
