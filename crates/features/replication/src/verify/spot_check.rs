//! Notices that a destination was restored from a snapshot, which keeps its bucket's identity.
//!
//! Each node checks that a few of its latest deliveries are still there. The newest one that was
//! found is stored as the destination's *landmark*. It is checked again before it is replaced, and
//! regularly while nothing is sent.
//!
//! A loss makes the recovery point unknown (INV-REPAIR-1), and `adminctl status` names the repair.
//! It does not start by itself, because somebody may have restored the destination to read older
//! objects, which a repair would overwrite.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{FutureExt as _, StreamExt as _, stream};
use holdfast_jobs::{JobError, JsonDocument, Worker, WorkerError, WorkerScope};
use holdfast_macros::dyn_async;
use holdfast_services::destinations::{DestinationKind, RemoteDestination};
use http::Method;
use serde::{Deserialize, Serialize};

use super::{
    IDENTITY_CHECK_EVERY, VERIFY, Verifier,
    arguments::AUTOMATIC,
    compare::VersionVerdict,
    losses::{compare_named, has_loss_beside_backlog, withdraw_recovery_point},
    pair::{BucketPair, remote_error},
};
use crate::send::DeliveredWrite;

const DOCUMENT: &str = "replication-landmarks";

/// A destination that takes longer is checked again in the next round.
const TIMEOUT: Duration = Duration::from_secs(20);

const DESTINATIONS_AT_ONCE: usize = 16;

/// A stored [`DeliveredWrite`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Landmark {
    key: String,
    version: String,
    delivered_micros: u64,
}

/// By destination ID.
type Landmarks = BTreeMap<String, Landmark>;

#[derive(PartialEq, Eq)]
enum CopyState {
    Intact,
    Lost,
    /// The source has deleted or changed the version, so its copy proves nothing.
    Outdated,
}

/// Starts both workers.
pub(super) fn start(verifier: &Arc<Verifier>) {
    let jobs = &verifier.jobs;
    let landmarks = Arc::new(JsonDocument::new(DOCUMENT, jobs.store.clone(), jobs.clock.clone()));
    for checks_deliveries in [true, false] {
        let verifier = verifier.clone();
        let worker = SpotCheck { verifier, landmarks: landmarks.clone(), checks_deliveries };
        jobs.workers.start_after_pause(worker);
    }
}

struct SpotCheck {
    verifier: Arc<Verifier>,
    landmarks: Arc<JsonDocument<Landmarks>>,
    /// Every node checks its own deliveries. One node checks all landmarks.
    checks_deliveries: bool,
}

#[dyn_async]
impl Worker for SpotCheck {
    fn name(&self) -> &'static str {
        if self.checks_deliveries { "replication-check" } else { "replication-recheck" }
    }

    fn scope(&self) -> WorkerScope {
        if self.checks_deliveries { WorkerScope::EveryNode } else { WorkerScope::OneNode }
    }

    fn pause(&self) -> Duration {
        IDENTITY_CHECK_EVERY
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let context = &self.verifier.context;
        let mut destinations = context.registry.all();
        destinations.retain(|it| it.kind != DestinationKind::Site);
        if destinations.is_empty() {
            return Ok(());
        }
        let known = self.landmarks.read().await?;
        let checks = destinations.iter().map(|it| self.check_in_time(it, &known).boxed());
        let checks = stream::iter(Vec::from_iter(checks)).buffered(DESTINATIONS_AT_ONCE);
        let found: Vec<_> = checks.collect().await;
        let now = context.clock.wall_micros();
        let store = |all: &mut Landmarks| {
            for (RemoteDestination { id, .. }, new) in
                destinations.iter().map(|it| &**it).zip(&found)
            {
                // Another node may have stored a later one meanwhile.
                let is_replaced = all.get(id).is_none_or(|old| match new {
                    Some(new) => !(new.delivered_micros..=now).contains(&old.delivered_micros),
                    None => Some(old) == known.get(id),
                });
                match new {
                    Some(new) if is_replaced => drop(all.insert(id.clone(), new.clone())),
                    None if is_replaced => drop(all.remove(id)),
                    _ => {}
                }
            }
            all.retain(|id, _| context.registry.get(id).is_some());
        };
        self.landmarks.change(&store).await?;
        Ok(())
    }
}

