//! The documents of the admin API about the hub. Times are in seconds since 1970.
//!
//! A *fetch* downloads one file, and a *pull* fetches many files of one commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};

use crate::RevisionSummary;

/// `GET hub`: what the nodes fetch, and what fails.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HubStatus {
    /// The size of the bucket above which fetched files are evicted.
    pub limit_bytes: Option<u64>,
    /// The rule by which the nodes prune.
    pub prune_rule: Option<StandingPrune>,
    /// The repositories that `adminctl hub pull` has allowed, in lower case.
    pub allowed: BTreeSet<String>,
    /// Running and recent fetches.
    pub fetches: Vec<FetchView>,
    /// Running and recent pulls, including those that fetch a new commit before a tag moves to it.
    pub pulls: Vec<PullView>,
    /// The tags that clients have requested and that could not be updated from the upstream hub.
    pub stale_tags: Vec<StaleTagView>,
    /// The nodes whose work is missing here, because they did not respond.
    pub silent_nodes: Vec<String>,
}

/// The rule of `adminctl hub prune --always`, which the nodes apply every hour.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandingPrune {
    /// The start of the keys of the repositories; empty for all.
    pub prefix: String,
    /// The number of each repository's most recently used commits without a tag to keep.
    pub keep: usize,
    /// The time for which a commit is kept after it was published, replaced or used.
    pub age_seconds: u64,
}

impl StandingPrune {
    /// Whether the prefix is empty, or that of a kind, an organization or a repository.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let completions = ["models/o/m/./", "o/m/./", "m/./", "./"];
        completions.iter().any(|rest| {
            let key = format!("{}{rest}", self.prefix);
            crate::Repository::split_key(&key).is_some_and(|it| it.1 == "." && it.2.is_empty())
        }) && (self.prefix.is_empty() || self.prefix.ends_with('/'))
    }
}

impl fmt::Display for StandingPrune {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scope = if self.prefix.is_empty() { "all repositories" } else { &self.prefix };
        let age = match self.age_seconds {
            seconds if seconds % 86_400 == 0 => format!("{}d", seconds / 86_400),
            seconds if seconds % 3_600 == 0 => format!("{}h", seconds / 3_600),
            seconds => format!("{seconds}s"),
        };
        write!(f, "{scope}, with --older-than {age} --keep {}", self.keep)
    }
}

/// How far a fetch or a pull is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FetchState {
    /// It makes progress, or waits.
    #[default]
    Running,
    /// It has succeeded.
    Stored,
    /// It has ended with an error.
    Failed,
}

/// The fetch of one file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct FetchView {
    /// The repository's name, as `adminctl hub list` shows it.
    pub repository: String,
    /// The commit's ID.
    pub commit: String,
    /// The file.
    pub path: String,
    /// The key that it is fetched to. Release 0.5 does not report it.
    pub key: String,
    /// The file's size in bytes.
    pub size: u64,
    /// The bytes that have arrived.
    pub fetched_bytes: u64,
    /// How far it is.
    pub state: FetchState,
    /// Why it has failed, or what it waits for.
    pub error: String,
    /// Whether it was refused for the hub's size limit or the bucket's quota.
    pub lacks_space: bool,
    /// The node that fetches.
    pub node: String,
    /// The access key of the first client that asked for it.
    pub user: String,
    /// When it began.
    pub started_at: u64,
}

/// The body of `POST hub/pull`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PullRequest {
    /// The pull's ID, which the caller chooses. If a pull with this ID is running or has just
    /// ended, it is not started again.
    pub id: String,
    /// The repository's name, as `adminctl hub list` shows it.
    pub repository: String,
    /// A branch, tag or commit of upstream.
    pub revision: String,
    /// Patterns for the files to fetch. If there are no patterns, all files are included.
    pub include: Vec<String>,
    /// Patterns for the files to leave out.
    pub exclude: Vec<String>,
    /// Whether to pin the commit with a tag.
    pub pin: bool,
}

/// The progress of a [`PullRequest`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PullView {
    /// The ID from the request.
    pub id: String,
    /// The name under which the repository is stored.
    pub repository: String,
    /// The revision from the request.
    pub revision: String,
    /// The commit's ID; empty until upstream has reported it.
    pub commit: String,
    /// The number of selected files.
    pub files: u64,
    /// Their size.
    pub bytes: u64,
    /// How many of those bytes have arrived.
    pub fetched_bytes: u64,
    /// The number of the commit's files that are not selected.
    pub other_files: u64,
    /// The tag that pins the commit.
    pub pin: Option<String>,
    /// How far it is.
    pub state: FetchState,
    /// Why it has failed, or what it waits for.
    pub error: String,
}

/// A tag that clients request, and that may be behind upstream.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StaleTagView {
    /// The repository's name, as `adminctl hub list` shows it.
    pub repository: String,
    /// The tag's name.
    pub tag: String,
    /// The time since the first failure.
    pub seconds: u64,
    /// The last failure.
    pub error: String,
    /// Whether that failure is a refusal, so that retries do not help.
    pub is_refused: bool,
}

/// `GET hub/uses`: when clients have last used the commits of one repository.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CommitUses {
    /// The time of each commit's last use, by commit ID.
    pub used_at: BTreeMap<String, u64>,
    /// The time from which all uses are known. Before it, any commit may have been used without a
    /// record, for example at the other site.
    pub known_since: u64,
    /// What gateways have pinned, which counts as in use.
    pub cache_pins: CachePins,
}

/// What `adminctl cache warm --pin` has pinned of one repository. Neither the size limit nor a
/// prune deletes it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CachePins {
    /// Tags and commit IDs.
    pub revisions: Vec<String>,
    /// Prefixes of keys in the hub's bucket.
    pub prefixes: Vec<String>,
}

impl CachePins {
    /// Whether a pin names this tag or commit ID.
    #[must_use]
    pub fn has_revision(&self, name: &str) -> bool {
        self.revisions.iter().any(|it| it == name)
    }

    /// Whether caches pin a revision by its name, by a tag, or by a prefix of keys.
    #[must_use]
    pub fn covers(&self, revision: &RevisionSummary) -> bool {
        let mut names = revision.tags.iter().chain([&revision.revision]);
        names.any(|name| self.has_revision(name)) || self.overlaps(&revision.prefix)
    }

    /// Whether a pinned prefix covers `prefix`, or some keys below it.
    #[must_use]
    pub fn overlaps(&self, prefix: &str) -> bool {
        self.prefixes.iter().any(|it| it.starts_with(prefix) || prefix.starts_with(it.as_str()))
    }
}
