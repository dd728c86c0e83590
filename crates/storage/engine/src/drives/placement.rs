//! Which drive holds which shard of a key, and under which condition drives accept anything for it.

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

/// Where the shards of one key live, and under which condition drives accept anything for it.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) key: RegisterKey,
    /// By shard index: the slot.
    pub(crate) slots: Arc<[usize]>,
    /// The condition of every Accept on this route, whoever sends it and whatever it carries: a part is
    /// changed, adoptions included, only in the phase of its upload that allows it (INV-UPLOAD-1). `None`
    /// for all other keys.
    guard: Option<Guard>,
    /// An operation known to be chosen: accepting it again changes nothing, so no guard binds it.
    chosen: Option<OperationId>,
    /// The slots that are asked at all; every one when `None`.
    heard: Option<HolderMask>,
}

/// What a completion has frozen of its upload: the drives whose word on its parts is final, and the
/// condition under which it may change them.
#[derive(Clone, Debug)]
pub(crate) struct FrozenUpload {
    pub(crate) guard: Guard,
    /// By slot.
    pub(crate) slots: HolderMask,
}

impl Placement {
    pub(super) fn new(layout: Arc<Layout>, set: SetIndex) -> Self {
        assert!(layout.sets().any(|known| known.index == set), "the set is of this layout");
        Self { layout, set }
    }

    /// By shard index: the slots that hold the shards of `key`.
    pub(super) fn order(&self, key: &RegisterKey) -> Result<Vec<usize>, StoreError> {
        let mine = self.layout.sets().find(|set| set.index == self.set);
        let mine = mine.expect("the set was made from this layout");
        let order = self.layout.order(mine, key);
        let order =
            order.map_err(|e| StoreError::Internal { message: format!("place key: {e}") })?;
        assert_eq!(order.len(), mine.drives.len(), "an order names every slot");
        debug_assert!(
            (0..order.len()).all(|slot| order.contains(&slot)),
            "an order is a permutation"
        );
        Ok(order)
    }

    /// Where the shards of `key` live.
    pub(super) fn route(&self, key: &RegisterKey) -> Result<Route, StoreError> {
        let order = self.order(key)?;
        let guard = part_guard(key)
            .map_err(|e| StoreError::Internal { message: format!("guard {key:?}: {e}") })?;
        Ok(Route { key: key.clone(), slots: order.into(), guard, chosen: None, heard: None })
    }
}

impl Route {
    /// The condition for an Accept of an operation.
    pub(crate) fn guard_of(&self, operation: OperationId) -> Option<Guard> {
        self.guard.clone().filter(|_| self.chosen != Some(operation))
    }

    /// Whether Accepts are conditional.
    pub(crate) const fn is_guarded(&self) -> bool {
        self.guard.is_some()
    }

    /// The same for the completion that has frozen the key's upload: it alone may change parts, and it
    /// hears only drives that let nobody else do so. A drive that missed the freeze may take a part that
    /// others took before it, and so make the part chosen after it was judged.
    pub(crate) fn of_completion(self, frozen: &FrozenUpload) -> Self {
        assert!(self.is_guarded(), "a completion freezes parts, whose changes are conditional");
        Self { guard: Some(frozen.guard.clone()), heard: Some(frozen.slots), ..self }
    }

    /// Whether the drive in a slot is asked.
    pub(crate) fn hears(&self, slot: usize) -> bool {
        self.heard.is_none_or(|slots| slots.has(slot as u8))
    }

    /// The same without a condition, to free a part of a finished upload.
    pub(crate) fn unguarded(self) -> Self {
        Self { guard: None, ..self }
    }

    /// The same with an operation excepted that was chosen, to heal or rebuild it.
    pub(crate) fn excepting(self, chosen: OperationId) -> Self {
        assert!(self.is_guarded(), "an exception is one from a condition");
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

/// The shard index that a slot holds in an order.
pub(crate) fn shard_in(order: &[usize], slot: usize) -> u8 {
    let found = order.iter().position(|s| *s == slot);
    found.expect("an order is a permutation of the slots") as u8
}

/// The condition for changing a part as long as nobody completes its upload: the upload is open.
fn part_guard(key: &RegisterKey) -> Result<Option<Guard>, CodecError> {
    if key.space != Keyspace::Part {
        return Ok(None);
    }
    let (object, upload, _) = key.upload_parts()?;
    let register = RegisterKey::upload(key.bucket, &object, upload);
    Ok(Some(Guard { key: register, prefix: UploadPhase::Open.prefix() }))
}
