//! Bringing drives back to full width, in the background and on an operator's word.
//!
//! | module | holds |
//! |---|---|
//! | `workers`, `work_item` | what the drives of a node list as work, worked off item by item |
//! | `backlog` | how much of its repair records the healer reads in one pass |
//! | `healer`, `part_repair` | a settled entry, and the parts of an object, brought to drives that lack them |
//! | `rebuild`, `compare` | a drive that took a slot over, or whose records rotted, gets all that it should hold |
//! | `redundancy`, `comparison_record` | the regular comparison of a set's drives; read repair |
//! | `copies` | whether an entry that few drives hold is live, or was deleted and purged |
//! | `reencode` | versions that were stored with fewer data shards get the usual number |
//! | `throttle` | how fast all of that goes: clients come first |
//! | `quarantine` | versions that too few good shards are left of, by the word of all drives |
//! | `scrub` | orders to the scrub of every drive |
//! | `accept` | making drives agree after an operator has accepted a loss |
//! | `stamps` | under which stamps the requests of the background go out |

pub(crate) mod accept;
mod backlog;
mod compare;
mod comparison_record;
mod copies;
mod healer;
mod part_repair;
pub mod quarantine;
pub mod rebuild;
pub mod redundancy;
pub(crate) mod reencode;
pub mod scrub;
mod stamps;
pub(crate) mod throttle;
mod work_item;
pub mod workers;
