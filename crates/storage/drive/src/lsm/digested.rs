//! [`DigestedPage`]: a page of a scan of the sorted runs or the index, reduced to what the digest
//! of a listing needs.
//!
//! All drives of a read quorum but one send only a digest. Keeping a decoded value for each key
//! would be most of the work of those drives, so this page keeps only the digest's input.

use std::ops::Range;

use bytes::Bytes;
use holdfast_drive_api::DigestInput;
use holdfast_register::RegisterState;
use holdfast_types::{EntryKind, VersionId, codec::CodecError};

use crate::{
    lsm::{
        base::BasePage,
        front::{name_of, version_of},
    },
    value::RegisterRecord,
};

/// A page in which all registers are [plain](is_plain).
#[derive(Debug)]
pub(crate) struct DigestedPage {
    pub stored: BasePage,
    input: DigestInput,
    /// For each stored item, its range in `input` and its bytes of metadata.
    rows: Vec<(Range<usize>, usize)>,
}

/// One key of a [`DigestedPage`].
pub(crate) struct DigestedKey<'a> {
    /// The key's part of a [`DigestInput`].
    pub input: &'a [u8],
    pub metadata_bytes: usize,
}

impl DigestedPage {
    /// Computes the digest's input for `stored`. Returns `stored` as the error in these cases:
    ///
    /// - A register is malformed or not plain.
    /// - The scan has read past a long stretch of removed keys.
    /// - The scan ended early because it reached its limit on removed keys.
    pub(crate) fn new(stored: BasePage) -> Result<Self, BasePage> {
        let mut input = DigestInput::for_keys(stored.items.len());
        let mut rows = Vec::with_capacity(stored.items.len());
        let mut record = RegisterRecord::default();
        let all_plain = stored.items.iter().all(|(register, bytes)| {
            let start = input.bytes().len();
            let is_added = record.decode_in_place(bytes).is_ok()
                && is_plain(register, &record.state)
                && digest_plain(&mut input, register, &record.state).is_ok();
            rows.push((start..input.bytes().len(), metadata_bytes(&record.state)));
            is_added
        });
        let all_plain =
            all_plain && stored.removed.marks.is_empty() && stored.removed.stopped_at.is_none();
        if all_plain { Ok(Self { stored, input, rows }) } else { Err(stored) }
    }

    /// The registers in order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = (&Bytes, DigestedKey<'_>)> {
        self.stored.items.iter().zip(&self.rows).map(|((register, _), (range, metadata_bytes))| {
            let input = &self.input.bytes()[range.clone()];
            (register, DigestedKey { input, metadata_bytes: *metadata_bytes })
        })
    }
}

/// Whether a register is of version `null`, and its newest entry is not a tombstone.
pub(crate) fn is_plain(register: &[u8], state: &RegisterState) -> bool {
    version_of(register).is_null()
        && state.head().is_some_and(|held| held.entry.kind != EntryKind::Tombstone)
}

/// Adds a key whose only register is plain.
pub(crate) fn digest_plain(
    input: &mut DigestInput,
    register: &Bytes,
    state: &RegisterState,
) -> Result<(), CodecError> {
    input.add(&name_of(register)?, false, std::iter::once((VersionId::NULL, state)));
    Ok(())
}

/// Bytes of metadata in all entries of a register.
pub(crate) fn metadata_bytes(state: &RegisterState) -> usize {
    state.entries.iter().map(|held| held.entry.metadata.len()).sum()
}
