//! The index of a drive with corrupt ranges: it may hold void records (INV-FILL-1).

use holdfast_drive::drive::run_jobs;
use holdfast_drive_api::DriveReply;
use holdfast_types::{DriveState, Keyspace, RegisterKey, VersionId};

use super::{
    Object, Rig,
    locations::{corrupt_block, indexed},
    object,
};

/// The index holds uploads, not objects.
fn upload(n: u64) -> Object {
    let bare = object(n, 100);
    Object { key: RegisterKey { space: Keyspace::Upload, ..bare.key }, ..bare }
}

/// INV-FILL-1: the index, which may have void records, is rebuilt before a range is forgotten, so a
/// later listing has none of the range's keys. The test runs with an index that stays trusted, and
/// with one that must be built from corrupt runs.
#[test]
fn the_index_forgets_what_is_void_before_a_range_goes() {
    for wiped in [false, true] {
        let options = indexed();
        let mut rig = Rig::with(options);
        super::EPOCH.set(0);
        let objects: Vec<Object> = (1..=1500).map(upload).collect();
        objects.iter().for_each(|object| rig.put(object));
        rig.checkpoint_twice();
        corrupt_block(&rig.sim, 2..=2, 3);
        if wiped {
            rig.options.index = indexed().index;
        }
        rig.reopen();
        let met = objects.iter().filter(|object| rig.held(object).is_none()).count();
        run_jobs(&mut rig.drive);
        let state = rig.drive.facts().state;
        assert!(met > 10 && (wiped || state == DriveState::Healthy), "{met} {state:?}");
        assert_eq!(rig.fill(1), Ok(DriveReply::Done));
        let opened = rig.ranges();
        let is_void = |object: &Object| {
            let register = object.key.encode_register(VersionId::NULL);
            opened.iter().any(|range| range.holds(&register))
        };
        assert_eq!(rig.filled(1, opened.clone()), Ok(DriveReply::Done));
        // A step of the recount may return no job, so several calls can be needed.
        let is_gone = (0..20).any(|_| rig.ranges().is_empty());
        assert!(is_gone, "{wiped} {:?}", rig.drive.facts().state);
        let (names, gaps) = rig.names_in(Keyspace::Upload, 100);
        assert!(gaps.is_empty());
        for object in &objects {
            assert_eq!(names.contains(&object.key.name), !is_void(object), "{:?}", object.key);
        }
        let facts = rig.drive.facts();
        assert_eq!((facts.state, facts.index_faults), (DriveState::Healthy, 0));
        rig.drive.audit().unwrap();
    }
}
