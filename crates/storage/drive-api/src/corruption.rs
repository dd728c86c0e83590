//! [`CorruptRange`]: a range of keys whose records a drive has lost to a corrupt block of a sorted
//! run.
//!
//! The keys are those of the runs, which store three kinds of records in this order: registers,
//! shard locations and pending items. A range starts *hidden*, is *opened* for repair, and is
//! *filled* when the repair is complete. Registers are refilled from the set's other drives
//! (INV-FILL-1). The other kinds are *recounted*: rebuilt from the drive's own registers
//! (INV-FILL-2).
//!
//! A *shard location* records where an operation's shard is stored. A *log position* is the number
//! of a batch.

use bytes::Bytes;
use holdfast_types::{
    Ballot, Lsn, SetEpoch,
    codec::{CodecError, Reader, Writer},
};

/// First byte of the keys of shard locations. The keys of registers begin with a lower byte.
pub const LOCATION_SPACE: u8 = 0x81;
/// First byte of the keys of repair records, for settled entries that some drives lack.
pub const REPAIR_SPACE: u8 = 0x82;
/// First byte of the pending items for unsettled heads. The time of acceptance follows.
pub const UNSETTLED_SPACE: u8 = 0x83;
/// First byte of the pending items for settled tombstones. The time of acceptance follows.
pub const TOMBSTONE_SPACE: u8 = 0x84;

/// The most ranges that a drive records. With one run block in each range, they cover 2 MiB. Beyond
/// this limit, requests for corrupt keys still fail, but the affected runs are not merged, and a
/// replay that needs those keys stops.
pub const RANGES_MAX: usize = 256;

/// The first key after all pending items.
const PENDING_END: [u8; 1] = [TOMBSTONE_SPACE + 1];

/// The stage of a range's repair.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RepairStage {
    /// The drive refuses lookups of the range's keys.
    #[default]
    Hidden,
    /// The repair is in progress, and records from before this log position are void. For
    /// registers, the drive accepts writes above its floor, but does not count towards read
    /// quorums. The other kinds of records are being recounted, and the drive refuses lookups of
    /// them.
    Open(Lsn),
    /// The repair is complete. Records from before this log position are void.
    Filled(Lsn),
}

impl RepairStage {
    /// The log position before which records are void. `None` while the range is hidden.
    #[must_use]
    pub const fn since(self) -> Option<Lsn> {
        match self {
            Self::Hidden => None,
            Self::Open(since) | Self::Filled(since) => Some(since),
        }
    }
}

/// A corrupt range as the drive records it. `CorruptBlockRange` in the drive crate is the form in
/// which a reader of a run reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CorruptRange {
    /// First key.
    pub start: Bytes,
    /// The first key after the range. Empty if the range has no end.
    pub end: Bytes,
    /// The lost records were written at log positions up to this one.
    pub upto: Lsn,
    /// An upper bound on the ballots in the lost records.
    pub highest: Ballot,
    /// The set epoch when the range was recorded. No lost entry was accepted under a newer one.
    pub epoch: SetEpoch,
    /// The stage of its repair.
    pub standing: RepairStage,
}

impl CorruptRange {
    /// A hidden range of all pending items that were written up to a log position.
    #[must_use]
    pub fn of_all_pending(upto: Lsn) -> Self {
        let (start, end) = (Bytes::from_static(&[REPAIR_SPACE]), Bytes::from_static(&PENDING_END));
        let highest = Ballot::ZERO;
        let epoch = SetEpoch(0);
        let standing = RepairStage::Hidden;
        Self { start, end, upto, highest, epoch, standing }
    }

    /// Whether the range ends after `key`.
    #[must_use]
    pub fn ends_after(&self, key: &[u8]) -> bool {
        self.end.is_empty() || key < &self.end[..]
    }

    /// The first key after the range, or `None` if it has no end.
    #[must_use]
    pub fn end_key(&self) -> Option<Bytes> {
        (!self.end.is_empty()).then(|| self.end.clone())
    }

