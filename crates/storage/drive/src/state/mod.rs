//! What every decision of a drive rests on: the [`core::Core`], and what a restart forgets.

pub(crate) mod account;
pub(crate) mod admission;
pub(crate) mod audit;
pub(crate) mod bounds;
pub(crate) mod core;
pub(crate) mod decision;
pub(crate) mod id_map;
pub(crate) mod notice;
pub(crate) mod pieces;
pub(crate) mod pins;
pub(crate) mod promises;
pub(crate) mod room;
pub(crate) mod rot_met;
pub(crate) mod saved;
pub(crate) mod table;
pub(crate) mod unsynced;
