//! Picks the size of a *window*, the range of keys that is moved next. The size limits three
//! things: the memory use of the *mover* (the node that moves the window), the length of the
//! *freeze* (during which requests for its keys wait), and the work that is repeated after a crash.

use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_register::bucket::KeyRange;
use holdfast_types::{BucketStamp, EntryKind, HybridTime, Keyspace};

use crate::set::{Set, transfer::scanned_bytes};

use super::{
    Moves,
    claim::MoveLease,
    subject::{BUCKET_SPACES, SubjectRecord, bounds_in},
    window_space::{KeySpace, NoWindow, WindowSpace},
};

/// A window holds about as many bytes as all nodes copy in this many seconds.
const WINDOW_SECONDS: u64 = 20;

/// The smallest budget of bytes for a window, unless the rate limit calls for a smaller one.
const WINDOW_BYTES_MIN: u64 = 512 << 20;

/// The smallest budget of registers for one set in a window, however many sets share the total.
const REGISTERS_MIN: usize = 500;

/// Unless a rate limit or a full set keeps windows small, a window has room for at least this many
/// bodies for each node.
const BODIES_PER_NODE: u64 = 4;

/// This many new keys in a row are taken as a sign of a client that writes keys in ascending order.
const RISING_RUN_MIN: usize = 32;

/// What one keyspace of one source set may contribute to a window.
#[derive(Clone, Copy)]
struct WindowBudget {
    /// Registers, whether they move or not: the freeze scans them all.
    registers: usize,
    /// Bytes of the registers that move.
    bytes: u64,
    /// The number of source sets, which share the free space of the targets.
    sources: u64,
    /// The most bytes that one body counts against `bytes`. Only one node can work on a body, so a
    /// window needs several bodies to keep all nodes busy.
    body_bytes_max: u64,
}

impl WindowBudget {
    const fn is_spent(self) -> bool {
        self.registers == 0 || self.bytes == 0
    }
}

/// The first keys of `range` that fit in one window, and at least one key.
pub(super) async fn next_window(
    moves: &Moves,
    claim: &MoveLease,
    placed: &SubjectRecord,
    range: KeyRange,
    (from, to): (u32, u32),
) -> Result<KeyRange, NoWindow> {
    // A window may cover several ranges that earlier windows left in the source. The keys between
    // those ranges have already moved, but are scanned too.
    let has_gaps = placed.ownership.ranges_of(from, &range).nth(1).is_some();
    let sources = moves.buckets.sets_in([from, if has_gaps { to } else { from }]);
    let bytes = match claim.rates() {
        (0, recent) => recent.saturating_mul(WINDOW_SECONDS).max(WINDOW_BYTES_MIN),
        (limit, recent) => {
            let expected = recent.saturating_mul(WINDOW_SECONDS).max(WINDOW_BYTES_MIN);
            limit.saturating_mul(WINDOW_SECONDS).min(expected)
        }
    };
    let registers = moves.sets.seams.knobs.window_registers;
    // A full source needs small windows, because a window frees space only when its originals are
    // deleted at the end.
    let may_grow = claim.rates().0 == 0 && !moves.is_urgent.load(Relaxed);
    let bodies = if may_grow { BODIES_PER_NODE * moves.node_count() } else { 1 };
    let budget = WindowBudget {
        registers: (registers / sources.len()).max(registers.min(REGISTERS_MIN)),
        bytes: bytes.div_ceil(sources.len() as u64),
        sources: sources.len() as u64,
        body_bytes_max: bytes.div_ceil(bodies),
    };
    let mut ends = Vec::new();
    for set in sources {
        for space in BUCKET_SPACES {
            ends.push(end_in((moves, claim), (set, space), placed.stamp, (&range, to), budget));
        }
    }
    let end = try_join_all(ends).await?.into_iter().flatten().min();
    Ok(KeyRange { end: end.or(range.end), start: range.start })
}

/// The key at which a set's budget or the target's space ends the window. `None` if the whole range
/// fits.
async fn end_in(
    (moves, claim): (&Moves, &MoveLease),
    (set, space): (&Set, Keyspace),
    stamp: BucketStamp,
    (range, to): (&KeyRange, u32),
    mut left: WindowBudget,
) -> Result<Option<Bytes>, NoWindow> {
    let mut free = WindowSpace::new(moves, left.sources, &range.start);
    let (start, end) = bounds_in(space, range);
    let mut next = Some(start);
    // The key whose versions are being added up.
    let mut current: Option<KeySpace<'_>> = None;
    'scan: while let Some(start) = next {
        let page = set.scan_registers(stamp, space, start, end.clone()).await?;
        for (key, found) in page.registers {
            let name = key.placing_name().map_err(|error| damaged(&key, &error))?;
            if left.is_spent() && current.as_ref().is_some_and(|it| it.name != name) {
                break 'scan;
            }
            if let Some(complete) = current.take_if(|it| it.name != name) {
                claim.note_key(complete.bytes);
                if !free.add(&complete).await? {
                    return Ok(Some(complete.name));
                }
            }
            let target = moves.buckets.set_in(to, stamp.id, &name);
            let sum = current.get_or_insert_with(|| KeySpace::new(name, target));
            if target.index() != set.index() {
                if found.entry.kind != EntryKind::Tombstone {
                    sum.add_version(scanned_bytes(space, &found.entry));
                }
                let bytes = match found.entry.geometry.size {
                    0 => scanned_bytes(space, &found.entry),
                    body => body.min(left.body_bytes_max),
                };
                left.bytes = left.bytes.saturating_sub(bytes);
            }
            left.registers = left.registers.saturating_sub(1);
        }
        next = page.next;
    }
    let Some(last) = current else { return Ok(None) };
    claim.note_key(last.bytes);
    if !free.add(&last).await? {
        return Ok(Some(last.name));
    }
    Ok(KeyRange::single(&last.name).end.filter(|_| left.is_spent()))
}

/// Finds the empty range ahead of clients that write new keys in ascending order, if `rest` begins
/// with a run of keys that were written after `since`. Handing that range over first sends their
/// next keys to the target, so they cannot outrun the mover. The range's start may equal its end.
pub(super) async fn range_ahead(
    set: &Set,
    stamp: BucketStamp,
    rest: KeyRange,
    since: HybridTime,
) -> Result<Option<KeyRange>, StoreError> {
    let (start, end) = bounds_in(Keyspace::Object, &rest);
    let mut next = Some(start);
    let mut ahead = rest;
    let mut run = 0;
    while let Some(start) = next {
        let page = set.scan_registers(stamp, Keyspace::Object, start, end.clone()).await?;
        next = page.next;
        for (key, found) in page.registers {
            if found.entry.order.time < since {
                ahead.end = Some(key.name);
                next = None;
                break;
            }
            ahead.start = [&key.name[..], &[0]].concat().into();
            run += 1;
        }
    }
    Ok((run >= RISING_RUN_MIN).then_some(ahead))
}
