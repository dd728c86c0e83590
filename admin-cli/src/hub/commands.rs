//! The command line of `adminctl hub`.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use glob::Pattern;
use holdfast_hub_format::{
    COMMIT_FILES_MAX, FilePatterns, RefKind, RepoKind, Repository, RevisionTarget, TAG_RULE,
    is_file_path, is_tag, parse_pattern,
};
use holdfast_remote::s3::CallError;
use holdfast_types::amount::{parse_bytes, parse_duration};
use url::Url;

pub(super) const PUBLIC_HUB: &str = "https://huggingface.co/";

/// The limit for the total length of a commit's paths. It ensures that a commit's list of files
/// fits in a node's cache, even if the commit has the maximum number of files.
const PATHS_BYTES_MAX: usize = 16 << 20;

const MESSAGE_BYTES_MAX: usize = 16 << 10;

const TOKEN_SECONDS_MAX: u64 = 3_650 * 86_400;

#[derive(Subcommand)]
pub(crate) enum HubCommand {
    /// Copy a repository from huggingface.co or another hub, under its upstream commit.
    ///
    /// Verifies every file's hash, and publishes nothing until all files are stored. Files that
    /// the repository has already are not downloaded again, and --include adds to the files that
    /// the tag shows. For a gated or private repository, set SOURCE_HF_TOKEN to a token of the
    /// source.
    Import(HubImportArgs),
    /// Publish a local directory as one atomic revision.
    Push(HubPushArgs),
    /// Have the nodes fetch a revision from their upstream now, and print its s3:// URL.
    ///
    /// Also allows clients to fetch from this repository, whatever HOLDFAST_HUB_ALLOW says. The
    /// nodes continue after Ctrl-C.
    Pull(HubPullArgs),
    /// Show the nodes' fetches, stale tags, size limit, and repositories allowed by pulls.
    Status,
    /// Limit the size of the hub's bucket, by evicting the least recently used fetched files.
    ///
    /// Pinned, imported and pushed files count, but are never evicted. An evicted file is lost if
    /// upstream no longer has it.
    Limit {
        /// Such as 2TiB, or `off`.
        #[arg(value_parser = parse_limit)]
        size: u64,
    },
    /// Stop fetching from a repository that `pull` has allowed.
    Disallow {
        /// The repository.
        #[arg(value_name = "ORG/NAME", value_parser = parse_repository)]
        repository: Repository,
    },
    /// List repositories with their revisions, tags, sizes and damage.
    List {
        /// Only this repository, or with ORG/ only this organization.
        #[arg(value_name = "ORG/NAME", value_parser = parse_key_prefix)]
        repository: Option<String>,
    },
    /// Create a tag, or move a tag or a branch. Clients load the branch `main` by default.
    ///
    /// Pushes move a branch, but never a tag. A new name becomes a tag.
    Tag {
        /// The commit, or another tag of it.
        #[arg(value_name = "ORG/NAME[@REVISION]", value_parser = RevisionTarget::parse)]
        target: RevisionTarget,
        /// The tag's name.
        #[arg(value_parser = parse_tag)]
        tag: String,
        /// Make the name a `tag` or a `branch`.
        #[arg(long, value_parser = parse_kind)]
        kind: Option<RefKind>,
    },
    /// Make a repository private or public.
    ///
    /// Only users who may write a private repository, or have s3:ReadPrivateModel, can read it.
    Visibility {
        /// The repository.
        #[arg(value_name = "ORG/NAME", value_parser = parse_repository)]
        repository: Repository,
        /// Its new visibility.
        #[arg(value_parser = ["private", "public"])]
        visibility: String,
    },
    /// Let clients load a repository under another name, such as its former one.
    Alias {
        /// The repository.
        #[arg(value_name = "ORG/NAME", value_parser = parse_repository)]
        repository: Repository,
        /// The other name.
        #[arg(value_parser = parse_repository)]
        alias: Repository,
    },
    /// Check that every commit can be loaded, and hash the files whose ETags have changed.
    ///
    /// Run it with --repair after restoring, copying or encrypting the bucket. Exits with 1 while
    /// damage remains.
    Verify {
        /// Only this repository, or with ORG/ only this organization.
        #[arg(value_name = "ORG/NAME", value_parser = parse_key_prefix)]
        repository: Option<String>,
        /// Record the new ETags of intact files, and restore others from equal files.
        #[arg(long)]
        repair: bool,
    },
    /// Delete unused commits without a tag, and the files that no commit uses.
    ///
    /// Keeps plain directories, and commits that were imported by their ID.
    Prune(HubPruneArgs),
    /// Delete a tag, an alias, a revision with its tags, or a whole repository.
    ///
    /// Files that other commits share are kept. What caches pin is refused until `cache forget`.
    Remove(HubRemoveArgs),
    /// Print an HF_TOKEN that reads the hub with the permissions of --user.
    ///
    /// The token stops working when it expires, when that user or access key is disabled or
    /// removed, and when its secret key changes.
    Token {
        /// The token's lifetime, such as 12h or 365d.
        #[arg(long, default_value = "90d", value_name = "DURATION", value_parser = parse_lifetime)]
        expires_in: Duration,
        /// Also allow pushes, such as `hf upload` and `push_to_hub`.
        #[arg(long)]
        write: bool,
    },
}

