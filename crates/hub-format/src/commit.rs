//! The list of a commit's files.

use std::collections::BTreeMap;

use holdfast_sigv4::sign::sha256_hex;
use serde::{Deserialize, Serialize};

use crate::{is_file_path, is_hex};

/// The most files of a revision. Its list is held in memory, and is sent in one response.
pub const COMMIT_FILES_MAX: usize = 100_000;

const VERSION: u32 = 1;

/// A node's cache counts a fixed size for each file's hashes and ETag.
const ETAG_BYTES_MAX: usize = 80;

/// One file of a commit.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitFile {
    /// In bytes.
    pub size: u64,
    /// Git's blob hash of the content or, with `sha256`, of its Git LFS pointer.
    pub oid: String,
    /// The hash of the content of a Git LFS file.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// The S3 ETag, with its quotes, of the object that was verified to have this content.
    pub etag: String,
}

impl CommitFile {
    /// The hash of the content, which clients get as the ETag.
    #[must_use]
    pub fn content_hash(&self) -> &str {
        self.sha256.as_ref().unwrap_or(&self.oid)
    }

    /// Whether the hashes are well formed. Clients use them as file names.
    #[must_use]
    pub fn has_valid_hashes(&self) -> bool {
        is_hex(&self.oid, 40) && self.sha256.as_ref().is_none_or(|hash| is_hex(hash, 64))
    }

    /// What Git stores in place of a Git LFS file.
    #[must_use]
    pub fn lfs_pointer(&self) -> Option<String> {
        let hash = self.sha256.as_ref()?;
        let version = "https://git-lfs.github.com/spec/v1";
        Some(format!("version {version}\noid sha256:{hash}\nsize {}\n", self.size))
    }
}

/// The files of a commit. Storing this list publishes the commit.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitList {
    version: u32,
    /// By path.
    pub files: BTreeMap<String, CommitFile>,
}

impl CommitList {
    /// A list of the current version.
    #[must_use]
    pub const fn new(files: BTreeMap<String, CommitFile>) -> Self {
        Self { version: VERSION, files }
    }

    /// Reads a stored list, which any writer of the bucket may have changed.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn parse(json: &[u8]) -> Result<Self, String> {
        let list: Self = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        if list.version != VERSION {
            return Err(format!("version {} needs a newer Holdfast", list.version));
        }
        if list.files.len() > COMMIT_FILES_MAX {
            return Err(format!("it has more than {COMMIT_FILES_MAX} files"));
        }
        for (path, file) in &list.files {
            if !(is_file_path(path) && file.has_valid_hashes() && is_one_etag(&file.etag)) {
                return Err(format!("the entry {path:?} is not valid"));
            }
        }
        Ok(list)
    }

    /// A hash of the paths and their contents, in the form of a commit ID.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let lines = self.files.iter().flat_map(|(path, it)| [it.content_hash(), " ", path, "\n"]);
        short_hash(&lines.collect::<String>())
    }
}

/// `If-Match` also accepts a list or `*`, which would match more than one content.
fn is_one_etag(text: &str) -> bool {
    let is_plain = |it: &str| it.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    let unquoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    text.len() <= ETAG_BYTES_MAX && unquoted.is_some_and(is_plain)
}

/// The first 40 digits of a text's SHA-256.
#[must_use]
pub fn short_hash(text: &str) -> String {
    sha256_hex(text.as_bytes())[..40].to_owned()
}
