//! Restores missing shards and cleans up registers, in the background and on an operator's command.
//!
//! | module | responsibility |
//! |---|---|
//! | `workers`, `work_item` | the resolver, healer and purger of drives' pending items |
//! | `backlog` | how many repair records the healer reads in one pass |
//! | `healer`, `part_repair` | installing a settled entry and its parts on drives that lack them |
//! | `rebuild` | filling a new drive, or the corrupt key ranges of a drive |
//! | `compare` | merging the indexes of a set's drives |
//! | `redundancy`, `comparison_record` | the regular comparison of drives, and read repair |
//! | `copies` | deciding whether an entry that few drives hold is live or was deleted |
//! | `reencode` | re-encoding narrow versions with the usual number of data shards |
//! | `throttle` | limiting the speed of repairs, so that clients come first |
//! | `quarantine` | the list of versions that cannot be repaired automatically |
//! | `scrub` | sending scrub commands to every drive |
//! | `accept` | making drives agree after an operator has accepted a loss |
//! | `losses` | naming the versions that a command would give up |
//! | `stamps` | the bucket stamps for background requests |

pub(crate) mod accept;
mod backlog;
mod compare;
pub(crate) mod comparison_record;
mod copies;
mod healer;
pub(crate) mod losses;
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
