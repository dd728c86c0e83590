//! Finds what a request is about: under the repository's name, under its other names, or upstream.

use std::sync::Arc;

use holdfast_hub_format::{Repository, list_tags};
use holdfast_macros::dyn_async;
use serde_json::json;

use crate::{
    client::HubClient,
    names,
    pull::{lookup, state::HubNode},
    response::{HubError, HubResult},
    revisions::{RepoAccess, RepoSnapshot, SnapshotCache},
    route::{RepoOperation, RepoRoute},
};

/// A request about a repository.
pub(crate) struct RepoRequest<'a> {
    pub(crate) client: &'a HubClient,
    pub(crate) node: &'a Arc<HubNode>,
    pub(crate) cache: &'a SnapshotCache,
}

/// What a request is about, once its repository has been found.
pub(crate) enum RouteTarget {
    Revision(Arc<RepoSnapshot>),
    Json(String),
}

impl RepoRequest<'_> {
    /// A revision's files, and the repository that `name` stands for.
    pub(crate) async fn find_revision(
        &self,
        name: &Repository,
        revision: &str,
    ) -> HubResult<(Repository, Arc<RepoSnapshot>)> {
        let repository = name.clone();
        let revision = revision.to_owned();
        let mut route =
            RepoRoute { operation: RepoOperation::Info, repository, revision, path: String::new() };
        match self.locate(&mut route).await? {
            RouteTarget::Revision(snapshot) => Ok((route.repository, snapshot)),
            RouteTarget::Json(_) => Err(HubError::no_route()),
        }
    }

    pub(crate) async fn locate(&self, route: &mut RepoRoute) -> HubResult<RouteTarget> {
        match self.find(route).await {
            Err(miss) if miss.is_miss() => Box::pin(self.find_elsewhere(route, miss)).await,
            target => target,
        }
    }

    #[dyn_async]
    async fn find(&self, route: &RepoRoute) -> HubResult<RouteTarget> {
        let access = self.access(&route.repository);
        let only_path = (route.operation == RepoOperation::File).then_some(&*route.path);
        match route.operation {
            RepoOperation::Refs => describe_refs(&access).await.map(RouteTarget::Json),
            RepoOperation::AuthCheck => {
                access.check_visible().await.map(|()| RouteTarget::Json("{}".to_owned()))
            }
            _ => access.resolve(&route.revision, only_path).await.map(RouteTarget::Revision),
        }
    }

    /// Tries the repository's other names, and then upstream. It changes `route` to the repository
    /// that it finds, and the caller's permissions are checked against that repository.
    async fn find_elsewhere(
        &self,
        route: &mut RepoRoute,
        mut miss: HubError,
    ) -> HubResult<RouteTarget> {
        let bucket = &self.client.bucket;
        let (repository, origin) = names::follow_moves(bucket, &route.repository).await?;
        if repository != route.repository {
            route.repository = repository;
            miss = match self.find(route).await {
                Err(miss) if miss.is_miss() => miss,
                target => return target,
            };
        }
        let pulled = lookup::pull_revision(
            self.node,
            self.client,
            (&route.repository, origin),
            &route.revision,
        );
        route.repository = pulled.await?.ok_or(miss)?;
        self.find(route).await
    }

    pub(crate) fn access<'a>(&'a self, repository: &'a Repository) -> RepoAccess<'a> {
        let Self { client, node, cache } = *self;
        RepoAccess { client, repository, cache, clock: &*client.bucket.clock, node }
    }
}

/// Lists a repository's branches and tags. A plain directory can change, so it is a branch.
async fn describe_refs(access: &RepoAccess<'_>) -> HubResult<String> {
    let named = access.named_commits().await?;
    let fixed = list_tags(access.client.bucket.repository(access.repository)).await?;
    let mut branches = Vec::new();
    let mut tags = Vec::new();
    for (name, commit) in named {
        let is_tag = fixed.contains(&name);
        let full_name = format!("refs/{}/{name}", if is_tag { "tags" } else { "heads" });
        let list = if is_tag { &mut tags } else { &mut branches };
        list.push(json!({ "name": name, "ref": full_name, "targetCommit": commit }));
    }
    let json = json!({ "branches": branches, "tags": tags, "converts": [], "pullRequests": [] });
    Ok(json.to_string())
}
