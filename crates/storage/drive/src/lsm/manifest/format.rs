//! The encoding of a manifest (docs/internals/format/index.md).
//!
//! ```text
//! magic 8 = "HFMANIF7", "HFMANIF8" with usage, or "HFMANIF9" with footprints too
//!   | drive 16 | sequence u64
//!   | log: segment varint, offset varint, batch varint, chain 16, ordered u8
//!   | facts: open count varint, set epoch varint, standing u8, floor 28, ceiling 28,
//!            purge floor 28, registers varint, repairs varint, used bytes varint, shards varint
//!   | membership blob
//!   | buckets: count varint, each a bucket stamp
//!   | volumes: count varint, each: volume varint, pages varint, page refs
//!   | patches: count varint, oldest first, each: manifest varint, bytes varint, checksum 16,
//!              one slot varint for every 32 KiB
//!   | segments, as in segments.rs
//!   | runs: count varint, newest first, each: id, items, removals, bytes, lsn min, lsn max varint,
//!           first key blob, last key blob, highest ballot 28
//!   | corrupt ranges: count varint, each: first key blob, end blob, log position varint,
//!          highest ballot 28, set epoch varint, standing u8: 0 hidden, 1 open, 2 filled;
//!          since varint (a hidden range stores another value here: see `CorruptRanges::encode`)
//!   | scrub state, as in `value::scrub_state`
//!   | usage: count varint, each: bucket 16, has versions u8, 11 counters varint
//!   | footprints: count varint, each: bucket 16, 4 counters varint
//!   | checksum 16 (XXH3-128 over all before it)
//! page ref | form u8: 0 all free, 1 all allocated, 2 stored: slot varint, checksum 16
//!          | first manifest whose patch changes it varint, 0: none
//! ```
//!
//! `pages.rs` explains pages and patches. `HFMANIF5` has no patches. It stores the length of each
//! bitmap instead of its page count, so the last page of a volume can be shorter.
//!
//! `lsm::corruption` defines when a corrupt range is *hidden*, *open* or *filled*. The field
//! `since` is the log position below which the items of an open or filled range are void.

use holdfast_drive_api::{CorruptRange, member::Standing};
use holdfast_types::{
    Ballot, BucketId, BucketStamp, BucketUsage, DriveId, Footprint, Lsn, SetEpoch,
    codec::{CodecError, Reader, Writer},
    usage::COUNTERS,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    lsm::{
        checkpoint::{Checkpoint, CountedBucket, DurableFacts, LogPosition},
        corruption::CorruptRanges,
        runs::{RunId, RunMeta},
    },
    value::scrub_state::ScrubState,
    volume::blocks::RecordedBlocks,
};

use super::{
    pages::{MapRefs, PAGE_BYTES, PageBase, PageRef, Patch},
    segments,
};

/// The magic is followed by one digit, the *form*, which is the version of the format.
const MAGIC: [u8; 7] = *b"HFMANIF";

/// The form that is written if the usage and the footprints of buckets are known.
const FORM_FOOTPRINTS: u8 = b'9';

/// The form that is written if only the usage is known.
const FORM_USAGE: u8 = b'8';

/// The form that is written otherwise.
const FORM: u8 = b'7';

/// The first form that says whether segment numbers increase along the log.
const FORM_ORDERED: u8 = b'7';

/// The first form with patches.
const FORM_PATCHES: u8 = b'6';

/// The first form in which corrupt ranges have an epoch and a state (hidden, open or filled).
const FORM_STANDING: u8 = b'5';

/// The oldest form that is read.
const FORM_FIRST: u8 = b'4';

const CHECKSUM_BYTES: usize = 16;

/// The most pages of one volume, which cover 16 TiB.
const PAGES_MAX: usize = 16 << 10;

/// The longest patch: thousands of times what a checkpoint of the largest memtable produces.
const PATCH_BYTES_MAX: u32 = 1 << 30;

