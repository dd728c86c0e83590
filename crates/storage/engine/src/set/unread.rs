//! Finds the ranges of a scan that drives may have left out, because they had shown a witness of
//! the same common prefix ([`holdfast_drive_api::rollup`]). Nothing in these ranges is evaluated
//! (INV-LIST-6).

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_drive_api::{ListingKind, Rollup, ScanPage, ScannedKey};
use holdfast_types::VersionId;

use super::position::{ScanPosition, name_after};

/// The rest of a common prefix, which a scan does not cover.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct UnreadRange {
    /// The position after the earliest witness of any page.
    pub(crate) start: ScanPosition,
    /// The first name after the common prefix.
    pub(crate) end: Bytes,
}

/// Returns the unread ranges in ascending order, and removes the keys in them from the pages.
pub(super) fn take_unread(
    rollup: &Rollup,
    kind: ListingKind,
    pages: &mut [(usize, ScanPage)],
) -> Vec<UnreadRange> {
    let mut starts = BTreeMap::<Bytes, ScanPosition>::new();
    for ScannedKey { name, view } in pages.iter().flat_map(|(_, page)| &page.keys) {
        let Some(end) = rollup.prefix_end(kind, name) else { continue };
        let registers = view.registers.iter().map(|(version, state)| (*version, state));
        let Some(VersionId(version)) = kind.witness(registers) else { continue };
        let start = match version.checked_add(1).filter(|_| kind == ListingKind::Versions) {
            Some(next) => ScanPosition { name: name.clone(), version: VersionId(next) },
            None => ScanPosition { name: name_after(name), version: VersionId::NULL },
        };
        if starts.get(&end).is_none_or(|earliest| start < *earliest) {
            starts.insert(end, start);
        }
    }
    let unread: Vec<_> =
        starts.into_iter().map(|(end, start)| UnreadRange { start, end }).collect();
    for (_, page) in pages {
        // The end of a page must not move with its last key.
        if page.more && page.next.is_none() {
            page.next = page.keys.last().map(|key| name_after(&key.name));
        }
        let is_read = |name: &Bytes| range_after(&unread, name).is_none_or(|it| it.follows(name));
        page.keys.retain(|key| is_read(&key.name));
    }
    unread
}

/// The first of the sorted `ranges` that ends after `name`.
pub(super) fn range_after<'a>(ranges: &'a [UnreadRange], name: &Bytes) -> Option<&'a UnreadRange> {
    ranges.get(ranges.partition_point(|range| range.end <= *name))
}

impl UnreadRange {
    /// Whether the range begins after the first version of `name`.
    fn follows(&self, name: &Bytes) -> bool {
        self.start.is_behind_start_of(name)
    }
}
