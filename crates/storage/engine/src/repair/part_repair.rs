//! Restores the shards of an object's parts on drives that lack them, such as a new drive or one
//! that found them corrupt. The parts are reached through the object's register, because their own
//! registers may be gone (INV-UPLOAD-4).

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, stream};
use holdfast_drive_api::{DriveReply, ShardSource};
use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, ShardStatus};
use holdfast_types::{ErrorClass, PartRef};

use crate::{
    body::{
        Bodies, is_inline_geometry,
        restore::Restored,
        stored::{RegisterLocator, StoredBody},
    },
    drives::{describe, read_query::check_scope},
    task,
};

use super::throttle::Throttle;

/// Once the repair of an object has run for this long, it stops at the next part that fails. Until
/// then, the other parts are still tried.
const TIMEOUT_MICROS: u64 = 30_000_000;

/// A drive's index reports missing shards only for this many parts at the start of an object.
const PARTS_INDEXED: usize = 32;

/// Restores `shards` of one body or part when the throttle allows it. A streamed body gets a task
/// of its own, so that the parts of one object use several cores and runtimes.
pub(super) async fn restore_body(
    bodies: &Bodies,
    body: &StoredBody,
    shards: &[u8],
    throttle: Option<&Arc<Throttle>>,
) -> Result<Restored, StoreError> {
    let mut _permit = None;
    if let Some(throttle) = throttle {
        _permit = Some(throttle.admit_body(body.geometry.size).await);
        throttle.wait_for(body.geometry.shard_len() * shards.len() as u64).await;
    }
    if is_inline_geometry(&body.geometry) {
        return bodies.restore(body, shards).await;
    }
    let size = body.geometry.size;
    let begun = task::after(Duration::ZERO);
    let runtimes = &bodies.drives.runner.runtimes;
    let bodies = bodies.clone();
    let body = body.clone();
    let shards = shards.to_vec();
    let restored = runtimes.spread(Box::pin(async move { bodies.restore(&body, &shards).await }));
    let restored = restored.await?;
    if let Some(throttle) = throttle {
        throttle.yield_to_clients(size, task::since(begun)).await;
    }
    Ok(restored)
}

/// The repair of an object's parts on drives that already hold its entry.
pub(super) struct PartRepair<'a> {
    pub(super) bodies: &'a Bodies,
    /// The object's register.
    pub(super) register: &'a RegisterLocator,
    /// The shard indexes of those drives.
    pub(super) shards: &'a [u8],
    pub(super) throttle: Option<&'a Arc<Throttle>>,
}

impl PartRepair<'_> {
    /// Gives the drives their shards of the candidate's parts. If one part or drive fails, the
    /// others are normally still repaired.
    ///
    /// # Errors
    /// [`StoreError`] if too few shards can be read, or a drive does not accept its shard.
    pub(super) async fn run(&self, candidate: &Candidate) -> Result<(), StoreError> {
        assert_eq!(
            candidate.version, self.register.version,
            "the candidate has the register's version"
        );
        assert!(!self.shards.is_empty(), "a part repair has at least one target shard");
        let drives = &self.bodies.drives;
        let clock = &drives.clock;
        let begun = clock.monotonic_micros();
        let mut failed = None;
        let parts: Vec<PartRef> =
            candidate.entry.parts.iter().filter(|it| it.geometry.has_data()).cloned().collect();
        let at_once = self.throttle.map_or(1, |throttle| throttle.width());
        // The first part is restored last, so that the index shows the object as incomplete until
        // the end.
        let (first, others) = parts.split_at(parts.len().min(1));
        let is_new = |shard: &u8| drives.slot(self.register.route.slot_of(*shard)).rebuilding;
        let must_show = parts.len() > PARTS_INDEXED && self.shards.iter().any(is_new);
        for parts in [others, first] {
            if must_show && failed.is_some() {
                // Do not restore the first part. The index would then show the object as complete,
                // and the last pass of a rebuild would overlook the failed part (INV-MEMBER-2).
                break;
            }
            let repairs = stream::iter((0..parts.len()).rev()).map(|at| self.bring(&parts[at]));
            let mut repairs = Box::pin(repairs.buffer_unordered(at_once));
            while let Some(outcome) = repairs.next().await {
                match outcome {
                    Ok(()) => {}
                    Err(error) if error.class() == ErrorClass::Outdated => return Err(error),
                    // Give up, because unresponsive drives would delay each of thousands of parts.
                    Err(error) if clock.monotonic_micros() - begun > TIMEOUT_MICROS => {
                        return Err(error);
                    }
                    Err(error) => drop(failed.get_or_insert(error)),
                }
            }
        }
        failed.map_or(Ok(()), Err)
    }

    async fn bring(&self, part: &PartRef) -> Result<(), StoreError> {
        let part = &self.register.clone().part(part);
        let held = self.shards.iter().map(|shard| (*shard, ShardSource::Held)).collect();
        let (lacking, silent) = self.ask(part, held).await?;
        if lacking.is_empty() {
            return silent.map_or(Ok(()), Err);
        }
        let restored = restore_body(self.bodies, part, &lacking, self.throttle).await?;
        let sources: Vec<(u8, ShardSource)> =
            lacking.iter().filter_map(|shard| Some((*shard, restored.source(*shard)?))).collect();
        let homeless = lacking.iter().find(|shard| restored.source(**shard).is_none());
        let homeless = homeless.map(|shard| {
            let why = (part.slot_of(*shard), "no drive accepted a part".to_owned());
            self.bodies.drives.below_quorum(1, 0, &[why])
        });
        let (_, refused) = self.ask(part, sources).await?;
        silent.or(homeless).or(refused).map_or(Ok(()), Err)
    }

    /// Sends drives their shards of a part, or with `ShardSource::Held` only asks whether they have
    /// them. Returns the shards that drives report as missing, and an error if the request to any
    /// drive failed.
    async fn ask(
        &self,
        part: &StoredBody,
        sources: Vec<(u8, ShardSource)>,
    ) -> Result<(Vec<u8>, Option<StoreError>), StoreError> {
        let drives = &self.bodies.drives;
        let requests = sources.into_iter().map(|(shard, source)| part.repair_part(shard, source));
        let (mut lacking, mut failed) = (Vec::new(), None);
        for (slot, result) in drives.ask_slots(requests.collect()).await {
            match result {
                Ok(DriveReply::Accepted(ShardStatus::Present)) => {}
                Ok(DriveReply::Accepted(_)) => lacking.push(part.register.route.shard_of(slot)),
                Ok(_) => {
                    let message = "repair part: unexpected reply".to_owned();
                    failed = Some(StoreError::Internal { message });
                }
                Err(error) => {
                    check_scope(&error)?;
                    failed = Some(drives.below_quorum(1, 0, &[(slot, describe(&error))]));
                }
            }
        }
        Ok((lacking, failed))
    }
}
