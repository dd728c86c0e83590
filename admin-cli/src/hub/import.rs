//! `adminctl hub import`: selects files from a commit of another hub, and publishes them.
//!
//! A commit's *list* is the stored document that names its files. *Pull-through* fetches missing
//! files from another hub, the *upstream*.

use std::{collections::BTreeSet, time::Duration};

use holdfast_hub_format::{
    CommitList, CommitUpstream, HubToken, RepoOrigin, RepoStore, Repository, is_commit,
    is_file_path, read_tag,
};
use holdfast_hub_source::{UpstreamCommit, UpstreamHub, UpstreamRevision};
use holdfast_remote::{
    HttpClient, OutboundGuard,
    s3::{CallError, ServerRole},
};
use url::Url;

use super::{
    bucket::HubBucket,
    commands::{HubImportArgs, PUBLIC_HUB},
    note,
    publish::{CommitDraft, Publication},
    settings::prepare_push,
};
use crate::client::transport::open_connector;

/// A request fails if no byte arrives for this long.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// The most retries of one request. The pauses between them double from one second, so the retries
/// outlast an outage of a minute.
const RETRIES_MAX: u32 = 6;

pub(super) async fn run(
    bucket: &HubBucket,
    args: &HubImportArgs,
) -> Result<Publication, CallError> {
    let revision = args.target.revision.as_deref().unwrap_or("main");
    let upstream = open_hub(args).resolve(&args.target.repository, revision).await?;
    let source = &upstream.source;
    bucket.create_if_missing().await?;
    let repository = match follow_alias(bucket, &args.target.repository, &upstream).await {
        Err(error) if error.has_code("AccessDenied") => None,
        found => found?,
    };
    let repository = repository.as_ref().unwrap_or(&args.target.repository);
    let tag = args.tag.as_deref().or((!is_commit(revision)).then_some(revision));
    prepare_push(bucket, repository, tag, args.private).await?;
    let repo = bucket.repo(repository);
    if !repo.exists().await? {
        // A pull-through repository keeps its `.upstream` marker object when its last commit is
        // removed.
        bucket.stop_pull_through(repository).await?;
    }
    let origin = repo.origin().await?;
    let (mut list, selected) = select_files(repo, origin, source, args, tag).await?;
    // A partial import with `--replace` into a pull-through repository needs its own commit ID.
    // Under upstream's ID, pull-through would serve the selected files as the whole commit.
    let is_partial = !args.selection.patterns().is_empty();
    let needs_own_id = origin == RepoOrigin::Upstream && args.replace && is_partial;
    let commit = if needs_own_id { list.fingerprint() } else { source.commit.clone() };
    let url = args.from.origin().ascii_serialization() + args.from.path();
    list.upstream = Some(CommitUpstream { url, commit: source.commit.clone() });
    list.metadata = upstream.metadata;
    list.pinned = is_commit(revision);
    if let Some(tag) = tag {
        list.parent = read_tag(bucket, repository, tag).await?;
    }
    let draft = CommitDraft { bucket, repository, source, selected, tag };
    let publication = draft.publish(list, &commit).await?;
    let id = upstream.id;
    let why = match repo.add_alias(&id).await {
        Ok(true) => return Ok(publication),
        Ok(false) => "another repository has that name".to_owned(),
        Err(error) => format!("cannot write {}: {error}", id.alias_key()),
    };
    note(&format!("warning: {repository} will not load under its upstream name {id}: {why}"));
    Ok(publication)
}

/// Returns the commit's list, and the paths to store now. The list has other paths too only if
/// pull-through can fetch them later.
async fn select_files(
    repo: RepoStore<'_>,
    origin: RepoOrigin,
    source: &UpstreamCommit,
    args: &HubImportArgs,
    tag: Option<&str>,
) -> Result<(CommitList, BTreeSet<String>), CallError> {
    let patterns = args.selection.patterns();
    let mut shown = CommitList::default();
    if let Some(tag) = tag.filter(|_| !patterns.include.is_empty() && !args.replace)
        && let Some(commit) = read_tag(repo.store, repo.repository, tag).await?
    {
        shown = repo.read_list(&commit).await?.unwrap_or_default();
    }
    let is_pulled = origin == RepoOrigin::Upstream
        || repo.read_list(&source.commit).await?.is_some_and(|list| list.on_demand);
    let on_demand = !args.replace && (shown.on_demand || is_pulled);
    let is_selected = |path: &str| {
        let is_kept = !shown.on_demand && shown.files.contains_key(path);
        patterns.selects(path) || (is_kept && !patterns.excludes(path))
    };
    let files = source.list(&|path| is_selected(path) || (on_demand && is_file_path(path))).await?;
    args.selection.check(&files)?;
    let selected: BTreeSet<String> = files.keys().filter(|it| is_selected(it)).cloned().collect();
    let kept = selected.iter().filter(|path| !patterns.selects(path)).count();
    if kept > 0 {
        note(&format!("keeping {kept} files of the earlier import; --replace leaves them out"));
    }
    for path in shown.files.keys().filter(|path| !files.contains_key(*path)) {
        note(&format!("left out {path}, which is excluded or no longer at the source"));
    }
    Ok((CommitList { on_demand, imported: on_demand, ..CommitList::new(files) }, selected))
}

/// Clients may already get another repository under `name`, through an alias or a different letter
/// case. Returns that repository if it has the commit that is being imported. A new repository
/// called `name` would hide the files of the existing one.
async fn follow_alias(
    bucket: &HubBucket,
    name: &Repository,
    upstream: &UpstreamRevision,
) -> Result<Option<Repository>, CallError> {
    if bucket.repo(name).exists().await? {
        return Ok(None);
    }
    let spellings = [upstream.id.clone(), name.to_lowercase()];
    let spellings = spellings.into_iter().filter(|it| it.to_lowercase() == name.to_lowercase());
    for target in spellings.chain(bucket.repo(name).read_alias().await?) {
        if bucket.repo(&target).read_valid_list(&upstream.source.commit).await?.is_some() {
            return Ok(Some(target));
        }
    }
    Ok(None)
}

fn open_hub(args: &HubImportArgs) -> UpstreamHub {
    let connector = open_connector(args.source_ca.as_deref(), ServerRole::Source);
    UpstreamHub {
        http: HttpClient::new(connector.with_guard(OutboundGuard::default())),
        base: args.from.clone(),
        token: source_token(&args.from),
        url_setting: "--from",
        token_setting: "SOURCE_HF_TOKEN",
        idle_max: IDLE_MAX,
        retries_max: RETRIES_MAX,
        is_patient: true,
        note,
    }
}

/// The token for the source hub. `HF_TOKEN` is sent only to huggingface.co, and only if it is not a
/// Holdfast token.
fn source_token(source: &Url) -> Option<String> {
    let read = |name: &str| {
        Some(std::env::var(name).ok()?.trim().to_owned()).filter(|token| !token.is_empty())
    };
    let fits =
        |token: &String| source.as_str() == PUBLIC_HUB && !token.starts_with(HubToken::PREFIX);
    read("SOURCE_HF_TOKEN").or_else(|| read("HF_TOKEN").filter(fits))
}
