//! Finds the key ranges in which objects may be missing without a trace (INV-SALVAGE-2).

use std::{collections::BTreeSet, io};

use holdfast_types::{Keyspace, RegisterKey, SetIndex, codec::Reader};
use serde_json::{Value, json};

use crate::{
    buckets::BucketCatalog,
    drives::{SourceDrives, UNKNOWN_SET},
    merge::{MergedRegisters, PrefixRange, RegisterCopies},
};

/// Calls `add` with a report line for each part of `range` that fewer than R intact and current
/// drives cover. It also reports each drive on which malformed keys were found so far, and adds a
/// line if whole sets may be missing.
pub(crate) fn unknown_ranges(
    drives: &SourceDrives,
    buckets: &BucketCatalog<'_>,
    range: &PrefixRange,
    add: &mut dyn FnMut(Value) -> io::Result<()>,
) -> io::Result<()> {
    if drives.all.is_empty() {
        add(json!({ "reason": "without drives, only the bodies in tiers can be found" }))?;
    } else if !drives.has_all_sets {
        let reason = "no drive has a readable layout, so whole erasure sets may be missing";
        add(json!({ "reason": reason }))?;
    }
    for drive in drives.all.iter().filter(|drive| drive.has_malformed_keys.get()) {
        let path = drive.path.display();
        let reason = format!("objects may be missing: {path} has records with malformed keys");
        add(json!({ "reason": reason }))?;
    }
    let describe = |bound: &[u8]| {
        let key = RegisterKey::decode(&mut Reader::new(bound)).ok();
        let key = key.filter(|key| key.space == Keyspace::Object)?;
        Some(format!("{}/{}", buckets.name(key.bucket), String::from_utf8_lossy(&key.name)))
    };
    for (&set, quorum) in drives.sets.iter().filter(|(set, _)| owns_keys(drives, **set)) {
        let bounds = drives.of_set(set).flat_map(|drive| drive.reader.lost_range_bounds());
        let inside = bounds.map(Vec::from).filter(|it| range.start < *it && *it < range.end);
        let bounds: BTreeSet<_> = inside.chain([range.start.clone(), range.end.clone()]).collect();
        let pieces = bounds.iter().zip(bounds.iter().skip(1));
        for (start, end) in pieces.filter(|(start, end)| !drives.covers(set, start, end)) {
            let reason = match set {
                UNKNOWN_SET => "objects may be missing: some drives are of unknown sets".into(),
                _ => format!(
                    "objects may be missing: erasure set {set} has {} intact and current drives \
                     for these keys, and needs {} of its {}",
                    drives.witnesses(set, start, end),
                    quorum.read(),
                    quorum.n(),
                ),
            };
            add(json!({ "reason": reason, "from": describe(start), "to": describe(end) }))?;
        }
    }
    Ok(())
}

/// The keys for which a drive's log shows a settled write whose entry is on no drive. Only keys in
/// the ranges that [`unknown_ranges`] reports are returned.
pub(crate) fn keys_with_lost_writes<'a>(
    drives: &'a SourceDrives,
    range: &PrefixRange,
) -> impl Iterator<Item = RegisterKey> + use<'a> {
    let has_lost_write = move |register: &RegisterCopies<'a>| {
        let versions = PrefixRange::new(register.key.encode());
        register.copies.iter().any(|(drive, copy)| {
            copy.last_settled.is_some_and(|settled| {
                register.entries().all(|(_, entry)| entry.operation != settled)
                    && !drives.covers(drive.set, &versions.start, &versions.end)
            })
        })
    };
    MergedRegisters::new(drives, range).filter(has_lost_write).map(|register| register.key)
}

fn owns_keys(drives: &SourceDrives, set: SetIndex) -> bool {
    drives.layout.as_ref().is_none_or(|layout| {
        layout.set(set).is_none() || layout.active_sets().any(|active| active.index == set)
    })
}
