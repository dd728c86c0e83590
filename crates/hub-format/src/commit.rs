//! The list of a commit's files.

use std::collections::BTreeMap;

use holdfast_sigv4::sign::sha256_hex;
use serde::{Deserialize, Serialize};

use crate::{is_file_path, is_hex};

/// The most files of a revision. Its list is held in memory, and is sent in one response.
pub const COMMIT_FILES_MAX: usize = 100_000;

const VERSION: u32 = 1;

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
        for (path, file) in &list.files {
            if !(is_file_path(path) && file.has_valid_hashes() && file.etag.starts_with('"')) {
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

/// The first 40 digits of a text's SHA-256.
#[must_use]
pub fn short_hash(text: &str) -> String {
    sha256_hex(text.as_bytes())[..40].to_owned()
}
