//! The step that asks what lies under a drive, runs and index, for the same; and builds the index anew.

use std::{sync::Arc, time::Instant};

use anyhow::{Result, anyhow, bail};
use holdfast_drive::{
    index::IndexKeeper,
    lsm::{
        base::{Base as _, RunsBase},
        key_range::prefix_end,
        manifest::ManifestStore,
        runs::RunStore,
    },
    value::{LocationRecord, REPAIR_SPACE},
};
use holdfast_types::{
    RegisterKey, VersionId,
    seam::{Random, SeededRandom},
};

use super::{
    Args, Kept, entries,
    meter::{Timed, Timer, memory_mib, process_cpu_nanos},
    report::{Below, Side},
    subject::{DRIVE, disk, options},
};

/// Records of a page.
const PAGE: usize = 1_000;

/// Pages looked at.
const PAGES: u64 = 500;

/// Opens runs and index, and asks both.
pub fn run(args: &Args) -> Result<Below> {
    let disk = disk(&args.dir)?;
    let (manifests, checkpoint) = ManifestStore::open(Arc::clone(&disk), DRIVE)?;
    let options = options(args);
    let (before, _) = memory_mib();
    let named = |id| manifests.names(id);
    let cache = options.run_cache_bytes;
    let store = Arc::new(RunStore::open(disk, DRIVE, &checkpoint.runs, named, cache)?);
    let mut found = Below {
        runs_mib: memory_mib().0 - before,
        runs_frame_mib: store.resident_bytes() as f64 / f64::from(1 << 20),
        run_items: store.set().runs().iter().map(|run| run.meta().items).collect(),
        ..Below::default()
    };
    found.runs = side(args, &RunsBase::new(store.clone()), true)?;
    if args.index == Kept::Off {
        return Ok(found);
    }
    let keeper = Arc::new(IndexKeeper::new(options.index));
    let reach = checkpoint.runs.iter().map(|run| run.lsn_max).max().unwrap_or_default();
    if !keeper.open(reach) {
        bail!("the index did not open");
    }
    let indexed = RunsBase::indexed(store.clone(), keeper.clone());
    found.index = Some(side(args, &indexed, false)?);
    // Built anew beside the old one's remains, which are dropped first.
    keeper.distrust(&holdfast_drive::index::IndexError::damaged("it is to be built anew"));
    let (began, cpu) = (Instant::now(), process_cpu_nanos());
    if !keeper.rebuild(&store) {
        bail!("the index was not built");
    }
    found.reindex_seconds = began.elapsed().as_secs_f64();
    found.reindex_cpu_seconds = (process_cpu_nanos() - cpu) as f64 / 1e9;
    Ok(found)
}

/// Asks one of them; for objects, too, which the index does not hold.
fn side(args: &Args, base: &RunsBase, holds_objects: bool) -> Result<Side> {
    let random = SeededRandom::new(args.count() + 1);
    let any = || random.next_u64() % args.count();
    let names = args.names();
    let register = |key: RegisterKey| key.encode_register(VersionId::NULL);
    let mut side = Side::default();
    if holds_objects {
        let gets = |next: &mut dyn FnMut() -> (Vec<u8>, bool)| gets(base, args.lookups, next);
        side.hit = gets(&mut || (register(names.key(any())), true))?;
        side.miss = gets(&mut || (register(names.absent(any())), false))?;
        side.place = gets(&mut || (LocationRecord::key(entries::body(any())).to_vec(), true))?;
        side.scan = scan(base, &register(names.key(0))[..1], PAGES)?;
    }
    side.repairs = scan(base, &[REPAIR_SPACE], 1)?;
    Ok(side)
}

fn gets(base: &RunsBase, count: u64, next: &mut dyn FnMut() -> (Vec<u8>, bool)) -> Result<Timed> {
    let mut timer = Timer::start();
    for _ in 0..count {
        let (key, is_there) = next();
        let held = timer.time(|| base.get(&key))?;
        if held.is_some() != is_there {
            bail!("{:?} was looked up wrongly", key.escape_ascii().to_string());
        }
    }
    Ok(timer.end(1))
}

/// Pages of what begins with `space`; CPU counts by record.
fn scan(base: &RunsBase, space: &[u8], pages: u64) -> Result<Timed> {
    let end = prefix_end(space).ok_or_else(|| anyhow!("no end"))?;
    let (mut timer, mut records, mut start) = (Timer::start(), 0, space.to_vec());
    for _ in 0..pages {
        let page = timer.time(|| base.scan(&start, Some(&end), PAGE))?;
        records += page.items.len() as u64;
        let Some(next) = page.next() else { break };
        start = next.to_vec();
    }
    let pages = timer.count();
    Ok(timer.end(records / pages.max(1)))
}