/// Encodes a checkpoint whose pages have already been written. `maps` and `segments` are the
/// references to those pages.
pub fn encode(
    checkpoint: &Checkpoint,
    maps: &MapRefs,
    segments: &segments::SegmentPages,
) -> Vec<u8> {
    let mut out = Writer::with_capacity(1 << 16);
    out.raw(&MAGIC);
    out.u8(match (&checkpoint.usage, &checkpoint.footprints) {
        (Some(_), Some(_)) => FORM_FOOTPRINTS,
        (Some(_), None) => FORM_USAGE,
        (None, _) => FORM,
    });
    out.id(checkpoint.drive.to_bytes());
    out.raw(&checkpoint.sequence.to_be_bytes());
    encode_log(&checkpoint.log, &mut out);
    encode_facts(&checkpoint.facts, &mut out);
    out.blob(&checkpoint.membership);
    out.varint(checkpoint.buckets.len() as u64);
    for bucket in &checkpoint.buckets {
        bucket.encode(&mut out);
    }
    encode_maps(maps, &mut out);
    segments::encode(&checkpoint.segments, segments, &mut out);
    out.varint(checkpoint.runs.len() as u64);
    for run in &checkpoint.runs {
        encode_run(run, &mut out);
    }
    checkpoint.corruption.encode(&mut out);
    checkpoint.scrub.encode(&mut out);
    if let Some(usage) = &checkpoint.usage {
        encode_usage(usage, &mut out);
        if let Some(footprints) = &checkpoint.footprints {
            encode_footprints(footprints, &mut out);
        }
    }
    let mut bytes = out.into_bytes();
    let sum = xxh3_128(&bytes);
    bytes.extend_from_slice(&sum.to_be_bytes());
    bytes
}

/// Whether the bytes end with their correct checksum, as a manifest of any form does.
pub fn is_whole(bytes: &[u8]) -> bool {
    let split = bytes.len().checked_sub(CHECKSUM_BYTES).map(|split| bytes.split_at(split));
    split.is_some_and(|(body, sum)| xxh3_128(body).to_be_bytes() == sum)
}

/// The inverse of [`encode`]. Whatever is stored in pages is left empty, for the caller to read.
///
/// # Errors
/// [`CodecError`] when the bytes are not a manifest.
pub fn decode(bytes: &[u8]) -> Result<(Checkpoint, MapRefs, segments::SegmentPages), CodecError> {
    if !is_whole(bytes) {
        return Err(CodecError::Unknown("manifest checksum"));
    }
    let mut input = Reader::new(&bytes[..bytes.len() - CHECKSUM_BYTES]);
    let (magic, form) = (input.array::<7>()?, input.u8()?);
    if magic != MAGIC || !(FORM_FIRST..=FORM_FOOTPRINTS).contains(&form) {
        return Err(CodecError::Unknown("manifest format"));
    }
    let drive = DriveId::from_bytes(input.array()?);
    let sequence = u64::from_be_bytes(input.array()?);
    let mut log = decode_log(&mut input)?;
    log.is_ordered = form >= FORM_ORDERED && input.u8()? == 1;
    let facts = decode_facts(&mut input)?;
    let membership = input.blob_bytes()?;
    let buckets = decode_list(&mut input, BucketStamp::decode)?;
    let maps = decode_maps(&mut input, form)?;
    let (segments, segment_pages) = if form >= FORM_ORDERED {
        segments::decode(&mut input)?
    } else {
        (segments::decode_unordered(&mut input)?, segments::SegmentPages::new())
    };
    let runs = decode_list(&mut input, decode_run)?;
    let corruption = if form >= FORM_STANDING {
        CorruptRanges::decode(&mut input)?
    } else {
        // Added one by one, because these ranges may overlap and may span several kinds of records.
        let mut corruption = CorruptRanges::default();
        for range in decode_list(&mut input, CorruptRange::decode_finding)? {
            corruption.add(CorruptRange { epoch: facts.set_epoch, ..range });
        }
        corruption.inherited()
    };
    let scrub = ScrubState::decode(&mut input)?;
    let usage = (form >= FORM_USAGE).then(|| decode_list(&mut input, decode_usage)).transpose()?;
    let footprints =
        (form >= FORM_FOOTPRINTS).then(|| decode_list(&mut input, decode_footprint)).transpose()?;
    input.finish()?;
    let checkpoint = Checkpoint {
        drive,
        sequence,
        log,
        facts,
        membership,
        buckets,
        volumes: RecordedBlocks::default(),
        segments,
        runs,
        corruption,
        scrub,
        usage,
        footprints,
    };
    Ok((checkpoint, maps, segment_pages))
}

