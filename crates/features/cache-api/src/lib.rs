//! How a client asks `holdfastd cache` for a model as a directory of plain files.
//!
//! The client posts a [`DirectoryRequest`] as JSON to [`DIRECTORY_PATH`], without a signature. The
//! response has status 200 and one [`DirectoryEvent`] on each line, at least one in each second.
//! If it ends before `Ready` or `Failed`, the client posts again, and joins the same fill.

use serde::{Deserialize, Serialize};

/// The path of the request.
pub const DIRECTORY_PATH: &str = "/_cache/directory";

/// The most files in a directory.
pub const DIRECTORY_FILES_MAX: usize = 20_000;

/// The directory of the cache's *holds*, below [`ReadyDirectory::root`]. A hold is a file with any
/// name and the text `ID BOOT_ID`. It keeps a directory from eviction until the machine restarts.
pub const HOLDS_DIRECTORY: &str = "holds";

/// The file that has the `BOOT_ID` of a hold.
pub const BOOT_ID_PATH: &str = "/proc/sys/kernel/random/boot_id";

/// The files that a client wants. It has credentials, so it does not implement `Debug`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DirectoryRequest {
    /// The model's name, for messages.
    pub model: String,
    /// Gives the directory the form of a Hugging Face cache.
    pub hub: Option<HubSnapshot>,
    /// The `Authorization` header for all files, if their targets are not presigned.
    pub authorization: Option<String>,
    /// The only user beside root and the cache's own who can enter the directory by its path.
    /// Without it, everyone who knows the path can. A bind mount is readable by all its users.
    pub reader_uid: Option<u32>,
    /// The files, in any order.
    pub files: Vec<RequestedFile>,
}

/// A commit of a repository in the hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HubSnapshot {
    /// The repository's name in a Hugging Face cache, such as `models--ORG--NAME`.
    pub folder: String,
    /// The commit's ID.
    pub commit: String,
    /// The revisions that lead to the commit, such as `main`.
    pub refs: Vec<String>,
}

/// One file of a [`DirectoryRequest`].
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RequestedFile {
    /// Its path in the directory.
    pub path: String,
    /// The escaped path and query of its GET. The cache sends that to its upstream, with the `Host`
    /// of the client's request. A signature must cover no other header.
    pub target: String,
    /// Its size in the client's listing.
    pub size: u64,
    /// Its ETag in the client's listing, with or without quotes.
    pub etag: Option<String>,
}

/// One line of the response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum DirectoryEvent {
    /// The cache is at work.
    Progress {
        /// The bytes that are on the disk.
        done_bytes: u64,
        /// The bytes of all files.
        total_bytes: u64,
    },
    /// The last line after a success.
    Ready(ReadyDirectory),
    /// The last line after a failure.
    Failed(DirectoryFailure),
}

/// A directory that the caller may read. The paths are absolute, as the cache sees them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyDirectory {
    /// The directory that has the files.
    pub path: String,
    /// The value for `HF_HUB_CACHE`, if the request has [`DirectoryRequest::hub`].
    pub hub_cache: Option<String>,
    /// The start of both paths, which is `holdfast-models` in `HOLDFAST_CACHE_DIR`.
    pub root: String,
    /// The directory's name in a hold. It is as secret as the path.
    pub id: String,
    /// Whether the request has waited for a fill. If so, a prefix may have gained keys meanwhile.
    pub was_filled: bool,
    /// Whether only [`DirectoryRequest::reader_uid`] can enter. That needs a file system with ACLs.
    pub is_private: bool,
}

/// Why there is no directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryFailure {
    /// What the client can do.
    pub kind: FailureKind,
    /// The cause, and the way forward.
    pub message: String,
}

/// The kinds of [`DirectoryFailure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureKind {
    /// The request is malformed, or its paths cannot form a directory.
    Invalid,
    /// The store refuses the caller a file.
    Denied,
    /// The credentials have expired. The client signs again, and the fill resumes.
    Expired,
    /// A file is gone, or differs from the listing. The client lists again.
    Changed,
    /// A file is encrypted in the store, and the operator has not allowed plaintext.
    Encrypted,
    /// The files do not fit beside the data that is pinned or in use.
    NoSpace,
    /// The cache has no disk.
    NoDisk,
    /// The store or the disk has failed. A later attempt may succeed.
    Unavailable,
}
