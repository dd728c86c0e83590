//! The process: its allocator, runtimes, program file, clock and randomness.
//!
//! | module | holds |
//! |---|---|
//! | [`runtimes`] | the tokio runtimes |
//! | [`allocator`] | the memory allocator |
//! | `thread_cache` | each worker thread's recently freed blocks |
//! | [`clock_and_random`] | the real clock and randomness |
//! | [`program`] | restarting the process with `exec` |

pub mod allocator;
pub mod clock_and_random;
pub mod program;
pub mod runtimes;
mod thread_cache;
