//! The table of log segments in a manifest. A short table is stored in the manifest itself. A long
//! one is stored in pages, and only the changed pages are written.
//!
//! ```text
//! table    | page count varint | the pages, or the segments if there are no pages
//! page     | group, slot, length: varints | checksum 16 (XXH3-128 over drive and bytes)
//! segments | count varint | each, in ascending order: difference from the previous number,
//!            length, live shards, live bytes: varints
//! ```
//!
//! A page holds the segments whose number divided by 1,024 equals its *group*. It is written to a
//! *slot* (a fixed-size range) of `manifest/segments` that neither of the drive's two retained
//! manifests refers to (INV-MANIFEST-1).

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{
    DriveId,
    codec::{CodecError, Reader, Writer},
};

use crate::{
    device::{Access, Disk, DiskError},
    log::inventory::{SegmentMap, SegmentUse},
    volume::read::Medium,
};

use super::{
    fill_blocks,
    span::{SlotSpan, checksum},
};

/// The file of the pages.
pub const SEGMENTS: &str = "manifest/segments";

/// Bytes of a slot. Even a group with the largest possible values is shorter.
pub(crate) const SLOT_BYTES: u64 = 64 << 10;

/// A table with more segments than this is stored in pages.
const SHORT: usize = 1024;

/// Where a group of segments is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentPage {
    slot: u32,
    bytes: u32,
    checksum: u128,
}

/// The pages of a table by group. A short table has none.
pub type SegmentPages = BTreeMap<u32, SegmentPage>;

/// The table of a retained manifest.
#[derive(Debug)]
pub struct SegmentTable {
    /// Its pages.
    pub pages: SegmentPages,
    /// Its content.
    pub map: SegmentMap,
}

/// The slots that hold pages.
pub fn slots(pages: &SegmentPages) -> impl Iterator<Item = u32> {
    pages.values().map(|page| page.slot)
}

impl SegmentPage {
    /// Where its bytes are.
    pub const fn span(&self) -> SlotSpan<'_> {
        let slots = std::slice::from_ref(&self.slot);
        SlotSpan { slots, bytes: self.bytes, checksum: self.checksum }
    }
}

/// Durably writes the groups that differ from the last of the `kept` tables. It also rewrites the
/// groups stored in `unread`, which are the corrupt slots that [`load`] or the scrub found. A short
/// table needs no pages.
///
/// # Errors
/// When the device fails.
pub fn store<'a>(
    disk: &dyn Disk,
    drive: DriveId,
    map: &SegmentMap,
    kept: impl Iterator<Item = &'a SegmentTable> + Clone,
    unread: &BTreeSet<u32>,
) -> Result<SegmentPages, DiskError> {
    let mut pages = SegmentPages::new();
    if map.len() <= SHORT {
        return Ok(pages);
    }
    let last = kept.clone().last();
    let taken: BTreeSet<u32> = kept.flat_map(|table| slots(&table.pages)).collect();
    let mut free = (0..).filter(|slot| !taken.contains(slot));
    let file = match disk.open(SEGMENTS, Access::Cached) {
        Err(error) if error.is_not_found() => disk.create(SEGMENTS, Access::Cached)?,
        other => other?,
    };
    let mut wrote = false;
    for (number, group) in map.groups() {
        let known = last.filter(|last| last.map.shares(*number, group));
        let known = known.and_then(|last| last.pages.get(number));
        if let Some(page) = known.filter(|page| !unread.contains(&page.slot)) {
            pages.insert(*number, *page);
            continue;
        }
        let mut out = Writer::with_capacity(16 << 10);
        encode_group(group.iter(), group.len(), &mut out);
        let mut page = out.into_bytes();
        let (bytes, checksum) = (page.len() as u32, checksum(drive, &page));
        fill_blocks(&mut page);
        let slot = free.next().expect("a free slot number exists");
        file.write_at(u64::from(slot) * SLOT_BYTES, &page)?;
        wrote = true;
        pages.insert(*number, SegmentPage { slot, bytes, checksum });
    }
    if wrote {
        file.sync().map_err(DiskError::of_sync)?;
    }
    Ok(pages)
}

/// Reads the pages of a table. Also returns the corrupt slots; if there are any, the table is
/// incomplete.
///
/// # Errors
/// When the device fails.
pub fn load(
    disk: &dyn Disk,
    drive: DriveId,
    pages: &SegmentPages,
) -> Result<(SegmentMap, BTreeSet<u32>), DiskError> {
    let file = match disk.open(SEGMENTS, Access::Cached) {
        Err(error) if error.is_not_found() => {
            return Ok((SegmentMap::default(), slots(pages).collect()));
        }
        other => other?,
    };
    let (mut segments, mut unread) = (Vec::new(), BTreeSet::new());
    for page in pages.values() {
        let bytes = page.span().read((&*file, SLOT_BYTES as usize), Medium::Cache, drive)?;
        match bytes.and_then(|bytes| decode_segments(&mut Reader::new(&bytes)).ok()) {
            Some(group) => segments.extend(group),
            None => drop(unread.insert(page.slot)),
        }
    }
    Ok((segments.into_iter().collect(), unread))
}

/// Appends the references to a table's pages, or the table itself if it has none.
pub fn encode(map: &SegmentMap, pages: &SegmentPages, out: &mut Writer) {
    out.varint(pages.len() as u64);
    for (group, page) in pages {
        for number in [*group, page.slot, page.bytes] {
            out.varint(number.into());
        }
        out.raw(&page.checksum.to_be_bytes());
    }
    if pages.is_empty() {
        encode_group(map.entries(), map.len(), out);
    }
}

