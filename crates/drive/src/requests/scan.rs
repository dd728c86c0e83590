//! Scan: a page of a bucket's keys in order, with what the drive holds of each.

use bytes::Bytes;
use holdfast_drive_api::{DriveReply, Gap, Scan, ScanPage, ScannedKey};
use holdfast_register::{KeyState, entries_mut};
use holdfast_types::{
    Ballot, ErrorClass, RegisterKey, VersionId,
    codec::{CodecError, Reader},
    limits,
};

use crate::{
    lsm::layers::{
        BaseError, Layers,
        deleted::{LiveWalk, WalkItem},
        prefix_end,
    },
    state::{
        core::Core,
        decision::{BasisBatch, DriveDecision, Rejection},
    },
    value::Value,
};

use super::Decide;

/// Keys of the longest scan page.
const SCAN_KEYS_MAX: u32 = 4096;

/// Bytes of names and metadata at which a page ends: 16 drives of a node may answer in one message, each
/// with one record more than that.
const SCAN_BYTES_MAX: usize = limits::CONTROL_MESSAGE_BYTES_MAX / 32;

/// Tombstones read one by one at which a page ends: a few milliseconds.
const DELETED_READ_MAX: usize = 4096;

/// Pages read by I/O threads at which a page ends: well below the rounds that a request may wait.
const PAGES_MAX: usize = 16;

/// Bytes of the names of skipped ranges at which a page ends.
const SKIPPED_BYTES_MAX: usize = SCAN_BYTES_MAX / 8;

/// Bytes of a version at the end of a register's key.
const VERSION_BYTES: usize = 16;

/// The keys of a page, each by one of its registers: registers come in order, those of a key
/// together. One key more than the limit shows that there is more, and that the last is complete.
#[derive(Default)]
struct FoundKeys {
    keys: Vec<(Bytes, KeyState)>,
    gaps: Vec<Gap>,
    skipped: Vec<Gap>,
    skipped_bytes: usize,
    /// The name at which the scan stopped early.
    next: Option<Bytes>,
}

impl Decide for Scan {
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision {
        core.admit(&self.scope, false, basis)?;
        let limit = self.limit.clamp(1, SCAN_KEYS_MAX) as usize;
        let key =
            |name: Bytes| RegisterKey { space: self.space, bucket: self.scope.bucket.id, name };
        let start = Bytes::from(key(self.start.clone()).encode());
        let end = match &self.end {
            Some(end) => Some(key(end.clone()).encode()),
            // Space and bucket without a name: the prefix of all their keys.
            None => prefix_end(&key(Bytes::new()).encode()[..17]),
        };
        let layers = &mut core.table.layers;
        let found = if self.skip_deleted && layers.rot().is_empty() {
            read_live(self, layers, LiveWalk::new(start, end.map(Bytes::from)), limit, basis)?
        } else {
            read_all(self, layers, start, end.as_deref(), limit, basis)?
        };
        let FoundKeys { keys, gaps, skipped, next, .. } = found;
        debug_assert!(keys.len() <= limit + 1, "one key more than asked for at most");
        debug_assert!(keys.is_sorted_by(|a, b| key_of(&a.0) < key_of(&b.0)), "keys rise");
        let fitting = fitting(&keys, self.metadata).min(limit);
        let is_cut = keys.len() > fitting;
        let (floor, counts) = (core.promises.floor, core.counts());
        let mut shown = Vec::with_capacity(fitting);
        for (register, state) in keys.into_iter().take(fitting) {
            shown.push(scanned(&register, state, (floor, counts), self.metadata)?);
        }
        debug_assert!(!is_cut || !shown.is_empty(), "the next page begins behind a key of this");
        let next = next.filter(|_| !is_cut);
        let more = is_cut || next.is_some();
        Ok(DriveReply::Page(ScanPage { keys: shown, gaps, more, counts, skipped, next }))
    }
}

