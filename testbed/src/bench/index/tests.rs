//! The benchmark on a small drive: it runs, and what it says adds up.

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
        keep: true,
        json: true,
        step: None,
    }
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
        let replayed = replay::run(&Args { memtable: 1 << 20, ..args }).unwrap();
        for replay in [replayed.writes, replayed.deletes] {
            assert!(replay.objects > 0 && replay.opening.seconds > 0.0, "{replayed:?}");
        }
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
