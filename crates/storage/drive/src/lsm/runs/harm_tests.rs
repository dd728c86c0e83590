//! Fuzz tests for the parts of a run, alone and within a run. Malformed data with a valid checksum
//! must not make a reader panic, loop forever or allocate much more than its length, and any value
//! that is decoded can be encoded again.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_types::{
    Ballot, BucketId, DriveId, Lsn, RegisterKey, VersionId,
    codec::{CodecError, Writer},
    mutant::{Mutants, fuzz_parser, rounds},
};

use crate::{
    device::{Access, Disk, sim::SimDisk},
    lsm::corruption::CorruptRanges,
};

use super::{
    filter::{FilterBuilder, Probe, filtered_part},
    format::{BlockItems, CHECKSUM_BYTES, FOOTER_BYTES, Footer, RunPart, RunSalt, push_item},
    separators::{SeparatorIndex, SeparatorsReader, SeparatorsWriter},
    *,
};

const DRIVE: DriveId = DriveId(7);
const RUN: RunId = RunId(3);
const SEAL: RunSalt = RunSalt { drive: DRIVE, run: RUN };

/// Items for `count` keys, whose common prefixes vary in length.
fn items(count: u64) -> Vec<RunItem> {
    let item = |n: u64| {
        let name = format!("{}/{n}", n / 10);
        let key = RegisterKey::object(BucketId(5), name.into_bytes());
        let value = RunContent::Value { highest: Ballot::ZERO, bytes: vec![7; n as usize].into() };
        let content = if n.is_multiple_of(3) { RunContent::Removed } else { value };
        RunItem { key: key.encode_register(VersionId(1)).into(), lsn: Lsn(n), content }
    };
    let mut items: Vec<RunItem> = (0..count).map(item).collect();
    items.sort_by(|a, b| a.key.cmp(&b.key));
    items
}

/// The block of some items, without its checksum.
fn block(items: &[RunItem]) -> Vec<u8> {
    let (mut out, mut before) = (Writer::new(), &[][..]);
    for item in items {
        push_item(&mut out, before, item);
        before = &item.key;
    }
    out.into_bytes()
}

fn read(block: &[u8]) -> Result<Vec<RunItem>, CodecError> {
    let mut items = BlockItems::new(Bytes::copy_from_slice(block));
    std::iter::from_fn(|| items.next_from(b"").transpose()).collect()
}

#[test]
fn blocks() {
    let all = items(20);
    let samples = [block(&all), block(&all[..1]), block(&all[5..8])];
    fuzz_parser("blocks", 20_000, &samples, |bytes| {
        for item in [&all[0], &all[7]] {
            let _ = BlockItems::new(Bytes::copy_from_slice(bytes)).next_from(&item.key);
        }
        let Ok(items) = read(bytes) else { return false };
        assert!(items.is_sorted_by(|a, b| a.key < b.key));
        // The first item has no predecessor to share a prefix with.
        assert!(bytes.first().is_none_or(|shared| *shared == 0), "an item is passed by");
        assert_eq!(read(&block(&items)), Ok(items));
        true
    });
}

/// The encoded separators of adjacent blocks that begin with these items.
fn separators(items: &[RunItem], last: &[u8]) -> Vec<u8> {
    let mut separators = SeparatorsWriter::default();
    let mut out = Vec::new();
    items.iter().for_each(|item| separators.push(100, &item.key, Ballot::ZERO));
    let written: Result<(), ()> = separators.write(last, |piece| {
        out.extend_from_slice(piece);
        Ok(())
    });
    written.unwrap();
    out
}

#[test]
fn separators_of_blocks() {
    const COUNT: usize = 40;
    let all = items(60);
    let samples = [&all[..COUNT], &all[20..]].map(|items| separators(items, b"\xff"));
    fuzz_parser("fences", 20_000, &samples, |bytes| {
        let mut reader = SeparatorsReader::new(COUNT as u64);
        let is_read = bytes.chunks(300).all(|piece| reader.take(piece).is_ok());
        let Ok(separators) = reader.finish(100 * COUNT as u64) else { return false };
        let places: Vec<_> = (0..).map_while(|number| separators.block_at(number)).collect();
        let mut again = SeparatorsWriter::default();
        for (number, at) in places.iter().enumerate() {
            let key = separators.key(number).expect("each has a key");
            assert_eq!(separators.upto(&key), number + 1);
            again.push(at.len, &key, Ballot::ZERO);
        }
        assert!(places.len() == COUNT && *again.separators() == separators);
        is_read
    });
}

/// The parts of a run, without their checksums.
#[derive(Clone)]
struct Parts {
    blocks: Vec<Vec<u8>>,
    separators: Vec<u8>,
    filter: Vec<u8>,
    footer: Vec<u8>,
}

