//! The model hub's tokens, and the keys and documents in its bucket (docs/internals/format/hub.md).
//! Nodes, the console and `adminctl` share this crate. It never reads or writes a file's content.
//!
//! | module | holds |
//! |---|---|
//! | `names` | repositories, revisions, paths and their keys |
//! | `patterns` | selecting files by their paths |
//! | `commit` | the list of a commit's files |
//! | `chunk_lists` | the keys of the hints that spare Xet clients an upload |
//! | `metadata` | the fields of a model's description |
//! | `reader` | reading and listing the bucket |
//! | `store` | a repository's file lists and alternative names |
//! | `objects` | which files of a commit are stored now |
//! | `placement` | where the files of a new commit are stored |
//! | `locks` | preventing the deletion of files that a writer needs |
//! | `publishing`, `removal` | adding and deleting commits and tags |
//! | `refs`, `history` | telling tags from branches, and the ancestors of a commit |
//! | `repositories`, `relocation` | finding repositories, and deleting or moving one |
//! | `conditional` | changing a tag only if it is as the caller has seen it |
//! | `eviction` | deleting files that can be fetched again from another hub |
//! | `views` | the documents of the admin API |
//! | `catalog` | repositories with their revisions, sizes and damage |
//! | `token` | the values of `HF_TOKEN` |

mod catalog;
mod chunk_lists;
mod commit;
mod conditional;
mod eviction;
mod history;
mod locks;
mod metadata;
mod names;
mod objects;
mod patterns;
mod placement;
mod publishing;
mod reader;
mod refs;
mod relocation;
mod removal;
mod repositories;
mod store;
mod token;
mod views;

pub use self::{
    catalog::{RevisionKind, RevisionSummary, read_catalog},
    chunk_lists::{CHUNK_DIGITS, chunk_list_key, chunk_list_name, delete_chunk_lists},
    commit::{
        COMMIT_FILES_MAX, CommitFile, CommitList, CommitUpstream, HASH_HEADER, VERIFIED_HEADER,
        short_hash,
    },
    conditional::{create_ref, delete_ref, move_ref},
    eviction::FetchedFiles,
    history::{HistoryEntry, read_history},
    locks::{CommitHold, HOLD_SECONDS, SWEEP_HEADER, SWEEP_SECONDS, is_full, new_sweep_key},
    metadata::ModelMetadata,
    names::{
        FILES, RepoKind, Repository, RevisionTarget, TAG_RULE, is_commit, is_file_path,
        is_git_path, is_hex, is_inner_path, is_revision, is_tag,
    },
    patterns::{FilePatterns, parse_pattern},
    reader::{HISTORY_HEADER, HubListing, HubObject, HubReader, HubTag, TAG_RANGE, read_tag},
    refs::{RefKind, check_pushable, list_tags, ref_kind, tag_refusal},
    relocation::{
        FileCopier, RepoMove, delete_markers, delete_repository, has_private_marker,
        may_have_versions, read_other_name, set_private,
    },
    removal::{
        PruneRules, RemovalReport, delete_unused, plan_prune, prune, remove_revisions,
        remove_untagged,
    },
    repositories::{RepositoryView, list_directories, list_repository_names, view_repository},
    store::{HubStore, RepoIndex, RepoOrigin, RepoStore, replacing},
    token::{HubToken, TokenScope},
    views::{
        CachePins, CommitUses, FetchState, FetchView, HubStatus, PullRequest, PullView,
        StaleTagView, StandingPrune,
    },
};