#[derive(Args)]
pub(crate) struct HubImportArgs {
    /// The repository, and a branch, tag or commit other than main.
    #[arg(value_name = "ORG/NAME[@REVISION]", value_parser = RevisionTarget::parse)]
    pub(super) target: RevisionTarget,
    /// The hub to copy from.
    #[arg(long, default_value = PUBLIC_HUB, value_name = "URL", value_parser = parse_hub_url)]
    pub(super) from: Url,
    /// CA certificate (PEM) for verifying that hub.
    #[arg(long, value_name = "FILE")]
    pub(super) source_ca: Option<PathBuf>,
    /// The branch to point to the commit. Defaults to REVISION, unless that is a commit.
    #[arg(long = "branch", alias = "tag", value_name = "NAME", value_parser = parse_tag)]
    pub(super) tag: Option<String>,
    /// Make a new repository private.
    #[arg(long)]
    pub(super) private: bool,
    /// Publish only the selected files, instead of adding them to those that the tag shows.
    #[arg(long)]
    pub(super) replace: bool,
    #[command(flatten)]
    pub(super) selection: PatternArgs,
}

#[derive(Args)]
pub(crate) struct HubPullArgs {
    /// The repository, and a branch, tag or commit other than main.
    #[arg(value_name = "ORG/NAME[@REVISION]", value_parser = RevisionTarget::parse)]
    pub(super) target: RevisionTarget,
    /// Keep the files, and keep the tag at this commit until the next --pin. `hub remove` with the
    /// tag ends that.
    #[arg(long)]
    pub(super) pin: bool,
    #[command(flatten)]
    pub(super) selection: PatternArgs,
}

#[derive(Args)]
pub(crate) struct HubPushArgs {
    /// Symbolic links are followed. .git, files that Git ignores, and hidden files that clients do
    /// not need are left out.
    pub(super) directory: PathBuf,
    /// The repository.
    #[arg(value_name = "ORG/NAME", value_parser = parse_repository)]
    pub(super) repository: Repository,
    /// The branch to point to the new commit.
    #[arg(long = "branch", alias = "tag", default_value = "main")]
    #[arg(value_name = "NAME", value_parser = parse_tag)]
    pub(super) tag: String,
    /// Make a new repository private.
    #[arg(long)]
    pub(super) private: bool,
    /// Also publish the files that the directory's .gitignore files leave out.
    #[arg(long)]
    pub(super) no_ignore: bool,
    /// Also publish the hidden files and directories that match. Can be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(super) hidden: Vec<Pattern>,
    /// The commit's message, which its history shows.
    #[arg(long, value_parser = parse_message)]
    pub(super) message: Option<String>,
    #[command(flatten)]
    pub(super) selection: PatternArgs,
}

#[derive(Args)]
pub(crate) struct HubRemoveArgs {
    /// The repository, and a tag, commit or directory unless all of them are to be deleted.
    #[arg(value_name = "ORG/NAME[@REVISION]", value_parser = RevisionTarget::parse)]
    pub(super) target: RevisionTarget,
    /// Let a later import reuse the commit ID for other files. Clients that have loaded the commit
    /// must then clear their caches.
    #[arg(long)]
    pub(super) forget: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
}

