use std::{fs, path::Path};

use holdfast_placement::{Layout, parse_volumes};
use holdfast_types::{
    ClusterId,
    seam::{ManualClock, SeededRandom},
};

use super::*;
use crate::drives::{bucket_directories, local_storage::LocalStorage};

fn rig() -> (tempfile::TempDir, DriveDirectories, LayoutDocument) {
    let dir = tempfile::tempdir().expect("a folder");
    let base = dir.path().display();
    let paths = (1..=2).map(|n| format!("{base}/d{n}")).collect();
    let clock = Arc::new(ManualClock::at(1_000_000));
    let mut directories = DriveDirectories::prepare(
        Arc::new(LocalStorage),
        paths,
        DirectoryRules { allows_system: true, ..DirectoryRules::default() },
        clock,
    )
    .expect("prepared");
    directories.options.segment_bytes = 1 << 20;
    let pools = parse_volumes(&[format!("{base}/d{{1...2}}")]).expect("valid");
    let random = SeededRandom::new(1);
    let layout = Layout::plan(ClusterId(7), &pools, "http://me:1", &random).expect("planned");
    (dir, directories, LayoutDocument::of(layout))
}

fn found(directories: &DriveDirectories) -> Vec<DirectoryContents> {
    directories.survey().into_iter().map(|surveyed| surveyed.found).collect()
}

/// Proposing and then committing a layout creates drives with the layout's identities. A commit
/// without a proposal formats nothing, and neither does repeating the two steps.
#[test]
fn formatting_takes_two_steps_and_happens_once() {
    let (_dir, directories, document) = rig();
    let me = NodeIndex(0);
    directories.commit(&document, me).expect("nothing to do");
    assert_eq!(found(&directories), [DirectoryContents::Blank, DirectoryContents::Blank]);
    directories.propose(&document).expect("kept");
    let proposed = DirectoryContents::Proposed(document.clone());
    assert_eq!(found(&directories), [proposed.clone(), proposed]);
    directories.commit(&document, me).expect("formatted");
    let formatted = found(&directories);
    let slots = &document.layout.registry_set().drives;
    for (found, slot) in formatted.iter().zip(slots) {
        let document = Some(document.clone());
        let expected =
            DirectoryContents::Formatted { drive: slot.drive, cluster: ClusterId(7), document };
        assert_eq!(*found, expected);
    }
    directories.commit(&document, me).expect("nothing to do");
    let refused = directories.propose(&document).expect_err("already formatted");
    assert!(refused.contains("already formatted"), "{refused}");
    assert_eq!(found(&directories), formatted);
}

/// A node does not write its state files to a drive of another cluster. Regression test: when disks
/// were mounted late over the drives of another cluster, that cluster's state overwrote their own.
#[test]
fn a_drive_of_another_cluster_is_not_written_to() {
    for (ours, kept) in [(ClusterId(7), 2), (ClusterId(8), 0)] {
        let (dir, directories, document) = rig();
        directories.propose(&document).expect("kept");
        directories.commit(&document, NodeIndex(0)).expect("formatted");
        directories.set_cluster(ours);
        assert_eq!(directories.keep("opens", b"1"), (kept, None));
        assert_eq!(dir.path().join("d1/opens").exists(), kept > 0);
    }
}

/// A peer's call and this node's own startup may commit the same layout at once. With eight
/// concurrent commits, none fails and every drive ends up formatted.
#[test]
fn concurrent_commits_format_once() {
    let (_dir, directories, document) = rig();
    directories.propose(&document).expect("kept");
    std::thread::scope(|scope| {
        let commit = || directories.commit(&document, NodeIndex(0));
        let all: Vec<_> = (0..8).map(|_| scope.spawn(commit)).collect();
        for one in all {
            assert_eq!(one.join().expect("no panic"), Ok(()));
        }
    });
    assert!(
        found(&directories)
            .iter()
            .all(|found| matches!(found, DirectoryContents::Formatted { .. }))
    );
}

