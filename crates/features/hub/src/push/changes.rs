//! Parses a commit, which is a list of changes to its branch, and applies it to a list of files.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use holdfast_hub_format::{COMMIT_FILES_MAX, CommitFile, is_git_path, is_hex, is_inner_path};
use holdfast_hub_source::blob_hash;
use serde::Deserialize;

use super::limits::{BATCH_FILES_MAX, FILE_BYTES_MAX, MESSAGE_BYTES_MAX, PATHS_BYTES_MAX};
use crate::{
    response::{HubError, HubResult},
    route::is_commit_prefix,
};

pub(crate) type CommitFiles = BTreeMap<String, CommitFile>;

#[derive(Default)]
pub(crate) struct CommitChanges {
    /// The start of the commit ID that the branch must have.
    pub(super) parent: Option<String>,
    /// The title, and after an empty line the description.
    pub(super) message: Option<String>,
    /// The deletions, which apply before the additions. A directory's path ends with `/`.
    pub(super) deleted: Vec<String>,
    /// Files that were sent inside the commit.
    pub(super) inline: BTreeMap<String, (CommitFile, Bytes)>,
    /// The SHA-256 of the files that were sent before, and their size. A copy has no size.
    pub(super) large: BTreeMap<String, (String, Option<u64>)>,
}

#[derive(Deserialize)]
struct CommitLine {
    key: String,
    value: LineFields,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct LineFields {
    parent_commit: Option<String>,
    summary: Option<String>,
    description: Option<String>,
    path: String,
    content: Option<String>,
    encoding: Option<String>,
    algo: Option<String>,
    oid: String,
    size: Option<u64>,
}

impl LineFields {
    /// A message that is too long is cut off, because that is no reason to refuse a model.
    fn message(&self) -> Option<String> {
        let [title, text] = [&self.summary, &self.description].map(Option::as_deref);
        let message = format!("{}\n\n{}", title.unwrap_or_default(), text.unwrap_or_default());
        let message = message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)].trim();
        (!message.is_empty()).then(|| message.to_owned())
    }
}

impl CommitChanges {
    /// Parses lines of JSON.
    pub(crate) fn parse(body: &[u8]) -> HubResult<Self> {
        let mut changes = Self::default();
        for (index, line) in serde_json::Deserializer::from_slice(body).into_iter().enumerate() {
            if index > COMMIT_FILES_MAX {
                let message = format!("a commit has at most {COMMIT_FILES_MAX} changes");
                return Err(HubError::too_large(message));
            }
            let invalid = |why| HubError::bad_request(format!("the commit is not valid: {why}"));
            changes.add(line.map_err(invalid)?)?;
        }
        Ok(changes)
    }

    fn add(&mut self, CommitLine { key, value }: CommitLine) -> HubResult<()> {
        let LineFields { path, .. } = &value;
        let invalid = |why: &str| HubError::bad_request(format!("{key} {path:?} {why}"));
        match &*key {
            "header" => {
                self.message = value.message();
                self.parent = value.parent_commit.as_deref().map(str::to_ascii_lowercase);
                if !self.parent.as_deref().is_none_or(is_commit_prefix) {
                    return Err(HubError::bad_request("parentCommit is not a commit ID"));
                }
                return Ok(());
            }
            "deletedFolder" => {
                self.deleted.push(format!("{}/", path.trim_end_matches('/')));
                return check_inner_path(path.trim_end_matches('/'));
            }
            "deletedFile" => {
                self.deleted.push(path.clone());
                return check_inner_path(path);
            }
            "file" => {
                let text = value.content.as_ref().ok_or_else(|| invalid("has no content"))?;
                let content = match value.encoding.as_deref() {
                    None | Some("utf-8") => Some(text.clone().into_bytes()),
                    Some("base64") => BASE64_STANDARD.decode(text).ok(),
                    Some(_) => None,
                };
                let content = content.ok_or_else(|| invalid("is not in Base64"))?;
                let size = content.len() as u64;
                let oid = blob_hash(&content);
                let file = CommitFile { size, oid, ..CommitFile::default() };
                self.large.remove(path);
                self.inline.insert(path.clone(), (file, content.into()));
            }
            "lfsFile" => {
                if !is_hex(&value.oid, 64) || value.algo.as_ref().is_some_and(|it| it != "sha256") {
                    return Err(invalid("is not named by its SHA-256"));
                }
                check_size(path, value.size.unwrap_or(0))?;
                self.inline.remove(path);
                self.large.insert(path.clone(), (value.oid.clone(), value.size));
            }
            _ => return Err(invalid("is a change that this hub does not know")),
        }
        check_path(path)
    }

    /// Changes `files`. `large` describes the files of [`Self::large`]. A file whose content stays
    /// the same keeps its location.
    pub(crate) fn apply(&self, files: &mut CommitFiles, large: CommitFiles) -> HubResult<()> {
        let mut added = large;
        added.extend(self.inline.iter().map(|(path, (file, _))| (path.clone(), file.clone())));
        for (path, file) in &mut added {
            if let Some(old) = files.get(path).filter(|old| old.has_same_content(file)) {
                file.clone_from(old);
            }
        }
        for path in &self.deleted {
            files.remove(path);
            while path.ends_with('/')
                && let Some(inner) = first_below(files, path).cloned()
            {
                files.remove(&inner);
            }
        }
        files.extend(added);
        if let Some(path) = files.keys().find(|it| first_below(files, &format!("{it}/")).is_some())
        {
            return Err(HubError::bad_request(format!("{path} would be a file and a directory")));
        }
        let paths_bytes: usize = files.keys().map(String::len).sum();
        if files.len() > COMMIT_FILES_MAX || paths_bytes > PATHS_BYTES_MAX {
            return Err(HubError::too_large(format!(
                "a revision has at most {COMMIT_FILES_MAX} files and 16 MiB of paths"
            )));
        }
        Ok(())
    }
}

fn first_below<'a>(files: &'a CommitFiles, prefix: &str) -> Option<&'a String> {
    files.range(prefix.to_owned()..).next().map(|it| it.0).filter(|it| it.starts_with(prefix))
}

/// Checks the path of a file that is added.
pub(super) fn check_path(path: &str) -> HubResult<()> {
    if is_git_path(path) {
        return Err(HubError::bad_request(format!(
            "{path:?} could overwrite the .git directory of a checkout; leave it out"
        )));
    }
    check_inner_path(path)
}

fn check_inner_path(path: &str) -> HubResult<()> {
    is_inner_path(path).then_some(()).ok_or_else(|| {
        HubError::bad_request(format!(
            "{path:?} is not a relative path of up to 720 bytes, without '..', backslashes and \
             control characters"
        ))
    })
}

pub(super) fn check_size(name: &str, size: u64) -> HubResult<()> {
    let too_large = || HubError::too_large(format!("{name} is larger than 500 GB; split it"));
    (size <= FILE_BYTES_MAX).then_some(()).ok_or_else(too_large)
}

pub(super) fn check_count(files: usize) -> HubResult<()> {
    let too_many = || HubError::too_large(format!("a request has at most {BATCH_FILES_MAX} files"));
    (files <= BATCH_FILES_MAX).then_some(()).ok_or_else(too_many)
}
