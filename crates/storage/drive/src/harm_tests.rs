//! Fuzz tests for the drive's stored formats. Malformed data with a valid checksum must not make a
//! reader panic or allocate much more than its length, and any value that is decoded can be encoded
//! again.
//!
//! The tests mutate valid samples with a seeded generator. `HOLDFAST_FUZZ_ROUNDS=10000000` makes a
//! long run, and `HOLDFAST_FUZZ_ONLY=registers` selects one target by its name.

use bytes::Bytes;
use holdfast_drive_api::{
    CorruptRange, RepairStage,
    member::Standing,
    scrub::{ScrubPass, ShardCount},
};
use holdfast_register::{Held, HolderMask, RegisterState, ShardStatus};
use holdfast_types::{
    Ballot, BucketId, BucketStamp, ClusterId, DriveId, Entry, EntryKind, Geometry, HybridTime, Lsn,
    OperationId, Parity, PartRef, RegisterKey, SetEpoch, SetIndex, ShardIndex, VersionId,
    codec::{Reader, Writer},
    mutant::{CountingAllocator, fuzz_parser},
};
use xxhash_rust::xxh3::xxh3_128;

use crate::{
    Identity,
    device::{Access, BLOCK, Disk, identity::IDENTITY_FILE, sim::SimDisk},
    index::{self, record::Certificate},
    log::record::{NewShard, Record},
    lsm::checkpoint::RecomputedCounters,
    value::{
        EntryLocalData, Extent, LOCATION_SPACE, LocationRecord, RegisterRecord, ShardLocation,
        Value, scrub_state::ScrubState,
    },
    volume::extent::ExtentHeader,
};

const ROUNDS: usize = 20_000;
const OPERATION: OperationId = OperationId(3);
const BALLOT: Ballot = Ballot { time: HybridTime(1 << 40), ..Ballot::ZERO };

/// Counts allocations for these tests, and for the fuzz tests of runs and manifests.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

/// `body`, followed by its checksum.
fn sealed(body: &[u8]) -> Vec<u8> {
    [body, &xxh3_128(body).to_be_bytes()].concat()
}

/// `bytes` without the checksum at their end.
fn unsealed(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.truncate(bytes.len() - 16);
    bytes
}

fn key() -> RegisterKey {
    RegisterKey::object(BucketId(5), &b"a\0key"[..])
}

fn held() -> Held {
    let geometry = Geometry::new(2, 4, 1 << 20);
    let part = |number| PartRef { number, operation: OperationId(number.into()), geometry };
    let entry = Entry {
        ballot: BALLOT,
        order: BALLOT,
        operation: OPERATION,
        kind: EntryKind::Put,
        geometry,
        metadata: Bytes::from_static(b"metadata"),
        parts: vec![part(1), part(7)].into(),
    };
    Held { entry, shard: ShardStatus::Present, settled: true, holders: HolderMask(5) }
}

const NOTE: EntryLocalData =
    EntryLocalData { shard: ShardIndex(1), set_size: 4, at: 1_700_000_000_000_000 };

fn locations() -> [ShardLocation; 3] {
    let extents = [1, 8].map(|block| Extent { volume: 1, block, blocks: 7 });
    [
        ShardLocation::None,
        ShardLocation::Inline { segment: 3, offset: 4_096, len: 300 },
        ShardLocation::Extents { len: 9_000, extents: extents.to_vec() },
    ]
}

fn book() -> ScrubState {
    let pass = ScrubPass { pass: 4, read: ShardCount::one(100), ..ScrubPass::default() };
    let mut book = ScrubState { last: Some(pass), ..ScrubState::default() };
    book.begin(ShardCount::one(9), 5);
    book
}

/// At least one record of each kind.
fn records() -> Vec<Record> {
    let register = Bytes::from(key().encode_register(VersionId(1)));
    let [none, inline, extents] = locations();
    let shards = [
        NewShard::None,
        NewShard::Inline(Bytes::from_static(b"the shard's bytes")),
        NewShard::At(extents),
    ];
    let range = CorruptRange {
        start: register.clone(),
        end: Bytes::new(),
        upto: Lsn(5),
        highest: BALLOT,
        epoch: SetEpoch(2),
        standing: RepairStage::Open(Lsn(9)),
    };
    let (epoch, floor, membership) = (SetEpoch(2), BALLOT, Bytes::from_static(b"who"));
    let accept =
        |shard| Record::Accept { register: register.clone(), held: held(), note: NOTE, shard };
    let moved = |new| Record::Move { operation: OPERATION, old: inline.clone(), new };
    let mut all: Vec<Record> = shards.iter().cloned().map(accept).collect();
    all.extend(shards.iter().cloned().map(moved));
    all.extend([
        Record::Settle {
            register: register.clone(),
            operation: OPERATION,
            holders: HolderMask(15),
            set_size: 4,
            drop_below: true,
        },
        Record::Purge { register: register.clone(), ballot: BALLOT },
        Record::Bucket(BucketStamp::REGISTRY),
        Record::Ceiling(BALLOT),
        Record::Open { open_count: 3, at: NOTE.at },
        Record::Lost { register: register.clone(), operation: OPERATION, location: none },
        Record::Member { epoch, membership },
        Record::Stand { standing: Standing::Rebuilding, floor, purge_floor: floor },
        Record::Erase { register: register.clone() },
        Record::Corruption(range.clone()),
        Record::Scrub(Box::new(book())),
        Record::Fill { epoch, floor },
        Record::Filled(vec![range.clone(); 2]),
        Record::Healed(vec![range]),
        Record::Recount { pending: true },
        Record::Named { register },
        Record::Tally(RecomputedCounters {
            registers: 1,
            repairs: 2,
            shards: 300,
            used_bytes: 1 << 40,
        }),
        Record::References { operation: OPERATION, count: 2 },
    ]);
    all
}

