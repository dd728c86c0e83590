//! The shards of an object's parts, brought to drives that lack them: one that is being rebuilt, or those
//! that found them rotten. The parts' own registers may be gone (INV-UPLOAD-4).

use holdfast_drive_api::{DriveReply, ShardSource};
use holdfast_register::{Candidate, ShardStatus};
use holdfast_types::ErrorClass;

use crate::{
    body::{
        Bodies,
        stored::{RegisterAt, StoredBody},
    },
    drives::{describe, question::check_scope},
    error::StoreError,
};

/// How long an object's parts are tried one after the other though one failed.
const TIMEOUT_MICROS: u64 = 30_000_000;

/// Drives that hold an object's entry, and lack shards of its parts.
pub(super) struct PartRepair<'a> {
    pub(super) bodies: &'a Bodies,
    /// The object.
    pub(super) register: &'a RegisterAt,
    /// The shards that these drives are to have of each part.
    pub(super) shards: &'a [u8],
}

impl PartRepair<'_> {
    /// Brings the drives their shards of the candidate's parts. A part that cannot be restored keeps no other from them, and
    /// no drive another.
    ///
    /// # Errors
    /// [`StoreError`] when too few shards can be read, or a drive does not take them.
    pub(super) async fn run(&self, candidate: &Candidate) -> Result<(), StoreError> {
        assert_eq!(candidate.version, self.register.version, "the parts are those of the register");
        assert!(!self.shards.is_empty(), "parts are brought to drives that lack them");
        let clock = &self.bodies.drives.clock;
        let (begun, mut failed) = (clock.monotonic_micros(), None);
        // The last first: a drive's index shows whether the first ones are there.
        for part in candidate.entry.parts.iter().rev().filter(|part| part.geometry.has_data()) {
            match self.bring(&self.register.clone().part(part)).await {
                Ok(()) => {}
                Err(error) if error.class() == ErrorClass::Outdated => return Err(error),
                // Drives that do not answer would hold the worker up for each of thousands of parts.
                Err(error) if clock.monotonic_micros() - begun > TIMEOUT_MICROS => {
                    return Err(error);
                }
                Err(error) => drop(failed.get_or_insert(error)),
            }
        }
        failed.map_or(Ok(()), Err)
    }

    async fn bring(&self, part: &StoredBody) -> Result<(), StoreError> {
        let held = self.shards.iter().map(|shard| (*shard, ShardSource::Held)).collect();
        let (lacking, silent) = self.ask(part, held).await?;
        if lacking.is_empty() {
            return silent.map_or(Ok(()), Err);
        }
        let restored = self.bodies.restore(part, &lacking).await?;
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

    /// Offers drives their shards of a part; those that lack them still, and why one did not answer.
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
