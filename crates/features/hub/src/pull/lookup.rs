//! Asks upstream for a revision, and stores its whole list of files and its tag.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use bytes::Bytes;
use holdfast_hub_format::{
    CommitList, CommitUpstream, HubStore as _, HubTag, RepoOrigin, Repository, is_commit,
    is_revision,
};
use holdfast_hub_source::{UpstreamError, UpstreamRevision};
use holdfast_remote::s3::CallError;
use http::{Method, StatusCode};

use super::state::PullThrough;
use crate::{
    bucket::{DOCUMENT_BYTES_MAX, has_status, is_lost_race, read_document, replacing},
    client::HubClient,
    names,
    response::{HubError, HubResult, is_hidden},
    route::is_commit_prefix,
};

impl PullThrough {
    /// Stores a missing revision, and returns the repository that has it. `None` if the caller
    /// may not fetch it, or if it belongs to a local repository.
    pub(crate) async fn pull_revision(
        self: &Arc<Self>,
        client: &HubClient,
        (name, origin): (&Repository, RepoOrigin),
        revision: &str,
    ) -> HubResult<Option<Repository>> {
        if origin == RepoOrigin::Local
            || !is_revision(revision)
            || !self.may_ask(client, name, revision).await?
        {
            return Ok(None);
        }
        self.bucket.require_level().await.map_err(HubError::unavailable)?;
        let found = self.ask(name, revision).await?;
        let (repository, origin) = match origin {
            RepoOrigin::Absent if found.id != *name => {
                names::locate(&self.bucket, &found.id).await.map_err(HubError::unavailable)?
            }
            _ => (name.clone(), origin),
        };
        if origin == RepoOrigin::Local || !self.may_ask(client, &repository, revision).await? {
            return Ok(None);
        }
        check_restricted(client, &found, &found.id.tag_key(revision)).await?;
        self.store_once(&repository, revision, found).await?;
        if repository != *name {
            let store = self.bucket.repository(&repository);
            store.add_alias(name).await.map_err(HubError::unavailable)?;
        }
        Ok(Some(repository))
    }

    /// Moves a tag to upstream's commit if its check is due. After a failure the tag stays.
    pub(crate) async fn recheck_tag(
        self: &Arc<Self>,
        client: &HubClient,
        repository: &Repository,
        tag: &str,
    ) -> HubResult<()> {
        if !self.may_ask(client, repository, tag).await? {
            return Ok(());
        }
        let key = repository.tag_key(tag);
        let pull = self.clone();
        let repository = repository.clone();
        let tag = tag.to_owned();
        let client = client.clone();
        let work = async move {
            if pull.is_pulled(&repository).await? {
                let found = pull.ask(&repository, &tag).await?;
                check_restricted(&client, &found, &found.id.tag_key(&tag)).await?;
                pull.store_once(&repository, &tag, found).await?;
            }
            Ok(())
        };
        let _ = self.rechecks.run(key, Box::pin(work)).await;
        Ok(())
    }

    /// Upstream's branches and tags as last seen. The `kernels` library finds its versions there.
    pub(crate) async fn upstream_refs(
        self: &Arc<Self>,
        client: &HubClient,
        repository: &Repository,
    ) -> HubResult<BTreeMap<String, String>> {
        if !self.is_pulled(repository).await? {
            return Ok(BTreeMap::new());
        }
        let key = repository.upstream_key() + "-refs";
        if self.may_ask(client, repository, "main").await? {
            let work = self.clone().store_refs(repository.clone(), key.clone());
            let _ = self.rechecks.run(key.clone(), Box::pin(work)).await;
        }
        let json = match client.send(Method::GET, &key, &[], &[]).await {
            Err(error) if is_hidden(&error) => return Ok(BTreeMap::new()),
            response => read_document(response?).await?,
        };
        serde_json::from_slice(&json)
            .map_err(|why| HubError::unavailable(format!("cannot read {key}: {why}; delete it")))
    }

    async fn store_refs(self: Arc<Self>, repository: Repository, key: String) -> HubResult<()> {
        let refs = self.upstream.refs(&repository).await;
        let refs = refs.map_err(|error| self.failed(&repository, &error))?;
        let json = serde_json::to_vec(&refs).expect("it is a plain value");
        self.bucket.request(Method::PUT, &key, &[], json.into()).await?;
        Ok(())
    }

    pub(super) async fn is_pulled(&self, repository: &Repository) -> HubResult<bool> {
        let origin = self.bucket.repository(repository).origin().await;
        Ok(origin.map_err(HubError::unavailable)? == RepoOrigin::Upstream)
    }

    async fn may_ask(
        &self,
        client: &HubClient,
        name: &Repository,
        revision: &str,
    ) -> HubResult<bool> {
        Ok(self.config.settings.allows(name, false)
            && client.may_fetch(&name.tag_key(revision)).await?)
    }

