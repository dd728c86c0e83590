//! The repository's files as text.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

/// Folders at the root that pages and comments name files in.
pub const TOP: [&str; 9] =
    [".ci", "admin-cli", "crates", "daemon", "docs", "packaging", "proto", "s3-gateway", "testbed"];

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this is testbed/tidy").into()
}

/// All files whose names end so, as text, by their path relative to the root.
pub fn files(ends: &[&str]) -> BTreeMap<String, String> {
    let root = root();
    let mut found = BTreeMap::new();
    let mut folders = vec![root.clone()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).unwrap_or_else(|e| panic!("read {folder:?}: {e}")) {
            let path = entry.expect("directory entries are readable").path();
            let name = path.strip_prefix(&root).expect("below the root").display().to_string();
            if path.is_dir() {
                let is_ours =
                    TOP.iter().any(|top| name == *top || name.starts_with(&format!("{top}/")));
                if is_ours && !name.ends_with("/target") && name != "proto/generated" {
                    folders.push(path);
                }
            } else if ends.iter().any(|end| name.ends_with(end)) {
                found.insert(name, fs::read_to_string(&path).expect("sources and pages are UTF-8"));
            }
        }
    }
    assert!(found.len() > 10, "the walk found only {} files", found.len());
    found
}
