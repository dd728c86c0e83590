//! What nodes, the console and `adminctl` share about the model hub: the keys and documents in its
//! bucket (docs/internals/format/hub.md), and its tokens. Never writes to the bucket.
//!
//! | module | holds |
//! |---|---|
//! | `names` | repositories, revisions, paths and their keys |
//! | `commit` | the list of a commit's files |
//! | `reader` | reading and listing the bucket |
//! | `catalog` | repositories with their revisions and sizes |
//! | `token` | the values of `HF_TOKEN` |

mod catalog;
mod commit;
mod names;
mod reader;
mod token;

pub use self::{
    catalog::{RevisionKind, RevisionSummary, read_catalog},
    commit::{COMMIT_FILES_MAX, CommitFile, CommitList, short_hash},
    names::{RepoKind, Repository, is_commit, is_file_path, is_hex, is_revision},
    reader::{HubListing, HubObject, HubReader, TAG_RANGE, read_tag},
    token::HubToken,
};
