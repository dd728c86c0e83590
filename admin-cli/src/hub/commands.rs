//! The command line of `adminctl hub`.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use clap::{Args, Subcommand};
use glob::Pattern;
use holdfast_hub_format::{
    COMMIT_FILES_MAX, RepoKind, Repository, is_commit, is_file_path, is_revision,
};
use holdfast_remote::s3::CallError;
use holdfast_types::amount::parse_duration;
use url::Url;

pub(super) const PUBLIC_HUB: &str = "https://huggingface.co/";

/// All paths together. With the most files, a commit's list then still fits a node's cache.
const PATHS_BYTES_MAX: usize = 16 << 20;

const TOKEN_SECONDS_MAX: u64 = 3_650 * 86_400;

#[derive(Subcommand)]
pub(crate) enum HubCommand {
    /// Copy a repository from huggingface.co or another hub, under its upstream commit.
    ///
    /// Verifies every file's hash, and publishes nothing until all files are stored. A repeated
    /// import skips the files that are stored already. For a gated or private repository, set
    /// SOURCE_HF_TOKEN to a token of the source.
    Import(HubImportArgs),
    /// Publish a local directory as one atomic revision.
    Push(HubPushArgs),
    /// List repositories with their revisions, tags and sizes.
    List {
        /// Only this repository, or with ORG/ only this organization.
        #[arg(value_name = "ORG/NAME", value_parser = parse_key_prefix)]
        repository: Option<String>,
    },
    /// Create or move a tag. Clients load the tag `main` by default.
    Tag {
        /// The commit, or another tag of it.
        #[arg(value_name = "ORG/NAME[@REVISION]", value_parser = parse_target)]
        target: RevisionTarget,
        /// The tag's name.
        #[arg(value_parser = parse_tag)]
        tag: String,
    },
    /// Delete a tag, a revision with its files and tags, or a whole repository.
    Remove(HubRemoveArgs),
    /// Print an HF_TOKEN that reads the hub with the permissions of --user.
    ///
    /// The token stops working when it expires, when that user or access key is disabled or
    /// removed, and when its secret key changes.
    Token {
        /// The token's lifetime, such as 12h or 365d.
        #[arg(long, default_value = "90d", value_name = "DURATION", value_parser = parse_lifetime)]
        expires_in: Duration,
    },
}

#[derive(Args)]
pub(crate) struct HubImportArgs {
    /// The repository, and a branch, tag or commit other than main.
    #[arg(value_name = "ORG/NAME[@REVISION]", value_parser = parse_target)]
    pub(super) target: RevisionTarget,
    /// The hub to copy from.
    #[arg(long, default_value = PUBLIC_HUB, value_name = "URL", value_parser = parse_hub_url)]
    pub(super) from: Url,
    /// CA certificate (PEM) for verifying that hub.
    #[arg(long, value_name = "FILE")]
    pub(super) source_ca: Option<PathBuf>,
    /// The tag to point to the commit. Defaults to REVISION, unless that is a commit.
    #[arg(long, value_parser = parse_tag)]
    pub(super) tag: Option<String>,
    #[command(flatten)]
    pub(super) patterns: FilePatterns,
}

#[derive(Args)]
pub(crate) struct HubPushArgs {
    /// Symbolic links are followed. .git and .cache/huggingface are left out.
    pub(super) directory: PathBuf,
    /// The repository.
    #[arg(value_name = "ORG/NAME", value_parser = parse_repository)]
    pub(super) repository: Repository,
    /// The tag to point to the new commit.
    #[arg(long, default_value = "main", value_parser = parse_tag)]
    pub(super) tag: String,
    #[command(flatten)]
    pub(super) patterns: FilePatterns,
}

#[derive(Args)]
pub(crate) struct HubRemoveArgs {
    /// The repository, and a tag, commit or directory unless all of them are to be deleted.
    #[arg(value_name = "ORG/NAME[@REVISION]", value_parser = parse_target)]
    pub(super) target: RevisionTarget,
    /// Let a later import reuse the commit ID for other files. Clients that have loaded the commit
    /// must then clear their caches.
    #[arg(long)]
    pub(super) forget: bool,
    /// Do not ask for confirmation.
    #[arg(long)]
    pub(super) yes: bool,
}

