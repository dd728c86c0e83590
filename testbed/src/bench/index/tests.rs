//! The benchmark on a small drive: it runs, and what it says adds up.

use holdfast_drive::lsm::manifest::ManifestStore;

use super::*;

fn args(dir: &std::path::Path, index: Kept) -> Args {
    Args {
        entries: vec![3_000],
        name_bytes: 60,
        index,
        dir: dir.to_owned(),
        time: Duration::from_secs(60),
        lookups: 200,
        repairs: 300,
        memtable: 32 << 20,
        full: None,
        purged: None,
        keep: true,
        json: true,
        step: None,
    }
}

/// The crashes, and the openings behind them.
fn crashes(args: &Args) -> Replayed {
    let args = Args { memtable: 1 << 20, ..args.clone() };
    let crashes = [replay::behind_writes, replay::behind_shards, replay::behind_deletes];
    let [writes, shards, deletes] = crashes.map(|crash| {
        let objects = crash(&args).unwrap();
        let opening = restart::open_cold(&args).unwrap().1;
        assert!(objects > 0 && opening.seconds > 0.0, "{objects}, {opening:?}");
        Replay { objects, opening }
    });
    Replayed { writes, shards, deletes }
}

/// Goal: a drive that was made full without requests is one to the product: it finds every entry, takes writes and deletes, and has
/// its volumes four fifths full. Method: the steps, which fail on a wrong answer.
#[test]
fn a_drive_that_was_made_full_serves() {
    let folder = tempfile::tempdir().unwrap();
    let args = args(folder.path(), Kept::Off);
    assert_eq!(full::run(&args, 2 << 30).unwrap().registers, 3_000);
    let (_, stored) =
        ManifestStore::open(subject::disk(&args.dir).unwrap(), subject::DRIVE).unwrap();
    let taken: u32 = stored.volumes.volumes().map(|(_, blocks)| blocks.taken()).sum();
    assert!((75..85).contains(&(taken * 100 / (1 << 19))), "{taken} blocks");
    assert_eq!(below::run(&args).unwrap().run_items, [6_000]);
    assert_eq!(restart::run(&args).unwrap().hit.count, 200);
    crashes(&args);
}

/// Goal: each step runs on what the one before left, for each kind of index, and counts what is there.
/// Method: three thousand entries, all steps in this process.
#[test]
fn the_steps_run_and_count() {
    for kept in [Kept::Off, Kept::Runs] {
        let folder = tempfile::tempdir().unwrap();
        let args = args(folder.path(), kept);
        let grown = grow::run(&args).unwrap();
        assert_eq!((grown.entries, grown.registers, grown.repairs), (3_000, 3_150, 2));
        assert!(grown.bytes.runs > 0 && (grown.bytes.index > 0) == (kept != Kept::Off));
        let restarted = restart::run(&args).unwrap();
        assert_eq!(restarted.hit.count, 200);
        assert!(restarted.hit.p50_us > 0.0 && restarted.list.count > 2);
        let below = below::run(&args).unwrap();
        assert!(below.run_items.iter().sum::<u64>() > 6_000);
        assert_eq!((below.runs.hit.count, below.index.is_some()), (200, kept != Kept::Off));
        let replayed = crashes(&args);
        let report = Report { index: kept.name().to_owned(), grown, restarted, below, replayed };
        assert!(report.to_string().contains("read hit"));
        assert!(report.grown.writes.count > 0 && report.grown.refused == 0);
        let stalls = &report.grown.stalls;
        assert!(!stalls.is_empty() && stalls.is_sorted_by(|a, b| a.seconds >= b.seconds));
        assert!(stalls[0].seconds <= report.grown.writes.longest_us / 1e6 * 1.01 + 1e-3);
        let beside = Beside(&[report.clone(), report.clone()]).to_string();
        assert!(beside.lines().all(|line| line.split_whitespace().count() > 2), "{beside}");
        let json = serde_json::to_string(&report).unwrap();
        assert!(serde_json::from_str::<Report>(&json).is_ok());
    }
}

#[test]
fn a_listing_behind_purged_keys_takes_one_request() {
    let folder = tempfile::tempdir().unwrap();
    let report = purged::run(&args(folder.path(), Kept::Off), 5_000).unwrap();
    assert_eq!(report.behind_purged.first_requests, 1);
}
