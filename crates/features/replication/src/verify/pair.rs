//! A bucket and its copy at one destination.
//!
//! A destination's *scope* is the versions that it should have. The *ledger* stores each
//! destination's last repair.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine::ChangeFeed;
use holdfast_engine_api::{
    ObjectStore, StoreError, documents::JsonDocument, settings::OBJECT_LOCK,
    shared_settings::SITE_LOCAL,
};
use holdfast_jobs::JobError;
use holdfast_remote::s3::{CallError, PooledClient, S3Call, ServerRole, XmlElement, expect_root};
use holdfast_s3_gateway::lifecycle::ExpiryForecast;
use holdfast_services::destinations::{DestinationKind, DestinationRegistry, RemoteDestination};
use holdfast_types::{VersionId, seam::Clock, view::JobView};
use http::{HeaderMap, Method};

use super::{
    arguments::{AUTOMATIC, CONTENT, DESTINATION, RESTORE, RESTORE_ALL, UNMATCHED},
    ledger::RepairLedger,
    scope::DestinationScope,
};
use crate::{client::object_call, mirror_state::MirrorSource, send::Replicator};

/// The kind of the jobs that repair differences.
pub const REPAIR: &str = "repair";

/// What all comparisons on a node share.
pub(super) struct ComparisonContext {
    pub(super) store: Arc<dyn ObjectStore>,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) feed: Arc<ChangeFeed>,
    pub(super) registry: Arc<DestinationRegistry>,
    pub(super) replicator: Arc<Replicator>,
    pub(super) day: Duration,
    pub(super) ledger: JsonDocument<RepairLedger>,
}

impl ComparisonContext {
    pub(super) async fn destination(&self, id: &str) -> Result<Arc<RemoteDestination>, StoreError> {
        self.registry.find(id).await?.ok_or_else(|| StoreError::InvalidArgument {
            message: format!("replication destination {id} was removed"),
        })
    }

    /// The destination's present scope; `None` for a site, whose scope never changes.
    pub(super) async fn scope_of(
        &self,
        destination: &RemoteDestination,
    ) -> Result<Option<DestinationScope>, StoreError> {
        if destination.kind == DestinationKind::Site {
            return Ok(None);
        }
        let settings = self.store.newest_settings(&destination.bucket).await?;
        Ok(Some(DestinationScope::of(destination, &settings, self.day)))
    }

    /// See `ReplicaProgress::repair_horizon`.
    pub(super) async fn repair_horizon(&self, id: &str) -> Result<u64, StoreError> {
        let Some(destination) = self.registry.find(id).await? else { return Ok(0) };
        let revision = match self.scope_of(&destination).await {
            // No repair will send anything.
            Err(StoreError::NoSuchBucket { .. }) => return Ok(0),
            Ok(Some(scope)) if scope.idle_reason.is_some() => return Ok(0),
            scope => scope?.map(|it| it.revision).unwrap_or_default(),
        };
        let ledger = self.ledger.read().await?;
        let Some(record) = ledger.repairs.get(id) else { return Ok(0) };
        let is_current = record.scope == revision && record.losses >= self.feed.losses();
        let is_waived = destination.unblocked.iter().any(|(path, micros)| {
            path.split_once('/').is_some_and(|(_, prefix)| prefix.is_empty())
                && *micros > record.job.started_micros
        });
        Ok(if is_current && is_waived { 0 } else { record.horizon(is_current) })
    }
}

pub(super) struct BucketPair {
    pub(super) context: Arc<ComparisonContext>,
    pub(super) destination: Arc<RemoteDestination>,
    pub(super) client: Arc<PooledClient>,
    pub(super) bucket: String,
    pub(super) scope: DestinationScope,
    pub(super) compares_content: bool,
    pub(super) is_repair: bool,
    pub(super) is_automatic: bool,
    /// Whether the destination also replicates into this bucket.
    pub(super) is_two_way: bool,
    /// Whether the job fetches versions that only the destination has.
    pub(super) restores: bool,
    pub(super) has_object_lock: bool,
    /// Whether the bucket is never sent to a standby. An example is the bucket in which a former
    /// primary saves its unsent versions.
    pub(super) is_local: bool,
    pub(super) mirror_source: MirrorSource,
}

