//! Files that are lost completely, because their inodes are unreadable or a file system repair
//! removed them. The drive loses only their contents, and keeps serving (INV-DISK-2).

use std::collections::BTreeSet;

use holdfast_drive::value::scrub_state::RATE_MAX;
use holdfast_drive_api::scrub::ScrubPhase;
use holdfast_types::{DriveState, ScrubOrder};

use super::*;

impl Rig {
    /// Removes a file or makes its inode unreadable, reopens the drive, and checks that it is
    /// healthy.
    fn lose(&mut self, path: &str, is_gone: bool) {
        match is_gone {
            true => self.sim.remove(path).unwrap(),
            false => self.sim.lose(path),
        }
        // No periodic scrub pass is due, so any pass is one that the drive starts for the loss.
        self.options.scrub_every_micros = Some(1 << 50);
        self.reopen();
        assert_eq!(self.drive.facts().state, DriveState::Healthy, "{}", self.drive.facts().reason);
    }

    /// The files that contain the ends of a shard's first and last block. The search uses the
    /// blocks' checksums, because the test bodies repeat.
    fn files_of(&self, object: &Object) -> [String; 2] {
        let (len, block) = (object.shard.len(), object.entry.geometry.block_bytes as usize);
        [len.min(block), len].map(|end| self.location_of(object, end - 5).unwrap().0)
    }

    /// The indexes of the objects whose shards are at least partly in the file `path`.
    fn in_file(&self, objects: &[Object], path: &str) -> BTreeSet<usize> {
        let is_here = |at: &usize| self.files_of(&objects[*at]).iter().any(|file| file == path);
        (0..objects.len()).filter(is_here).collect()
    }

    /// Checks that the drive finds exactly the `lost` shards by itself. Then restores them, and
    /// checks that all shards stay intact across more writes and restarts.
    fn heal(&mut self, objects: &[Object], lost: &BTreeSet<usize>) {
        assert!(!lost.is_empty());
        (0..20).for_each(|_| self.pass_a_tick());
        let scrub = self.drive.scrub_status();
        assert!(scrub.phase != ScrubPhase::Idle || scrub.last.is_some(), "nobody told it to look");
        self.scrub(ScrubOrder::Rate(RATE_MAX));
        self.scrub_through();
        for (at, object) in objects.iter().enumerate() {
            let is_lost = lost.contains(&at);
            let status = if is_lost { ShardStatus::Missing } else { ShardStatus::Present };
            assert_eq!((self.shown(object).0, self.whole(object)), (status, !is_lost), "{at}");
            if is_lost {
                let source = self.source(object);
                let healed = self.install(object, source);
                assert_eq!(healed, Ok(DriveReply::Accepted(ShardStatus::Present)));
            }
        }
        for n in 0..40 {
            let more = object(5_000 + n, if n % 2 == 0 { 100_000 } else { 300_000 });
            self.put(&more);
            assert!(self.whole(&more), "{n}");
        }
        self.checkpoint_twice();
        for _ in 0..2 {
            assert!(self.drive.facts().state.serves(), "{}", self.drive.facts().reason);
            assert!(objects.iter().all(|object| self.whole(object)));
            self.drive.audit().unwrap();
            self.drive.audit_blocks().unwrap();
            self.reopen();
        }
    }
}

/// A lost log segment costs only its shards, which are reported as missing. Compaction of that
/// segment must not fence the drive. The test loses the first of several mostly dead segments,
/// which are compacted at once.
#[test]
fn a_lost_segment_costs_its_shards() {
    for is_gone in [false, true] {
        let mut rig = Rig::with(DriveOptions { segments_soft_max: 100, ..options() });
        let objects: Vec<Object> = (1..=300).map(|n| object(n, 20_000)).collect();
        objects.iter().for_each(|object| rig.put(object));
        let newer =
            |n: usize| Object { key: objects[n].key.clone(), ..object(1_000 + n as u64, 100) };
        (0..300).filter(|n| n % 10 > 0).for_each(|n| rig.put(&newer(n)));
        rig.checkpoint_twice();
        let kept: Vec<Object> = objects.iter().step_by(10).cloned().collect();
        let [path, _] = rig.files_of(&kept[0]);
        let lost = rig.in_file(&kept, &path);
        rig.options.segments_soft_max = 1;
        rig.lose(&path, is_gone);
        rig.heal(&kept, &lost);
    }
}

/// A lost volume costs only its shards. The drive opens, is not treated as amnesic, and gives none
/// of the volume's blocks to another shard. The test loses the first of several volumes, and the
/// only volume, whose number must not be reused.
#[test]
fn a_lost_volume_costs_its_shards() {
    for (count, is_gone) in [(30, false), (30, true), (5, false), (5, true)] {
        let mut rig = Rig::new();
        let objects: Vec<Object> = (1..=count).map(|n| object(n, 700_000)).collect();
        objects.iter().for_each(|object| rig.put(object));
        rig.checkpoint_twice();
        let [path, _] = rig.files_of(&objects[0]);
        let lost = rig.in_file(&objects, &path);
        rig.lose(&path, is_gone);
        rig.heal(&objects, &lost);
    }
}

/// The upload target for an object's shard.
pub fn target(object: &Object) -> UploadTarget {
    UploadTarget {
        drive: DRIVE,
        scope: scope(),
        key: object.key.clone(),
        operation: object.entry.operation,
        shard: SHARD,
        geometry: object.entry.geometry,
    }
}

/// If a volume is lost while the drive is serving, one upload fails, and later ones go to another
/// volume. The volume's file is not open at that time.
#[test]
fn a_volume_lost_in_service_takes_no_more() {
    let mut rig = Rig::new();
    rig.put(&object(1, 700_000));
    rig.reopen();
    let path = rig.sim.files().into_iter().find(|path| path.ends_with(".vol")).unwrap();
    rig.sim.lose(&path);
    let refused = object(2, 700_000);
    let mut upload = rig.drive.upload_port().begin(&target(&refused)).unwrap();
    let refusal = upload.write(&refused.shard).and_then(|()| upload.finish().map(|_| ()));
    assert_eq!(refusal.unwrap_err().class(), ErrorClass::Unavailable);
    let next = object(3, 700_000);
    rig.put(&next);
    assert!(rig.whole(&next) && rig.drive.facts().state.serves(), "{}", rig.drive.facts().reason);
}

/// Losing the inode of the newest manifest loses no data, and the drive opens although it cannot
/// remove the file. The next manifest gets a higher number, because the lost one may become
/// readable again.
#[test]
fn a_lost_manifest_costs_nothing() {
    let mut rig = Rig::new();
    let objects: Vec<Object> = (1..=60).map(|n| object(n, 20_000)).collect();
    for objects in objects.chunks(30) {
        objects.iter().for_each(|object| rig.put(object));
        rig.checkpoint_twice();
    }
    let manifests = |rig: &Rig| {
        let files = rig.sim.files().into_iter();
        files.filter(|path| path.ends_with(".manifest")).collect::<BTreeSet<_>>()
    };
    let newest = manifests(&rig).pop_last().unwrap();
    rig.lose(&newest, false);
    assert!(manifests(&rig).pop_last().unwrap() > newest, "the state was stored above it");
    for _ in 0..2 {
        assert!(objects.iter().all(|object| rig.whole(object)));
        rig.drive.audit().unwrap();
        rig.reopen();
        let more = object(1_000, 20_000);
        rig.put(&more);
        rig.checkpoint_twice();
    }
}
