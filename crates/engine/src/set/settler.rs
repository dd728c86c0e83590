//! Telling drives what was chosen. The set's actor collects the notes into batches.
//!
//! A note that is lost costs nothing but a resolve: the drives hold the entry unsettled, and after
//! `resolve_after` their node resolves it.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_drive_api::{DriveError, DriveRequest, Settle};
use holdfast_register::{HolderMask, Refusal};
use holdfast_types::{
    BucketId, BucketPhase, BucketStamp, OperationId, VersionId, limits, quorum::DRIVES_MAX,
};

use crate::drives::{SetDrives, messages::Calls, placement::Route};

/// Notes of one batch: each is a request to every drive.
pub(super) const BATCH_NOTES_MAX: usize = limits::BATCH_REQUESTS_MAX / DRIVES_MAX as usize;

/// An operation that was chosen, and who holds its shards.
#[derive(Clone, Debug)]
pub(crate) struct Chosen {
    pub(crate) route: Route,
    pub(crate) scope: BucketStamp,
    pub(crate) version: VersionId,
    pub(crate) operation: OperationId,
    /// Empty for a revision of a version whose shards are all lost (INV-REF-2).
    pub(crate) holders: HolderMask,
}

/// Tells all drives that are up what was chosen, one message a node, and waits for their answers.
///
/// Notes whose bucket has a newer stamp are sent once more. Each step of a move would otherwise
/// leave the writes just before it to the resolver, and their space in use.
pub(crate) async fn settle(drives: &Arc<SetDrives>, mut notes: Vec<Chosen>) {
    assert!(notes.len() <= BATCH_NOTES_MAX, "a message has room for all notes");
    let newer = send(drives, &notes).await;
    notes.retain_mut(|note| {
        let current = newer.get(&note.scope.id).filter(|it| it.epoch > note.scope.epoch);
        current.map(|current| note.scope = *current).is_some()
    });
    if !notes.is_empty() {
        send(drives, &notes).await;
    }
}

/// Returns the newer stamps of live buckets that drives have named.
async fn send(drives: &Arc<SetDrives>, notes: &[Chosen]) -> BTreeMap<BucketId, BucketStamp> {
    let mut requests = Vec::with_capacity(notes.len() * usize::from(drives.n()));
    for note in notes {
        let scope = drives.scope(note.scope);
        for shard in drives.seen(&note.route).up.iter() {
            let settle = Settle {
                scope,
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
    let mut newer = BTreeMap::new();
    while let Some((_, results)) = calls.next().await {
        for (_, result) in results {
            if let Err(DriveError::Refused { refusal: Refusal::BucketOutdated { current }, .. }) =
                result
                && current.phase == BucketPhase::Live
            {
                let known: &mut BucketStamp = newer.entry(current.id).or_insert(current);
                known.epoch = known.epoch.max(current.epoch);
            }
        }
    }
    newer
}
