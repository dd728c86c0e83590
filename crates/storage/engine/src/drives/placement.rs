//! Maps the shards of a key to the slots of its set, and supplies the guard for writes of the key.

use std::sync::Arc;

use holdfast_drive_api::Guard;
use holdfast_engine_api::StoreError;
use holdfast_placement::Layout;
use holdfast_register::{HolderMask, upload::UploadPhase};
use holdfast_types::{Keyspace, OperationId, RegisterKey, SetIndex, codec::CodecError};

/// Places the keys of one set.
pub(super) struct Placement {
    layout: Arc<Layout>,
    set: SetIndex,
}

/// The slots of one key's shards, and the condition under which drives accept writes of the key.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) key: RegisterKey,
    /// The slot of each shard, by shard index.
    pub(crate) slots: Arc<[usize]>,
    /// For a part, the guard of its Accepts, including adoptions: the part's upload must be in a
    /// phase that allows the change (INV-UPLOAD-1). `None` for all other keys.
    guard: Option<Guard>,
    /// An operation that is known to be chosen. Accepting it again changes nothing, so it needs no
    /// guard.
    chosen: Option<OperationId>,
    /// The slots that may be queried; all of them if `None`.
    heard: Option<HolderMask>,
}

/// A multipart upload that a *completion* (a `CompleteMultipartUpload` request) has *frozen*, so
/// that the upload accepts no more parts. The struct holds the guard under which the completion may
/// change parts, and the drives that know of the freeze. The parts on those drives are final.
#[derive(Clone, Debug)]
pub(crate) struct FrozenUpload {
    pub(crate) guard: Guard,
    /// The slots of the drives that know of the freeze.
    pub(crate) slots: HolderMask,
}

impl Placement {
    pub(super) fn new(layout: Arc<Layout>, set: SetIndex) -> Self {
        assert!(layout.sets().any(|known| known.index == set), "the set belongs to this layout");
        Self { layout, set }
    }

    /// The slot of each shard of `key`, by shard index.
    pub(super) fn order(&self, key: &RegisterKey) -> Result<Vec<usize>, StoreError> {
        let mine = self.layout.sets().find(|set| set.index == self.set);
        let mine = mine.expect("the set was made from this layout");
        let order = self.layout.order(mine, key);
        let order =
            order.map_err(|e| StoreError::Internal { message: format!("place key: {e}") })?;
        assert_eq!(order.len(), mine.drives.len(), "the shard order has one entry for each slot");
        debug_assert!(
            (0..order.len()).all(|slot| order.contains(&slot)),
            "the shard order is a permutation of the slots"
        );
        Ok(order)
    }

    pub(super) fn route(&self, key: &RegisterKey) -> Result<Route, StoreError> {
        let order = self.order(key)?;
        let guard = part_guard(key)
            .map_err(|e| StoreError::Internal { message: format!("guard {key:?}: {e}") })?;
        Ok(Route { key: key.clone(), slots: order.into(), guard, chosen: None, heard: None })
    }
}

impl Route {
    /// The guard for an Accept of `operation`.
    pub(crate) fn guard_of(&self, operation: OperationId) -> Option<Guard> {
        self.guard.clone().filter(|_| self.chosen != Some(operation))
    }

    /// Whether Accepts are conditional.
    pub(crate) const fn is_guarded(&self) -> bool {
        self.guard.is_some()
    }

    /// The route for the completion that has frozen the key's upload. Only that completion may
    /// change parts, and it queries only the drives that know of the freeze. A drive that does not
    /// know of the freeze could still accept a partly written part. The part could then become
    /// chosen after the completion has evaluated it.
    pub(crate) fn of_completion(self, frozen: &FrozenUpload) -> Self {
        assert!(self.is_guarded(), "a completion freezes parts, whose changes are conditional");
        Self { guard: Some(frozen.guard.clone()), heard: Some(frozen.slots), ..self }
    }

    /// Whether the drive in a slot may be queried.
    pub(crate) fn hears(&self, slot: usize) -> bool {
        self.heard.is_none_or(|slots| slots.has(slot as u8))
    }

    /// The route without its guard, for moves, re-encoding and freeing a finished upload's parts.
    pub(crate) fn unguarded(self) -> Self {
        Self { guard: None, ..self }
    }

    /// Exempts a chosen operation from the guard, so that it can be healed or rebuilt.
    pub(crate) fn excepting(self, chosen: OperationId) -> Self {
        assert!(self.is_guarded(), "only a guarded placement can exempt an operation");
        Self { chosen: Some(chosen), ..self }
    }

    /// The slot that holds a shard.
    pub(crate) fn slot_of(&self, shard: u8) -> usize {
        self.slots[usize::from(shard)]
    }

    /// The shard that a slot holds.
    pub(crate) fn shard_of(&self, slot: usize) -> u8 {
        shard_in(&self.slots, slot)
    }
}

/// The shard index of `slot`, given the slot of each shard.
pub(crate) fn shard_in(order: &[usize], slot: usize) -> u8 {
    let found = order.iter().position(|s| *s == slot);
    found.expect("the shard order is a permutation of the slots") as u8
}

/// The usual guard of a part, which requires its upload to be in [`UploadPhase::Open`].
fn part_guard(key: &RegisterKey) -> Result<Option<Guard>, CodecError> {
    if key.space != Keyspace::Part {
        return Ok(None);
    }
    let (object, upload, _) = key.upload_parts()?;
    let register = RegisterKey::upload(key.bucket, &object, upload);
    Ok(Some(Guard { key: register, prefix: UploadPhase::Open.prefix() }))
}
