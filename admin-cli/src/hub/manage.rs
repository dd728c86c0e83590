//! The `adminctl hub` commands `list`, `tag`, `alias` and `remove`.

use comfy_table::Cell;
use holdfast_hub_format::{
    FILES, RefKind, RemovalReport, RepoIndex, Repository, RevisionKind, RevisionSummary,
    RevisionTarget, delete_markers, is_commit, may_have_versions, read_catalog, read_tag,
    remove_revisions,
};
use holdfast_preflight::text::printable;
use holdfast_remote::s3::CallError;

use super::{
    bucket::HubBucket, commands::HubRemoveArgs, failure, note, prune::read_uses,
    publish::removed_meanwhile,
};
use crate::{
    client::{Client, ClientError},
    confirm::is_confirmed,
    tables::{self, bytes, number},
};

const TITLE_CHARACTERS_MAX: usize = 50;

pub(super) async fn list(
    client: &Client,
    bucket: &HubBucket,
    prefix: Option<&str>,
    json: bool,
) -> Result<String, ClientError> {
    let revisions = bucket.catalog(client, prefix).await.map_err(failure)?;
    // The prefix of a single repository has three elements, and that of an organization has two.
    if let Some(prefix) = prefix.filter(|it| revisions.is_empty() && it.matches('/').count() > 2) {
        let message = format!("there is no repository in {prefix}; see `adminctl hub list`");
        return Err(ClientError::Hub(message));
    }
    tables::print(json, &revisions, || match revisions.as_slice() {
        [] => "no repositories; add one with `adminctl hub import ORG/NAME`".to_owned(),
        revisions => revision_table(revisions) + &damage_lines(revisions),
    })
}

pub(super) async fn tag(
    bucket: &HubBucket,
    target: &RevisionTarget,
    tag: &str,
    kind: Option<RefKind>,
) -> Result<String, CallError> {
    if tag == "main" && kind == Some(RefKind::Tag) {
        return Err(CallError::Invalid("main is always a branch; choose another name".to_owned()));
    }
    let repository = &target.repository;
    let commit = find_commit(bucket, target).await?;
    bucket.warn_if_tag_hides(repository, tag).await?;
    if !bucket.repo(repository).name_commit(tag, &commit, kind).await? {
        return Err(removed_meanwhile(repository, &commit));
    }
    let list = bucket.repo(repository).read_with_fetched(&commit).await?.unwrap_or_default();
    let unstored = list.files.values().filter(|file| !file.is_stored()).count();
    if unstored > 0 {
        note(&format!(
            "warning: {unstored} of its files still need upstream; fetch them with `adminctl hub \
             pull {}@{tag}`",
            repository.url_path()
        ));
    }
    Ok(format!("{repository}@{tag} is now commit {commit}"))
}

pub(super) async fn alias(
    bucket: &HubBucket,
    repository: &Repository,
    alias: &Repository,
) -> Result<String, CallError> {
    let repo = bucket.repo(repository);
    let problem = if alias.kind != repository.kind {
        format!("both names must be of {}", repository.kind.plural())
    } else if !repo.exists().await? {
        format!("there is no {repository}; see `adminctl hub list`")
    } else if bucket.repo(alias).exists().await? || !repo.add_alias(alias).await? {
        format!("{alias} already names a repository; choose another alias, or remove it first")
    } else {
        return Ok(format!("{repository} now also loads as {alias}"));
    };
    Err(CallError::Invalid(problem))
}

/// The commit that a tag, an ID or the start of an ID names.
async fn find_commit(bucket: &HubBucket, target: &RevisionTarget) -> Result<String, CallError> {
    let repository = &target.repository;
    let repo = bucket.repo(repository);
    let revision = target.revision.as_deref().unwrap_or("main");
    let commit = match read_tag(bucket, repository, revision).await? {
        Some(commit) => commit,
        None => repo.list_names().await?.expand(revision).unwrap_or(revision).to_owned(),
    };
    repo.read_list(&commit).await?.ok_or_else(|| {
        CallError::Invalid(format!(
            "{repository} has no imported or pushed revision {revision}; see `adminctl hub list`"
        ))
    })?;
    Ok(commit)
}

pub(super) async fn remove(
    client: &Client,
    bucket: &HubBucket,
    args: &HubRemoveArgs,
) -> Result<String, ClientError> {
    let repository = &args.target.repository;
    let mut revisions = read_catalog(bucket, &repository.prefix()).await.map_err(failure)?;
    let mut revision = args.target.revision.clone();
    if let Some(name) = &mut revision {
        if let Some(tagged) = revisions.iter().find(|it| it.tags.contains(name)) {
            if read_uses(client, repository).await.map_err(failure)?.cache_pins.has_revision(name) {
                return Err(pinned_error(repository, name));
            }
            bucket.repo(repository).delete_tag(name).await.map_err(failure)?;
            return Ok(format!("removed the tag {name}; commit {} is kept", tagged.revision));
        }
        if !revisions.iter().any(|it| it.revision == *name) {
            let commits = revisions.iter().map(|it| it.revision.clone()).filter(|it| is_commit(it));
            let index = RepoIndex { commits: commits.collect(), ..RepoIndex::default() };
            *name = index.expand(name).unwrap_or(name).to_owned();
        }
        revisions.retain(|it| it.revision == *name);
    }
    require_unpinned(client, &revisions).await?;
    if !revisions.is_empty() && !args.yes {
        note(&format!("This deletes:\n{}", revision_table(&revisions)));
        if !is_confirmed() {
            return Err(ClientError::NotConfirmed);
        }
        // A pin may have been added during the prompt.
        require_unpinned(client, &revisions).await?;
    }
    let target = RevisionTarget { repository: repository.clone(), revision };
    let names: Vec<String> = revisions.into_iter().map(|it| it.revision).collect();
    remove_confirmed(bucket, &target, &names, args.forget).await.map_err(failure)
}

