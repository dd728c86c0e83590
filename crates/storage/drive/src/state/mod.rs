//! The state of an open drive, which [`core::Core`] holds together. The durable part is the
//! `table`. Other parts, such as `promises` and `pins`, exist only in memory.
//!
//! To *decide* a request is to evaluate it against this state and log its changes, synchronously.
//! The *basis* of a value or a reply is the number of the newest log batch that it depends on.

pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod bounds;
pub(crate) mod core;
pub(crate) mod decision;
pub(crate) mod notice;
pub(crate) mod pieces;
pub(crate) mod pins;
pub(crate) mod promises;
pub(crate) mod room;
pub(crate) mod run_corruption;
pub(crate) mod saved;
pub(crate) mod space_usage;
pub(crate) mod table;
pub(crate) mod unsynced;