/// Reads every key, tombstones included.
fn read_all(
    scan: &Scan,
    layers: &Layers,
    mut start: Bytes,
    end: Option<&[u8]>,
    limit: usize,
    basis: &mut BasisBatch,
) -> Result<FoundKeys, Rejection> {
    let mut found = FoundKeys::default();
    loop {
        let page = layers.scan_counting(&start, end, limit + 1)?;
        basis.add(page.basis);
        found.keys.reserve(page.items.len());
        if let Some(gap) = &page.gap {
            found.gaps.push(gap_of_names(scan, gap));
            // Of a key that it cuts some registers are hidden: it is not shown at all.
            found.keys.retain(|(register, _)| !is_hidden(&found.gaps, register));
        }
        for (register, value) in page.items {
            if !is_hidden(&found.gaps, &register) && !found.add(register, &value, limit) {
                break;
            }
        }
        match page.next {
            Some(next) if found.keys.len() <= limit => {
                debug_assert!(next > start, "a scan goes forward");
                start = next;
            }
            _ => return Ok(found),
        }
    }
}

/// Reads the keys that are not deleted. Stops early, at a name behind the start, when it has done
/// one request's share of work.
fn read_live(
    scan: &Scan,
    layers: &mut Layers,
    mut walk: LiveWalk,
    limit: usize,
    basis: &mut BasisBatch,
) -> Result<FoundKeys, Rejection> {
    let mut found = FoundKeys::default();
    let mut is_skipping = false;
    while let Some(position) = walk.position().filter(|_| found.keys.len() <= limit) {
        let name = name_in(&position)?;
        let may_stop = name > scan.start;
        if may_stop && walk.deleted_read() >= DELETED_READ_MAX {
            return found.stop_at(name);
        }
        // Where many keys are deleted, a page of `limit` records holds few that are not. Pages
        // also grow with each wait, because the walk starts again after it.
        let grown = (8 * walk.deleted_read()).max(16 << (2 * layers.pages_prefetched().min(3)));
        let wanted = (limit + 1 - found.keys.len()).max(grown);
        let (step, batch) = match walk.step(layers, wanted) {
            Err(BaseError::Waits(_)) if may_stop && layers.pages_prefetched() >= PAGES_MAX => {
                return found.stop_at(name);
            }
            step => step?,
        };
        basis.add(batch);
        for passed in step {
            match passed {
                WalkItem::Live(register, value) => {
                    is_skipping = false;
                    if !found.add(register, &value, limit) {
                        break;
                    }
                }
                WalkItem::Deleted { start, end } => {
                    let first = name_bound(&start)?;
                    if found.skipped_bytes >= SKIPPED_BYTES_MAX && first > scan.start {
                        return found.stop_at(first);
                    }
                    found.skip(Gap { first, end: Some(name_bound(&end)?) }, is_skipping);
                    is_skipping = true;
                }
            }
        }
    }
    Ok(found)
}

impl FoundKeys {
    /// Adds a register to its key. False when it would be of a second key beyond the limit.
    fn add(&mut self, register: Bytes, value: &Value, limit: usize) -> bool {
        let known = self.keys.last().is_some_and(|(last, _)| key_of(last) == key_of(&register));
        if self.keys.len() > limit && !known {
            return false;
        }
        add_register(&mut self.keys, known, register, value);
        true
    }

    /// Notes that tombstones were left out of a range, as part of the previous one if `extends`.
    fn skip(&mut self, range: Gap, extends: bool) {
        if let Some(previous) = self.skipped.last_mut() {
            if extends {
                previous.end = range.end;
                return;
            }
            self.skipped_bytes +=
                previous.first.len() + previous.end.as_ref().map_or(0, Bytes::len);
        }
        self.skipped.push(range);
    }

    /// Ends the page before `name`, of which only some registers may have been read.
    fn stop_at(mut self, name: Bytes) -> Result<Self, Rejection> {
        let last = self.keys.last().map(|(register, _)| name_in(register)).transpose()?;
        if last.as_ref() == Some(&name) {
            self.keys.pop();
        }
        Ok(Self { next: Some(name), ..self })
    }
}