/// Fails if caches pin any of these revisions, which are of one repository.
async fn require_unpinned(
    client: &Client,
    revisions: &[RevisionSummary],
) -> Result<(), ClientError> {
    let Some(first) = revisions.first() else { return Ok(()) };
    let pins = read_uses(client, &first.name).await.map_err(failure)?.cache_pins;
    let pinned = revisions.iter().find(|it| pins.covers(it));
    pinned.map_or(Ok(()), |it| Err(pinned_error(&it.name, &it.revision)))
}

fn pinned_error(repository: &Repository, name: &str) -> ClientError {
    ClientError::Hub(format!(
        "caches pin {}@{name}; `adminctl cache status` shows the pins, and `adminctl cache forget` \
         ends one",
        repository.url_path()
    ))
}

async fn remove_confirmed(
    bucket: &HubBucket,
    target: &RevisionTarget,
    names: &[String],
    should_forget: bool,
) -> Result<String, CallError> {
    let RevisionTarget { repository, revision } = target;
    let repo = bucket.repo(repository);
    // Stop pull-through first. Otherwise a client's request could add a commit during the removal,
    // and that commit would remain as a local repository.
    if revision.is_none() {
        bucket.stop_pull_through(repository).await?;
    }
    let has_writers = revision.is_none() && !repo.list(&repository.lock_key("")).await?.is_empty();
    let mut removed = names.to_vec();
    // The catalog does not show unused files while a list is unreadable.
    removed.extend(revision.is_none().then(|| FILES.to_owned()));
    let report = if names.is_empty() {
        RemovalReport::default()
    } else {
        remove_revisions(repo, &removed).await?
    };
    // A killed import may have left uploads, but no object.
    let prefix = revision.as_ref().map_or(repository.prefix(), |it| repository.files_prefix(it));
    bucket.abort_uploads(&prefix, &|_| true).await;
    let had_move = revision.is_none()
        && delete_markers(repo, has_writers || may_have_versions(bucket).await?).await?;
    let has_forgotten = (should_forget && forget(bucket, target).await?) || had_move;
    if revision.is_none()
        && names.is_empty()
        && !has_forgotten
        && let Some(other) = repo.read_alias().await?
    {
        repo.delete(&repository.alias_key()).await?;
        return Ok(format!("removed the alias {repository}; {other} is kept"));
    }
    if names.is_empty() && !has_forgotten {
        let name = revision.as_ref().map_or(String::new(), |name| format!("@{name}"));
        let message = format!("there is no {repository}{name}; see `adminctl hub list`");
        return Err(CallError::Invalid(message));
    }
    let removed =
        format!("removed {} files of {repository}, {}", report.files, bytes(report.bytes));
    Ok(match report.kept_files {
        0 => removed,
        kept => format!("{removed}; kept {kept} files that other commits use"),
    })
}

/// Deletes the fingerprints of removed commits, and returns whether there were any. A fingerprint
/// is a hash of a commit's files, which keeps its ID from being reused for other files.
async fn forget(bucket: &HubBucket, target: &RevisionTarget) -> Result<bool, CallError> {
    let commit = target.revision.as_deref();
    if !commit.is_none_or(is_commit) {
        return Ok(false);
    }
    let repo = bucket.repo(&target.repository);
    let prefix = target.repository.removed_key(commit.unwrap_or(""));
    let fingerprints = repo.list(&prefix).await?;
    for fingerprint in &fingerprints {
        repo.delete(&format!("{prefix}{}", fingerprint.path)).await?;
    }
    Ok(!fingerprints.is_empty())
}

fn damage_lines(revisions: &[RevisionSummary]) -> String {
    let line = |it: &RevisionSummary| {
        Some(format!("\n{}@{}: {}", it.repository, it.revision, it.damage.as_ref()?))
    };
    let lines: String = revisions.iter().filter_map(line).collect();
    if lines.is_empty() {
        return lines;
    }
    format!("{lines}\nClients cannot load damaged commits; run `adminctl hub verify --repair`")
}

fn file_counts(revision: &RevisionSummary) -> String {
    let mut text = revision.files.to_string();
    if revision.unfetched_files > 0 {
        text = format!("{text} of {}", revision.files + revision.unfetched_files);
    }
    text
}

fn revision_table(revisions: &[RevisionSummary]) -> String {
    let mut table = tables::table(&[
        "repository",
        "revision",
        "branches",
        "tags",
        "files",
        "size",
        "written",
        "message",
    ]);
    for revision in revisions {
        let remark = match revision.kind {
            _ if revision.damage.is_some() => " (damaged)",
            _ if revision.unchecked => " (not checked)",
            RevisionKind::Commit if revision.pinned && revision.tags.is_empty() => " (pinned)",
            RevisionKind::Commit => "",
            RevisionKind::Shared => " (shared files)",
            RevisionKind::Incomplete => " (incomplete)",
            RevisionKind::Directory => " (directory)",
        };
        let privacy = if revision.private { " (private)" } else { "" };
        let mut tags = revision.tags.clone();
        tags.retain(|name| !revision.branches.contains(name));
        let title: String = revision.title.chars().take(TITLE_CHARACTERS_MAX).collect();
        table.add_row([
            Cell::new(format!("{}{privacy}", revision.repository)),
            Cell::new(format!("{}{remark}", revision.revision)),
            Cell::new(revision.branches.join(", ")),
            Cell::new(tags.join(", ")),
            number(file_counts(revision)),
            number(bytes(revision.bytes)),
            Cell::new(revision.modified.split('T').next().unwrap_or_default()),
            Cell::new(printable(&title)),
        ]);
    }
    table.to_string()
}
