//! A drive keeps the provably current keys of a corrupt range (INV-FILL-3).

use holdfast_drive::{
    lsm::{corruption::CorruptRanges, manifest::ManifestStore, runs::RunStore},
    value::{LOCATION_SPACE, scrub_state::RATE_MAX},
};
use holdfast_drive_api::{CorruptRange, Issue, Purge, RepairStage};
use holdfast_types::{
    ScrubOrder,
    codec::{Reader, Writer},
    seam::SeededRandom,
};

use super::{
    locations::{LATER, Threads, blocks_of, tombstone},
    *,
};

const OBJECTS: u64 = 120;

pub(super) fn rewritten(n: u64, round: u64) -> Object {
    Object { key: object(n, 100).key, ..object(n + round * LATER, 100) }
}

pub(super) fn runs(rig: &Rig) -> Vec<String> {
    rig.sim.files().into_iter().filter(|path| path.ends_with(".run")).collect()
}

pub(super) fn checkpoint(rig: &mut Rig) {
    rig.drive.begin_checkpoint();
    rig.drive.flush();
    run_jobs(&mut rig.drive);
}

/// Objects in an old run, changes of every fifth in a second run, and more changes in the log.
/// Returns the path of the second run.
pub(super) fn three_layers() -> (Rig, String) {
    three_layers_with(DriveOptions { is_only_drive: true, ..options() })
}

fn three_layers_with(options: DriveOptions) -> (Rig, String) {
    let mut options = DriveOptions { tail_segments_max: 64, ..options };
    options.runs.block_bytes = 256;
    let mut rig = Rig::with(options);
    EPOCH.set(0);
    for n in 1..=OBJECTS {
        rig.uploads_all = n % 4 > 0;
        rig.accept(&object(n, 100));
        if n % 10 != 1 {
            rig.settle(&object(n, 100));
        }
    }
    checkpoint(&mut rig);
    rig.uploads_all = true;
    for n in (10..=OBJECTS).step_by(10) {
        rig.put(&rewritten(n - 5, 1));
        let deleted = tombstone(&object(n, 100), n + LATER);
        rig.put(&deleted);
        let Object { key, entry, .. } = deleted;
        let purge = Purge { scope: scope(), key, version: VersionId::NULL, ballot: entry.ballot };
        rig.call(DriveRequest::Purge(purge)).unwrap();
    }
    checkpoint(&mut rig);
    // Each of these writes takes the blocks that the previous one has freed.
    for n in (0..OBJECTS).step_by(10) {
        rig.settle(&object(n + 1, 100));
        rig.put(&rewritten(n + 2, 2));
    }
    rig.put(&rewritten(5, 2));
    rig.put(&rewritten(OBJECTS + 2, 2));
    let [_, second] = <[String; 2]>::try_from(runs(&rig)).unwrap();
    (rig, second)
}

/// Writes a run of two blocks, of which the first spans all objects. Returns its path.
fn write_spanning_run(rig: &mut Rig) -> String {
    rig.clock.advance_micros(30_000_000);
    for (n, name) in [(20_000_000, "a"), (20_000_001, "z")] {
        let mut marker = Object { key: RegisterKey::object(BUCKET.id, name), ..object(n, 0) };
        marker.entry.metadata = vec![0; if name == "z" { 300 } else { 0 }].into();
        rig.put(&marker);
    }
    rig.put(&Object { key: RegisterKey::object(BUCKET.id, "zz"), ..object(20_000_002, 0) });
    checkpoint(rig);
    runs(rig).pop().unwrap()
}

pub(super) fn corrupt_blocks(rig: &Rig, path: &str, is_wanted: impl Fn(u8) -> bool) {
    for (offset, _) in blocks_of(&rig.sim, path).iter().filter(|(_, key)| is_wanted(key[0])) {
        rig.sim.flip_bits(path, offset + 10, 0x10);
    }
}

/// Reads everything, so that all damage is recorded.
pub(super) fn find_damage(rig: &mut Rig) {
    rig.scrub(ScrubOrder::Rate(RATE_MAX));
    rig.scrub_through();
    run_jobs(&mut rig.drive);
}

pub(super) fn accept_loss(rig: &mut Rig, epoch: u64) {
    find_damage(rig);
    assert_eq!(rig.fill(epoch), Ok(DriveReply::Done));
    let ranges = rig.ranges();
    assert_eq!(rig.filled(epoch, ranges), Ok(DriveReply::Done));
}

fn assert_current(rig: &mut Rig) {
    for n in (1..=OBJECTS).chain([OBJECTS + 2]) {
        let is_rewritten = n % 10 == 2 || n == 5;
        let is_untouched = n % 5 > 0 && !is_rewritten;
        assert_eq!(rig.held(&object(n, 100)), Some(is_untouched), "{n}");
        if is_rewritten || is_untouched {
            let current = if is_rewritten { rewritten(n, 2) } else { object(n, 100) };
            assert_eq!(rig.shown(&current).0, ShardStatus::Present, "{n}");
            assert!(rig.whole(&current), "{n}");
        }
    }
}

