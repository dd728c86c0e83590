//! The requests that a node keeps refusing, although none of its parts has failed.

use serde::{Deserialize, Serialize};

/// A series of refusals with one cause, none of them long after the one before.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RefusalSeries {
    /// Why the requests were refused.
    pub cause: RefusalCause,
    /// The bucket or the access key; empty if the cause is a limit of the node.
    pub subject: String,
    /// The number of refused requests.
    pub requests: u64,
    /// The seconds since the first one.
    pub seconds_since_first: u64,
    /// The seconds since the last one.
    pub seconds_since_last: u64,
}

/// A cause of refusals that an operator has to fix.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RefusalCause {
    /// The bucket has reached its quota.
    Quota,
    /// The bucket's quota evicts too slowly. Writes that waited long count as refused too.
    Eviction,
    /// The access key has expired.
    ExpiredKey,
    /// All connections of the node are busy.
    Connections,
    /// The node has reached a limit that follows from its memory, such as on requests in flight.
    Memory,
    /// The report comes from another release, and its cause is unknown.
    #[default]
    #[serde(other)]
    Other,
}