fn encode_group<'a>(
    segments: impl Iterator<Item = (&'a u32, &'a SegmentUse)>,
    count: usize,
    out: &mut Writer,
) {
    out.varint(count as u64);
    let mut before = 0;
    for (id, used) in segments {
        out.varint((id - before).into());
        before = *id;
        for number in [used.bytes, used.live_shards, used.live_bytes] {
            out.varint(number);
        }
    }
}

/// The inverse of [`encode`]. A table in pages is returned empty, and [`load`] reads it.
///
/// # Errors
/// [`CodecError`] if the bytes are malformed.
pub fn decode(input: &mut Reader<'_>) -> Result<(SegmentMap, SegmentPages), CodecError> {
    let count = input.narrow::<usize>()?;
    let mut pages = SegmentPages::new();
    for _ in 0..count {
        let (group, slot, bytes) = (input.narrow()?, input.narrow()?, input.narrow()?);
        if u64::from(bytes) > SLOT_BYTES {
            return Err(CodecError::TooLong("page of segments"));
        }
        let checksum = u128::from_be_bytes(input.array()?);
        pages.insert(group, SegmentPage { slot, bytes, checksum });
    }
    let map = if pages.is_empty() {
        decode_segments(input)?.into_iter().collect()
    } else {
        SegmentMap::default()
    };
    Ok((map, pages))
}

fn decode_segments(input: &mut Reader<'_>) -> Result<Vec<(u32, SegmentUse)>, CodecError> {
    let mut at = 0_u32;
    decode_with(input, |input| {
        at = at.checked_add(input.narrow()?).ok_or(CodecError::TooLong("segment number"))?;
        let (bytes, live_shards, live_bytes) = (input.varint()?, input.varint()?, input.varint()?);
        Ok((at, SegmentUse { bytes, live_shards, live_bytes }))
    })
}

/// Decodes the table of a manifest before `HFMANIF7`: number, live shards, live bytes and last
/// batch. The lengths are left at 0, to be read from the files.
///
/// # Errors
/// [`CodecError`] if the bytes are malformed.
pub(crate) fn decode_unordered(input: &mut Reader<'_>) -> Result<SegmentMap, CodecError> {
    let segments = decode_with(input, |input| {
        let (id, live_shards, live_bytes) = (input.narrow()?, input.varint()?, input.varint()?);
        let _last_batch = input.varint()?;
        Ok((id, SegmentUse { bytes: 0, live_shards, live_bytes }))
    })?;
    Ok(segments.into_iter().collect())
}

fn decode_with(
    input: &mut Reader<'_>,
    mut item: impl FnMut(&mut Reader<'_>) -> Result<(u32, SegmentUse), CodecError>,
) -> Result<Vec<(u32, SegmentUse)>, CodecError> {
    let count = input.narrow::<usize>()?;
    if count > input.remaining() {
        return Err(CodecError::Truncated);
    }
    (0..count).map(|_| item(input)).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::device::sim::SimDisk;

    const DRIVE: DriveId = DriveId(5);

    fn table(disk: &SimDisk, map: &SegmentMap, kept: &[SegmentTable]) -> SegmentTable {
        let pages = store(disk, DRIVE, map, kept.iter(), &BTreeSet::new()).unwrap();
        let mut out = Writer::with_capacity(0);
        encode(map, &pages, &mut out);
        let bytes = out.into_bytes();
        let (stands, named) = decode(&mut Reader::new(&bytes)).unwrap();
        let read = if named.is_empty() { stands } else { load(disk, DRIVE, &named).unwrap().0 };
        assert!(read == *map && named == pages);
        SegmentTable { pages, map: map.clone() }
    }

    /// Only the changed pages of a long table are written, the previous manifest's pages stay
    /// intact, and a short table needs no file. The test stores 5,000 segments in five groups,
    /// changes one group at a time, and then corrupts a page.
    #[test]
    fn of_a_long_table_the_changes_are_written() {
        let disk = SimDisk::new(1 << 30);
        disk.create_dir("manifest").unwrap();
        let used =
            |n: u32| SegmentUse { bytes: 1 << 28, live_shards: n.into(), live_bytes: 1 << 27 };
        let mut map: SegmentMap = (1..100).map(|n| (n, used(n))).collect();
        let mut kept = vec![table(&disk, &map, &[])];
        assert!(disk.files().is_empty());
        (100..5_000).for_each(|n| map.set(n, used(n)));
        kept.push(table(&disk, &map, &kept));
        for n in 0..4 {
            map.set(n * 1024 + 3, used(7));
            let before = disk.calls();
            let next = table(&disk, &map, &kept);
            assert_eq!(disk.calls() - before, 2, "one page, and its sync");
            assert_eq!(load(&disk, DRIVE, &kept[1].pages).unwrap().0, kept[1].map);
            kept = vec![kept.pop().unwrap(), next];
        }
        let groups = map.groups().values().map(Arc::strong_count);
        assert!(groups.min() > Some(1), "what is kept shares memory with what is used");
        let slot = kept[1].pages[&2].slot;
        disk.flip_bits(SEGMENTS, u64::from(slot) * SLOT_BYTES + 100, 1);
        let unread = load(&disk, DRIVE, &kept[1].pages).unwrap().1;
        assert!(unread.iter().eq([&slot]));
        let pages = store(&disk, DRIVE, &kept[1].map, kept.iter(), &unread).unwrap();
        assert_ne!(pages[&2].slot, slot, "it is written elsewhere");
        assert_eq!(load(&disk, DRIVE, &pages).unwrap(), (kept[1].map.clone(), BTreeSet::new()));
    }
}
