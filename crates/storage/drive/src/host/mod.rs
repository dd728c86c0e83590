//! Runs the drives of a node. Each open drive has an [`actor`] and its own threads. The
//! [`supervisor`] opens, closes and reopens the drives, and [`local`] delivers requests to them.

pub mod actor;
#[cfg(any(debug_assertions, feature = "testing"))]
pub mod conformance;
pub mod gather;
pub(crate) mod local;
mod recent_reads;
pub mod supervisor;
