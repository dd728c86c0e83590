//! The steps that end the drive when a checkpoint is due and not written. The next step opens it.

use anyhow::Result;
use holdfast_drive_api::ShardSource;
use holdfast_types::{Entry, HybridTime, seam::Clock as _};

use crate::clock::RealClock;

use super::{
    Args, entries,
    grow::{SET_SIZE, check, write},
    restart::above,
    subject::{DRIVE, Subject},
};

/// Objects of one log batch: with their shards, half of what may wait for the log.
const GROUP: u64 = 128;

/// Behind new objects, which cost no read; how many.
pub(crate) fn behind_writes(args: &Args) -> Result<u64> {
    crash(args, unused(args), |n, time| (entries::entry(n, time), ShardSource::NoData))
}

/// Behind new objects whose shards lie in the log; how many.
pub(crate) fn behind_shards(args: &Args) -> Result<u64> {
    crash(args, unused(args), |n, time| entries::inline(n, time, DRIVE))
}

/// Behind deletes, each of which reads the runs; how many.
pub(crate) fn behind_deletes(args: &Args) -> Result<u64> {
    // Others each time, on a drive that is kept: what is deleted already lies in a small run.
    let first = RealClock::new().wall_micros() % (args.count() / 2);
    crash(args, first, |n, time| (entries::tombstone(n, time), ShardSource::NoData))
}

/// A number from which on no step has written objects: they write fewer than one a microsecond.
fn unused(args: &Args) -> u64 {
    args.count() + args.repairs + RealClock::new().wall_micros() % (1 << 39)
}

/// Gives the objects from number `first` on such entries until a checkpoint is due.
fn crash(
    args: &Args,
    first: u64,
    entry_of: impl Fn(u64, HybridTime) -> (Entry, ShardSource),
) -> Result<u64> {
    let mut subject = Subject::open(args)?;
    subject.checkpoint();
    let mut time = above(&mut subject, first)?;
    let mut objects = 0;
    while !subject.is_checkpoint_due() {
        time = time.max(HybridTime::from_micros(subject.wall_micros())).tick();
        let group = first + objects..first + objects + GROUP;
        let slots = group.map(|n| write(&mut subject, n, entry_of(n, time), SET_SIZE)).collect();
        subject.flush();
        check(slots)?;
        objects += GROUP;
    }
    Ok(objects)
}