#[derive(Args)]
pub(crate) struct HubPruneArgs {
    /// Only this repository, or with ORG/ only this organization.
    #[arg(value_name = "ORG/NAME", value_parser = parse_key_prefix)]
    pub(super) repository: Option<String>,
    /// Keep this many of each repository's most recently used commits without a tag.
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub(super) keep: usize,
    /// Keep the commits that were published, replaced, tagged or loaded within this time.
    #[arg(long, default_value = "30d", value_name = "AGE", value_parser = parse_age)]
    pub(super) older_than: Duration,
    /// Only show what would be deleted.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Have the nodes prune like this every hour. There is one such rule, which `hub status` shows.
    #[arg(long, conflicts_with = "dry_run")]
    pub(super) always: bool,
    /// End the rule of --always.
    #[arg(long, conflicts_with_all = ["always", "dry_run", "repository", "keep", "older_than"])]
    pub(super) never: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
}

#[derive(Args)]
pub(crate) struct PatternArgs {
    /// Only the files that match, as in '*.json' or 'onnx/'. * also matches /. Can be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(super) include: Vec<Pattern>,
    /// Leave out the files that match. Can be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    pub(super) exclude: Vec<Pattern>,
}

impl PatternArgs {
    pub(crate) fn patterns(&self) -> FilePatterns {
        FilePatterns { include: self.include.clone(), exclude: self.exclude.clone() }
    }

    /// Checks that the selected files can be published, and that no pattern is misspelled.
    pub(super) fn check<T>(&self, files: &BTreeMap<String, T>) -> Result<(), CallError> {
        let problem = if files.len() > COMMIT_FILES_MAX {
            format!("there are more than {COMMIT_FILES_MAX} files; select some with --include")
        } else if files.keys().map(String::len).sum::<usize>() > PATHS_BYTES_MAX {
            "the files' paths are too long in total; select some with --include".to_owned()
        } else if let Some(path) = files.keys().find(|path| !is_file_path(path)) {
            format!("the path {path:?} is unsafe or too long; leave it out with --exclude")
        } else if let Err(unused) = self.patterns().check_used(&files.keys()) {
            unused
        } else if files.is_empty() {
            "there are no files to publish".to_owned()
        } else {
            return Ok(());
        };
        Err(CallError::Invalid(problem))
    }
}

fn parse_repository(text: &str) -> Result<Repository, &'static str> {
    Repository::parse(text).ok_or(Repository::RULE)
}

fn parse_key_prefix(text: &str) -> Result<String, &'static str> {
    let (kind, id) = RepoKind::split_name(text);
    if text.ends_with('/') {
        return Ok(format!("{}/{id}", kind.plural()));
    }
    Ok(parse_repository(text)?.prefix())
}

fn parse_tag(text: &str) -> Result<String, &'static str> {
    is_tag(text).then(|| text.to_owned()).ok_or(TAG_RULE)
}

fn parse_message(text: &str) -> Result<String, &'static str> {
    (text.len() <= MESSAGE_BYTES_MAX).then(|| text.to_owned()).ok_or("expected at most 16 KiB")
}

fn parse_kind(text: &str) -> Result<RefKind, &'static str> {
    RefKind::parse(text).ok_or("expected tag or branch")
}

fn parse_hub_url(text: &str) -> Result<Url, &'static str> {
    let is_plain =
        |url: &Url| matches!(url.scheme(), "http" | "https") && url.username().is_empty();
    Url::parse(text).ok().filter(is_plain).ok_or("expected http(s)://HOST[:PORT][/PATH]")
}

/// Parses a size limit in bytes. `off` becomes 0, which means no limit.
fn parse_limit(text: &str) -> Result<u64, String> {
    match text {
        "off" => Ok(0),
        size => parse_bytes(size),
    }
}

fn parse_age(text: &str) -> Result<Duration, &'static str> {
    parse_duration(text).ok_or("expected a duration such as 12h or 30d")
}

fn parse_lifetime(text: &str) -> Result<Duration, &'static str> {
    let lifetime =
        parse_duration(text).filter(|it| (1..=TOKEN_SECONDS_MAX).contains(&it.as_secs()));
    lifetime.ok_or("expected a duration from 1s to 3650d, such as 12h")
}
