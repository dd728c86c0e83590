//! [`IncomingShard`]: validates and stores the shard that arrives with an entry.

use holdfast_drive_api::{ShardSource, UploadHandle};
use holdfast_register::{Held, Refusal, RegisterState, ShardStatus};
use holdfast_types::{DriveId, Entry, ShardIndex};

use crate::{
    log::record::{NewShard, Record},
    lsm::layers::{BaseError, Missing},
    state::{
        core::Core,
        decision::{BasisBatch, Rejection},
        table::status,
    },
    value::{EntryLocalData, LocationRecord, ShardLocation},
    volume::upload::{UploadedShard, fits},
};

use super::{checks::check_inline, prepared::DerivedFields};

/// The shard status that an entry will have, and the new shard to store with it, if any.
pub(crate) struct IncomingShard {
    pub status: ShardStatus,
    pub shard: NewShard,
    pub upload: Option<UploadHandle>,
}

impl IncomingShard {
    const fn nothing(status: ShardStatus) -> Self {
        Self { status, shard: NewShard::None, upload: None }
    }

    /// Determines whether the drive already has the entry's shard, or gets a valid one from
    /// `source`. `verified_for` names the drive for which the inline shard was already verified, as
    /// in [`DerivedFields`].
    pub fn of(
        core: &Core,
        entry: &Entry,
        shard: ShardIndex,
        source: &ShardSource,
        verified_for: Option<DriveId>,
    ) -> Result<Self, Rejection> {
        if !entry.geometry.has_data() {
            return Ok(Self::nothing(ShardStatus::NoData));
        }
        let (record, _) = core.table.location(entry.operation)?;
        if record.is_intact() {
            // Stored bytes with another index or length would never verify as this entry's shard.
            let is_same =
                record.shard == shard && record.location.len() == entry.geometry.shard_len();
            let here = is_same.then_some(Self::nothing(ShardStatus::Present));
            return here.ok_or_else(|| Refusal::UploadLost.into());
        }
        match source {
            ShardSource::NoData => {
                Err(Rejection::invalid("accept: the entry has data, the source none"))
            }
            ShardSource::Held | ShardSource::Missing => Ok(Self::nothing(status(true, false))),
            ShardSource::Inline(bytes) => {
                if verified_for != Some(core.id()) {
                    check_inline(core.id(), entry, shard, bytes)?;
                }
                let shard = NewShard::Inline(bytes.clone());
                Ok(Self { status: ShardStatus::Present, shard, upload: None })
            }
            ShardSource::Upload(handle) => {
                let uploaded = core.uploads.find(*handle);
                let is_right =
                    |up: &UploadedShard| fits(up, entry.operation, shard, &entry.geometry);
                let uploaded = uploaded.filter(is_right).ok_or(Refusal::UploadLost)?;
                let location =
                    ShardLocation::Extents { len: uploaded.len, extents: uploaded.extents };
                let shard = NewShard::At(location);
                Ok(Self { status: ShardStatus::Present, shard, upload: Some(*handle) })
            }
        }
    }

    /// Sets the status to `Missing` if the drive lacks the shard of one of the entry's parts.
    ///
    /// This is checked for an entry that is already stored as `Missing`, and for a new revision,
    /// because no other record says that a revision's bytes are missing (INV-REF-2).
    pub fn with_parts(
        self,
        core: &Core,
        register: Option<&RegisterState>,
        entry: &Entry,
    ) -> Result<Self, Rejection> {
        let held = register.and_then(|register| register.of_operation(entry.operation));
        if entry.parts.is_empty() || held.map_or(!entry.is_rewritten(), Held::is_whole) {
            return Ok(self);
        }
        let parts = entry.parts.iter().filter(|part| part.geometry.has_data());
        let keys = parts.clone().map(|part| LocationRecord::key(part.operation));
        core.table.layers.ready(keys)?;
        for part in parts {
            if !core.table.location(part.operation)?.0.is_intact() {
                return Ok(Self { status: ShardStatus::Missing, ..self });
            }
        }
        Ok(self)
    }

    /// Logs and applies an accepted or installed entry. A shard that was streamed in advance
    /// becomes the entry's shard. `known` is the register as the caller has looked it up.
    pub fn store(
        self,
        core: &mut Core,
        derived: &DerivedFields,
        known: Option<&RegisterState>,
        (held, note): (Held, EntryLocalData),
        basis: &mut BasisBatch,
    ) -> Result<ShardStatus, Rejection> {
        assert_eq!(held.shard, self.status, "the entry's shard status matches the incoming shard");
        let replaces = known.is_some_and(|it| it.of_operation(held.entry.operation).is_some());
        let is_plain = !replaces && held.entry.parts.is_empty();
        let register = derived.register.clone();
        let record = Record::Accept { register, held, note, shard: self.shard };
        if is_plain {
            // `Self::of` has looked up the shard's location.
            core.table.ready_for_plain_accept(&derived.register)?;
        } else {
            core.table.ready_for(&record)?;
        }
        basis.add(core.record_ready(&record, Some(&derived.entry), true)?.batch);
        if let Some(handle) = self.upload {
            // From here on the extents belong to the record.
            let taken = core.uploads.take(handle);
            assert!(taken.is_some(), "each upload is used by only one record");
        }
        Ok(self.status)
    }
}

/// Whether the drive has found the shard of one of the entry's parts corrupt, and has no new copy.
pub(super) fn has_corrupt_part(core: &Core, entry: &Entry) -> Result<bool, Rejection> {
    let mut unloaded = Vec::new();
    for part in entry.parts.iter().filter(|part| part.geometry.has_data()) {
        match core.table.location(part.operation) {
            Ok((record, _)) if record.corrupt => return Ok(true),
            // A location in a corrupt range is left to `maintenance::unlocated`.
            Ok(_) | Err(BaseError::Corrupt(_)) => {}
            Err(BaseError::Waits(_)) => {
                unloaded.push(LocationRecord::key(part.operation).to_vec().into());
            }
            Err(error) => return Err(error.into()),
        }
    }
    if unloaded.is_empty() { Ok(false) } else { Err(Rejection::Waits(Missing::Keys(unloaded))) }
}
