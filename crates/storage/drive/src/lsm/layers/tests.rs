//! Tests of the memtables, and of the combined view of all layers.

use std::collections::BTreeMap;

use holdfast_types::{OperationId, VersionId};
use proptest::prelude::*;

use super::*;
use crate::value::{LocationRecord, REPAIR_SPACE, UNSETTLED_SPACE};

/// A base in memory.
struct Below(BTreeMap<Bytes, Bytes>);

impl Base for Below {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BaseError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: Option<&[u8]>, limit: usize) -> Result<BasePage, BaseError> {
        let inside =
            |(key, _): &(&Bytes, &Bytes)| &key[..] >= start && end.is_none_or(|end| &key[..] < end);
        let mut items: Vec<_> =
            self.0.iter().filter(inside).map(|(k, v)| (k.clone(), v.clone())).collect();
        let more = items.len() > limit;
        items.truncate(limit);
        Ok(BasePage { items, more, ..BasePage::default() })
    }

    fn key(&self, span: &VersionSpan) -> Result<BasePage, BaseError> {
        self.scan(&span.key, prefix_end(&span.key).as_deref(), usize::MAX)
    }

    fn try_get(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, BaseError> {
        self.get(key).map(Some)
    }

    fn try_key(&self, span: &VersionSpan) -> Result<Option<BasePage>, BaseError> {
        self.key(span).map(Some)
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Keys from this number on are pending items, in two keyspaces after that of locations.
const PENDING: u8 = 25;

fn key(number: u8) -> Bytes {
    let mut key = LocationRecord::key(OperationId(number.into())).to_vec();
    match number {
        0..PENDING => {}
        PENDING..33 => key[0] = REPAIR_SPACE,
        _ => key[0] = UNSETTLED_SPACE,
    }
    key.into()
}

fn value(number: u8, references: u64) -> Value {
    if number < PENDING {
        Value::Location(LocationRecord { references, ..LocationRecord::default() })
    } else {
        Value::Pending
    }
}

/// Removals and values by key.
fn layer() -> impl Strategy<Value = BTreeMap<u8, Option<u8>>> {
    prop::collection::btree_map(0_u8..40, prop::option::weighted(0.7, 1_u8..4), 0..30)
}

fn put_all(layers: &mut Layers, layer: &BTreeMap<u8, Option<u8>>, generation: u64) {
    for (number, held) in layer {
        let held = held.map(|held| value(*number, generation + u64::from(held)));
        layers.put(key(*number), held, generation, false);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    /// Scans, `get` and `versions` all return the newest layer's value of each key. The test puts
    /// random values and removals into the base and both memtables, and compares them with one map,
    /// for random ranges and page sizes.
    #[test]
    fn layers_show_what_was_put_last(
        (base, flushing, newest) in (layer(), layer(), layer()),
        (start, end, wanted) in (0_u8..40, prop::option::of(0_u8..45), 1_usize..12),
        has_frozen in any::<bool>(),
    ) {
        let mut expected: BTreeMap<Bytes, Value> = BTreeMap::new();
        let held = base.iter().filter_map(|(n, held)| Some((key(*n), value(*n, (*held)?.into()))));
        expected.extend(held);
        let below = expected.iter().map(|(key, value)| (key.clone(), value.encode())).collect();
        let mut layers = Layers::new(Arc::new(Below(below)));
        for (layer, generation) in [(&flushing, 10), (&newest, 20)] {
            put_all(&mut layers, layer, generation);
            for (number, held) in layer {
                match held {
                    Some(held) => expected.insert(key(*number), value(*number, generation + u64::from(*held))),
                    None => expected.remove(&key(*number)),
                };
            }
            if has_frozen && generation == 10 {
                layers.switch_memtable();
            }
        }
        let (mut at, end) = (key(start), end.map(key));
        let inside = |(k, _): &(&Bytes, &Value)| **k >= at && end.as_ref().is_none_or(|e| *k < e);
        let want: Vec<_> = expected.iter().filter(inside).map(|(k, v)| (k.clone(), v.clone())).collect();
        let mut shown = Vec::new();
        loop {
            let page = layers.scan(&at, end.as_deref(), wanted).expect("a base in memory");
            shown.extend(page.items.into_iter().map(|(key, value)| (key, (*value).clone())));
            let Some(next) = page.next else { break };
            prop_assert!(next > at, "a scan goes on");
            at = next;
        }
        prop_assert_eq!(shown, want);
        for number in 0..40 {
            let (key, held) = (key(number), expected.get(&key(number)));
            let single = layers.get(&key).expect("a base in memory").value;
            prop_assert_eq!(single.as_deref(), held);
            let all = layers.versions(&key, VersionId::NULL, |_, _| false).unwrap().registers;
            let all: Vec<_> = all.iter().filter_map(|(_, found)| found.value.as_deref()).collect();
            prop_assert_eq!(all.first().copied(), held);
            prop_assert_eq!(all.len(), usize::from(held.is_some()));
        }
    }
}

/// A key that no lower layer has leaves no entry and no weight when it is removed again. The
/// removal of any other key is kept.
#[test]
fn what_came_and_went_leaves_nothing() {
    let mut memtable = Memtable::default();
    for round in 0..3 {
        for number in 0..40 {
            memtable.put(key(number), Some(Arc::new(value(number, 1))), round, true);
            memtable.put(key(number), Some(Arc::new(value(number, 2))), round, false);
            let slot = memtable.get(&key(number)).expect("just put");
            assert!(
                slot.fresh
                    && slot.basis == round
                    && slot.value.as_deref() == Some(&value(number, 2))
            );
        }
        assert_eq!((memtable.len(), memtable.iter().count()), (40, 40));
        assert!(memtable.weight() > 40 * 17);
        for number in 0..40 {
            memtable.put(key(number), None, round, false);
            assert!(memtable.get(&key(number)).is_none());
        }
        assert!(memtable.len() == 0 && memtable.weight() == 0);
    }
    memtable.put(key(1), None, 7, false);
    assert!(
        memtable.get(&key(1)).is_some_and(|slot| slot.value.is_none()),
        "a removal to remember"
    );
    memtable.put(key(2), None, 7, true);
    assert_eq!(memtable.len(), 1, "there was nothing to remove");
}

/// The memtable's two indexes and its weight follow every change, while leaves split and disappear.
/// The test compares it with a `BTreeMap`, using keys with long common prefixes and trailing zeros.
#[test]
fn memtable_agrees_with_a_sorted_map() {
    use holdfast_types::seam::{Random, SeededRandom};
    let random = SeededRandom::new(3);
    let below = |bound: u64| (random.next_u64() % bound) as usize;
    let draw_key = || {
        let prefix = vec![1 + below(2) as u8; 1 + 20 * below(2)];
        prefix.into_iter().chain((0..below(12)).map(|_| [0, 1, 255][below(3)])).collect::<Bytes>()
    };
    let mut memtable = Memtable::default();
    let mut expected = BTreeMap::new();
    for step in 1..=40_000 {
        let key = draw_key();
        assert_eq!(memtable.get(&key).map(|entry| &entry.basis), expected.get(&key));
        let value = (below(4) > 0).then(|| Arc::new(Value::Pending));
        expected.remove(&key);
        expected.extend(value.is_some().then(|| (key.clone(), step)));
        memtable.put(key.clone(), value, step, true);
        if step % 200 == 0 {
            let end = (below(4) > 0).then(draw_key);
            let inside = |it: &Bytes| *it >= key && end.as_ref().is_none_or(|end| it < end);
            let found = memtable.range(&key, end.as_deref()).map(|(key, _)| key);
            assert!(found.eq(expected.keys().filter(|it| inside(it))), "step {step}");
            if step % 4_000 == 0 {
                memtable.drop_range(&key, end.as_deref());
                expected.retain(|it, _| !inside(it));
            }
            assert!(memtable.iter().map(|(key, entry)| (key, &entry.basis)).eq(&expected));
        }
    }
    memtable.drop_range(&[], None);
    assert_eq!((memtable.len(), memtable.weight()), (0, 0));
}

/// An update in place changes the memtable's weight, but not a value that a reader already has.
#[test]
fn update_in_place_is_weighed_and_spares_readers() {
    let mut memtable = Memtable::default();
    let shared = Arc::new(value(1, 1));
    memtable.put(key(1), Some(shared.clone()), 0, true);
    let overhead = memtable.weight() - shared.weight();
    assert!(memtable.update(&key(1), |value| *value = Value::Pending).is_some());
    assert_eq!(memtable.weight(), overhead + Value::Pending.weight());
    assert_eq!(*shared, value(1, 1));
}

/// A memtable has the same contents with and without its queue of unsettled items. The same changes
/// go to a second memtable through `put` alone. Times mostly rise, but also repeat and fall, items
/// are removed out of order or never, and the queue overflows.
#[test]
fn queued_unsettled_items_equal_indexed_ones() {
    use holdfast_types::seam::{Random, SeededRandom};
    let random = SeededRandom::new(4);
    let below = |bound: u64| random.next_u64() % bound;
    let key_at = |time: u64, register: u8| -> Bytes {
        [&[UNSETTLED_SPACE][..], &time.to_be_bytes(), &[register]].concat().into()
    };
    let shown = |memtable: &Memtable, start: &[u8], end: Option<&[u8]>| -> Vec<_> {
        let entries = memtable.range(start, end);
        entries.map(|(key, entry)| (key.clone(), entry.value.is_some(), entry.fresh)).collect()
    };
    let [mut queued, mut indexed] = [Memtable::default(), Memtable::default()];
    for memtable in [&mut queued, &mut indexed] {
        for space in [UNSETTLED_SPACE - 1, UNSETTLED_SPACE + 1] {
            memtable.put(vec![space, 1].into(), None, 0, false);
        }
    }
    let mut dequeued = 0;
    for now in 100..20_000 {
        // In the second half nothing disturbs the queue, so that it fills up.
        let is_disturbed = now < 10_000 && below(20) == 0;
        let time = if is_disturbed { now - below(50) } else { now };
        let added = key_at(time, below(2) as u8);
        if indexed.get(&added).is_none_or(|entry| entry.value.is_none()) {
            if !queued.add_unsettled(time, &added.slice(9..)) {
                queued.put(added.clone(), Some(Arc::new(Value::Pending)), 0, true);
            }
            indexed.put(added, Some(Arc::new(Value::Pending)), 0, true);
        }
        let time = now - below(50);
        let register = below(2) as u8;
        let removed = key_at(time, register);
        assert_eq!(queued.get(&removed).is_some(), indexed.get(&removed).is_some());
        if is_disturbed || indexed.get(&removed).is_some() {
            if queued.remove_unsettled(time, &[register]) {
                dequeued += 1;
            } else {
                queued.put(removed.clone(), None, 0, false);
            }
            indexed.put(removed.clone(), None, 0, false);
        }
        let end = key_at(now - below(50), below(2) as u8);
        assert_eq!(shown(&queued, &removed, Some(&end)), shown(&indexed, &removed, Some(&end)));
        if now % 1_000 == 0 {
            assert_eq!(shown(&queued, &[], None), shown(&indexed, &[], None));
        }
        if now == 5_000 {
            queued.drop_range(&removed, None);
            indexed.drop_range(&removed, None);
        }
        let sizes = |it: &Memtable| (it.len(), it.weight(), it.replay_micros());
        assert_eq!(sizes(&queued), sizes(&indexed));
    }
    assert!(dequeued > 1_000, "{dequeued} items were removed from the queue");
}
