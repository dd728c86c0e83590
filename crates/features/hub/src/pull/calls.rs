//! The calls to owners and to the keeper. If a node runs a release that does not support a call,
//! the call is sent to the next node.
//!
//! The *owner* of a repository or file is the node that fetches it for the whole cluster. The
//! *keeper* is the node that grants space and records when commits are used. A *fetch* downloads
//! one file, and a *pull* fetches many files of one commit.

use std::{collections::BTreeMap, ops::Range};

use holdfast_hub_format::{CommitFile, PullRequest, Repository};
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum OwnerCall {
    /// Asks for the name that the upstream hub uses for a repository.
    Name { repository: Repository, revision: String },
    /// Stores or updates a revision. The reply is the repository that now has it, or a different
    /// repository that the caller must request instead. It is `None` if the revision may not be
    /// fetched.
    Revision { repository: Repository, revision: String },
    /// Stores upstream's branches and tags.
    Refs(Repository),
    /// Starts a pull.
    Pull(Repository, PullRequest),
    /// Fetches a file. The reply has the bytes of the range, and ends early once the file is
    /// stored. Without a range, the call only waits until the file is stored.
    File(FileRequest, Option<Range<u64>>),
    /// Reads a small range without starting a fetch. The flag says that the client may be resuming
    /// a download. If the bytes that the client already has may be unverified, the call is handled
    /// as `File`.
    Peek(FileRequest, Range<u64>, bool),
    /// Asks for space. The reply is false if the caller must wait for other fetches.
    Reserve(SpaceClaim),
    /// Extends a granted claim on space, or tells a new keeper of it.
    Renew(SpaceClaim),
    /// Ends the claim with this name.
    Release(String),
    /// Records when commits were last used. The map has the form of `UseRecord::used_at`.
    Used(BTreeMap<String, u64>),
    /// Asks when a repository's commits were last used.
    Uses(Repository),
    /// Leaves the JSON of an image that cannot be stored.
    KeepImage(Repository, String),
    /// Asks the called node alone for the JSON of an image that has this digest.
    Image(Repository, String),
    /// Asks for the fetches, pulls and stale tags of the called node alone.
    Status,
}

/// A file of a commit whose list the caller has read.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FileRequest {
    pub(super) repository: Repository,
    pub(super) commit: String,
    pub(super) path: String,
    pub(super) file: CommitFile,
    pub(super) user: String,
    /// Whether a pull requests the file. Such a request may retry a failed fetch at once, and does
    /// not wait for the space that another pull keeps.
    pub(super) is_for_pull: bool,
}

/// Space for a file, or for the files of a pull.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SpaceClaim {
    /// The file's key, or the pull's ID.
    pub(super) name: String,
    /// The prefix of the commit's files.
    pub(super) commit_prefix: String,
    pub(super) bytes: u64,
    /// Whether this is the claim of a whole pull, which keeps the pull's commit from being evicted.
    /// Such a claim takes no space once it is granted, because each of the pull's files has a claim
    /// of its own.
    pub(super) is_pull: bool,
    pub(super) is_for_pull: bool,
}

impl OwnerCall {
    /// The name whose owner gets the call.
    pub(super) fn subject(&self) -> String {
        match self {
            Self::Name { repository, .. }
            | Self::Revision { repository, .. }
            | Self::Refs(repository)
            | Self::Pull(repository, _) => repository.prefix(),
            Self::File(request, _) | Self::Peek(request, ..) => request.key(),
            _ => "keeper".to_owned(),
        }
    }
}

impl FileRequest {
    /// The key that the file is fetched to. Equal files of other commits can have the same key, and
    /// then share the fetch.
    pub(super) fn key(&self) -> String {
        self.repository.fetch_key(&self.commit, &self.path, &self.file)
    }

    /// The key by which clients and policies name the file.
    pub(super) fn named_key(&self) -> String {
        self.repository.files_prefix(&self.commit) + &self.path
    }
}
