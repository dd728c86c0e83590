//! Tests of the table's lookups below the memtable, and of its counters.

use std::sync::atomic::{AtomicUsize, Ordering};

use holdfast_register::{Held, HolderMask};
use holdfast_types::{Entry, EntryKind, Geometry, PartList, RegisterKey, ShardIndex, WriterId};

use super::*;
use crate::{
    log::record::NewShard,
    lsm::base::{BasePage, VersionSpan},
    value::{EntryLocalData, ShardLocation},
};

fn key(name: &str) -> RegisterKey {
    RegisterKey::object(BucketId::from_bytes([7; 16]), name.as_bytes().to_vec())
}

fn entry(n: u64, geometry: Geometry) -> Entry {
    let time = holdfast_types::HybridTime::from_micros(n);
    let ballot = Ballot { generation: 1, time, writer: WriterId(1) };
    Entry {
        ballot,
        order: ballot,
        operation: OperationId(n.into()),
        kind: EntryKind::Put,
        geometry,
        metadata: Bytes::from_static(b"meta"),
        parts: PartList::EMPTY,
    }
}

/// A base with one settled object and its location, which counts its lookups.
struct Counting {
    register: (Bytes, Bytes),
    location: (Bytes, Bytes),
    asked: AtomicUsize,
}

impl Base for Counting {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BaseError> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let held = [&self.register, &self.location].into_iter().find(|(held, _)| held == key);
        Ok(held.map(|(_, value)| value.clone()))
    }

    fn scan(&self, _: &[u8], _: Option<&[u8]>, _: usize) -> Result<BasePage, BaseError> {
        unreachable!("nobody scans")
    }

    fn key(&self, span: &VersionSpan) -> Result<BasePage, BaseError> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let held = self.register.0.starts_with(&span.key).then(|| self.register.clone());
        Ok(BasePage { items: held.into_iter().collect(), ..BasePage::default() })
    }

    fn try_get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, BaseError> {
        self.get(key).map(Some)
    }

    fn try_key(&self, span: &VersionSpan) -> Result<Option<BasePage>, BaseError> {
        self.key(span).map(Some)
    }

    fn is_empty(&self) -> bool {
        false
    }
}

/// A delete looks up the register and the shard's location once each below the memtable. Looking up
/// each of them twice once took two thirds of the drive thread's time.
#[test]
fn a_delete_looks_up_each_key_once() {
    let register = Bytes::from(key("k").encode_register(VersionId::NULL));
    let note = EntryLocalData { shard: ShardIndex(0), set_size: 1, at: 1 };
    let held =
        |entry: Entry, shard| Held { entry, shard, settled: false, holders: HolderMask::default() };
    let mut record = RegisterRecord::default();
    record.accept(held(entry(1, Geometry::new(1, 1, 9)), ShardStatus::Present), note);
    record.settle(OperationId(1), HolderMask::full(1), 1, true);
    let location = ShardLocation::Inline { segment: 1, offset: 512, len: 25 };
    let location = LocationRecord { references: 1, location, ..LocationRecord::default() };
    let base = Arc::new(Counting {
        register: (register.clone(), record.encode().into()),
        location: (LocationRecord::key(OperationId(1)).to_vec().into(), location.encode().into()),
        asked: AtomicUsize::new(0),
    });
    let mut table = Table::new(base.clone());
    table.layers.set_base(base.clone());
    table.facts.registers = 1;
    // A checkpoint would have restored these counts.
    table.usage.segments.count(1, 25, true, 0);
    (table.facts.shards, table.facts.used_bytes) = (1, 25);

    table.key(&key("k").encode().into(), KeyExtent::Only(VersionId::NULL)).unwrap();
    let tombstone = Entry { kind: EntryKind::Tombstone, ..entry(2, Geometry::EMPTY) };
    let (held, shard) = (held(tombstone, ShardStatus::NoData), NewShard::None);
    let accept = Record::Accept { register: register.clone(), held, note, shard };
    table.ready_for(&accept).unwrap();
    table.apply(1, &accept, &ShardLocation::None).unwrap();
    table.register(&register).unwrap();
    let (operation, holders) = (OperationId(2), HolderMask::full(1));
    let settle = Record::Settle { register, operation, holders, set_size: 1, drop_below: true };
    table.ready_for(&settle).unwrap();
    let dropped = table.apply(2, &settle, &ShardLocation::None).unwrap();
    assert_eq!(dropped.len(), 1, "the old shard goes");
    // One lookup for the key, and one for the old shard's location. A tombstone has no location.
    assert_eq!(base.asked.load(Ordering::Relaxed), 2);
}

/// The counters do not underflow after a tally that missed hidden registers, which the log of an
/// earlier release may contain. The test erases a register with a repair record after such a tally.
#[test]
fn counters_that_a_tally_left_too_low_stop_at_zero() {
    let asked = AtomicUsize::new(0);
    let empty = Counting { register: Default::default(), location: Default::default(), asked };
    let mut table = Table::new(Arc::new(empty));
    let register = Bytes::from(key("k").encode_register(VersionId::NULL));
    let entry = entry(1, Geometry::EMPTY);
    let held =
        Held { entry, shard: ShardStatus::NoData, settled: true, holders: HolderMask::full(1) };
    let note = EntryLocalData { shard: ShardIndex(0), set_size: 2, at: 1 };
    let accept = Record::Accept { register: register.clone(), held, note, shard: NewShard::None };
    let mut apply = |record: Record| {
        table.ready_for(&record).unwrap();
        table.apply(1, &record, &ShardLocation::None).unwrap();
        (table.facts.registers, table.facts.repairs)
    };
    assert_eq!(apply(accept), (1, 1));
    assert_eq!(apply(Record::Tally(Default::default())), (0, 0));
    assert_eq!(apply(Record::Erase { register }), (0, 0));
}
