//! The register protocol (`docs/internals/protocol/README.md`): ballots, entries, transitions,
//! judging. Pure and synchronous: used unchanged by drives, coordinators, the simulator and the
//! model checker.
//!
//! Owns what a drive may answer and what a coordinator may conclude. Does no I/O, keeps no time and
//! draws no randomness: all of that comes in as values.
//!
//! | module | holds |
//! |---|---|
//! | [`state`] | [`KeyState`], what one drive holds for one key, and how records change it |
//! | [`front`] | [`KeyExtent`], how much of a key with many versions a reply contains |
//! | [`decide`] | whether a drive accepts, promises, settles, installs or purges |
//! | [`judge`](mod@judge) | what a coordinator concludes from the drives' answers |
//! | `latest` | [`judge_latest`], which of a key's versions is the latest |
//! | `finish` | whether an operation took effect, from the drives' memory |
//! | [`command`] | what machines and their callers say to each other: [`Machine`], [`Step`] |
//! | [`write`] | [`UnconditionalWrite`], a write without conditions |
//! | [`overwrite`] | when such a write succeeds because another one overwrote it |
//! | [`conditional`] | [`Conditional`], a write that depends on what the key holds |
//! | [`lock`] | [`lock::may_replace`], what may replace a version under object lock |
//! | [`retry`] | what a write does after its machine has failed |
//! | [`answers`] | [`DecisionResults`], what its caller is told |
//! | [`read`] | [`QuorumRead`], an answer from just enough drives |
//! | [`resolve`] | [`Resolve`], which settles what is open |
//! | [`rebuild`] | what a drive lacks of what its set holds |
//! | [`recheck`] | [`Rechecks`], which let a live entry be installed below the purge floor |
//! | [`bucket`] | the life of a bucket, and what requests do that meet a change of it |
//! | [`upload`] | the life of a multipart upload |
//!
//! # Driving a machine
//!
//! Every machine is driven by the same loop. Each command sent gets exactly one reply:
//! [`Reply::Silent`] when the deadline passes. After [`Step::Done`] the answer may leave; stragglers'
//! replies still go to the machine, and then its [`Settlement`] is sent to the drives.
//!
//! ```
//! use holdfast_register::{
//!     Command, Drives, HolderMask, Machine, Reply, ShardStatus, Step, UnconditionalWrite,
//! };
//! use holdfast_types::{PartList,
//!     Ballot, BallotClock, Entry, EntryKind, Geometry, OperationId, VersionId, WriterId,
//!     seam::ManualClock,
//! };
//!
//! let clock = BallotClock::new(WriterId(1), std::sync::Arc::new(ManualClock::at(1_000)));
//! let entry = Entry {
//!     ballot: Ballot::ZERO, // the machine fills in ballot and order
//!     order: Ballot::ZERO,
//!     operation: OperationId(7),
//!     kind: EntryKind::Put,
//!     geometry: Geometry::new(2, 4, 100),
//!     metadata: bytes::Bytes::new(),
//!     parts: PartList::EMPTY,
//! };
//! let drives = Drives::new(holdfast_types::Quorum::with_default_parity(4));
//! let mut machine = UnconditionalWrite::new(drives, VersionId::NULL, entry, HolderMask::full(4));
//! let mut replies = std::collections::VecDeque::new();
//! let mut step = machine.start();
//! let outcome = loop {
//!     step = match step {
//!         Step::Ballot { above, .. } => machine.on_ballot(clock.draw_above(1, above.time).ballot),
//!         Step::Send { round, commands } => {
//!             for (drive, command) in commands {
//!                 // Send it; every drive of this example accepts.
//!                 assert!(matches!(command, Command::Accept { .. }));
//!                 replies.push_back((round, drive, Reply::Accepted(ShardStatus::Present)));
//!             }
//!             Step::Wait
//!         }
//!         // Real callers also start the grace timer here, and call `on_grace` when it fires.
//!         Step::Wait | Step::Grace => {
//!             let (round, drive, reply) = replies.pop_front().expect("a reply for each command");
//!             machine.on_reply(round, drive, reply)
//!         }
//!         Step::Evaluate(_) => unreachable!("only conditional writes evaluate"),
//!         Step::Done(outcome) => break outcome,
//!     };
//! };
//! assert!(outcome.is_ok());
//! assert_eq!(machine.settlement().map(|s| s.holders), Some(HolderMask::full(4)));
//! ```

mod adopting;
pub mod answers;
pub mod bucket;
pub mod command;
pub mod conditional;
pub mod decide;
mod finish;
pub mod front;
pub mod judge;
mod latest;
pub mod lock;
pub mod overwrite;
pub mod read;
pub mod rebuild;
pub mod recheck;
pub mod resolve;
pub mod retry;
mod round;
pub mod state;
pub mod upload;
pub mod write;

pub use answers::DecisionResults;
pub use command::{
    Command, Destination, Drives, Failure, Machine, Reply, Round, Settlement, Source, Step,
};
pub use conditional::{Conditional, DecideOutcome, Decided, Decision, Subject};
pub use decide::{
    AcceptVerdict, DriveContext, Refusal, SettleVerdict, decide_accept, decide_install,
    decide_prepare, decide_purge, decide_settle,
};
pub use front::KeyExtent;
pub use judge::{Answer, Basis, Candidate, Judgement, Verdict, judge, judge_plain};
pub use latest::{judge_latest, judge_latest_without};
pub use overwrite::mark_unconditional;
pub use read::{QuorumRead, ReadOutcome, ReadResult, Target};
pub use recheck::{Recheck, Rechecks};
pub use resolve::{Resolve, ResolveMode, ResolveOutcome};
pub use state::{
    Held, HolderMask, KeyState, KeyView, RegisterState, Registers, Remembered, ShardStatus,
    entries_mut,
};
pub use write::{UnconditionalWrite, WriteOutcome, Written};

#[cfg(test)]
mod tests;