/// New shards take the freed blocks, and must not overwrite a kept one.
fn assert_recovered(rig: &mut Rig) {
    rig.delete_objects_without_shards();
    rig.uploads_all = true;
    rig.clock.advance_micros(60_000_000);
    (0..30).for_each(|n| rig.put(&object(50_000_000 + n, 100)));
    assert_eq!(rig.ranges(), []);
    rig.reopen();
    assert_current(rig);
    rig.drive.audit().unwrap();
    rig.drive.audit_blocks().unwrap();
}

/// Only the keys of the corrupt blocks are lost, and their older values stay gone, wherever the
/// power fails. Every block of the second run is corrupt, and the loss is accepted as soon as the
/// drive allows it.
#[test]
fn acceptance_keeps_current_keys_despite_a_crash_at_any_step() {
    let (layers, second) = three_layers();
    corrupt_blocks(&layers, &second, |_| true);
    let issue = Issue { set: SetIndex(0), epoch: SetEpoch(1), membership: "members 1".into() };
    for steps in 0.. {
        let mut rig = Rig { sim: layers.sim.fork(), options: layers.options.clone(), ..Rig::new() };
        rig.reopen();
        let mut threads = Threads::default();
        let is_busy = (0..steps).all(|_| {
            rig.only(DriveRequest::Member(MemberRequest::Fill(issue.clone())));
            threads.steps(&mut rig, 1, steps % 2 == 0)
        });
        rig.sim.crash(&SeededRandom::new(steps));
        rig.reopen();
        accept_loss(&mut rig, 2);
        assert_recovered(&mut rig);
        if !is_busy {
            assert!(steps > 5, "{steps}");
            return;
        }
    }
}

/// A drive that recomputes its used blocks counts the current locations of a hidden range.
#[test]
fn corrupt_manifest_pages_free_no_shard_of_a_hidden_range() {
    let (mut rig, second) = three_layers();
    rig.options.runs.fan_in = 20;
    rig.reopen();
    checkpoint(&mut rig);
    corrupt_blocks(&rig, &second, |space| space == LOCATION_SPACE);
    let disk: Arc<dyn Disk> = Arc::new(rig.sim.clone());
    let (mut manifests, mut last) = ManifestStore::open(disk.clone(), DRIVE).unwrap();
    let run = last.runs.iter().find(|run| run.id.path() == second).unwrap();
    last.corruption = CorruptRanges::new(vec![CorruptRange {
        start: vec![LOCATION_SPACE].into(),
        end: vec![LOCATION_SPACE + 1].into(),
        upto: run.lsn_max,
        highest: run.highest,
        epoch: SetEpoch(0),
        standing: RepairStage::Hidden,
    }]);
    for _ in 0..2 {
        last.sequence = manifests.next_sequence();
        manifests.store(&last).unwrap();
    }
    let pages = "manifest/pages";
    for offset in (0..rig.sim.len_of(pages).unwrap()).step_by(4096) {
        rig.sim.flip_bits(pages, offset + 10, 0x10);
    }
    assert!(ManifestStore::open(disk, DRIVE).unwrap().0.lacks_blocks());
    rig.reopen();
    find_damage(&mut rig);
    assert_recovered(&mut rig);
}

/// No old value returns if merges run before the loss is accepted, or if a newer run that spans all
/// objects is damaged too.
#[test]
fn a_second_damaged_run_revives_no_old_value() {
    let (mut rig, second) = three_layers();
    checkpoint(&mut rig);
    corrupt_blocks(&rig, &second, |space| space < LOCATION_SPACE);
    rig.options.runs.fan_in = 2;
    rig.reopen();
    find_damage(&mut rig);
    rig.options.runs.fan_in = 20;
    rig.reopen();
    let path = write_spanning_run(&mut rig);
    rig.sim.flip_bits(&path, 10, 0x10);
    rig.reopen();
    accept_loss(&mut rig, 1);
    assert_recovered(&mut rig);
}

/// Corrupt locations in the second run cost no other shard, and no loss has to be accepted. The
/// shards without a location keep their space until their objects are deleted.
#[test]
fn corrupt_locations_cost_only_their_own_shards() {
    let (mut rig, second) = three_layers();
    checkpoint(&mut rig);
    let used = rig.drive.facts().used_bytes;
    corrupt_blocks(&rig, &second, |space| space == LOCATION_SPACE);
    rig.reopen();
    find_damage(&mut rig);
    assert_current(&mut rig);
    assert_eq!(rig.shown(&rewritten(55, 1)).0, ShardStatus::Missing);
    assert_eq!(rig.drive.facts().used_bytes, used);
    assert_recovered(&mut rig);
}

/// One bad sector does not destroy both a block and its filter. The test's run is so short that its
/// blocks and separators end in the first sector, and its first block spans all objects.
#[test]
fn a_bad_sector_spares_the_filter_of_its_blocks() {
    let (mut rig, _) = three_layers();
    rig.options.runs.fan_in = 20;
    rig.reopen();
    checkpoint(&mut rig);
    let path = write_spanning_run(&mut rig);
    (0..4096).step_by(16).for_each(|offset| rig.sim.flip_bits(&path, offset, 0x10));
    rig.reopen();
    accept_loss(&mut rig, 1);
    assert_recovered(&mut rig);
}

