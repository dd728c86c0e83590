//! Scan: a page of a bucket's keys in order, with what the drive holds of each.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::{DriveReply, Gap, Scan, ScanPage, ScannedKey};
use holdfast_register::{KeyState, entries_mut};
use holdfast_types::{
    Ballot, ErrorClass, RegisterKey, VersionId,
    codec::{CodecError, Reader},
    limits,
};

use crate::{
    lsm::layers::prefix_end,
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

/// Bytes of a version at the end of a register's key.
const VERSION_BYTES: usize = 16;

impl Decide for Scan {
    fn decide(&self, core: &mut Core, basis: &mut BasisBatch) -> DriveDecision {
        core.admit(&self.scope, false, basis)?;
        let limit = self.limit.clamp(1, SCAN_KEYS_MAX) as usize;
        let key =
            |name: Bytes| RegisterKey { space: self.space, bucket: self.scope.bucket.id, name };
        let mut start = Bytes::from(key(self.start.clone()).encode());
        let end = match &self.end {
            Some(end) => Some(key(end.clone()).encode()),
            // Space and bucket without a name: the prefix of all their keys.
            None => prefix_end(&key(Bytes::new()).encode()[..17]),
        };
        // By a register of each: registers come in order, those of a key together.
        let mut keys: Vec<(Bytes, KeyState)> = Vec::new();
        let mut gaps = Vec::new();
        loop {
            let page = core.table.layers.scan_counting(&start, end.as_deref(), limit + 1)?;
            basis.add(page.basis);
            keys.reserve(page.items.len());
            if let Some(gap) = &page.gap {
                gaps.push(gap_of_names(self, gap));
                // Of a key that it cuts some registers are hidden: it is not shown at all.
                keys.retain(|(register, _)| !is_hidden(&gaps, register));
            }
            for (register, value) in page.items {
                let known = keys.last().is_some_and(|(last, _)| key_of(last) == key_of(&register));
                if keys.len() > limit && !known {
                    break;
                }
                if is_hidden(&gaps, &register) {
                    continue;
                }
                add_register(&mut keys, known, register, value);
            }
            // One key more than asked for shows that there is more, and that the last one is whole.
            match page.next {
                Some(next) if keys.len() <= limit => {
                    debug_assert!(next > start, "a scan goes forward");
                    start = next;
                }
                _ => break,
            }
        }
        debug_assert!(keys.len() <= limit + 1, "one key more than asked for at most");
        debug_assert!(keys.is_sorted_by(|a, b| key_of(&a.0) < key_of(&b.0)), "keys rise");
        let fitting = fitting(&keys, self.metadata).min(limit);
        let more = keys.len() > fitting;
        let (floor, counts) = (core.promises.floor, core.counts());
        let mut shown = Vec::with_capacity(fitting);
        for (register, state) in keys.into_iter().take(fitting) {
            shown.push(scanned(&register, state, (floor, counts), self.metadata)?);
        }
        debug_assert!(!more || !shown.is_empty(), "the next page begins behind a key of this one");
        Ok(DriveReply::Page(ScanPage { keys: shown, gaps, more, counts }))
    }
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
fn add_register(
    keys: &mut Vec<(Bytes, KeyState)>,
    known: bool,
    register: Bytes,
    value: Arc<Value>,
) {
    let Value::Register(record) = &*value else { return };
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
    let unreadable = |e: CodecError| Rejection::Failed(ErrorClass::Damaged, e.to_string());
    let name = RegisterKey::name_in(register).map_err(unreadable)?;
    for held in entries_mut(&mut state.registers) {
        held.entry.parts = Vec::new();
        if !metadata {
            held.entry.metadata = Bytes::new();
        }
    }
    Ok(ScannedKey { name, view: state.into_view(floor, counts, false) })
}