impl SpotCheck {
    /// Returns the destination's next landmark. A failure is only logged, because the deliveries
    /// and the check of the bucket's identity report its cause.
    async fn check_in_time(
        &self,
        destination: &RemoteDestination,
        known: &Landmarks,
    ) -> Option<Landmark> {
        let landmark = known.get(&destination.id);
        match tokio::time::timeout(TIMEOUT, Box::pin(self.check(destination, landmark))).await {
            Ok(Ok(next)) => return next,
            Ok(Err(error)) => tracing::debug!(%error, "cannot check a destination's copies"),
            Err(_) => {}
        }
        landmark.cloned()
    }

    async fn check(
        &self,
        destination: &RemoteDestination,
        landmark: Option<&Landmark>,
    ) -> Result<Option<Landmark>, JobError> {
        let context = &self.verifier.context;
        let id = &destination.id;
        let mut writes = context.replicator.recent_writes(id);
        if writes.is_empty() && (self.checks_deliveries || landmark.is_none()) {
            return Ok(landmark.cloned());
        }
        let Some(point) = self.verifier.read_recovery_point(id).await?.micros() else {
            return Ok(landmark.cloned());
        };
        // Only what is older than the recovery point must be there.
        writes.retain(|write| self.checks_deliveries && write.changed_micros < point);
        let mut job = self.verifier.draft(VERIFY, destination, false);
        job.arguments.insert(AUTOMATIC.into(), "true".into());
        let pair = Box::pin(BucketPair::open(context, &job, &destination.bucket)).await?;
        let earlier = landmark.map(|it| (it.clone(), true));
        let candidates = earlier.into_iter().chain(writes.iter().map(|it| (it.into(), false)));
        let mut next = None;
        // In a two-way pair, a missing copy may have been deleted by a client of the other side.
        for (candidate, was_intact) in Vec::from_iter(candidates.filter(|_| !pair.is_two_way)) {
            match Box::pin(inspect_copy(&pair, &candidate, was_intact)).await? {
                CopyState::Intact => next = Some(candidate),
                CopyState::Outdated => {}
                CopyState::Lost => {
                    let url = destination.url();
                    tracing::warn!(%url, key = candidate.key, "a destination has lost a copy");
                    withdraw_recovery_point(&pair).await?;
                    next = None;
                    break;
                }
            }
        }
        context.replicator.forget_writes(id, &writes);
        Ok(next)
    }
}

/// A copy that differs counts as lost only if it `was_intact`, because some servers change every
/// object in a way that no repair undoes.
async fn inspect_copy(
    pair: &BucketPair,
    Landmark { key, version, .. }: &Landmark,
    was_intact: bool,
) -> Result<CopyState, JobError> {
    // One request is enough, however many versions the key has.
    if !pair.is(DestinationKind::Mirror) {
        let call = pair.call(Method::HEAD, key).query("versionId", version.clone());
        let found = pair.client.probe(&call, &[400, 403, 404, 405]).await.map_err(remote_error)?;
        if found.status.is_success() {
            return Ok(CopyState::Intact);
        }
    }
    let keys = compare_named(pair, [key.as_bytes()].into()).await?;
    let verdicts = || keys.iter().flat_map(|it| &it.versions).map(|it| &it.verdict);
    let is_suspect = was_intact || verdicts().any(|it| *it == VersionVerdict::Missing);
    Ok(if is_suspect && Box::pin(has_loss_beside_backlog(pair, &keys)).await? {
        CopyState::Lost
    } else if pair.is(DestinationKind::Mirror) && verdicts().eq([&VersionVerdict::Equal]) {
        CopyState::Intact
    } else {
        CopyState::Outdated
    })
}

impl From<&DeliveredWrite> for Landmark {
    fn from(write: &DeliveredWrite) -> Self {
        Self {
            key: String::from_utf8_lossy(&write.key).into_owned(),
            version: write.version.to_string(),
            delivered_micros: write.delivered_micros,
        }
    }
}
