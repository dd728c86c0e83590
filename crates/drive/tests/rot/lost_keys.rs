//! The only drive of a set names the keys that it gives up with a corrupt range.

use std::collections::BTreeSet;

use holdfast_drive::{acceptance::lost_keys, value::PLACE_SPACE};

use super::{
    intact::{checkpoint, corrupt_blocks, find_damage, runs, three_layers},
    *,
};

fn named(rig: &Rig) -> BTreeSet<Bytes> {
    let disk: Arc<dyn Disk> = Arc::new(rig.sim.clone());
    let found = lost_keys(&disk, DRIVE, &|| false);
    assert!(!found.is_cut_short);
    found.registers.iter().map(|it| RegisterKey::decode_register(it).unwrap().0.name).collect()
}

fn names(numbers: impl Iterator<Item = u64>) -> BTreeSet<Bytes> {
    numbers.map(|n| object(n, 0).key.name).collect()
}

/// Goal: the list has the overwritten keys of the corrupt blocks, and no key that is kept or that
/// the log shows as deleted. Method: the list before and after the ranges are opened.
#[test]
fn the_keys_that_are_given_up_are_named_until_the_range_is_closed() {
    let (mut rig, second) = three_layers();
    assert_eq!(named(&rig), BTreeSet::new());
    corrupt_blocks(&rig, &second, |_| true);
    rig.reopen();
    find_damage(&mut rig);
    let expected = names((15..=115).step_by(10));
    assert_eq!(named(&rig), expected);
    assert_eq!(rig.fill(1), Ok(DriveReply::Done));
    assert_eq!(named(&rig), expected);
    let disk: Arc<dyn Disk> = Arc::new(rig.sim.clone());
    assert!(lost_keys(&disk, DRIVE, &|| true).is_cut_short);
    let ranges = rig.ranges();
    assert_eq!(rig.filled(1, ranges), Ok(DriveReply::Done));
    assert_eq!(named(&rig), BTreeSet::new());
}

/// Goal: a key without an older value is named by its log record, or else by its extent header,
/// and one with an older value needs neither. Method: the list is made with and without the log.
#[test]
fn new_keys_are_named_by_the_log_or_by_their_extent_headers() {
    let mut options = DriveOptions { is_only_drive: true, ..patient() };
    options.runs.block_bytes = 64;
    let mut rig = Rig::with(options);
    (1..=5).for_each(|n| rig.put(&object(n, 100)));
    checkpoint(&mut rig);
    rig.put(&super::intact::rewritten(1, 1));
    for n in 10..20 {
        rig.uploads_all = n < 15;
        rig.put(&object(n, 100));
    }
    checkpoint(&mut rig);
    corrupt_blocks(&rig, &runs(&rig).pop().unwrap(), |space| space < PLACE_SPACE);
    rig.reopen();
    find_damage(&mut rig);
    assert_eq!(named(&rig), names((10..20).chain([1])));
    for path in rig.sim.files().iter().filter(|path| path.ends_with(".seg")) {
        rig.sim.remove(path).unwrap();
    }
    assert_eq!(named(&rig), names((10..15).chain([1])));
}
