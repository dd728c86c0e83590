//! The JSON that describes a commit's files and directories. It is produced as the client reads it,
//! because the tree of a commit with deep paths is hundreds of times as large as its list of files.

use std::{collections::BTreeSet, iter, ops::Bound, sync::Arc};

use bytes::Bytes;
use futures::stream;
use holdfast_hub_format::{CommitFile, short_hash};
use http::Response;
use http_body_util::StreamBody;
use hyper::body::Frame;
use serde_json::{Value, json};

use crate::{
    response::{HubBody, HubError, HubResult, set_header},
    revisions::RepoSnapshot,
};

const CHUNK_BYTES: usize = 64 << 10;

/// Responds with the JSON object `fields`, extended by the list of the commit's files.
/// `has_details` adds the files' sizes and hashes.
pub(crate) fn info(
    fields: &Value,
    snapshot: Arc<RepoSnapshot>,
    has_details: bool,
) -> Response<HubBody> {
    let mut start = fields.to_string();
    start.pop();
    start.push_str(r#","siblings":["#);
    let siblings = paths_below(snapshot.clone(), String::new()).map(move |path| {
        let mut sibling = json!({ "rfilename": path });
        if has_details {
            let file = &snapshot.list.files[&path];
            sibling["blobId"] = json!(file.oid);
            add_details(&mut sibling, file, "sha256");
        }
        sibling
    });
    stream_array(start, siblings, "]}")
}

/// The entries of a directory, all on one page.
pub(crate) fn list(snapshot: Arc<RepoSnapshot>, path: &str, is_recursive: bool) -> HubResult {
    let prefix = directory_prefix(path);
    if !prefix.is_empty() && !has_files_below(&snapshot, &prefix) {
        return Err(HubError::no_entry(path));
    }
    let depth = if is_recursive { usize::MAX } else { 1 };
    let mut previous = String::new();
    let entries = paths_below(snapshot.clone(), prefix.clone()).flat_map(move |path| {
        let ends = path.match_indices('/').map(|(at, _)| at).chain([path.len()]);
        let mut entries = Vec::new();
        for end in ends.filter(|end| *end > prefix.len()).take(depth) {
            // A directory is listed before its first file, unless a file has its name.
            let name = &path[..end];
            if end == path.len()
                || !(previous.starts_with(&path[..=end]) || snapshot.list.files.contains_key(name))
            {
                entries.extend(describe_path(&snapshot, name));
            }
        }
        previous = path;
        entries
    });
    Ok(stream_array("[".to_owned(), entries, "]"))
}

/// The entries of those paths that exist.
pub(crate) fn describe(snapshot: &RepoSnapshot, paths: &BTreeSet<&str>) -> String {
    let entries = paths.iter().filter_map(|path| describe_path(snapshot, path));
    format!("[{}]", entries.map(|entry| entry.to_string()).collect::<Vec<_>>().join(","))
}

fn describe_path(snapshot: &RepoSnapshot, path: &str) -> Option<Value> {
    let Some(file) = snapshot.list.files.get(path) else {
        let oid = short_hash(&format!("{} {path}", snapshot.commit));
        return has_files_below(snapshot, &format!("{path}/"))
            .then(|| json!({ "type": "directory", "path": path, "oid": oid, "size": 0 }));
    };
    let mut entry = json!({ "type": "file", "path": path, "oid": file.oid });
    add_details(&mut entry, file, "oid");
    Some(entry)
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

fn has_files_below(snapshot: &RepoSnapshot, prefix: &str) -> bool {
    path_after(snapshot, prefix).is_some_and(|path| path.starts_with(prefix))
}

fn paths_below(snapshot: Arc<RepoSnapshot>, prefix: String) -> impl Iterator<Item = String> {
    let first = path_after(&snapshot, &prefix);
    iter::successors(first, move |path| path_after(&snapshot, path))
        .take_while(move |path| path.starts_with(prefix.as_str()))
}

fn path_after(snapshot: &RepoSnapshot, path: &str) -> Option<String> {
    let mut later = snapshot.list.files.range::<str, _>((Bound::Excluded(path), Bound::Unbounded));
    later.next().map(|(path, _)| path.clone())
}

fn stream_array(
    start: String,
    entries: impl Iterator<Item = Value> + Send + 'static,
    end: &str,
) -> Response<HubBody> {
    let commas = iter::once("").chain(iter::repeat(","));
    let entries = commas.zip(entries).map(|(comma, entry)| format!("{comma}{entry}"));
    let mut texts = iter::once(start).chain(entries).chain([end.to_owned()]);
    let chunks = iter::from_fn(move || {
        let mut chunk = texts.next()?;
        while chunk.len() < CHUNK_BYTES
            && let Some(text) = texts.next()
        {
            chunk.push_str(&text);
        }
        Some(Ok(Frame::data(Bytes::from(chunk))))
    });
    let mut response = Response::new(HubBody::new(StreamBody::new(stream::iter(chunks))));
    set_header(&mut response, "content-type", "application/json");
    response
}