impl BucketPair {
    pub(super) async fn open(
        context: &Arc<ComparisonContext>,
        job: &JobView,
        bucket: &str,
    ) -> Result<Self, JobError> {
        let destination = context.destination(job.argument(DESTINATION)).await?;
        // After this read, no write can still succeed under older rules.
        let settings = context.store.settings(bucket).await?;
        let cluster = context.replicator.cluster();
        let mut pair = Self {
            mirror_source: MirrorSource::new(cluster, &destination, Some(&*settings)),
            restores: [RESTORE, RESTORE_ALL].contains(&job.argument(UNMATCHED)),
            has_object_lock: settings.get(OBJECT_LOCK).is_some(),
            is_local: settings.get(SITE_LOCAL).is_some(),
            context: context.clone(),
            client: context.replicator.client(&destination).map_err(JobError::Other)?,
            scope: DestinationScope::of(&destination, &settings, context.day),
            destination,
            bucket: bucket.to_owned(),
            compares_content: job.argument(CONTENT) == "true",
            is_repair: job.kind == REPAIR,
            is_automatic: job.argument(AUTOMATIC) == "true",
            is_two_way: false,
        };
        pair.scope.restores_kept = job.argument(UNMATCHED) == RESTORE_ALL;
        // The lifecycle rules of a standby are paused.
        if pair.scope.idle_reason.is_none() && !pair.is(DestinationKind::Site) {
            pair.scope.remote_expiry = pair.read_remote_expiry().await.map_err(remote_error)?;
            let accepts_replicas = settings.replica_writers().next().is_some();
            if accepts_replicas && !pair.is(DestinationKind::Mirror) {
                pair.is_two_way = pair.may_send_back().await.map_err(remote_error)?;
            }
        }
        Ok(pair)
    }

    pub(super) fn is(&self, kind: DestinationKind) -> bool {
        self.destination.kind == kind
    }

    /// A request about a copy, or about the remote bucket if `key` is empty.
    pub(super) fn call(&self, method: Method, key: &str) -> S3Call {
        object_call(&self.destination, method, &self.bucket, key)
    }

    /// A request about the copy of a version. A mirror has only one copy of each key, so `id` is
    /// not sent to it.
    pub(super) fn version_call(&self, method: Method, key: &str, id: VersionId) -> S3Call {
        let call = self.call(method, key);
        match self.is(DestinationKind::Mirror) {
            true => call,
            false => call.query("versionId", id.to_string()),
        }
    }

    pub(super) async fn fetch_xml(
        &self,
        call: &S3Call,
        root: &str,
    ) -> Result<XmlElement, CallError> {
        expect_root(&Box::pin(self.client.fetch(call, Bytes::new())).await?, root)
    }

    /// `None` if there is no such object. MinIO returns 405 for one that it is deleting.
    pub(super) async fn head(&self, call: &S3Call) -> Result<Option<HeaderMap>, JobError> {
        let response =
            Box::pin(self.client.probe(call, &[404, 405])).await.map_err(remote_error)?;
        Ok(response.status.is_success().then_some(response.headers))
    }

    /// Whether a replication rule of the destination names this bucket, or its rules are unknown.
    async fn may_send_back(&self) -> Result<bool, CallError> {
        let call = self.call(Method::GET, "").query("replication", "");
        match self.fetch_xml(&call, "ReplicationConfiguration").await {
            Ok(config) => {
                let mut targets =
                    config.children.iter().filter_map(|rule| rule.child("Destination"));
                let suffix = format!(":{}", self.bucket);
                Ok(targets.any(|target| target.text_of("Bucket").ends_with(&suffix)))
            }
            Err(error) if error.is_transient() => Err(error),
            Err(error) => Ok(error.status_from(ServerRole::Destination) != Some(404)),
        }
    }

    /// Reads the destination's lifecycle rules. If the destination responds but does not return
    /// them, it is taken to have none.
    async fn read_remote_expiry(&self) -> Result<Option<ExpiryForecast>, CallError> {
        let call = self.call(Method::GET, "").query("lifecycle", "");
        let mut rules = match self.fetch_xml(&call, "LifecycleConfiguration").await {
            Ok(rules) => rules,
            Err(error @ CallError::Unreachable { .. }) => return Err(error),
            Err(_) => return Ok(None),
        };
        rules.children.retain(|child| child.name == "Rule");
        for rule in &mut rules.children {
            rule.children.retain(|part| !part.name.ends_with("Transition"));
        }
        rules.children.retain_mut(|rule| strip_prefix(rule, &self.destination.remote_prefix));
        Ok(ExpiryForecast::read(&rules.to_xml(), self.context.day))
    }
}

/// Removes `remote_prefix` from the prefix in a mirror's lifecycle rule, so that the rule applies
/// to the source's keys. Returns whether the rule can match any mirrored key.
pub(super) fn strip_prefix(element: &mut XmlElement, remote_prefix: &str) -> bool {
    if element.name != "Prefix" {
        return element.children.iter_mut().all(|child| strip_prefix(child, remote_prefix));
    }
    let rest = element.text.strip_prefix(remote_prefix).map(str::to_owned);
    let matches = rest.is_some() || remote_prefix.starts_with(&element.text);
    element.text = rest.unwrap_or_default();
    matches
}

pub(super) fn remote_error(error: CallError) -> JobError {
    JobError::Other(match error {
        CallError::Invalid(message) => message,
        error => error.to_string(),
    })
}