    /// Whether the range contains `key`.
    #[must_use]
    pub fn holds(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && self.ends_after(key)
    }

    /// Whether the range's repair has not begun.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.standing == RepairStage::Hidden
    }

    /// Whether the drive refuses lookups in the range, because it is hidden or being recounted.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.is_hidden() || self.is_recounting()
    }

    /// Whether the range's records are being rebuilt from the drive's registers.
    pub fn is_recounting(&self) -> bool {
        matches!(self.standing, RepairStage::Open(_)) && !self.is_of_registers()
    }

    /// Whether the range is hidden or open.
    #[must_use]
    pub const fn is_unfilled(&self) -> bool {
        !matches!(self.standing, RepairStage::Filled(_))
    }

    /// Whether the range begins among the keys of registers.
    #[must_use]
    pub fn is_of_registers(&self) -> bool {
        self.start.first().is_none_or(|kind| *kind < LOCATION_SPACE)
    }

    /// Whether it overlaps the keys from `start` (inclusive) to `end` (exclusive).
    pub fn overlaps(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        self.ends_after(start) && end.is_none_or(|end| &self.start[..] < end)
    }

    /// Whether the two have keys in common.
    #[must_use]
    pub fn overlaps_range(&self, other: &Self) -> bool {
        self.overlaps(&other.start, (!other.end.is_empty()).then_some(&other.end[..]))
    }

    /// Whether `other` contains the whole range.
    pub fn is_within(&self, other: &Self) -> bool {
        let ends = other.end.is_empty() || (!self.end.is_empty() && self.end <= other.end);
        other.start <= self.start && ends
    }

    /// The parts of the range outside `other`, which must overlap it.
    pub fn without(&self, other: &Self) -> Vec<Self> {
        let mut left = Vec::new();
        if self.start < other.start {
            left.push(Self { end: other.start.clone(), ..self.clone() });
        }
        if !other.end.is_empty() && self.ends_after(&other.end) {
            left.push(Self { start: other.end.clone(), ..self.clone() });
        }
        left
    }

    /// Splits the range into one piece for each kind of record.
    pub fn by_kind(self) -> Vec<Self> {
        let (mut pieces, mut rest) = (Vec::new(), self);
        for border in [LOCATION_SPACE, REPAIR_SPACE] {
            let border = Bytes::copy_from_slice(&[border]);
            if rest.start < border && rest.ends_after(&border) {
                pieces.push(Self { end: border.clone(), ..rest.clone() });
                rest.start = border;
            }
        }
        pieces.push(rest);
        pieces
    }

    /// Appends only the fields that describe the corrupt block, without the epoch and the stage.
    pub fn encode_finding(&self, out: &mut Writer) {
        out.blob(&self.start);
        out.blob(&self.end);
        out.varint(self.upto.0);
        self.highest.encode(out);
    }

    /// Appends the range.
    pub fn encode(&self, out: &mut Writer) {
        self.encode_finding(out);
        out.varint(self.epoch.0);
        let (standing, since) = match self.standing {
            RepairStage::Hidden => (0, 0),
            RepairStage::Open(since) => (1, since.0),
            RepairStage::Filled(since) => (2, since.0),
        };
        out.u8(standing);
        out.varint(since);
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut range = Self::decode_finding(input)?;
        range.epoch = SetEpoch(input.varint()?);
        let (standing, since) = (input.u8()?, Lsn(input.varint()?));
        range.standing = match standing {
            0 => RepairStage::Hidden,
            1 => RepairStage::Open(since),
            2 => RepairStage::Filled(since),
            _ => return Err(CodecError::Unknown("standing of a range")),
        };
        Ok(range)
    }

    /// The inverse of [`Self::encode_finding`]. The range is hidden, and the caller sets its epoch.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are malformed.
    pub fn decode_finding(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            start: input.blob_bytes()?,
            end: input.blob_bytes()?,
            upto: Lsn(input.varint()?),
            highest: Ballot::decode(input)?,
            epoch: SetEpoch(0),
            standing: RepairStage::Hidden,
        })
    }
}
