//! The operations of the admin API. Their callers check the permissions.
//!
//! A *fetch* downloads one file, and a *pull* fetches many files of one commit.

use std::{cmp::Reverse, sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_engine_api::StoreError;
use holdfast_hub_format::{
    CommitUses, FetchState, HubStatus, PullRequest, PullView, RepoKind, RepoOrigin, Repository,
    RepositoryView, StandingPrune, list_repository_names, view_repository,
};
use holdfast_types::ClusterLevel;

use super::{
    calls::OwnerCall,
    peers::parse_reply,
    state::{HubNode, OFF},
};
use crate::{
    names,
    response::{HubError, HubResult},
};

const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

impl HubNode {
    /// The work of this process and of the connected storage nodes. Running fetches come before
    /// ended ones, and each group is sorted newest first.
    pub async fn status(self: &Arc<Self>) -> Result<HubStatus, HubError> {
        let rules = self.rules.read().await?;
        let allowed = rules.allowed.clone();
        let mut all = HubStatus { limit_bytes: rules.limit_bytes, allowed, ..Default::default() };
        all.prune_rule.clone_from(&rules.prune_rule);
        let mut nodes = self.storage_nodes();
        nodes.extend(self.config.is_gateway.then(|| self.config.node.clone()));
        let replies = join_all(nodes.iter().map(|node| self.status_of(node))).await;
        for (node, reply) in nodes.into_iter().zip(replies) {
            match reply {
                Ok(status) => {
                    all.fetches.extend(status.fetches);
                    all.pulls.extend(status.pulls);
                    all.stale_tags.extend(status.stale_tags);
                }
                Err(error) if error.code == OFF => {}
                Err(_) => all.silent_nodes.push(node),
            }
        }
        all.stale_tags
            .sort_by_key(|it| (it.repository.clone(), it.tag.clone(), Reverse(it.seconds)));
        all.stale_tags.dedup_by(|a, b| a.repository == b.repository && a.tag == b.tag);
        all.fetches.sort_by_key(|it| (it.state != FetchState::Running, Reverse(it.started_at)));
        for pull in all.pulls.iter_mut().filter(|pull| pull.state == FetchState::Running) {
            let running = all.fetches.iter().filter(|it| {
                it.state == FetchState::Running
                    && it.repository == pull.repository
                    && it.commit == pull.commit
            });
            let bytes: u64 = running.map(|fetch| fetch.fetched_bytes).sum();
            pull.fetched_bytes = pull.bytes.min(pull.fetched_bytes + bytes);
        }
        Ok(all)
    }

    /// The name under which a repository is stored, or will be.
    pub async fn find_name(
        self: &Arc<Self>,
        name: &Repository,
        revision: &str,
    ) -> Result<Repository, HubError> {
        let (mut found, origin) = names::locate(&self.bucket, name).await?;
        if origin == RepoOrigin::Absent {
            let call = OwnerCall::Name { repository: name.clone(), revision: revision.to_owned() };
            found = names::locate(&self.bucket, &self.ask(call).await?).await?.0;
        }
        Ok(found)
    }

    /// Adds `repository` to those that may be fetched, and starts the pull. `name` is what the user
    /// typed, and becomes an alias.
    pub async fn begin_pull(
        self: &Arc<Self>,
        name: &Repository,
        repository: &Repository,
        request: PullRequest,
    ) -> Result<PullView, HubError> {
        if self.origin(repository).await? == RepoOrigin::Local {
            let message = format!("{repository} is local; update it with `adminctl hub import`");
            return Err(HubError::bad_request(message));
        }
        self.check_writable().await?;
        let allowed = repository.to_lowercase().url_path();
        if !self.rules.read().await?.allowed.contains(&allowed) {
            self.rules.change(&|rules| _ = rules.allowed.insert(allowed.clone())).await?;
        }
        let view = self.ask(OwnerCall::Pull(repository.clone(), request)).await?;
        match self.bucket.repository(repository).add_alias(name).await {
            Err(error) if !error.has_code("NoSuchBucket") => Err(HubError::of_store(error)),
            _ => Ok(view),
        }
    }

    /// Removes a repository from those that pulls have allowed, and returns whether it was there.
    pub async fn disallow(self: &Arc<Self>, repository: &Repository) -> Result<bool, HubError> {
        let name = repository.to_lowercase().url_path();
        let was_allowed = self.rules.read().await?.allowed.contains(&name);
        self.rules.change(&|rules| _ = rules.allowed.remove(&name)).await?;
        Ok(was_allowed)
    }

    /// Sets the size of the bucket above which fetched files are evicted.
    pub async fn set_limit(self: &Arc<Self>, bytes: Option<u64>) -> Result<(), StoreError> {
        self.rules.change(&|rules| rules.limit_bytes = bytes).await.map(drop)
    }

    /// Sets or ends the rule by which the nodes prune.
    pub async fn set_prune_rule(&self, rule: Option<StandingPrune>) -> Result<(), StoreError> {
        if rule.is_some() {
            self.bucket.store().require_level(ClusterLevel::RECORDS, "a rule for pruning").await?;
        }
        self.rules.change(&|rules| rules.prune_rule.clone_from(&rule)).await.map(drop)
    }

    /// The names of all kinds that have any object.
    pub async fn repository_names(&self) -> Result<Vec<Repository>, HubError> {
        let mut names = Vec::new();
        for kind in RepoKind::ALL {
            let listed = list_repository_names(&*self.bucket, kind, None).await;
            names.extend(listed.map_err(HubError::unavailable)?);
        }
        Ok(names)
    }

    /// `None` unless the name is that of a repository.
    pub async fn view(&self, name: &Repository) -> Result<Option<RepositoryView>, HubError> {
        view_repository(self.bucket.repository(name)).await.map_err(HubError::unavailable)
    }

    /// When clients have last used the commits of a repository.
    pub async fn uses(self: &Arc<Self>, repository: &Repository) -> Result<CommitUses, HubError> {
        self.ask(OwnerCall::Uses(repository.clone())).await
    }
}

impl HubNode {
    /// The name of the hub's bucket.
    #[must_use]
    pub fn bucket_name(&self) -> &str {
        &self.bucket.name
    }

    async fn status_of(self: &Arc<Self>, node: &str) -> HubResult<HubStatus> {
        let asking =
            async { parse_reply(self.call_node(node, &OwnerCall::Status, false).await?).await };
        tokio::time::timeout(STATUS_TIMEOUT, asking).await.map_err(HubError::unavailable)?
    }
}
