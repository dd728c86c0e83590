//! A set's membership as a separate document, and its changes. The document is the value of a
//! register in that set, and each drive also keeps a copy (`docs/internals/format/layout.md`).

use holdfast_types::{ClusterLevel, DriveId, Keyspace, Parity, RegisterKey, SetEpoch, SetIndex};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_128;

use super::{DriveSlot, SetLayout};
use crate::error::PlacementError;

/// The value of the document's `format` field.
const FORMAT: &str = "holdfast-set";

/// The version of a set with the default parity.
const VERSION_FIRST: u64 = 1;

/// The version of a set with another parity.
const VERSION_PARITY: u64 = 2;

/// The version with [`SetLayout::accepted_losses`].
const VERSION_LOSSES: u64 = 3;

/// When an operator accepts a loss of data, the set's epoch *jumps* to the next multiple of this,
/// so that it exceeds any epoch that the drives may have forgotten.
const EPOCH_JUMP: u64 = 1_000_000;

/// The size limit of a document, which allows 16 drives with the longest paths.
const BYTES_MAX: usize = 128 << 10;

/// The prefix of a membership register's name. The set's index follows.
const PREFIX: &[u8] = b"set/";

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct MembershipEnvelope {
    format: String,
    version: u64,
    checksum: String,
    set: SetLayout,
}

/// The set whose membership is stored under `key`, if it is such a key.
pub(super) fn set_of_document(key: &RegisterKey) -> Option<SetIndex> {
    let digits = key.name.strip_prefix(PREFIX).filter(|_| key.space == Keyspace::Document)?;
    std::str::from_utf8(digits).ok()?.parse().ok().map(SetIndex)
}

/// The number of jumps from the epoch `from` to the epoch `to`.
const fn count_jumps(from: SetEpoch, to: SetEpoch) -> u64 {
    (to.0 / EPOCH_JUMP).saturating_sub(from.0 / EPOCH_JUMP)
}

impl SetLayout {
    /// The key of the register that holds a set's membership, in the set itself.
    #[must_use]
    pub fn register(set: SetIndex) -> RegisterKey {
        RegisterKey::document(&format!("set/{}", set.0))
    }

