//! A *pull* fetches many files of a commit, and then writes its tag. The repository's owner does
//! that for `adminctl hub pull`, and before a tag follows upstream.
//!
//! The *owner* of a repository or file is the node that fetches it for the whole cluster. A
//! commit's *list* is the stored document that names its files. A *hold* is an object that keeps
//! the files that a writer needs from being deleted. A *pin* is a tag that does not follow
//! upstream.
//!
//! A pull that is lost with its node is started again by the command or by the tag's next check,
//! and the new pull skips the files that are already stored.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_hub_format::{
    CommitList, FetchState, FilePatterns, HubTag, PullRequest, PullView, RepoOrigin, RepoStore,
    Repository, is_commit, replacing,
};
use tokio::{sync::watch, time::sleep};

use super::{
    calls::{FileRequest, OwnerCall, SpaceClaim},
    commits::{self, names_commit},
    space,
    state::{HubNode, RATE_LIMITS_MAX},
    tags::{self, StoredTag},
    uses,
};
use crate::{
    bucket::is_lost_race,
    response::{HubError, HubResult},
};

/// The number of files that a pull fetches at a time, which is as many as one client loads.
const FILES_AT_ONCE: usize = 8;

/// The attempts for a file with transient failures, and for a pull whose files keep being deleted.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_SECONDS: u64 = 2;

/// For this long, the result of a pull can be read.
const KEEP_MICROS: u64 = 600_000_000;

struct CommitPull<'a> {
    hub: &'a Arc<HubNode>,
    repo: RepoStore<'a>,
    request: &'a PullRequest,
    view: &'a watch::Sender<PullView>,
    commit: String,
    /// The tag that has the revision's name, as it was at the start.
    tag: Option<StoredTag>,
    /// The paths that the command has asked for.
    selected: BTreeSet<String>,
    /// The paths that must be stored before the tag moves to this commit.
    needed: BTreeSet<String>,
}

/// Fails if a pull needs upstream and this node cannot get the commit from there. Another node may
/// still be able to.
pub(super) async fn check_upstream(
    hub: &Arc<HubNode>,
    repository: &Repository,
    request: &PullRequest,
) -> HubResult<()> {
    hub.upstream()?;
    if has_commit(hub, repository, &request.revision).await? {
        return Ok(());
    }
    let tag = tags::read_tag(hub, repository, &request.revision).await?;
    if request.pin || tag.is_none_or(|tag| tag.target.follows_upstream) {
        commits::resolve(hub, repository, &request.revision).await?;
    }
    Ok(())
}

/// Whether a revision is the ID of a commit whose list is stored. Upstream may have deleted that
/// commit since.
async fn has_commit(hub: &HubNode, repository: &Repository, revision: &str) -> HubResult<bool> {
    let key = repository.commit_key(revision);
    Ok(is_commit(revision) && hub.bucket.describe(&key).await?.is_some())
}

/// Starts a pull, or returns the known pull with the same ID. `moved_to` is the commit to which
/// upstream has moved the tag. With `moved_to`, the pull fetches only the files that the tag needs
/// and then moves the tag, and a known pull is reused only while it runs.
pub(super) fn start_pull(
    hub: &Arc<HubNode>,
    repository: Repository,
    request: PullRequest,
    moved_to: Option<String>,
) -> watch::Receiver<PullView> {
    let mut pulls = hub.pulls.lock();
    let now = hub.now_micros();
    pulls.retain(|_, (view, at)| view.has_changed().is_ok() || now - *at < KEEP_MICROS);
    if let Some((view, _)) = pulls.get(&request.id)
        && (moved_to.is_none() || view.has_changed().is_ok())
    {
        return view.clone();
    }
    let (view, receiver) = watch::channel(PullView {
        id: request.id.clone(),
        repository: repository.url_path(),
        revision: request.revision.clone(),
        ..PullView::default()
    });
    pulls.insert(request.id.clone(), (receiver.clone(), now));
    let hub = hub.clone();
    tokio::spawn(async move {
        let is_move = moved_to.is_some();
        let outcome = Box::pin(pull(&hub, &repository, &request, moved_to, &view)).await;
        let error = outcome.err();
        if is_move || error.is_none() {
            tags::note_tag(&hub, &repository, &request.revision, error.as_ref());
        }
        hub.pulls.lock().entry(request.id).and_modify(|(_, at)| *at = hub.now_micros());
        view.send_modify(|view| {
            view.state = if error.is_none() { FetchState::Stored } else { FetchState::Failed };
            view.error = error.map(|error| error.to_string()).unwrap_or_default();
        });
    });
    receiver
}