impl Parts {
    /// Assembles the run, with a checksum after each part.
    fn sealed(&self) -> Vec<u8> {
        let mut all = Vec::new();
        let mut add = |place, part: &[u8]| {
            let mut part = part.to_vec();
            SEAL.seal(place, &mut part);
            all.extend(part);
        };
        self.blocks.iter().enumerate().for_each(|(n, block)| add(RunPart::Block(n as u64), block));
        add(RunPart::Separators, &self.separators);
        add(RunPart::Filter, &self.filter);
        add(RunPart::Footer, &self.footer);
        all
    }
}

/// A run of three blocks: two made from `items`, and then `last`.
fn parts(items: &[RunItem], last: Vec<u8>) -> Parts {
    let firsts = [0, 10, 20].map(|at| &items[at]);
    let blocks = vec![block(&items[..10]), block(&items[10..20]), last];
    let mut separators = SeparatorsWriter::default();
    let mut filter = FilterBuilder::for_keys(items.len() as u64);
    items.iter().for_each(|item| filter.add(&item.key));
    let mut end = 0;
    for (block, first) in blocks.iter().zip(firsts) {
        let length = block.len() + CHECKSUM_BYTES;
        separators.push(length as u32, &first.key, Ballot::ZERO);
        end += length as u64;
    }
    let mut written = Vec::new();
    let done: Result<(), ()> = separators.write(&items[29].key, |piece| {
        written.extend_from_slice(piece);
        Ok(())
    });
    done.unwrap();
    let filter = filter.into_bytes();
    let lengths = [&written, &filter].map(|part| (part.len() + CHECKSUM_BYTES) as u64);
    let footer = Footer {
        items: 30,
        removals: 10,
        blocks: 3,
        lsn_min: Lsn(0),
        lsn_max: Lsn(29),
        separators: (end, lengths[0]),
        filter: (end + lengths[0], lengths[1]),
        highest: Ballot::ZERO,
    };
    let footer = footer.to_bytes(SEAL)[..FOOTER_BYTES - CHECKSUM_BYTES].to_vec();
    Parts { blocks, separators: written, filter, footer }
}

/// A run with one mutated part can be opened, read, verified and merged with an older run without a
/// panic or an endless loop.
#[test]
fn runs() {
    let (all, mutants) = (items(30), Mutants::new(1));
    let right = parts(&all, block(&all[20..]));
    let others = [right.separators.clone(), right.filter.clone(), right.footer.clone()];
    let mut readable = 0;
    for round in 0..rounds("runs", 3_000) {
        let mut harmed = right.clone();
        match round % 4 {
            0 => harmed = parts(&all, mutants.next(&right.blocks)),
            1 => harmed.separators = mutants.next(&others[..1]),
            2 => harmed.filter = mutants.next(&others[1..2]),
            _ => {
                harmed.footer = mutants.next(&others[2..]);
                harmed.footer.resize(right.footer.len(), 0);
            }
        }
        readable += usize::from(ask(&all, &harmed.sealed()));
    }
    println!("{readable} could be read");
}

/// Opens `bytes` as a run, reads all of it and merges it. Returns whether it was readable.
fn ask(items: &[RunItem], bytes: &[u8]) -> bool {
    let disk = Arc::new(SimDisk::new(1 << 30));
    disk.create_dir(RUNS_DIRECTORY).unwrap();
    disk.create(&RUN.path(), Access::Cached).unwrap().write_at(0, bytes).unwrap();
    let meta = RunMeta {
        id: RUN,
        items: 30,
        removals: 10,
        bytes: bytes.len() as u64,
        lsn_min: Lsn(0),
        lsn_max: Lsn(29),
        first: items[0].key.clone(),
        last: items[29].key.clone(),
        highest: Ballot::ZERO,
    };
    let store = RunStore::open(disk, DRIVE, &[meta], |_| true, 1 << 16).expect("rot is no fault");
    let set = store.set();
    let run = &set.runs()[0];
    for item in items {
        let _ = set.get(&item.key, ReadMode::Waits);
        let _ = run.may_hold(Probe::of(filtered_part(&item.key)));
    }
    let mut cursor = RunCursor::new(run.clone(), b"", None, false, ReadMode::Waits);
    let steps = std::iter::from_fn(|| cursor.next_item().transpose()).take(1_000).count();
    assert!(steps < 1_000, "it turns in a circle");
    let _ = run.verify();
    let older = store.write(items.iter().cloned(), 30).unwrap().expect("there are items");
    let merged = store.merge(&[run.clone(), older], true, &CorruptRanges::default());
    run.is_readable() && merged.is_ok()
}
