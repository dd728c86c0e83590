//! Notices that a destination was restored from a snapshot, which keeps its bucket's identity.
//!
//! Each node checks that a few of its latest deliveries are still there. The newest one that was
//! found is stored as the destination's *landmark*. It is checked again before it is replaced, and
//! regularly while nothing is sent.
//!
//! A loss makes the recovery point unknown (INV-REPAIR-1), and `adminctl status` names the repair.
//! It does not start by itself, because somebody may have restored the destination to read older
//! objects, which a repair would overwrite.
//!
//! In a two-way pair, a client of the other side may have deleted the copy. If that delete does not
//! arrive in time, a repair starts, because there it leaves such versions to the operator
//! (INV-REPAIR-3).

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, StreamExt as _, stream};
use holdfast_engine_api::documents::{DocumentFormat, JsonDocument};
use holdfast_jobs::{JobError, Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_services::destinations::{DestinationKind, RemoteDestination};
use http::Method;
use serde::{Deserialize, Serialize};

use super::{
    IDENTITY_CHECK_EVERY, REPAIR_WORKER, VERIFY, Verifier,
    arguments::AUTOMATIC,
    compare::{ComparedVersion, VersionVerdict},
    losses::{compare_named, has_loss_beside_backlog, withdraw_recovery_point},
    pair::{BucketPair, remote_error},
};
use crate::send::DeliveredWrite;

pub(crate) const DOCUMENT: DocumentFormat<Landmarks> =
    DocumentFormat::json("replication-landmarks");

/// A destination that takes longer is checked again in the next round.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The time for a delete at the other side of a two-way pair to arrive.
const DELETE_MICROS_MAX: u64 = 90_000_000;

const DESTINATIONS_AT_ONCE: usize = 16;

/// A stored [`DeliveredWrite`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Landmark {
    key: String,
    version: String,
    delivered_micros: u64,
    /// When its copy was first found [`CopyState::Absent`].
    absent_micros: Option<u64>,
}

/// By destination ID.
type Landmarks = BTreeMap<String, Landmark>;

enum CopyState {
    Intact,
    Lost,
    /// The other side of a two-way pair has lost or deleted it.
    Absent,
    /// The source has deleted or changed the version, so its copy proves nothing.
    Outdated,
}

pub(super) fn start(verifier: &Arc<Verifier>) {
    let jobs = &verifier.jobs;
    let landmarks = JsonDocument::new(DOCUMENT, jobs.store.clone(), jobs.clock.clone());
    jobs.workers.start_after_pause(SpotCheck { verifier: verifier.clone(), landmarks });
}

struct SpotCheck {
    verifier: Arc<Verifier>,
    landmarks: JsonDocument<Landmarks>,
}

#[dyn_async]
impl Worker for SpotCheck {
    fn name(&self) -> &'static str {
        "replication-check"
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
        let store = |all: &mut Landmarks| {
            for (destination, new) in destinations.iter().zip(&found) {
                let id = &destination.id;
                let old = known.get(id);
                // If another node has stored a landmark meanwhile, the more telling one stays.
                let rank = |it: &Landmark| (it.absent_micros.is_some(), it.delivered_micros);
                let wins = all.get(id) == old || new.as_ref().map(rank) > all.get(id).map(rank);
                match new {
                    _ if new.as_ref() == old || !wins => {}
                    Some(new) => drop(all.insert(id.clone(), new.clone())),
                    None => drop(all.remove(id)),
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
        // While nothing is sent, one node is enough, and cloud providers charge for each request.
        let rechecks = landmark.is_some() && self.verifier.jobs.workers.is_active(REPAIR_WORKER);
        if writes.is_empty() && !rechecks {
            return Ok(landmark.cloned());
        }
        let Some(point) = self.verifier.read_recovery_point(id).await?.micros() else {
            return Ok(landmark.cloned());
        };
        // Only what is older than the recovery point must be there.
        writes.retain(|write| write.changed_micros < point);
        let mut job = self.verifier.draft(VERIFY, destination, false);
        job.arguments.insert(AUTOMATIC.into(), "true".into());
        let pair = Box::pin(BucketPair::open(context, &job, &destination.bucket)).await?;
        let earlier = landmark.map(|it| (it.clone(), true));
        let candidates = earlier.into_iter().chain(writes.iter().map(|it| (it.into(), false)));
        let now = context.clock.wall_micros();
        let mut next: Option<Landmark> = None;
        let mut candidates = VecDeque::from_iter(candidates);
        let mut doubtful = Vec::new();
        while let Some((candidate, was_intact)) = candidates.pop_front() {
            let keeps_copies = was_intact || next.is_some();
            match Box::pin(inspect_copy(&pair, &candidate, keeps_copies)).await? {
                CopyState::Intact => {
                    let later = candidate.delivered_micros..=now;
                    next.take_if(|it| !later.contains(&it.delivered_micros));
                    next.get_or_insert(Landmark { absent_micros: None, ..candidate });
                    candidates.extend(std::mem::take(&mut doubtful));
                }
                CopyState::Outdated if keeps_copies => {}
                CopyState::Outdated => doubtful.push((candidate, false)),
                CopyState::Absent => {
                    let since = candidate.absent_micros.unwrap_or(now);
                    next = Some(Landmark { absent_micros: Some(since), ..candidate });
                    if now.abs_diff(since) > DELETE_MICROS_MAX {
                        self.verifier.resync_after_loss(destination).await?;
                        next = None;
                    }
                    break;
                }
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

/// Some servers change every object in a way that no repair undoes. So a copy that differs counts
/// as lost only if the destination `keeps_copies`, as an intact one has shown.
async fn inspect_copy(
    pair: &BucketPair,
    Landmark { key, version, .. }: &Landmark,
    keeps_copies: bool,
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
    let is_suspect = keeps_copies || verdicts().any(|it| *it == VersionVerdict::Missing);
    let is_absent = |it: &ComparedVersion| {
        it.verdict == VersionVerdict::Missing && it.id().to_string() == *version
    };
    Ok(if is_suspect && Box::pin(has_loss_beside_backlog(pair, &keys)).await? {
        CopyState::Lost
    } else if pair.is_two_way && keys.iter().flat_map(|it| &it.versions).any(is_absent) {
        CopyState::Absent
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
            absent_micros: None,
        }
    }
}