/// A commit completes a drive whose formatting was interrupted before its proposal was renamed. A
/// wiped drive beside it stays blank.
#[test]
fn a_crash_within_step_two_is_completed_and_a_wiped_drive_stays_blank() {
    let (dir, directories, document) = rig();
    directories.propose(&document).expect("kept");
    directories.commit(&document, NodeIndex(0)).expect("formatted");
    let first = dir.path().join("d1");
    fs::rename(first.join(LAYOUT), first.join(PROPOSED)).expect("renamed");
    fs::remove_dir_all(dir.path().join("d2")).expect("wiped");
    fs::create_dir(dir.path().join("d2")).expect("made");
    assert!(matches!(
        &found(&directories)[0],
        DirectoryContents::Formatted { document: Some(_), .. }
    ));
    directories.commit(&document, NodeIndex(0)).expect("completed");
    assert!(first.join(LAYOUT).exists() && !first.join(PROPOSED).exists());
    assert_eq!(found(&directories)[1], DirectoryContents::Blank);
}

/// A directory that contains an unrelated file is unusable, and so is a path that is a file.
#[test]
fn directories_with_other_files_are_not_touched() {
    let (dir, directories, document) = rig();
    fs::write(dir.path().join("d1/thesis.tex"), "precious").expect("written");
    let DirectoryContents::Unusable(why) = &found(&directories)[0] else { panic!("not empty") };
    assert!(why.contains("thesis.tex"), "{why}");
    assert!(directories.propose(&document).is_err());
    assert_eq!(
        found(&directories)[1],
        DirectoryContents::Blank,
        "no folder keeps what not all can keep"
    );
    fs::remove_dir_all(dir.path().join("d1")).expect("removed");
    fs::write(dir.path().join("d1"), "a file").expect("written");
    assert!(matches!(found(&directories)[0], DirectoryContents::Unusable(_)));
}

#[test]
fn the_root_file_system_is_refused_unless_allowed() {
    let clock = Arc::new(ManualClock::at(0));
    let path = "/holdfast-test-that-is-not-there/d1".to_owned();
    let failure = DriveDirectories::prepare(
        Arc::new(LocalStorage),
        vec![path.clone()],
        DirectoryRules::default(),
        clock,
    )
    .err()
    .expect("refused");
    assert!(failure.cure.contains("--allow-root-disk"), "{failure}");
    assert!(!Path::new(&path).exists(), "nothing is left behind");
}

/// An empty subdirectory requests a bucket only if MinIO's settings are in use and MinIO has no
/// data there. The node starts twice on each kind of directory, and the second start changes
/// nothing.
#[test]
fn directories_ask_for_buckets_where_minio_would_have_them() {
    let (dir, drives, document) = rig();
    drives.propose(&document).expect("kept");
    drives.commit(&document, NodeIndex(0)).expect("formatted");
    let formatted = found(&drives)[0].clone();
    drop(drives);
    let start = |name: &str, takes_buckets| {
        let path = dir.path().join(name).display().to_string();
        let rules = DirectoryRules { allows_system: true, is_single: true, takes_buckets };
        let clock = Arc::new(ManualClock::at(1_000_000));
        let directories =
            DriveDirectories::prepare(Arc::new(LocalStorage), vec![path.clone()], rules, clock)
                .expect("prepared");
        (found(&directories).remove(0), bucket_directories::requested(&path))
    };
    for name in ["blank", "unasked", "minio", "d1"] {
        fs::create_dir_all(dir.path().join(name).join("uploads")).expect("made");
    }
    fs::write(dir.path().join("blank/.gitkeep"), "").expect("written");
    fs::create_dir(dir.path().join("minio/.minio.sys")).expect("made");
    let wish = vec!["uploads".to_owned()];
    for _ in 0..2 {
        assert_eq!(start("blank", true), (DirectoryContents::Blank, wish.clone()));
        assert_eq!(start("d1", true), (formatted.clone(), wish.clone()));
        for (name, takes_buckets, reported) in
            [("unasked", false, "it contains uploads"), ("minio", true, "`adminctl import`")]
        {
            let (DirectoryContents::Unusable(why), requests) = start(name, takes_buckets) else {
                panic!("{name} is not ours")
            };
            assert!(why.contains(reported) && requests.is_empty(), "{why} {requests:?}");
            assert!(dir.path().join(name).join("uploads").exists(), "{name} stays as it is");
        }
    }
}