/// The name in an encoded key, or in anything that begins with one.
fn name_in(position: &Bytes) -> Result<Bytes, Rejection> {
    RegisterKey::name_in(position).map_err(unreadable)
}

/// The lowest name whose register of version null is at or behind `position`.
fn name_bound(position: &Bytes) -> Result<Bytes, Rejection> {
    let key = RegisterKey::decode(&mut Reader::new(position)).map_err(unreadable)?;
    let is_behind = position[..] > key.encode_register(VersionId::NULL)[..];
    Ok(if is_behind { [&key.name[..], &[0]].concat().into() } else { key.name })
}

fn unreadable(error: CodecError) -> Rejection {
    Rejection::Failed(ErrorClass::Damaged, error.to_string())
}

/// How many keys fit a page: one at least.
fn fitting(keys: &[(Bytes, KeyState)], metadata: bool) -> usize {
    let mut bytes = 0;
    let fits = |(register, state): &&(Bytes, KeyState)| {
        let entries = state.registers.values().flat_map(|register| &register.entries);
        let carried = entries.map(|held| if metadata { held.entry.metadata.len() } else { 0 });
        bytes += register.len() + carried.sum::<usize>();
        bytes <= SCAN_BYTES_MAX
    };
    keys.iter().take_while(fits).count().max(1)
}

/// A register's key without its version.
fn key_of(register: &[u8]) -> &[u8] {
    &register[..register.len().saturating_sub(VERSION_BYTES)]
}

/// Whether the name of a register's key lies in a gap.
fn is_hidden(gaps: &[Gap], register: &[u8]) -> bool {
    let name = || RegisterKey::decode(&mut Reader::new(register)).map(|key| key.name);
    !gaps.is_empty() && name().is_ok_and(|name| gaps.iter().any(|gap| gap.holds(&name)))
}

/// The names that a gap in the registers touches.
fn gap_of_names(scan: &Scan, gap: &Gap) -> Gap {
    let prefix =
        RegisterKey { space: scan.space, bucket: scan.scope.bucket.id, name: Bytes::new() };
    let prefix = &prefix.encode()[..17];
    let name = |register: &[u8]| {
        let inside = register.starts_with(prefix);
        let key = inside.then(|| RegisterKey::decode(&mut Reader::new(register)).ok());
        key.flatten().map(|key| key.name)
    };
    let first = name(&gap.first).unwrap_or_else(|| scan.start.clone());
    // Registers of the name at its end may lie in it, too.
    let last = gap.end.as_ref().and_then(|end| name(end));
    let end = last.map(|last| [&last[..], &[0]].concat().into());
    Gap { first, end: end.or_else(|| scan.end.clone()) }
}

/// Adds a register to the last key when it is one of it (`known`), else as that of another key.
fn add_register(keys: &mut Vec<(Bytes, KeyState)>, known: bool, register: Bytes, value: &Value) {
    let Value::Register(record) = value else { return };
    let version = &register[key_of(&register).len()..];
    let Ok(version) = <[u8; VERSION_BYTES]>::try_from(version) else { return };
    let version = VersionId(u128::from_be_bytes(version));
    if !known {
        keys.push((register, KeyState::default()));
    }
    if let Some((_, key)) = keys.last_mut() {
        let before = key.registers.insert(version, record.state.clone());
        debug_assert!(before.is_none(), "layers show a register once");
    }
}

/// One key of a page: part lists are never carried, metadata on demand.
fn scanned(
    register: &Bytes,
    mut state: KeyState,
    (floor, counts): (Ballot, bool),
    metadata: bool,
) -> Result<ScannedKey, Rejection> {
    let name = name_in(register)?;
    for held in entries_mut(&mut state.registers) {
        held.entry.parts = Vec::new();
        if !metadata {
            held.entry.metadata = Bytes::new();
        }
    }
    Ok(ScannedKey { name, view: state.into_view(floor, counts, false) })
}
