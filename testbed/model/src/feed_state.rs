//! [`FeedState`]: the part of a run that [`super::feed`] changes and judges.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_types::{Ballot, Entry, EntryKind, OperationId, note::with_note};

use super::history::Id;

/// The feed of a run, and what its coordinators owe it.
#[derive(Clone, Debug, Default, Hash)]
pub struct FeedState {
    /// Whether the bucket has rules.
    pub is_on: bool,
    /// The events that were stored: their sequencers, and their writes.
    pub events: BTreeSet<(Ballot, Id, EntryKind)>,
    /// The orders under which each write was sent.
    pub sent: BTreeSet<(Id, Ballot)>,
    /// By task: the chosen entry whose event it is about to store.
    pub owed: BTreeMap<u32, Entry>,
    /// By task: the operation whose event it has stored.
    pub stored: BTreeMap<u32, OperationId>,
}

impl FeedState {
    /// The metadata of a client's entry.
    pub(crate) fn metadata(&self) -> Bytes {
        if self.is_on { with_note(&[], b"note") } else { Bytes::new() }
    }

    /// Whether a task's next step is to store an event.
    pub(crate) fn is_owed_by(&self, task: u32) -> bool {
        self.owed.contains_key(&task)
    }
}