    /// Encodes the membership document.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let document = MembershipEnvelope {
            format: FORMAT.to_owned(),
            version: self.version(),
            checksum: self.checksum(),
            set: self.clone(),
        };
        serde_json::to_vec(&document).expect("numbers, strings and lists always serialize")
    }

    /// Decodes and validates a membership document.
    ///
    /// # Errors
    /// [`PlacementError`] when the document is too large, malformed or inconsistent, has an unknown
    /// version, or fails its checksum.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, PlacementError> {
        let syntax = |cause: String| PlacementError::DocumentSyntax { cause };
        if bytes.len() > BYTES_MAX {
            return Err(syntax(format!("longer than {BYTES_MAX} bytes")));
        }
        let document: MembershipEnvelope =
            serde_json::from_slice(bytes).map_err(|error| syntax(error.to_string()))?;
        if document.format != FORMAT {
            return Err(syntax(format!("format is not {FORMAT}")));
        }
        if document.version != document.set.version() {
            return Err(PlacementError::DocumentVersion { found: document.version });
        }
        if document.checksum != document.set.checksum() {
            return Err(PlacementError::DocumentChecksum);
        }
        document.set.check()?;
        Ok(document.set)
    }

    fn version(&self) -> u64 {
        if self.accepted_losses.is_some() {
            return VERSION_LOSSES;
        }
        if self.parity == Parity::DEFAULT { VERSION_FIRST } else { VERSION_PARITY }
    }

    fn checksum(&self) -> String {
        let compact = serde_json::to_vec(self);
        let compact = compact.expect("numbers, strings and lists always serialize");
        format!("{:032x}", xxh3_128(&compact))
    }

    /// The slot of a drive.
    #[must_use]
    pub fn slot_of(&self, drive: DriveId) -> Option<usize> {
        self.drives.iter().position(|slot| slot.drive == drive)
    }

    /// The slots whose drives are being rebuilt.
    pub fn rebuilding(&self) -> impl Iterator<Item = usize> {
        self.drives.iter().enumerate().filter(|(_, slot)| slot.rebuilding).map(|(at, _)| at)
    }

    /// The membership of the next epoch, in which `drive` has `slot` and must be rebuilt. The slot
    /// keeps its node and path.
    ///
    /// # Errors
    /// [`PlacementError::MemberRebuilding`] when another drive is being rebuilt and the slot's
    /// drive is not. A drive does not count towards read quorums during its rebuild. That reduces
    /// the failures that the set tolerates, so counting drives are replaced one at a time.
    pub fn with_replaced(&self, slot: usize, drive: DriveId) -> Result<Self, PlacementError> {
        let other = self.rebuilding().find(|other| *other != slot);
        if let Some(other) = other.filter(|_| !self.drives[slot].rebuilding) {
            let DriveSlot { drive, path, .. } = &self.drives[other];
            return Err(PlacementError::MemberRebuilding { drive: *drive, path: path.clone() });
        }
        Ok(self.changed(slot, |slot| {
            slot.drive = drive;
            slot.rebuilding = true;
        }))
    }

    /// As [`Self::with_replaced`], for a drive that is already lost. The replacement need not wait
    /// for other rebuilds as long as a write quorum of drives still counts (INV-MEMBER-7).
    ///
    /// # Errors
    /// As [`Self::with_replaced`], but only if fewer drives than a write quorum would count.
    pub fn with_lost_replaced(&self, slot: usize, drive: DriveId) -> Result<Self, PlacementError> {
        let next = self.with_given_up(&[(slot, drive)]);
        if next.counting() >= usize::from(self.quorum().write()) {
            return Ok(next);
        }
        self.with_replaced(slot, drive)
    }

    /// The membership of the next epoch, in which each slot in `gone` has the given new drive,
    /// which must be rebuilt. This does not check how many drives still count.
    #[must_use]
    pub fn with_given_up(&self, gone: &[(usize, DriveId)]) -> Self {
        let mut next = self.clone();
        next.epoch = SetEpoch(self.epoch.0 + 1);
        for (slot, drive) in gone {
            next.drives[*slot].drive = *drive;
            next.drives[*slot].rebuilding = true;
        }
        next
    }

    /// The same membership under the next epoch, for a drive that has lost some of its registers.
    #[must_use]
    pub fn renewed(&self) -> Self {
        Self { epoch: SetEpoch(self.epoch.0 + 1), ..self.clone() }
    }

    /// How many times an operator has accepted a loss of writes in this set.
    #[must_use]
    pub fn losses(&self) -> u64 {
        self.accepted_losses.unwrap_or(count_jumps(SetEpoch(0), self.epoch))
    }

    /// As [`Self::losses`], when a drive has the epoch `seen`. A drive keeps its epoch even if that
    /// membership is lost, so each jump beyond this membership counts too.
    #[must_use]
    pub fn losses_at(&self, seen: SetEpoch) -> u64 {
        self.losses().saturating_add(count_jumps(self.epoch, seen))
    }

    /// Whether a loss may have been accepted between two epochs of a set.
    #[must_use]
    pub const fn has_loss_between(one: SetEpoch, other: SetEpoch) -> bool {
        one.0 / EPOCH_JUMP != other.0 / EPOCH_JUMP
    }

    /// The membership after an operator has accepted a loss. Its epoch also exceeds `seen`.
    #[must_use]
    pub fn after_loss(&self, seen: SetEpoch) -> Self {
        let epoch = SetEpoch((self.epoch.max(seen).0 / EPOCH_JUMP + 1) * EPOCH_JUMP);
        let accepted_losses = self.accepted_losses.map(|_| self.losses_at(epoch));
        Self { epoch, accepted_losses, ..self.clone() }
    }

    /// This membership as a cluster at `level` stores it. Its meaning is the same at every level,
    /// so `level` may be outdated.
    #[must_use]
    pub fn stored_at(self, level: ClusterLevel) -> Self {
        if level < ClusterLevel::RECORDS {
            return self;
        }
        Self { accepted_losses: Some(self.losses()).filter(|count| *count > 0), ..self }
    }

    /// The number of counting drives.
    #[must_use]
    pub fn counting(&self) -> usize {
        self.drives.len() - self.rebuilding().count()
    }

    /// The membership after the drive of `slot` was rebuilt.
    #[must_use]
    pub fn with_rebuilt(&self, slot: usize) -> Self {
        self.changed(slot, |slot| slot.rebuilding = false)
    }

    fn changed(&self, slot: usize, change: impl FnOnce(&mut DriveSlot)) -> Self {
        let mut next = self.clone();
        next.epoch = SetEpoch(self.epoch.0 + 1);
        change(&mut next.drives[slot]);
        next
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{ClusterId, seam::SeededRandom};

    use super::*;
    use crate::{Layout, volumes::parse_volumes};

    fn layout() -> Layout {
        let pools = parse_volumes(&["http://n{1...2}/d{1...2}".to_owned()]).unwrap();
        Layout::plan(ClusterId(7), &pools, "", &SeededRandom::new(1)).unwrap()
    }

    /// A membership survives a round trip, and a flipped bit in any byte is noticed.
    #[test]
    fn a_membership_is_whole_or_an_error() {
        let set = layout().registry_set().with_replaced(2, DriveId(9)).unwrap();
        let bytes = set.to_bytes();
        assert_eq!(SetLayout::from_bytes(&bytes), Ok(set.clone()));
        for at in 0..bytes.len() {
            let mut bytes = bytes.clone();
            bytes[at] ^= 4;
            assert_ne!(SetLayout::from_bytes(&bytes), Ok(set.clone()), "byte {at}");
        }
    }

    #[test]
    fn losses_become_a_field_at_level_8_and_keep_their_count() {
        let old = ClusterLevel::FLOOR;
        let new = ClusterLevel::RECORDS;
        let intact = layout().registry_set().renewed();
        assert_eq!(intact.clone().stored_at(new), intact);
        let once = intact.after_loss(SetEpoch(0)).stored_at(old);
        assert_eq!((once.epoch.0, once.accepted_losses, once.losses()), (1_000_000, None, 1));
        let rewritten = once.renewed().stored_at(new);
        assert_eq!(rewritten.accepted_losses, Some(1));
        assert_eq!(SetLayout::from_bytes(&rewritten.to_bytes()), Ok(rewritten.clone()));
        let mut whole = layout();
        assert!(whole.absorb(&rewritten));
        assert_eq!(Layout::from_bytes(&whole.to_bytes()), Ok(whole));

        // A node that has not noticed the raise counts in the field too.
        assert_eq!(rewritten.after_loss(SetEpoch(0)).stored_at(old).accepted_losses, Some(2));
        // The membership of the second loss is itself lost.
        assert_eq!(rewritten.losses_at(SetEpoch(2_000_001)), 2);
        assert_eq!(rewritten.after_loss(SetEpoch(2_000_001)).accepted_losses, Some(3));
    }

    /// The drives of a set are replaced one at a time, and every change increases the epoch.
    #[test]
    fn one_drive_after_the_other() {
        let before = layout().registry_set().clone();
        let one = before.with_replaced(1, DriveId(9)).unwrap();
        assert_eq!((one.epoch, one.drives[1].drive), (SetEpoch(1), DriveId(9)));
        assert!(one.drives[1].rebuilding && one.drives[1].path == before.drives[1].path);
        let refused = one.with_replaced(2, DriveId(10)).unwrap_err();
        assert!(matches!(refused, PlacementError::MemberRebuilding { drive: DriveId(9), .. }));
        let again = one.with_replaced(1, DriveId(10)).unwrap();
        assert_eq!(again.epoch, SetEpoch(2));
        let done = again.with_rebuilt(1);
        assert!(done.rebuilding().next().is_none());
        assert_eq!(done.with_replaced(2, DriveId(11)).unwrap().epoch, SetEpoch(4));
    }

    /// Merging two layouts keeps the newer membership of each set, in either order and across
    /// generations. A membership with the wrong number of drives is ignored.
    #[test]
    fn documents_merge_by_set() {
        let old = layout();
        let mut newer = old.clone();
        let change = old.registry_set().with_replaced(0, DriveId(9)).unwrap();
        assert!(newer.absorb(&change) && !newer.absorb(&change));
        assert_eq!(old.clone().merged(&newer), newer);
        assert_eq!(newer.clone().merged(&old), newer);
        let next = Layout { generation: 2, ..old.clone() };
        let both = Layout { generation: 2, ..newer.clone() };
        assert_eq!(newer.clone().merged(&next), both);
        assert_eq!(next.merged(&newer), both);
        let mut odd = change.with_rebuilt(0);
        odd.drives.pop();
        assert!(!newer.absorb(&odd));
    }

    #[test]
    fn a_membership_lives_in_its_own_set() {
        let pools = ["http://n{1...2}/d{1...2}", "http://n{1...2}/e{1...2}"].map(str::to_owned);
        let pools = parse_volumes(&pools).unwrap();
        let layout = Layout::plan(ClusterId(7), &pools, "", &SeededRandom::new(1)).unwrap();
        for set in layout.sets() {
            let key = SetLayout::register(set.index);
            assert_eq!(layout.set_of(&key).unwrap().index, set.index);
        }
        let key = RegisterKey::document("layout");
        assert_eq!(layout.set_of(&key).unwrap().index, SetIndex(0));
    }
}