async fn pull(
    hub: &Arc<HubNode>,
    repository: &Repository,
    request: &PullRequest,
    moved_to: Option<String>,
    view: &watch::Sender<PullView>,
) -> HubResult<()> {
    let is_move = moved_to.is_some();
    let revision = &request.revision;
    let mut tag = tags::read_tag(hub, repository, revision).await?;
    let pinned = tag.as_ref().filter(|tag| !tag.target.follows_upstream && !request.pin);
    let commit = match (pinned, moved_to) {
        (Some(_), Some(_)) => return Ok(()),
        (Some(pinned), None) => pinned.target.commit.clone(),
        (None, Some(commit)) => commit,
        (None, None) => store_for_pull(hub, repository, revision).await?,
    };
    tag.take_if(|_| names_commit(revision, &commit));
    let repo = hub.bucket.repository(repository);
    let list = read_stored(repo, &commit).await?;
    let needed = read_needed(repo, tag.as_ref(), &commit, &list).await?;
    let selected = if is_move { BTreeSet::new() } else { select(request, &list)? };
    view.send_modify(|view| {
        view.commit.clone_from(&commit);
        view.files = selected.union(&needed).count() as u64;
        view.bytes = selected.union(&needed).map(|path| list.files[path].size).sum();
        view.other_files = list.files.len() as u64 - view.files;
    });
    uses::note_use(hub, repository, &commit);
    CommitPull { hub, repo, request, view, commit, tag, selected, needed }.run(list).await
}

/// Finds the revision's commit, stores its list if that is missing, and returns the commit's ID.
async fn store_for_pull(
    hub: &Arc<HubNode>,
    repository: &Repository,
    revision: &str,
) -> HubResult<String> {
    hub.check_writable().await?;
    if hub.origin(repository).await? == RepoOrigin::Local {
        let message = "the repository is local; update it with `adminctl hub import`";
        return Err(HubError::bad_request(message));
    }
    if has_commit(hub, repository, revision).await? {
        return Ok(revision.to_owned());
    }
    let parent = tags::read_tag(hub, repository, revision).await?.map(|tag| tag.served);
    let found = commits::resolve(hub, repository, revision).await?;
    commits::store_commit(hub, repository, &found, parent.as_deref()).await?;
    Ok(found.source.commit.clone())
}

