//! Who owns drives at work: [`actor`]s with a drive's threads, the [`supervisor`] that opens, places and replaces them, and
//! [`local`], the carrier to the drives of this process.

pub mod actor;
#[cfg(any(debug_assertions, feature = "testing"))]
pub mod conformance;
pub mod gather;
pub(crate) mod local;
mod recent_reads;
pub mod supervisor;
