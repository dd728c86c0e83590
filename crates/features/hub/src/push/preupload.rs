//! Tells a client which files to send ahead of its commit, and which the branch has already.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use holdfast_hub_format::{CommitFile, HubStore as _};
use holdfast_macros::dyn_async;
use http::Method;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::json;

use super::{
    body::read_json,
    changes::{check_count, check_path, check_size},
    gitignore::{GITIGNORE_BYTES_MAX, IgnoreRules},
    limits::INLINE_BYTES_MAX,
    new_files::NewFiles,
    request::{BranchHead, PushResult, RepoPush},
};
use crate::{info::CARD, response::json_response};

/// The limit for a file that has a reason to be inside the commit.
const KEPT_INLINE_BYTES_MAX: u64 = 10 << 20;

#[derive(Deserialize)]
struct PlannedFiles {
    files: Vec<PlannedFile>,
    #[serde(rename = "gitIgnore")]
    gitignore: Option<String>,
}

#[derive(Deserialize)]
struct PlannedFile {
    path: String,
    size: u64,
    /// The first bytes, in Base64.
    #[serde(default)]
    sample: String,
}

#[dyn_async]
pub(super) async fn describe(push: &RepoPush, branch: &str, body: &mut Incoming) -> PushResult {
    let planned: PlannedFiles = read_json(body).await?;
    check_count(planned.files.len())?;
    let head = push.head(branch).await?;
    let rules = match planned.gitignore {
        Some(text) => IgnoreRules::parse(&text)?,
        None => IgnoreRules::parse(&stored_gitignore(push, &head).await?)?,
    };
    let mut new_files = NewFiles::default();
    let mut files = Vec::new();
    for file in planned.files {
        check_path(&file.path)?;
        check_size(&file.path, file.size)?;
        let present = head.list.files.get(&file.path).filter(|it| it.is_stored());
        let is_ignored = present.is_none() && rules.excludes(&file.path);
        files.push(json!({
            "path": file.path,
            "uploadMode": if is_inline(&file, present) { "regular" } else { "lfs" },
            "shouldIgnore": is_ignored,
            "oid": present.map(CommitFile::content_hash),
        }));
        if !is_ignored {
            new_files.add(file.path, file.size, &file.sample);
        }
        // Many rules and deep paths take a while.
        tokio::task::yield_now().await;
    }
    new_files.check_space(push, &head).await?;
    Ok(json_response(json!({ "files": files }).to_string()))
}

async fn stored_gitignore(push: &RepoPush, head: &BranchHead) -> PushResult<String> {
    let path = ".gitignore";
    let file = head.list.files.get(path).filter(|file| file.size > 0 && file.is_stored());
    let Some((commit, file)) = head.commit.as_ref().zip(file) else { return Ok(String::new()) };
    let key = push.repository.file_key(commit, path, file);
    let range = [("range", &*format!("bytes=0-{GITIGNORE_BYTES_MAX}"))];
    let (_, text) = push.client.request(Method::GET, &key, &range, bytes::Bytes::new()).await?;
    Ok(String::from_utf8_lossy(&text).into_owned())
}

fn is_inline(file: &PlannedFile, present: Option<&CommitFile>) -> bool {
    // `datasets` deletes these files before its commit, however small they are.
    if file.path.ends_with(".parquet") {
        return false;
    }
    // The mode decides the kind of hash, so an unchanged file is recognized only in its old mode.
    if let Some(present) = present.filter(|present| present.size == file.size) {
        return present.sha256.is_none() && file.size <= KEPT_INLINE_BYTES_MAX;
    }
    let is_text = BASE64_STANDARD.decode(&file.sample).is_ok_and(|sample| !sample.contains(&0));
    is_text && file.size <= if file.path == CARD { KEPT_INLINE_BYTES_MAX } else { INLINE_BYTES_MAX }
}
