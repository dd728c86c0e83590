//! Work that a node repeats for as long as it runs.
//!
//! | module | holds |
//! |---|---|
//! | `worker` | [`Worker`], which each kind of work implements |
//! | `runner` | [`WorkerRunner`] and [`WorkerTask`]: timers, recovery from panics, and shutdown |
//! | `election` | the choice of a node for work that needs only one node |
//! | `history` | the results of a worker's rounds, and which of them are logged |
//! | `gate` | [`RoundGate`], with which tests run one round at a time |
//! | `spread` | [`RuntimeRotation`]: the use of all runtimes of a large machine |

mod election;
mod gate;
mod history;
mod runner;
mod spread;
mod worker;

pub(crate) use self::runner::panic_message;
pub use self::{
    election::{PeerWorkers, WorkerPeers},
    gate::RoundGate,
    runner::{WorkerRunner, WorkerTask},
    spread::RuntimeRotation,
    worker::{Worker, WorkerError, WorkerScope},
};
