//! The step that ends the drive at its worst moment, when a checkpoint is due and not written, and opens it again.

use anyhow::Result;
use holdfast_types::{Entry, HybridTime};

use super::{
    Args, entries,
    grow::{GROUP, SET_SIZE, accept, check, settle},
    report::{Replay, Replayed},
    restart::{above, open_cold},
    subject::Subject,
};

/// Once behind new objects, which cost no read, and once behind deletes, each of which reads the runs.
pub fn run(args: &Args) -> Result<Replayed> {
    let new = args.count() + args.repairs;
    Ok(Replayed {
        writes: replay(args, new, entries::entry)?,
        deletes: replay(args, 0, entries::tombstone)?,
    })
}

/// Gives the objects from number `first` on such entries until a checkpoint is due.
fn replay(args: &Args, first: u64, entry_of: fn(u64, HybridTime) -> Entry) -> Result<Replay> {
    let mut subject = Subject::open(args)?;
    subject.checkpoint();
    let mut time = above(&mut subject, first)?;
    let mut objects = 0;
    while !subject.is_checkpoint_due() {
        time = time.max(HybridTime::from_micros(subject.wall_micros())).tick();
        let slots = (first + objects..first + objects + GROUP).map(|n| {
            let (names, entry) = (subject.names, entry_of(n, time));
            let operation = entry.operation;
            let (slot, _) = subject.ask(accept(names, n, entry));
            subject.ask(settle(names, n, operation, SET_SIZE));
            slot
        });
        let slots = slots.collect();
        subject.flush();
        check(slots)?;
        objects += GROUP;
    }
    drop(subject);
    Ok(Replay { objects, opening: open_cold(args)?.1 })
}
