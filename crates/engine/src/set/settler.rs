//! Telling drives what was chosen, in batches.
//!
//! ```text
//!  coordinators --Chosen--> [queue] --every settle_every, one message a node--> drives
//! ```
//!
//! A note that is lost costs nothing but a resolve: the drives hold the entry unsettled, and after
//! `resolve_after` their node resolves it.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use holdfast_drive_api::{DriveRequest, Settle};
use holdfast_register::HolderMask;
use holdfast_types::{BucketStamp, OperationId, VersionId, limits, quorum::DRIVES_MAX};
use tokio::{sync::mpsc, time::Instant};

use crate::{
    drives::{SetDrives, messages::Calls, placement::Route},
    task,
};

/// Notes that wait at most; beyond it they are dropped and resolved later. About 200 bytes each.
const NOTES_MAX: usize = 65_536;

/// Notes of one batch: each is a request to every drive.
const BATCH_NOTES_MAX: usize = limits::BATCH_REQUESTS_MAX / DRIVES_MAX as usize;

/// An operation that was chosen, and who holds its shards.
#[derive(Clone, Debug)]
pub(crate) struct Chosen {
    pub(crate) route: Route,
    pub(crate) scope: BucketStamp,
    pub(crate) version: VersionId,
    pub(crate) operation: OperationId,
    pub(crate) holders: HolderMask,
}

/// The way to a set's settle queue.
pub(crate) struct Settler {
    notes: mpsc::Sender<Chosen>,
}

impl Settler {
    /// Starts the queue of a set. It ends when the last handle of the set is gone.
    pub(super) fn start(drives: &Arc<SetDrives>) -> Self {
        let (notes, coming) = mpsc::channel(NOTES_MAX);
        let queue = SettleQueue {
            drives: Arc::downgrade(drives),
            coming,
            waiting: Vec::new(),
            flush_at: None,
            every: drives.knobs.settle_every,
        };
        task::detach(queue.run());
        Self { notes }
    }

    /// Hands over a note; a full queue drops it.
    pub(super) fn settle_soon(&self, chosen: Chosen) {
        if self.notes.try_send(chosen).is_err() {
            tracing::debug!("settle queue is full: left to the resolver");
        }
    }
}

/// Tells all drives that are up what was chosen, one message a node, and waits for their answers.
pub(crate) async fn settle(drives: &Arc<SetDrives>, notes: Vec<Chosen>) {
    assert!(notes.len() <= BATCH_NOTES_MAX, "a message has room for all notes");
    let mut requests = Vec::with_capacity(notes.len() * usize::from(drives.n()));
    for note in notes {
        debug_assert!(!note.holders.is_empty(), "what was chosen has holders");
        for shard in drives.up(&note.route) {
            let settle = Settle {
                scope: drives.scope(note.scope),
                key: note.route.key.clone(),
                version: note.version,
                operation: note.operation,
                holders: note.holders,
                set_size: drives.n(),
            };
            requests.push((note.route.slot_of(shard), DriveRequest::Settle(settle)));
        }
    }
    let mut calls = Calls::default();
    drives.send_slots(requests, &mut calls);
    // The answers say nothing: they are not gathered.
    while calls.next().await.is_some() {}
}

struct SettleQueue {
    drives: Weak<SetDrives>,
    coming: mpsc::Receiver<Chosen>,
    waiting: Vec<Chosen>,
    flush_at: Option<Instant>,
    every: Duration,
}

impl SettleQueue {
    async fn run(mut self) {
        loop {
            let flush_at = self.flush_at;
            tokio::select! {
                chosen = self.coming.recv() => match chosen {
                    Some(chosen) => self.take(chosen),
                    None => return,
                },
                () = task::sleep_until(flush_at) => self.flush(),
            }
        }
    }

    fn take(&mut self, chosen: Chosen) {
        self.waiting.push(chosen);
        if self.waiting.len() >= BATCH_NOTES_MAX {
            self.flush();
        } else if self.flush_at.is_none() {
            self.flush_at = Some(task::after(self.every));
        }
    }

    /// Sends what has gathered without waiting for the answers.
    fn flush(&mut self) {
        self.flush_at = None;
        let notes = std::mem::take(&mut self.waiting);
        let Some(drives) = self.drives.upgrade() else { return };
        task::detach(async move { settle(&drives, notes).await });
    }
}
