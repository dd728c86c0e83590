//! The JSON that describes a commit's files and directories. Entries become text one by one,
//! because a `Value` of a large commit would take ten times the memory.

use std::collections::BTreeSet;

use holdfast_hub_format::{CommitFile, Repository, short_hash};
use serde_json::{Value, json};

use crate::{
    response::{HubError, HubResult},
    revisions::RepoSnapshot,
};

/// The repository at this commit. `has_details` adds the files' sizes and hashes.
pub(crate) fn info(repository: &Repository, snapshot: &RepoSnapshot, has_details: bool) -> String {
    let siblings = array(snapshot.list.files.iter().map(|(path, file)| {
        let mut sibling = json!({ "rfilename": path });
        if has_details {
            sibling["blobId"] = json!(file.oid);
            add_details(&mut sibling, file, "sha256");
        }
        sibling
    }));
    // Neither a repository's name nor a commit has characters to escape.
    let names = format!(r#""id":"{repository}","sha":"{}""#, snapshot.commit);
    format!(r#"{{{names},"gated":false,"disabled":false,"tags":[],"siblings":{siblings}}}"#)
}

/// The entries of a directory, all on one page.
pub(crate) fn list(snapshot: &RepoSnapshot, path: &str, is_recursive: bool) -> HubResult<String> {
    let prefix = directory_prefix(path);
    let mut paths = BTreeSet::new();
    for file in files_below(snapshot, &prefix) {
        let ends = file.match_indices('/').map(|(at, _)| at).chain([file.len()]);
        let levels = ends.filter(|end| *end > prefix.len()).map(|end| &file[..end]);
        paths.extend(levels.take(if is_recursive { usize::MAX } else { 1 }));
    }
    if paths.is_empty() { Err(HubError::no_entry(path)) } else { Ok(describe(snapshot, &paths)) }
}

/// The entries of those paths that exist.
pub(crate) fn describe(snapshot: &RepoSnapshot, paths: &BTreeSet<&str>) -> String {
    array(paths.iter().filter_map(|path| {
        let Some(file) = snapshot.list.files.get(*path) else {
            files_below(snapshot, &format!("{path}/")).next()?;
            let oid = short_hash(&format!("{} {path}", snapshot.commit));
            return Some(json!({ "type": "directory", "path": path, "oid": oid, "size": 0 }));
        };
        let mut entry = json!({ "type": "file", "path": path, "oid": file.oid });
        add_details(&mut entry, file, "oid");
        Some(entry)
    }))
}

fn add_details(entry: &mut Value, file: &CommitFile, hash_field: &str) {
    entry["size"] = file.size.into();
    if let Some(pointer) = file.lfs_pointer() {
        entry["lfs"] =
            json!({ hash_field: file.sha256, "size": file.size, "pointerSize": pointer.len() });
    }
}

fn directory_prefix(path: &str) -> String {
    match path.trim_matches('/') {
        "" => String::new(),
        path => format!("{path}/"),
    }
}

fn files_below<'a>(snapshot: &'a RepoSnapshot, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let paths = snapshot.list.files.range(prefix.to_owned()..).map(|(path, _)| path.as_str());
    paths.take_while(move |path| path.starts_with(prefix))
}

fn array(entries: impl Iterator<Item = Value>) -> String {
    format!("[{}]", entries.map(|entry| entry.to_string()).collect::<Vec<_>>().join(","))
}
