//! Corruption in runs: the drive gives no replies about the corrupt ranges, and serves the rest.

use bytes::Bytes;
use holdfast_drive::{device::Disk, drive::run_jobs};
use holdfast_drive_api::{
    DriveError, DriveReply, DriveRequest, Gap, ListIndex, MemberReply, MemberRequest, Read, Scan,
};
use holdfast_register::KeyExtent;
use holdfast_types::{ErrorClass, Keyspace, RegisterKey, VersionId};

use super::{Object, Rig, object, patient, scope};

impl Rig {
    /// Lists the whole index, and returns its keys and gaps.
    pub(super) fn index(&mut self) -> (Vec<RegisterKey>, Vec<Gap>) {
        let (mut start, mut keys, mut gaps) = (Bytes::new(), Vec::new(), Vec::new());
        loop {
            let list = ListIndex { scope: scope(), start: start.clone(), end: None, limit: 16 };
            match self.call(DriveRequest::Member(MemberRequest::ListIndex(list))) {
                Ok(DriveReply::Member(MemberReply::Index(page))) => {
                    keys.extend(page.lines.into_iter().map(|line| line.key));
                    gaps.extend(page.gaps);
                    match page.next {
                        Some(next) => start = next,
                        None => return (keys, gaps),
                    }
                }
                // The first request that hits the corruption fails and records it, so retry.
                Err(DriveError::Failed { class: ErrorClass::Damaged, .. }) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// Scans the bucket's objects, and returns their names and the gaps.
    pub(super) fn names(&mut self, limit: u32) -> (Vec<Bytes>, Vec<Gap>) {
        self.names_in(Keyspace::Object, limit)
    }

    /// Scans one kind of registers of the bucket.
    pub(super) fn names_in(&mut self, space: Keyspace, limit: u32) -> (Vec<Bytes>, Vec<Gap>) {
        let (mut start, mut names, mut gaps) = (Bytes::new(), Vec::<Bytes>::new(), Vec::new());
        loop {
            let scan = Scan {
                scope: scope(),
                space,
                start: start.clone(),
                end: None,
                limit,
                metadata: false,
                skip_deleted: false,
                skip_markers: false,
                rollup: None,
                versions_from: None,
                digest: false,
            };
            let Ok(DriveReply::Page(page)) = self.call(DriveRequest::Scan(scan)) else { panic!() };
            names.extend(page.keys.into_iter().map(|key| key.name));
            gaps.extend(page.gaps);
            match names.last().filter(|_| page.more) {
                Some(last) => start = [&last[..], &[0]].concat().into(),
                None => return (names, gaps),
            }
        }
    }
}

/// INV-RUN-1: reads of the keys in a corrupt run block fail, and never report them as absent. Other
/// keys are still read and written. The index listing has a gap, and the drive's facts report the
/// corruption, also after a restart.
#[test]
fn a_corrupt_run_block_is_silence_for_its_keys_and_is_told() {
    let mut rig = Rig::new();
    let objects: Vec<Object> = (1..=1500).map(|n| object(n, 100)).collect();
    for object in &objects {
        rig.put(object);
    }
    rig.checkpoint_twice();
    rig.reopen();
    assert!(rig.index().1.is_empty());
    assert_eq!(rig.drive.facts().reason, "");
    rig.corrupt_run();
    for n in 0..2 {
        rig.reopen();
        let held: Vec<Option<bool>> = objects.iter().map(|object| rig.held(object)).collect();
        let lost = held.iter().filter(|held| held.is_none()).count();
        assert!(lost > 0 && lost < objects.len() / 2, "{lost} of {}", objects.len());
        assert!(!held.contains(&Some(false)), "rot is never the answer that nothing is held");
        assert!(!rig.index().1.is_empty(), "a walk that leaves keys out says so");
        let facts = rig.drive.facts();
        assert!(
            facts.state.serves() && facts.reason.contains("its metadata is corrupt"),
            "{}",
            facts.reason
        );
        rig.put(&object(5001 + n, 100));
    }
}

/// An object with the key of object `n`, written by an operation that is `by` later.
fn newer(n: u64, by: u64) -> Object {
    Object { key: object(n, 100).key, ..object(n + by, 100) }
}

/// INV-RUN-1 and INV-VOL-1: replay continues past a corrupt run block. Its keys are refused, also
/// after restarts, and all other keys are correct.
///
/// All 1,500 objects are overwritten in the tail of the log, so each new shard reuses the blocks of
/// an old one. If the corruption hides the old register, replay cannot free those blocks, but the
/// new shard must still own them. Afterwards pending items can be listed, and newer runs are merged
/// while the damaged one is kept (INV-FILL-3).
#[test]
fn replay_and_merges_go_on_over_corruption() {
    let mut rig = Rig::with(patient());
    rig.uploads_all = true;
    (1..=1500).for_each(|n| rig.put(&object(n, 100)));
    rig.checkpoint_twice();
    rig.reopen();
    let objects: Vec<Object> = (1..=1500).map(|n| newer(n, 100_000)).collect();
    objects.iter().for_each(|object| rig.put(object));
    let run = rig.corrupt_run();
    let mut lost = Vec::new();
    for _ in 0..3 {
        rig.reopen();
        let held: Vec<Option<bool>> = objects.iter().map(|object| rig.held(object)).collect();
        assert!(!held.contains(&Some(false)), "what was overwritten is no answer");
        let hidden = (0..objects.len()).filter(|at| held[*at].is_none());
        let hidden: Vec<usize> = hidden.collect();
        assert!(!hidden.is_empty() && hidden.len() < 750, "{}", hidden.len());
        assert!(lost.is_empty() || lost == hidden, "it does not spread");
        lost = hidden;
        assert!(objects.iter().all(|object| rig.whole(object)), "INV-VOL-1");
        assert!(rig.repairs().is_empty(), "a list of pending items passes by");
    }
    // Write enough runs of the same size for the old run to be due for a merge.
    for round in 2..6 {
        (1..=1500).filter(|n| !lost.contains(&(*n as usize - 1))).for_each(|n| {
            rig.put(&newer(n, round * 100_000));
        });
        rig.drive.begin_checkpoint();
        rig.drive.flush();
        run_jobs(&mut rig.drive);
    }
    (1..=3).for_each(|n| rig.put(&object(9500 + n, 100)));
    rig.checkpoint_twice();
    rig.checkpoint_twice();
    let runs: Vec<String> = rig.sim.files().into_iter().filter(|it| it.ends_with(".run")).collect();
    assert!(runs.contains(&run) && runs.len() < 10, "{runs:?}");
    for _ in 0..2 {
        rig.drive.audit_claims().unwrap();
        for n in 1..=1500 {
            let expected = (!lost.contains(&(n as usize - 1))).then_some(true);
            assert_eq!(rig.held(&newer(n, 500_000)), expected, "{n}: the range is on record");
        }
        assert!(rig.drive.facts().reason.contains("1 key ranges"), "{}", rig.drive.facts().reason);
        rig.reopen();
    }
    super::intact::accept_loss(&mut rig, 1);
    rig.clock.advance_micros(60_000_000);
    run_jobs(&mut rig.drive);
    assert!(!rig.sim.files().contains(&run), "merged without the block: {:?}", rig.sim.files());
}

/// A drive opens and serves although the file of a run is gone. Reads of that run's keys fail.
#[test]
fn a_lost_run_is_a_range() {
    let mut rig = Rig::with(patient());
    (1..=1500).for_each(|n| rig.put(&object(n, 100)));
    rig.checkpoint_twice();
    let run = rig.corrupt_run();
    rig.sim.remove(&run).unwrap();
    for _ in 0..2 {
        rig.reopen();
        let held: Vec<Option<bool>> = (1..=1500).map(|n| rig.held(&object(n, 100))).collect();
        assert!(held.iter().all(Option::is_none), "all of them were in it");
        assert!(rig.drive.facts().state.serves());
    }
}

/// Listings continue past a corrupt range, and report it as a gap. Every key is either returned or
/// in a gap, but never both (INV-MEMBER-1, INV-LIST-1). The test lists the index, and scans with
/// several page sizes.
#[test]
fn walks_go_past_a_range_and_say_so() {
    let mut rig = Rig::with(patient());
    let objects: Vec<Object> = (1..=1500).map(|n| object(n, 100)).collect();
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    rig.corrupt_run();
    rig.reopen();
    let (shown, gaps) = rig.index();
    assert!(!gaps.is_empty() && shown.windows(2).all(|two| two[0] < two[1]));
    for object in &objects {
        let register = object.key.encode_register(VersionId::NULL);
        let hidden = gaps.iter().any(|gap| gap.holds(&register));
        assert_eq!(shown.contains(&object.key), !hidden);
        // The key at the end of the range may have other versions inside it.
        let cut = gaps.iter().any(|gap| gap.end.as_deref() == Some(&register[..]));
        assert_eq!(rig.held(object), (!hidden && !cut).then_some(true));
    }
    let lost: Vec<&Object> = objects.iter().filter(|o| !shown.contains(&o.key)).collect();
    assert!(!lost.is_empty() && lost.len() < 750);
    for limit in [1, 2, 7, 100, 4096] {
        let (names, gaps) = rig.names(limit);
        for object in &objects {
            let hidden = gaps.iter().any(|gap| gap.holds(&object.key.name));
            assert_eq!(names.contains(&object.key.name), !hidden, "{limit}");
        }
        // A separator may be a whole key, so the gap can also cover the first name after the range.
        let unshown = objects.iter().filter(|o| !names.contains(&o.key.name)).count();
        assert!((lost.len()..=lost.len() + 1).contains(&unshown), "{limit}: {unshown}");
    }
}

/// A corrupt range is logged at once, so it is still known after a restart before the next
/// checkpoint, and the drive opens.
#[test]
fn a_range_is_replayed() {
    let mut rig = Rig::with(patient());
    let objects: Vec<Object> = (1..=1500).map(|n| object(n, 100)).collect();
    objects.iter().for_each(|object| rig.put(object));
    rig.checkpoint_twice();
    rig.reopen();
    rig.corrupt_run();
    for object in &objects {
        let read = Read {
            scope: scope(),
            key: object.key.clone(),
            extent: KeyExtent::Front,
            inline: false,
            known: None,
        };
        rig.drive.handle(DriveRequest::Read(read), Box::new(|_| ()));
        for job in rig.drive.take_load_jobs() {
            let outcome = job.run();
            rig.drive.on_loaded(outcome);
        }
    }
    // The jobs of this tick, the checkpoint among them, are never run.
    drop(rig.drive.tick());
    rig.drive.flush();
    rig.reopen();
    let lost = objects.iter().filter(|object| rig.held(object).is_none()).count();
    assert!(lost > 0 && rig.drive.facts().reason.contains("1 key ranges"), "{lost}");
}
