//! Version IDs. An ID encodes its version's *order*, the ballot under which the version was first
//! written. The bits are inverted, so that newer versions sort first.
//!
//! ```text
//! UUID version 8:  !time 48 | 0x8 | !time 12 | 0b10 | !time 4 | !writer 58
//! ```
//!
//! `!time 48` means 48 inverted bits of the ballot's time. The ballot's generation is not part of
//! an ID.

use std::{fmt, str::FromStr};

use crate::{
    ballot::{Ballot, HybridTime},
    id::WriterId,
};

const WRITER_BITS: u32 = 58;

/// The version and variant bits of a UUID of version 8.
const UUID_BITS: u128 = 0x8 << 76 | 0b10 << 62;

/// The positions of the version and variant bits.
const UUID_MASK: u128 = 0xf << 76 | 0b11 << 62;

/// The digits of each group in the text form.
const GROUPS: [usize; 5] = [8, 4, 4, 4, 12];

/// A version of an object. A smaller ID is a newer version, except for [`Self::NULL`] and
/// [foreign](Self::is_foreign) IDs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct VersionId(pub u128);

impl VersionId {
    /// The version that S3 calls `null`: what is written while versioning is not enabled.
    pub const NULL: Self = Self(0);

    /// Sorts after every version.
    pub const LAST: Self = Self(u128::MAX);

    /// The ID of the version that is first written under `order`.
    #[must_use]
    pub const fn of(order: Ballot) -> Self {
        let time = !order.time.0 as u128;
        let writer = !order.writer.0 & ((1 << WRITER_BITS) - 1);
        let spread = (time >> 16) << 80 | (time >> 4 & 0xfff) << 64 | (time & 0xf) << WRITER_BITS;
        Self(spread | UUID_BITS | writer)
    }

    /// The order that this ID stands for, without its generation. `None` for `null`, and for a
    /// *foreign* ID, which another store gave to a version that was imported.
    #[must_use]
    pub const fn order(self) -> Option<Ballot> {
        let id = self.0;
        if id & UUID_MASK != UUID_BITS {
            return None;
        }
        let time = (id >> 80) << 16 | (id >> 64 & 0xfff) << 4 | id >> WRITER_BITS & 0xf;
        let writer = WriterId(!id & ((1 << WRITER_BITS) - 1));
        Some(Ballot { generation: 0, time: HybridTime(!(time as u64)), writer })
    }

    /// Whether this is neither `null` nor an ID of Holdfast's own form.
    #[must_use]
    pub const fn is_foreign(self) -> bool {
        !self.is_null() && self.order().is_none()
    }

    /// The position of this version among those of its key, smallest for the newest. `null` ranks
    /// by the `order` of its entry, and every other version by its ID.
    #[must_use]
    pub const fn rank(self, order: Ballot) -> Self {
        if self.is_null() { Self::of(order) } else { self }
    }

    /// Whether this is [`Self::NULL`].
    #[must_use]
    pub const fn is_null(self) -> bool {
        self.0 == 0
    }
}

/// Text that is neither `null` nor a UUID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid version ID: expected null or a UUID")]
pub struct ParseVersionError;

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_null() {
            return f.write_str("null");
        }
        let id = self.0;
        write!(f, "{:08x}-{:04x}-", id >> 96, (id >> 80) as u16)?;
        write!(f, "{:04x}-{:04x}-", (id >> 64) as u16, (id >> 48) as u16)?;
        write!(f, "{:012x}", id & 0xffff_ffff_ffff)
    }
}

impl fmt::Debug for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VersionId({self})")
    }
}

impl FromStr for VersionId {
    type Err = ParseVersionError;

    /// Reads `null`, or 32 hex digits with or without a UUID's dashes. The nil UUID is rejected,
    /// because a client that sends it as a placeholder does not mean the version `null`.
    fn from_str(text: &str) -> Result<Self, ParseVersionError> {
        if text == "null" {
            return Ok(Self::NULL);
        }
        let is_grouped = text.split('-').map(str::len).eq(GROUPS);
        let digits = if is_grouped { text.replace('-', "") } else { text.to_owned() };
        let id: crate::OperationId = digits.parse().map_err(|_| ParseVersionError)?;
        Some(Self(id.0)).filter(|id| !id.is_null()).ok_or(ParseVersionError)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ballot(time: u64, writer: u128) -> Ballot {
        Ballot { generation: 1, time: HybridTime(time), writer: WriterId(writer) }
    }

    #[test]
    fn a_later_time_gives_a_smaller_id_whatever_the_writer() {
        for bit in 0..64 {
            let older = VersionId::of(ballot((1 << bit) - 1, u128::MAX));
            let newer = VersionId::of(ballot(1 << bit, 0));
            assert!(newer < older, "bit {bit}");
            assert!(!newer.is_null() && older < VersionId::LAST);
        }
        assert_ne!(VersionId::of(ballot(5, 1)), VersionId::of(ballot(5, 2)));
    }

    #[test]
    fn only_ids_of_version_8_have_an_order() {
        for bit in 0..64 {
            let order = Ballot { generation: 0, ..ballot(1 << bit, 1 << (bit % WRITER_BITS)) };
            assert_eq!(VersionId::of(order).order(), Some(order));
        }
        let of_minio: VersionId = "8ad9a33a-0360-450a-b04e-0e6ad025d570".parse().unwrap();
        assert!(of_minio.is_foreign() && !VersionId::NULL.is_foreign());
    }

    #[test]
    fn null_ranks_by_its_order() {
        let middle = VersionId::of(ballot(5, 1));
        assert!(VersionId::NULL.rank(ballot(6, 1)) < middle.rank(ballot(9, 1)));
        assert!(VersionId::NULL.rank(ballot(4, 1)) > middle);
    }

    #[test]
    fn the_text_form_is_a_uuid_of_version_8() {
        let id = VersionId::of(ballot(!0x0123_4567_89ab_cdef, !0x42));
        assert_eq!(id.to_string(), "01234567-89ab-8cde-bc00-000000000042");
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!("0123456789ab8cdebc00000000000042".parse(), Ok(id));
        assert_eq!("null".parse(), Ok(VersionId::NULL));
        assert_eq!("0".repeat(32).parse::<VersionId>(), Err(ParseVersionError));
        for bad in ["", "NULL", "12", "0123456-789ab-8cde-bc00-000000000042", &"z".repeat(32)] {
            assert_eq!(bad.parse::<VersionId>(), Err(ParseVersionError), "{bad}");
        }
    }
}
