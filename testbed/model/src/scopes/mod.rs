//! What spans keys: bucket epochs and multipart uploads, walked at random over several keys of one set.
//!
//! The machines, the drives' decisions, judging and the rules of stamps are the product's; what is written here
//! carries their messages and time, as the engine's async code does. Left out: wiped drives, the
//! healer, part lists beyond one page.
//!
//! | module | holds |
//! |---|---|
//! | [`sim`], [`coordinator`] | the executor, and what programs do in it |
//! | [`drive`] | a drive with stamps, guards and bytes |
//! | [`ops`] | reads, writes, conditional writes, seals |
//! | [`scan`] | scans, and what all drives say of a key |
//! | [`buckets`] | bucket epochs |
//! | [`settings`] | settings of buckets, which say what clients may do |
//! | [`locks`] | revisions and object lock |
//! | [`moves`], [`mover`] | the hand-over of a key between two sets |
//! | [`uploads`], [`upload_checks`] | multipart uploads |
//! | [`completions`] | the same in a bucket with versions |

mod buckets;
mod completions;
mod coordinator;
mod drive;
mod locks;
mod mover;
mod moves;
mod ops;
mod scan;
mod settings;
mod sim;
mod state;
mod upload_checks;
mod uploads;

use super::{
    bugs::{Bug, Part},
    rng::Rng,
    walk::Report,
};

/// The run of a seed.
pub fn run(part: Part, seed: u64, bug: Option<Bug>, traced: bool) -> Report {
    let mut rng = Rng::new(seed);
    let scripts = Rng::new(rng.next());
    let mut sim = sim::Sim::new(quorum_of(seed), bug, rng, traced);
    let events = match part {
        Part::Uploads => upload_checks::run(&mut sim, scripts),
        Part::Completions => completions::run(&mut sim, scripts),
        Part::Locks => locks::run(&mut sim, scripts),
        Part::Moves => moves::run(&mut sim, scripts),
        Part::Settings => settings::run(&mut sim, scripts),
        _ => buckets::run(&mut sim, scripts),
    };
    let mut state = sim.shared.borrow_mut();
    let trace = state.trace.take().unwrap_or_default();
    Report { events, violation: state.violation.take(), excused: false, trace }
}

/// The set of a seed's run.
pub fn quorum_of(seed: u64) -> holdfast_types::Quorum {
    super::config::quorum_of(seed, seed, 1)
}