fn written(records: &[Record]) -> Vec<u8> {
    let mut out = Writer::new();
    for record in records {
        let end = out.len() + record.encoded_bytes();
        let inline = record.encode_head(&mut out);
        out.raw(inline);
        assert_eq!(out.len(), end);
    }
    out.into_bytes()
}

/// Decodes the records of a batch that starts at offset 0 of its file.
fn read(batch: &[u8]) -> Option<Vec<Record>> {
    let (mut input, mut records) = (Reader::new(batch), Vec::new());
    while input.remaining() > 0 {
        let (record, end) = Record::decode(&mut input, batch.len() as u64).ok()?;
        if let Some((_, inline)) = record.inline() {
            assert!(batch[..end as usize].ends_with(inline), "they lie elsewhere");
        }
        records.push(record);
    }
    Some(records)
}

#[test]
fn records_of_the_log() {
    let each = records().chunks(1).map(written).chain([written(&records())]).collect::<Vec<_>>();
    fuzz_parser("batches", ROUNDS, &each, |bytes| {
        let records = read(bytes);
        let again = records.as_ref().map(|records| read(&written(records)));
        assert!(again.is_none_or(|again| again == records));
        records.is_some()
    });
}

#[test]
fn values() {
    let state = RegisterState { entries: vec![held(); 2] };
    let register = Value::Register(RegisterRecord { state, notes: vec![NOTE; 2] });
    let location =
        |location| LocationRecord { references: 1, shard: ShardIndex(2), corrupt: false, location };
    let locations = locations().map(|at| Value::Location(location(at)).encode().to_vec());
    for (name, space, samples) in [
        ("registers", 1, vec![register.encode().to_vec()]),
        ("places", LOCATION_SPACE, locations.into()),
    ] {
        fuzz_parser(name, ROUNDS, &samples, |bytes| {
            let Ok(value) = Value::decode(&[space], bytes) else { return false };
            assert_eq!(Value::decode(&[space], &value.encode()).as_ref(), Ok(&value));
            // The accessors must not panic on any decoded value.
            let _ = (value.highest(), value.weight());
            if let Value::Register(record) = &value {
                let _ = (record.missing(), record.pending(b"register"));
            }
            true
        });
    }
}

#[test]
fn records_of_the_index() {
    let (name, lsn) = (&b"key"[..], Lsn(7));
    let seal = |value: &[u8]| index::record::seal(name, lsn, value);
    let samples = [seal(b"value"), seal(&[7; 5_000])].map(unsealed);
    fuzz_parser("index records", ROUNDS, &samples, |body| {
        let covered = [&(name.len() as u32).to_be_bytes()[..], name, body].concat();
        let sum = xxh3_128(&covered).to_be_bytes();
        let Ok(held) = index::record::open(name, &[body, &sum].concat()) else { return false };
        if let index::IndexValue::Value { lsn, bytes } = &held {
            assert_eq!(
                index::record::open(name, &index::record::seal(name, *lsn, bytes)),
                Ok(held)
            );
        }
        true
    });
    let digest = index::record::Digest { count: 5, sum: 1 << 100 };
    let certificate = unsealed(Certificate { lsn, digest }.to_bytes());
    fuzz_parser("certificates", ROUNDS, &[certificate], |body| {
        let Ok(read) = Certificate::from_bytes(&sealed(body)) else { return false };
        assert_eq!(Certificate::from_bytes(&read.to_bytes()), Ok(read));
        true
    });
}

#[test]
fn heads_of_extents() {
    let geometry = Geometry::new(2, 4, 1 << 20);
    let (drive, shard) = (DriveId(9), ShardIndex(1));
    let head =
        ExtentHeader { operation: OPERATION, drive, shard, ordinal: 2, geometry, key: key() };
    let mut block = vec![0; BLOCK];
    head.write_to(&mut block);
    let end = block.iter().rposition(|byte| *byte != 0).expect("it was written");
    fuzz_parser("extents", ROUNDS, &[block[..end - 15].to_vec()], |body| {
        let Ok(head) = ExtentHeader::decode(&sealed(body)) else { return false };
        let mut block = vec![0; BLOCK];
        head.write_to(&mut block);
        assert_eq!(ExtentHeader::decode(&block), Ok(head));
        true
    });
}

#[test]
fn identities() {
    let (drive, cluster, set) = (DriveId(1), ClusterId(2), Some(SetIndex(0)));
    let on = |bytes: &[u8]| {
        let disk = SimDisk::new(1 << 20);
        let file = disk.create(IDENTITY_FILE, Access::Cached).expect("created");
        file.write_at(0, bytes).expect("written");
        disk
    };
    let right = SimDisk::new(1 << 20);
    Identity { drive, cluster, set, parity: Parity::DEFAULT, formatted_at: NOTE.at }
        .store(&right, holdfast_types::ClusterLevel::NEWEST)
        .expect("stored");
    let right = crate::device::read_file(&right, IDENTITY_FILE, 1 << 10).expect("there");
    fuzz_parser("identities", ROUNDS / 10, &[unsealed(right)], |body| {
        let disk = on(&sealed(body));
        let Ok(identity) = Identity::load(&disk) else { return false };
        identity
            .expect("there is a file")
            .store(&disk, holdfast_types::ClusterLevel::NEWEST)
            .expect("stored");
        assert_eq!(Identity::load(&disk), Ok(identity));
        true
    });
}