/// A location that the log has released does not return and free another shard's blocks. The
/// locations of the second run are corrupt only during replay.
#[test]
fn a_block_that_reads_again_revives_no_released_location() {
    let (mut rig, second) = three_layers();
    let mut blocks = blocks_of(&rig.sim, &second);
    blocks.retain(|(_, key)| key[0] == LOCATION_SPACE);
    let flip_bits = |rig: &Rig| {
        for (offset, _) in &blocks {
            rig.sim.flip_bits(&second, offset + 10, 0x10);
        }
    };
    flip_bits(&rig);
    rig.reopen();
    flip_bits(&rig);
    find_damage(&mut rig);
    assert_recovered(&mut rig);
}

/// A location whose release was missed by replay frees no blocks of another shard. The register and
/// the location of an overwritten object are corrupt during replay, and the location is readable
/// again afterwards.
#[test]
fn a_location_that_reads_again_without_its_register_frees_no_blocks() {
    let (mut rig, second) = three_layers();
    let blocks = blocks_of(&rig.sim, &second);
    corrupt_blocks(&rig, &second, |_| true);
    rig.reopen();
    for (offset, _) in blocks.iter().filter(|(_, key)| key[0] >= LOCATION_SPACE) {
        rig.sim.flip_bits(&second, offset + 10, 0x10);
    }
    accept_loss(&mut rig, 1);
    assert_recovered(&mut rig);
}

/// Leaves a closed drive as an earlier release would: it has only the runs in `known`, and so no
/// copies of intact keys. The run at `path`, if one is given, is merged without its corrupt blocks.
/// The ranges are stored in that release's form.
fn run_earlier_release(rig: &Rig, known: &[String], path: Option<&str>) {
    let disk: Arc<dyn Disk> = Arc::new(rig.sim.clone());
    let (mut manifests, mut last) = ManifestStore::open(disk.clone(), DRIVE).unwrap();
    last.runs.retain(|run| known.contains(&run.id.path()));
    let store = RunStore::open(disk, DRIVE, &last.runs, |_| true, 0).unwrap();
    if let Some(at) = last.runs.iter().position(|run| Some(&run.id.path()[..]) == path) {
        let merged = store.merge(&store.set().runs()[at..=at], false, &last.corruption).unwrap();
        last.runs.splice(at..=at, merged.map(|run| run.meta().clone()));
    }
    let mut out = Writer::new();
    out.varint(last.corruption.all().len() as u64);
    last.corruption.all().iter().for_each(|range| range.encode(&mut out));
    last.corruption = CorruptRanges::decode(&mut Reader::new(&out.into_bytes())).unwrap();
    last.sequence = manifests.next_sequence();
    manifests.store(&last).unwrap();
}

/// After an earlier release has merged a corrupt block away, a second corrupt block revives no
/// value that the first one had replaced. If the block is still there, all current keys are kept.
/// The second block is in a newer run and spans all objects.
#[test]
fn a_block_that_an_earlier_release_merged_away_revives_no_old_value() {
    for is_merged in [true, false] {
        let (mut rig, second) =
            three_layers_with(DriveOptions { is_only_drive: true, ..options() });
        rig.options.runs.fan_in = 20;
        rig.reopen();
        checkpoint(&mut rig);
        let spanning = write_spanning_run(&mut rig);
        corrupt_blocks(&rig, &second, |space| space < LOCATION_SPACE);
        let before = runs(&rig);
        rig.reopen();
        find_damage(&mut rig);
        run_earlier_release(&rig, &before, is_merged.then_some(&second));
        rig.sim.flip_bits(&spanning, 10, 0x10);
        rig.reopen();
        accept_loss(&mut rig, 1);
        for n in (5..=OBJECTS).step_by(5) {
            assert_eq!(rig.held(&object(n, 100)), Some(false), "{n}");
        }
        assert!((2..OBJECTS).step_by(10).all(|n| rig.held(&rewritten(n, 2)) == Some(true)));
        if !is_merged {
            assert_current(&mut rig);
        }
    }
}

/// A drive of a larger set keeps its current keys and shards too, because the other drives may have
/// lost the same range. Every block of the second run is corrupt, and the refill brings nothing.
/// The filter is smaller than on a single drive, so it may cost a few keys.
#[test]
fn a_drive_of_a_larger_set_keeps_its_current_keys() {
    let (mut rig, second) = three_layers_with(options());
    corrupt_blocks(&rig, &second, |_| true);
    rig.reopen();
    accept_loss(&mut rig, 1);
    rig.reopen();
    let mut given_up = 0;
    for n in 1..=OBJECTS {
        let current = if n % 10 == 2 || n == 5 { rewritten(n, 2) } else { object(n, 100) };
        if n % 5 == 0 {
            assert_eq!(rig.held(&object(n, 100)), Some(false), "{n}");
        } else {
            given_up += u32::from(rig.held(&current) != Some(true) || !rig.whole(&current));
        }
    }
    assert!(given_up <= 5, "{given_up}");
}