/// Decodes a count, and then that many items. Every item has at least one byte, which bounds the
/// allocation.
fn decode_list<T>(
    input: &mut Reader<'_>,
    mut item: impl FnMut(&mut Reader<'_>) -> Result<T, CodecError>,
) -> Result<Vec<T>, CodecError> {
    let count = input.narrow::<usize>()?;
    if count > input.remaining() {
        return Err(CodecError::Truncated);
    }
    (0..count).map(|_| item(input)).collect()
}

fn encode_log(log: &LogPosition, out: &mut Writer) {
    out.varint(log.segment.into());
    out.varint(log.offset);
    out.varint(log.batch);
    out.raw(&log.chain.to_be_bytes());
    out.u8(u8::from(log.is_ordered));
}

fn decode_log(input: &mut Reader<'_>) -> Result<LogPosition, CodecError> {
    Ok(LogPosition {
        segment: input.narrow()?,
        offset: input.varint()?,
        batch: input.varint()?,
        chain: u128::from_be_bytes(input.array()?),
        is_ordered: false,
    })
}

fn encode_facts(facts: &DurableFacts, out: &mut Writer) {
    out.varint(facts.open_count);
    out.varint(facts.set_epoch.0);
    out.u8(facts.standing as u8);
    for ballot in [&facts.floor, &facts.ceiling, &facts.purge_floor] {
        ballot.encode(out);
    }
    for number in [facts.registers, facts.repairs, facts.used_bytes, facts.shards] {
        out.varint(number);
    }
}

fn decode_facts(input: &mut Reader<'_>) -> Result<DurableFacts, CodecError> {
    Ok(DurableFacts {
        open_count: input.varint()?,
        set_epoch: SetEpoch(input.varint()?),
        standing: Standing::try_from(input.u8()?)?,
        floor: Ballot::decode(input)?,
        ceiling: Ballot::decode(input)?,
        purge_floor: Ballot::decode(input)?,
        registers: input.varint()?,
        repairs: input.varint()?,
        used_bytes: input.varint()?,
        shards: input.varint()?,
    })
}

fn encode_usage(buckets: &[(BucketId, CountedBucket)], out: &mut Writer) {
    out.varint(buckets.len() as u64);
    for (bucket, CountedBucket { usage, has_versions }) in buckets {
        out.id(bucket.to_bytes());
        out.u8(u8::from(*has_versions));
        usage.to_counters().into_iter().for_each(|counter| out.varint(counter));
    }
}

fn decode_usage(input: &mut Reader<'_>) -> Result<(BucketId, CountedBucket), CodecError> {
    let bucket = BucketId::from_bytes(input.array()?);
    let has_versions = input.u8()? != 0;
    let mut counters = [0; COUNTERS];
    for counter in &mut counters {
        *counter = input.varint()?;
    }
    Ok((bucket, CountedBucket { usage: BucketUsage::from_counters(counters), has_versions }))
}

fn encode_footprints(buckets: &[(BucketId, Footprint)], out: &mut Writer) {
    out.varint(buckets.len() as u64);
    for (bucket, footprint) in buckets {
        out.id(bucket.to_bytes());
        footprint.to_counters().into_iter().for_each(|counter| out.varint(counter));
    }
}

fn decode_footprint(input: &mut Reader<'_>) -> Result<(BucketId, Footprint), CodecError> {
    let bucket = BucketId::from_bytes(input.array()?);
    let counters = [input.varint()?, input.varint()?, input.varint()?, input.varint()?];
    Ok((bucket, Footprint::from_counters(counters)))
}

fn encode_maps(maps: &MapRefs, out: &mut Writer) {
    out.varint(maps.volumes.len() as u64);
    for (volume, pages) in &maps.volumes {
        out.varint((*volume).into());
        out.varint(pages.len() as u64);
        for page in pages {
            match page.base {
                PageBase::Free => out.u8(0),
                PageBase::Taken => out.u8(1),
                PageBase::Stored { slot, checksum } => {
                    out.u8(2);
                    out.varint(slot.into());
                    out.raw(&checksum.to_be_bytes());
                }
            }
            out.varint(page.since);
        }
    }
    out.varint(maps.patches.len() as u64);
    for patch in &maps.patches {
        out.varint(patch.sequence);
        out.varint(patch.bytes.into());
        out.raw(&patch.checksum.to_be_bytes());
        patch.slots.iter().for_each(|slot| out.varint((*slot).into()));
    }
}

fn decode_maps(input: &mut Reader<'_>, form: u8) -> Result<MapRefs, CodecError> {
    let volumes = decode_list(input, |input| {
        let volume = input.narrow()?;
        let pages = if form >= FORM_PATCHES { decode_pages(input)? } else { decode_bitmap(input)? };
        Ok((volume, pages))
    })?;
    let patches = if form >= FORM_PATCHES { decode_list(input, decode_patch)? } else { Vec::new() };
    Ok(MapRefs { volumes: volumes.into_iter().collect(), patches })
}

fn decode_pages(input: &mut Reader<'_>) -> Result<Vec<PageRef>, CodecError> {
    let count = input.narrow::<usize>()?;
    if count > PAGES_MAX.min(input.remaining()) {
        return Err(CodecError::TooLong("bitmap"));
    }
    let page = |_| {
        let base = decode_base(input)?;
        Ok(PageRef { base, bytes: PAGE_BYTES as u32, since: input.varint()? })
    };
    (0..count).map(page).collect()
}

/// Decodes the pages of a form without patches, which stores the block count and bitmap length.
fn decode_bitmap(input: &mut Reader<'_>) -> Result<Vec<PageRef>, CodecError> {
    let _blocks: u32 = input.narrow()?;
    let len = input.narrow::<usize>()?;
    if len.div_ceil(PAGE_BYTES) > PAGES_MAX.min(input.remaining()) {
        return Err(CodecError::TooLong("bitmap"));
    }
    let page = |at: usize| {
        let bytes = (len - at).min(PAGE_BYTES) as u32;
        Ok(PageRef { base: decode_base(input)?, bytes, since: 0 })
    };
    (0..len).step_by(PAGE_BYTES).map(page).collect()
}

fn decode_base(input: &mut Reader<'_>) -> Result<PageBase, CodecError> {
    Ok(match input.u8()? {
        0 => PageBase::Free,
        1 => PageBase::Taken,
        2 => PageBase::Stored {
            slot: input.narrow()?,
            checksum: u128::from_be_bytes(input.array()?),
        },
        _ => return Err(CodecError::Unknown("page reference")),
    })
}

fn decode_patch(input: &mut Reader<'_>) -> Result<Patch, CodecError> {
    let (sequence, bytes) = (input.varint()?, input.narrow::<u32>()?);
    let checksum = u128::from_be_bytes(input.array()?);
    let count = (bytes as usize).div_ceil(PAGE_BYTES);
    if !(1..=PATCH_BYTES_MAX).contains(&bytes) || count > input.remaining() {
        return Err(CodecError::TooLong("patch"));
    }
    let slots = (0..count).map(|_| input.narrow()).collect::<Result<_, _>>()?;
    Ok(Patch { sequence, bytes, checksum, slots })
}

fn encode_run(run: &RunMeta, out: &mut Writer) {
    let numbers = [run.id.0, run.items, run.removals, run.bytes, run.lsn_min.0, run.lsn_max.0];
    for number in numbers {
        out.varint(number);
    }
    out.blob(&run.first);
    out.blob(&run.last);
    run.highest.encode(out);
}

fn decode_run(input: &mut Reader<'_>) -> Result<RunMeta, CodecError> {
    Ok(RunMeta {
        id: RunId(input.varint()?),
        items: input.varint()?,
        removals: input.varint()?,
        bytes: input.varint()?,
        lsn_min: Lsn(input.varint()?),
        lsn_max: Lsn(input.varint()?),
        first: input.blob_bytes()?,
        last: input.blob_bytes()?,
        highest: Ballot::decode(input)?,
    })
}
