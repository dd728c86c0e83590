//! The process: its allocator, runtimes, program file, clock and randomness.
//!
//! | module | holds |
//! |---|---|
//! | [`runtimes`] | the tokio runtimes |
//! | [`allocator`] | where memory comes from |
//! | [`clock_and_random`] | the real clock and randomness |
//! | [`program`] | what begins anew in its place |

pub mod allocator;
pub mod clock_and_random;
pub mod program;
pub mod runtimes;