#[derive(Clone)]
pub(crate) struct RevisionTarget {
    pub(super) repository: Repository,
    pub(super) revision: Option<String>,
}

#[derive(Args)]
pub(super) struct FilePatterns {
    /// Only the files that match, as in '*.json' or 'onnx/'. * also matches /. Can be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    include: Vec<Pattern>,
    /// Leave out the files that match. Can be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = parse_pattern)]
    exclude: Vec<Pattern>,
}

impl FilePatterns {
    pub(super) fn selects(&self, path: &str) -> bool {
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(path));
        (self.include.is_empty() || matches(&self.include)) && !matches(&self.exclude)
    }

    /// Checks that the selected files can be published, and that no pattern is misspelled.
    pub(super) fn check<T>(&self, files: &BTreeMap<String, T>) -> Result<(), CallError> {
        let unused = self.include.iter().find(|it| !files.keys().any(|path| it.matches(path)));
        let problem = if files.len() > COMMIT_FILES_MAX {
            format!("there are more than {COMMIT_FILES_MAX} files; select some with --include")
        } else if files.keys().map(String::len).sum::<usize>() > PATHS_BYTES_MAX {
            "the files' paths are too long in total; select some with --include".to_owned()
        } else if let Some(path) = files.keys().find(|path| !is_file_path(path)) {
            format!("the path {path:?} is unsafe or too long; leave it out with --exclude")
        } else if let Some(pattern) = unused {
            format!("--include '{pattern}' selects no file")
        } else if files.is_empty() {
            "there are no files to publish".to_owned()
        } else {
            return Ok(());
        };
        Err(CallError::Invalid(problem))
    }
}

fn split_kind(text: &str) -> (RepoKind, &str) {
    text.strip_prefix("datasets/").map_or((RepoKind::Model, text), |id| (RepoKind::Dataset, id))
}

fn parse_repository(text: &str) -> Result<Repository, &'static str> {
    let (kind, id) = split_kind(text);
    Repository::new(kind, id)
        .ok_or("expected ORG/NAME or datasets/ORG/NAME, made of letters, digits, '-', '_' and '.'")
}

fn parse_key_prefix(text: &str) -> Result<String, &'static str> {
    let (kind, id) = split_kind(text);
    if text.ends_with('/') {
        return Ok(format!("{}/{id}", kind.plural()));
    }
    Ok(parse_repository(text)?.prefix())
}

fn parse_target(text: &str) -> Result<RevisionTarget, &'static str> {
    let (name, revision) = text.split_once('@').map_or((text, None), |(name, it)| (name, Some(it)));
    if !revision.is_none_or(is_revision) {
        return Err("a revision is made of letters, digits, '-', '_', '.' and '/'");
    }
    // The hub serves `main` for HEAD, so a tag of that name could never be read.
    let revision = revision.map(|it| if it == "HEAD" { "main" } else { it });
    Ok(RevisionTarget { repository: parse_repository(name)?, revision: revision.map(Into::into) })
}

fn parse_tag(text: &str) -> Result<String, &'static str> {
    if is_revision(text) && !is_commit(text) && text != "HEAD" {
        return Ok(text.to_owned());
    }
    Err("a tag is made of letters, digits, '-', '_', '.' and '/', and is not a commit ID or HEAD")
}

fn parse_pattern(text: &str) -> Result<Pattern, glob::PatternError> {
    if text.ends_with('/') { Pattern::new(&format!("{text}*")) } else { Pattern::new(text) }
}

fn parse_hub_url(text: &str) -> Result<Url, &'static str> {
    let is_plain =
        |url: &Url| matches!(url.scheme(), "http" | "https") && url.username().is_empty();
    Url::parse(text).ok().filter(is_plain).ok_or("expected http(s)://HOST[:PORT][/PATH]")
}

fn parse_lifetime(text: &str) -> Result<Duration, &'static str> {
    let lifetime =
        parse_duration(text).filter(|it| (1..=TOKEN_SECONDS_MAX).contains(&it.as_secs()));
    lifetime.ok_or("expected a duration from 1s to 3650d, such as 12h")
}
