//! [`RotRange`]: keys of which a corrupt block of a run hid what the drive knew.

use bytes::Bytes;
use holdfast_types::{
    Ballot, Lsn, SetEpoch,
    codec::{CodecError, Reader, Writer},
};

/// First byte of the keys under which places are kept.
pub const PLACE_SPACE: u8 = 0x81;
/// First byte of the keys of registers whose settled entry is not held by all drives.
pub const REPAIR_SPACE: u8 = 0x82;
/// First byte of the keys of registers with an unsettled head; the time of its acceptance follows.
pub const UNSETTLED_SPACE: u8 = 0x83;
/// First byte of the keys of registers with a settled tombstone; the time of its acceptance follows.
pub const TOMBSTONE_SPACE: u8 = 0x84;

/// Ranges kept at most: 8 MiB of run blocks. Beyond it new rot is not recorded: requests about its keys
/// fail as well, but runs with it are not merged, and replay over it ends.
pub const RANGES_MAX: usize = 256;

/// The first key behind all pending items.
const PENDING_END: [u8; 1] = [TOMBSTONE_SPACE + 1];

/// How a range stands.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum RotStanding {
    /// Nothing is said of its keys.
    #[default]
    Hidden,
    /// Of registers: it accepts above the drive's floor, and counts as unknown. Of places and pending items: it is
    /// counted anew, and silent. Items from below the position are void.
    Open(Lsn),
    /// It has what it should have. Items from below the position are void.
    Filled(Lsn),
}

impl RotStanding {
    /// Below which log position items are void; `None` while it is hidden.
    #[must_use]
    pub const fn since(self) -> Option<Lsn> {
        match self {
            Self::Hidden => None,
            Self::Open(since) | Self::Filled(since) => Some(since),
        }
    }
}

/// One range. `run::RottenRange` is what a reader met; this is what the drive keeps of it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RotRange {
    /// First key.
    pub start: Bytes,
    /// First key behind it; empty: none is.
    pub end: Bytes,
    /// What the block knew came at log positions up to here.
    pub upto: Lsn,
    /// The highest ballot that it held.
    pub highest: Ballot,
    /// The set epoch under which it was recorded: what is forgotten was accepted under none that is newer.
    pub epoch: SetEpoch,
    /// How it stands.
    pub standing: RotStanding,
}

impl RotRange {
    /// All pending items, as known up to a log position.
    #[must_use]
    pub fn of_all_pending(upto: Lsn) -> Self {
        let (start, end) = (Bytes::from_static(&[REPAIR_SPACE]), Bytes::from_static(&PENDING_END));
        let (highest, epoch, standing) = (Ballot::ZERO, SetEpoch(0), RotStanding::Hidden);
        Self { start, end, upto, highest, epoch, standing }
    }

    /// Whether a key lies before its end.
    #[must_use]
    pub fn is_behind(&self, key: &[u8]) -> bool {
        self.end.is_empty() || key < &self.end[..]
    }

    /// The first key behind it.
    #[must_use]
    pub fn behind(&self) -> Option<Bytes> {
        (!self.end.is_empty()).then(|| self.end.clone())
    }

    /// Whether the key lies in it.
    #[must_use]
    pub fn holds(&self, key: &[u8]) -> bool {
        key >= &self.start[..] && self.is_behind(key)
    }

    /// Whether nothing is said of its keys.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.standing == RotStanding::Hidden
    }

    /// Whether its keys are not answered: nothing is known of them, or not all is counted yet.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.is_hidden() || self.is_counted_anew()
    }

    /// Whether what it held is being counted anew, from the registers.
    pub fn is_counted_anew(&self) -> bool {
        matches!(self.standing, RotStanding::Open(_)) && !self.is_of_registers()
    }

    /// Whether its keys count as unknown, or are not answered at all.
    #[must_use]
    pub const fn is_unfilled(&self) -> bool {
        !matches!(self.standing, RotStanding::Filled(_))
    }

    /// Whether it is one of registers.
    #[must_use]
    pub fn is_of_registers(&self) -> bool {
        self.start.first().is_none_or(|kind| *kind < PLACE_SPACE)
    }

    /// Whether it has keys from `start` (inclusive) to `end` (exclusive).
    pub fn meets(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        self.is_behind(start) && end.is_none_or(|end| &self.start[..] < end)
    }

    /// Whether the two have keys in common.
    #[must_use]
    pub fn meets_range(&self, other: &Self) -> bool {
        self.meets(&other.start, (!other.end.is_empty()).then_some(&other.end[..]))
    }

    /// Whether all of it lies in `other`.
    pub fn is_within(&self, other: &Self) -> bool {
        let ends = other.end.is_empty() || (!self.end.is_empty() && self.end <= other.end);
        other.start <= self.start && ends
    }

    /// What is left of it outside `other`, which it meets.
    pub fn without(&self, other: &Self) -> Vec<Self> {
        let mut left = Vec::new();
        if self.start < other.start {
            left.push(Self { end: other.start.clone(), ..self.clone() });
        }
        if !other.end.is_empty() && self.is_behind(&other.end) {
            left.push(Self { start: other.end.clone(), ..self.clone() });
        }
        left
    }

    /// Cut where one kind of records ends and the next begins: registers, places, pending items.
    pub fn by_kind(self) -> Vec<Self> {
        let (mut pieces, mut rest) = (Vec::new(), self);
        for border in [PLACE_SPACE, REPAIR_SPACE] {
            let border = Bytes::copy_from_slice(&[border]);
            if rest.start < border && rest.is_behind(&border) {
                pieces.push(Self { end: border.clone(), ..rest.clone() });
                rest.start = border;
            }
        }
        pieces.push(rest);
        pieces
    }

    /// Appends what was met: the range, hidden.
    pub fn encode_met(&self, out: &mut Writer) {
        out.blob(&self.start);
        out.blob(&self.end);
        out.varint(self.upto.0);
        self.highest.encode(out);
    }

    /// Appends the range.
    pub fn encode(&self, out: &mut Writer) {
        self.encode_met(out);
        out.varint(self.epoch.0);
        let (standing, since) = match self.standing {
            RotStanding::Hidden => (0, 0),
            RotStanding::Open(since) => (1, since.0),
            RotStanding::Filled(since) => (2, since.0),
        };
        out.u8(standing);
        out.varint(since);
    }

    /// The inverse of [`Self::encode`].
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not such a form.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut range = Self::decode_met(input)?;
        range.epoch = SetEpoch(input.varint()?);
        let (standing, since) = (input.u8()?, Lsn(input.varint()?));
        range.standing = match standing {
            0 => RotStanding::Hidden,
            1 => RotStanding::Open(since),
            2 => RotStanding::Filled(since),
            _ => return Err(CodecError::Unknown("standing of a range")),
        };
        Ok(range)
    }

    /// The inverse of [`Self::encode_met`]; the epoch is for the caller to say.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are not such a form.
    pub fn decode_met(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            start: input.blob_bytes()?,
            end: input.blob_bytes()?,
            upto: Lsn(input.varint()?),
            highest: Ballot::decode(input)?,
            epoch: SetEpoch(0),
            standing: RotStanding::Hidden,
        })
    }
}
