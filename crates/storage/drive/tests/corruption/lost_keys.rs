//! The only drive of a set names the keys that it gives up with a corrupt range.

use std::collections::BTreeSet;

use holdfast_drive::{acceptance::lost_keys, value::LOCATION_SPACE};

use super::{
    intact::{accept_loss, checkpoint, corrupt_blocks, find_damage, rewritten, runs, three_layers},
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

/// The keys of those objects that the drive no longer has. A run's last block of registers is
/// stored twice, so not all objects of a corrupt run are lost.
fn missing(rig: &mut Rig, objects: impl Iterator<Item = Object>) -> BTreeSet<Bytes> {
    objects.filter(|object| rig.held(object) != Some(true)).map(|object| object.key.name).collect()
}

/// The list has the overwritten keys of the corrupt blocks, and no key that is kept or that the log
/// shows as deleted. It is the same before and after the ranges are opened.
#[test]
fn the_keys_that_are_given_up_are_named_until_the_range_is_closed() {
    let (mut rig, second) = three_layers();
    assert_eq!(named(&rig), BTreeSet::new());
    corrupt_blocks(&rig, &second, |_| true);
    rig.reopen();
    find_damage(&mut rig);
    let listed = named(&rig);
    assert!(listed.len() >= 9, "{listed:?}");
    assert_eq!(rig.fill(1), Ok(DriveReply::Done));
    assert_eq!(named(&rig), listed);
    let disk: Arc<dyn Disk> = Arc::new(rig.sim.clone());
    assert!(lost_keys(&disk, DRIVE, &|| true).is_cut_short);
    let ranges = rig.ranges();
    assert_eq!(rig.filled(1, ranges), Ok(DriveReply::Done));
    assert_eq!(named(&rig), BTreeSet::new());
    assert_eq!(listed, missing(&mut rig, (15..=115).step_by(10).map(|n| rewritten(n, 1))));
}

/// A corrupt run with a new value of key 1, and the new keys 10 to 19. Those below 15 have extents.
fn with_corrupt_new_keys() -> Rig {
    let mut options = DriveOptions { is_only_drive: true, ..patient() };
    options.runs.block_bytes = 64;
    let mut rig = Rig::with(options);
    EPOCH.set(0);
    (1..=5).for_each(|n| rig.put(&object(n, 100)));
    checkpoint(&mut rig);
    rig.put(&rewritten(1, 1));
    for n in 10..20 {
        rig.uploads_all = n < 15;
        rig.put(&object(n, 100));
    }
    checkpoint(&mut rig);
    corrupt_blocks(&rig, &runs(&rig).pop().unwrap(), |space| space < LOCATION_SPACE);
    rig.reopen();
    find_damage(&mut rig);
    rig
}

/// A key without an older value is named by its log record, or else by its extent header, and one
/// with an older value needs neither. The list is made with and without the log.
#[test]
fn new_keys_are_named_by_the_log_or_by_their_extent_headers() {
    let mut rig = with_corrupt_new_keys();
    let listed = named(&rig);
    assert!(listed.len() >= 9, "{listed:?}");
    accept_loss(&mut rig, 1);
    let written = (10..20).map(|n| object(n, 100)).chain([rewritten(1, 1)]);
    assert_eq!(listed, missing(&mut rig, written));

    let rig = with_corrupt_new_keys();
    for path in rig.sim.files().iter().filter(|path| path.ends_with(".seg")) {
        rig.sim.remove(path).unwrap();
    }
    assert_eq!(named(&rig), names((10..15).chain([1])));
}
