//! The Pin request, with which a reader keeps the shards that it is reading from being freed.

use holdfast_drive_api::{DriveReply, Pin};

use crate::state::{
    core::Core,
    decision::{BasisBatch, DriveDecision, Rejection},
};

use super::Decide;

/// The most operations in one lease, which is enough for all parts of a multipart object.
const PIN_OPERATIONS_MAX: usize = holdfast_types::limits::PARTS_MAX;

/// The longest lease. A reader renews its lease as it makes progress.
const PIN_TTL_MICROS_MAX: u64 = 10 * holdfast_types::limits::REQUEST_MICROS_MAX;

impl Decide for Pin {
    fn decide(&self, core: &mut Core, _: &mut BasisBatch) -> DriveDecision {
        if self.operations.len() > PIN_OPERATIONS_MAX {
            return Err(Rejection::invalid("pin: too many operations"));
        }
        let free = if self.ttl_micros > 0 {
            let expires = core.micros() + self.ttl_micros.min(PIN_TTL_MICROS_MAX);
            core.pins.renew(self.lease, self.operations.clone(), expires)
        } else {
            core.pins.end(self.lease)
        };
        core.release(free);
        if self.discards_uploads {
            core.uploads.discard_operations(&self.operations);
        }
        if let Some(handle) = self.discarded_upload
            && core.uploads.find(handle).is_some_and(|it| self.operations.contains(&it.operation))
        {
            core.uploads.discard(handle);
        }
        Ok(DriveReply::Done)
    }
}
