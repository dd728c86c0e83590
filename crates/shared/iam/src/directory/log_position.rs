//! How much of its log a directory includes, and how that page of the log is recognised.

use holdfast_types::codec::{CodecError, Reader, Writer};

use super::read_error::DirectoryError;

/// The number of documents in the ring.
pub const LOG_SLOTS: u64 = 256;

/// A page of this size is full. That is about 60 new users.
pub(super) const PAGE_BYTES: usize = 8 << 10;

pub(super) const CHANGES_MAGIC: [u8; 8] = *b"HFUSLOG\x01";
const SIGN_INS_MAGIC: [u8; 8] = *b"HFSIGNS\x01";

/// A place in the log of a directory.
#[derive(Clone, Copy)]
pub(super) struct DirectoryLog {
    /// Distinguishes the pages of this log from those that an earlier one has left in the ring.
    pub(super) id: u128,
    pub(super) page: u64,
    pub(super) kind: DirectoryLogKind,
}

#[derive(Clone, Copy)]
pub(super) enum DirectoryLogKind {
    /// The log of release 0.4, which is only read.
    SignIns {
        /// How many entries of the page the directory includes.
        entries: u64,
        /// Whether the position is past that of the stored directory.
        has_moved: bool,
    },
    Changes(ChangeLogPosition),
}

#[derive(Clone, Copy, Default)]
pub(super) struct ChangeLogPosition {
    /// The checksum that precedes the next entry, and seeds that entry's checksum.
    pub(super) checksum: u64,
    /// How many bytes of the page the directory includes; 0 if the page has not begun.
    pub(super) offset: usize,
    /// The size of the full pages that the stored directory lacks.
    pub(super) full_pages_bytes: usize,
    /// The ID of the key that encrypts the secrets of the stored directory and of its log.
    pub(super) key_id: u64,
    /// Whether the entry that ends the log was read.
    pub(super) is_closed: bool,
}

impl DirectoryLog {
    /// This log and its position, if it is a change log.
    pub(super) const fn of_changes(self) -> Option<(Self, ChangeLogPosition)> {
        let DirectoryLogKind::Changes(at) = self.kind else { return None };
        Some((self, at))
    }

    /// Appends the position `at` of this change log.
    pub(super) fn write(self, at: ChangeLogPosition, out: &mut Writer) {
        debug_assert_eq!(at.offset, 0, "a rewrite restarts or detaches the log");
        out.raw(&self.id.to_be_bytes());
        out.varint(self.page);
        out.raw(&at.checksum.to_be_bytes());
    }

    pub(super) fn read_of_sign_ins(from: &mut Reader<'_>) -> Result<Self, CodecError> {
        let id = u128::from_be_bytes(from.array()?);
        let page = from.varint()?;
        let kind = DirectoryLogKind::SignIns { entries: from.varint()?, has_moved: false };
        Ok(Self { id, page, kind })
    }

    pub(super) fn read_of_changes(from: &mut Reader<'_>, key_id: u64) -> Result<Self, CodecError> {
        let id = u128::from_be_bytes(from.array()?);
        let page = from.varint()?;
        let checksum = u64::from_be_bytes(from.array()?);
        let at = ChangeLogPosition { checksum, key_id, ..ChangeLogPosition::default() };
        Ok(Self { id, page, kind: DirectoryLogKind::Changes(at) })
    }

    /// What follows the page number in `slot`; `None` if the slot does not have this page yet.
    pub(super) fn find_page(self, slot: &[u8]) -> Result<Option<Reader<'_>>, DirectoryError> {
        let mut from = Reader::new(slot);
        if ![CHANGES_MAGIC, SIGN_INS_MAGIC].contains(&from.array()?) {
            return Err(DirectoryError::Foreign);
        }
        if from.remaining() == 0 || u128::from_be_bytes(from.array()?) != self.id {
            return Ok(None);
        }
        match from.varint()? {
            page if page > self.page => Err(DirectoryError::Overtaken),
            page => Ok((page == self.page).then_some(from)),
        }
    }
}