impl CommitPull<'_> {
    async fn run(mut self, mut list: CommitList) -> HubResult<()> {
        let mut attempts = 0;
        while attempts < ATTEMPTS_MAX {
            let missing = self.missing(&list);
            let bytes = missing.iter().map(|path| list.files[path].size).sum();
            self.view.send_modify(|view| view.fetched_bytes = view.bytes - bytes);
            let claim = SpaceClaim {
                name: self.request.id.clone(),
                commit_prefix: self.repo.repository.files_prefix(&self.commit),
                bytes,
                is_pull: true,
                is_for_pull: true,
            };
            let work = async {
                let fetches = stream::iter(missing).map(|path| self.fetch(&list, path));
                fetches.buffer_unordered(FILES_AT_ONCE).try_collect::<()>().await?;
                self.finish().await
            };
            let waiting = || self.report("it waits for other fetches to make space");
            if space::with_space(self.hub, claim, &waiting, Box::pin(work)).await? {
                return Ok(());
            }
            list = read_stored(self.repo, &self.commit).await?;
            // Clients may have fetched more files of the tag's old commit meanwhile.
            let mut added = read_needed(self.repo, self.tag.as_ref(), &self.commit, &list).await?;
            added.retain(|path| !self.needed.contains(path) && !self.selected.contains(path));
            attempts += u32::from(added.is_empty());
            self.view.send_modify(|view| {
                view.files += added.len() as u64;
                view.other_files = view.other_files.saturating_sub(added.len() as u64);
                view.bytes += added.iter().map(|path| list.files[path].size).sum::<u64>();
            });
            self.needed.extend(added);
        }
        let cause = "its files do not stay stored; check the bucket's lifecycle rules, and run \
                     `adminctl hub verify --repair`";
        Err(HubError::bad_request(cause))
    }

    fn missing(&self, list: &CommitList) -> Vec<String> {
        let lacks = |path: &&String| list.files.get(*path).is_some_and(|file| !file.is_stored());
        self.selected.union(&self.needed).filter(lacks).cloned().collect()
    }

    async fn fetch(&self, list: &CommitList, path: String) -> HubResult<()> {
        let file = list.files[&path].clone();
        let size = file.size;
        let repository = self.repo.repository.clone();
        let commit = self.commit.clone();
        let user = "model-hub".to_owned();
        let request = FileRequest { repository, commit, path, file, user, is_for_pull: true };
        let mut failures = 0;
        while let Err(error) = self.hub.call(OwnerCall::File(request.clone(), None)).await {
            failures += 1;
            let limit = if error.wait_seconds.is_some() { RATE_LIMITS_MAX } else { ATTEMPTS_MAX };
            if failures >= limit || !error.is_transient() {
                return Err(error);
            }
            // An empty selection means that this pull only moves a tag. Report that tag as stale
            // while the file is retried.
            if self.selected.is_empty() {
                tags::note_tag(
                    self.hub,
                    self.repo.repository,
                    &self.request.revision,
                    Some(&error),
                );
            }
            self.report(&format!("it will try again: {error}"));
            sleep(Duration::from_secs(error.wait_seconds.unwrap_or(0) + RETRY_SECONDS)).await;
        }
        self.view.send_modify(|view| {
            view.fetched_bytes += size;
            view.error.clear();
        });
        Ok(())
    }

    /// Writes the tag if all files are still there. For a pin, and for a tag that moves from
    /// another commit, a hold prevents their deletion in the meantime.
    async fn finish(&self) -> HubResult<bool> {
        let mut hold = None;
        if self.request.pin || self.tag.as_ref().is_some_and(|tag| tag.served != self.commit) {
            let mut nothing = CommitList::default();
            let holding = self.repo.hold_commit(&self.commit, &mut nothing);
            hold = Some(holding.await.map_err(HubError::of_store)?);
        }
        let tagging = async {
            let list = read_stored(self.repo, &self.commit).await?;
            let needed = read_needed(self.repo, self.tag.as_ref(), &self.commit, &list).await?;
            let is_whole = self.missing(&list).is_empty()
                && needed.iter().all(|path| list.files[path].is_stored());
            if is_whole && !self.selected.is_empty() {
                let record = |stored: &mut CommitList| stored.record_pull(&list);
                self.repo.update_list(&self.commit, &record).await.map_err(HubError::of_store)?;
            }
            if is_whole {
                self.write_tag().await?;
            }
            Ok(is_whole)
        };
        let outcome = tagging.await;
        if let Some(hold) = hold {
            hold.release().await;
        }
        uses::note_use(self.hub, self.repo.repository, &self.commit);
        outcome
    }

    async fn write_tag(&self) -> HubResult<()> {
        let Self { request, commit, .. } = self;
        let is_id = names_commit(&request.revision, commit);
        let name =
            if is_id { format!("pinned-{}", &commit[..12]) } else { request.revision.clone() };
        let was_pinned = self.tag.as_ref().is_some_and(|tag| !tag.target.follows_upstream);
        let tag = HubTag { commit: commit.clone(), follows_upstream: !(request.pin || was_pinned) };
        let pin = (!tag.follows_upstream).then(|| name.clone());
        self.view.send_modify(|view| view.pin = pin);
        // A commit ID gets a tag only if it is pinned. Any other tag is written even if it is
        // unchanged, so that its history tells replicas of the new files.
        if is_id && !request.pin {
            return Ok(());
        }
        // Only a pin replaces a tag that somebody else has written meanwhile.
        let etag = self.tag.as_ref().map(|tag| tag.etag.as_str());
        match self.repo.write_tag(&name, &tag, (!request.pin).then(|| replacing(etag))).await {
            Err(error) if !is_lost_race(&error) => Err(HubError::of_store(error)),
            _ => Ok(()),
        }
    }

    fn report(&self, wait: &str) {
        self.view.send_modify(|view| wait.clone_into(&mut view.error));
    }
}

async fn read_stored(repo: RepoStore<'_>, commit: &str) -> HubResult<CommitList> {
    let removed = || HubError::no_revision(format!("commit {commit} has been removed"));
    let mut list =
        repo.read_list(commit).await.map_err(HubError::unavailable)?.ok_or_else(removed)?;
    repo.locate(commit, &mut list).await.map_err(HubError::unavailable)?;
    Ok(list)
}

/// The paths of `list` that must be stored before `tag` points to `commit`.
async fn read_needed(
    repo: RepoStore<'_>,
    tag: Option<&StoredTag>,
    commit: &str,
    list: &CommitList,
) -> HubResult<BTreeSet<String>> {
    let Some(tag) = tag.filter(|tag| tag.served != commit) else { return Ok(BTreeSet::new()) };
    let old = repo.read_with_fetched(&tag.served).await.map_err(HubError::unavailable)?;
    Ok(list.successors_of(&old.unwrap_or_default()))
}

fn select(request: &PullRequest, list: &CommitList) -> HubResult<BTreeSet<String>> {
    let patterns = FilePatterns::parse(&request.include, &request.exclude);
    let patterns = patterns.map_err(HubError::bad_request)?;
    patterns.check_used(&list.files.keys()).map_err(HubError::bad_request)?;
    Ok(list.files.keys().filter(|path| patterns.selects(path)).cloned().collect())
}