    /// Resolves a revision at upstream. Fails unless `HOLDFAST_HUB_ALLOW` also allows the
    /// repository that upstream reports, which may be renamed, gated or private.
    pub(super) async fn ask(
        self: &Arc<Self>,
        name: &Repository,
        revision: &str,
    ) -> HubResult<Arc<UpstreamRevision>> {
        let key = name.tag_key(revision);
        let lookups = if is_commit(revision) { &self.commit_lookups } else { &self.lookups };
        let pull = self.clone();
        let name = name.clone();
        let revision = revision.to_owned();
        let work = async move {
            match pull.upstream.resolve(&name, &revision).await {
                Ok(found) => Ok(Arc::new(found)),
                Err(UpstreamError::NoRepository(why)) => {
                    Err(HubError::new(StatusCode::NOT_FOUND, "RepoNotFound", why))
                }
                Err(UpstreamError::NoRevision(why)) => Err(HubError::no_revision(why)),
                Err(UpstreamError::Failed(error)) => Err(pull.failed(&name, &error)),
            }
        };
        let found = lookups.run(key, Box::pin(work)).await?;
        if self.config.settings.allows(&found.id, found.is_restricted) {
            return Ok(found);
        }
        let why = if found.is_restricted { "is gated or private" } else { "has been renamed" };
        let name = found.id.url_path();
        Err(HubError::forbidden(format!("the repository {why}; add {name} to HOLDFAST_HUB_ALLOW")))
    }

    async fn store_once(
        self: &Arc<Self>,
        repository: &Repository,
        revision: &str,
        found: Arc<UpstreamRevision>,
    ) -> HubResult<()> {
        let key = repository.tag_key(revision);
        let pull = self.clone();
        let repository = repository.clone();
        let revision = revision.to_owned();
        let work = async move {
            let stored = pull.store(&repository, &revision, &found).await;
            stored.map_err(|error| pull.failed(&repository, &error))
        };
        self.stores.run(key, Box::pin(work)).await
    }

    /// Writes the marker, the list and the tag. After a crash, the next request does the rest.
    async fn store(
        &self,
        repository: &Repository,
        revision: &str,
        found: &UpstreamRevision,
    ) -> Result<(), CallError> {
        let commit = &found.source.commit;
        let is_id = is_commit_prefix(revision) && commit.starts_with(&revision.to_lowercase());
        let key = repository.tag_key(revision);
        let (etag, tag) = match self.bucket.request(Method::GET, &key, &[], Bytes::new()).await {
            Ok((etag, body)) => (Some(etag), HubTag::parse(&body)),
            Err(error) if has_status(&error, 404) => (None, None),
            Err(error) => return Err(error),
        };
        if tag.as_ref().is_some_and(|tag| !tag.follows_upstream) {
            return Ok(());
        }
        let parent = tag.map(|tag| tag.commit);
        let store = self.bucket.repository(repository);
        if self.bucket.find(Method::HEAD, &repository.commit_key(commit)).await?.is_none() {
            let mut list = self.list(found).await?;
            list.parent = parent.clone().filter(|parent| parent != commit);
            list.pinned = is_id;
            self.create_repository(repository).await?;
            store.create_commit(commit, list).await?;
        }
        if is_id || parent.as_ref() == Some(commit) {
            return Ok(());
        }
        let body = HubTag { commit: commit.clone(), follows_upstream: true }.to_string().into();
        match self.bucket.request(Method::PUT, &key, &[replacing(etag.as_deref())], body).await {
            Err(error) if !is_lost_race(&error) => Err(error),
            _ => Ok(()),
        }
    }

    /// Clients cache the absence of a file, so a list that may be incomplete is refused.
    async fn list(&self, found: &UpstreamRevision) -> Result<CommitList, CallError> {
        let mut list = CommitList::new(found.source.list(&|_| true).await?);
        let url = self.upstream.base.to_string();
        list.upstream = Some(CommitUpstream { url, commit: found.source.commit.clone() });
        list.created = Some(self.bucket.now_seconds());
        list.metadata = found.metadata.clone();
        list.on_demand = true;
        let json = list.to_json();
        let problem = match CommitList::parse(&json) {
            Err(why) => why,
            // The list grows by an ETag with each fetched file.
            _ if json.len() > DOCUMENT_BYTES_MAX / 2 => "its paths are too long".to_owned(),
            _ if list.files.len() < found.file_count => {
                format!("it has only {} of {} files", list.files.len(), found.file_count)
            }
            _ => return Ok(list),
        };
        Err(CallError::Invalid(format!(
            "upstream's list of files is unusable: {problem}; use `adminctl hub import`"
        )))
    }

    async fn create_repository(&self, repository: &Repository) -> Result<(), CallError> {
        let bucket = &self.bucket;
        match bucket.repository(repository).origin().await? {
            RepoOrigin::Upstream => return Ok(()),
            RepoOrigin::Local => return Err(CallError::Invalid("it is now a local one".into())),
            RepoOrigin::Absent => {}
        }
        if bucket.find(Method::HEAD, "").await?.is_none()
            && let Err(error) = bucket.request(Method::PUT, "", &[], Bytes::new()).await
            && !error.has_code("BucketAlreadyOwnedByYou")
        {
            return Err(error);
        }
        let url = self.upstream.base.to_string().into();
        bucket.request(Method::PUT, &repository.upstream_key(), &[], url).await.map(drop)
    }

    fn failed(&self, repository: &Repository, error: &CallError) -> HubError {
        self.config.counters.failed_lookups.fetch_add(1, Relaxed);
        let message = format!("cannot fetch the repository {}: {error}", repository.url_path());
        tracing::warn!("{message}");
        HubError::unavailable(message)
    }
}

/// A gated or private repository also needs the permissions for `key`, which has upstream's name.
/// A writer could otherwise evade a policy by marking another spelling or an old name as fetched.
pub(super) async fn check_restricted(
    client: &HubClient,
    found: &UpstreamRevision,
    key: &str,
) -> HubResult<()> {
    if !found.is_restricted || client.may_fetch(key).await? {
        return Ok(());
    }
    Err(HubError::forbidden(format!(
        "the repository is gated or private; it needs s3:GetObject and s3:FetchModel for {key}"
    )))
}
