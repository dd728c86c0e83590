//! The model checker of the register protocol: real drives' decisions and
//! real coordinators over a simulated network, with a checker of what clients were told.
//!
//! It is a crate of its own because it alone is worth compiling slowly: it walks through millions of runs.
//!
//! | module | holds |
//! |---|---|
//! | [`search`] | seed after seed, until a property breaks or time is over |
//! | [`config`] | what a run is made of |
//! | [`world`] | the state of a run and what its events do |
//! | [`drive`] | a drive: the real decisions on the real state |
//! | [`task`], [`actors`], [`coordinate`] | coordinators: the real machines, driven |
//! | [`exhaustive`] | every order of events, for small bounds |
//! | [`scopes`] | what spans keys: bucket epochs, multipart uploads |
//! | [`walk`], [`replaced`] | random walks and the quiet end of a run; where some of them begin |
//! | [`purged`] | installs below the purge floor, and walks that begin with one |
//! | [`versions`] | new versions, `null`, overtaken writes, and walks that begin with versions |
//! | [`feed`], [`feed_state`] | events of writes, and what must be true of them in the end |
//! | [`history`] | what clients were told, and whether it is linearizable |
//! | [`bugs`] | planted bugs |

mod actors;
mod bugs;
mod choices;
mod config;
mod coordinate;
mod drive;
pub mod exhaustive;
mod feed;
mod feed_state;
mod finale;
mod history;
mod ids;
mod purged;
mod replaced;
mod rng;
mod scopes;
mod search;
mod task;
#[cfg(test)]
mod tests;
mod versions;
mod walk;
mod world;

pub use bugs::{Bug, Part};
pub use search::{SearchResult, Violation, run, search};
pub use walk::Report;
