//! The shortcut for moving a bucket without registers: two writes of its record, and no lease.
//!
//! The parent module defines the lease and the steps of a *window*, the range of keys that is being
//! moved. The first write opens a window that is already frozen. The second hands it over and
//! closes it. The usual steps between them would have nothing to copy or clear. A node that dies
//! between the writes leaves an ordinary frozen window.

use futures::future::try_join_all;
use holdfast_engine_api::StoreError;
use holdfast_register::bucket::{KeyRange, MoveWindow, Ownership};
use holdfast_types::BucketStamp;

use crate::{
    bucket::move_document::read_progress,
    set::{
        registry::{FREEZE_POLL, freeze_limit},
        scan::ScanPosition,
    },
    task,
};

use super::{
    Moves,
    subject::{BUCKET_SPACES, MoveSubject, SubjectRecord},
    window_stamp::WindowStamp,
};

/// Moves a bucket if it is empty. Returns whether it has reached `goal`.
pub(super) async fn try_move(
    moves: &Moves,
    subject: &MoveSubject,
    placed: &SubjectRecord,
    goal: u32,
) -> Result<bool, StoreError> {
    let id = moves.sets.draw_operation();
    if let Some(frozen) = placed.ownership.opened(KeyRange::default(), goal, id) {
        let frozen = frozen.frozen().expect("the window was just opened");
        let window = frozen.window().expect("there is a window");
        if placed.ownership.range_count() > 1
            || subject.places_alike(moves, window.from, goal)
            || read_progress(&moves.buckets).await?.is_paused(moves.sets.now_micros())
        {
            return Ok(false);
        }
        match is_empty(moves, subject, placed.stamp, window).await {
            Ok(true) => subject.change(moves, placed, frozen).await?,
            // Another node may be taking the same shortcut.
            Err(StoreError::BucketChanged { .. }) => {}
            other => return other,
        }
    }
    let mut deadline = None;
    loop {
        let Some(now) = subject.read(moves).await? else { return Ok(true) };
        let Some(window) = now.ownership.frozen_window() else {
            return Ok(now.ownership.has_reached(goal));
        };
        let limit = freeze_limit(window);
        if window.mover == id {
            subject.change(moves, &now, finish(moves, subject, &now, window).await).await?;
        } else if task::until(*deadline.get_or_insert_with(|| task::after(limit))).is_zero() {
            return Ok(false);
        } else {
            tokio::time::sleep(FREEZE_POLL).await;
        }
    }
}

/// The bucket's ownership with the frozen window closed. The window is handed over only if its sets
/// have no register of the bucket (INV-MOVE-3), and is given up otherwise.
async fn finish(
    moves: &Moves,
    subject: &MoveSubject,
    frozen: &SubjectRecord,
    window: &MoveWindow,
) -> Ownership {
    let is_stamped = WindowStamp::new(moves, subject, frozen.stamp, window).install().await.is_ok();
    let next = match is_stamped && is_empty(moves, subject, frozen.stamp, window).await == Ok(true)
    {
        true => frozen.ownership.handed_over([]),
        false => frozen.ownership.given_up(),
    };
    next.and_then(|next| next.closed()).expect("the window is frozen")
}

/// Whether the window's sets show no register of the bucket, not even a tombstone.
async fn is_empty(
    moves: &Moves,
    subject: &MoveSubject,
    stamp: BucketStamp,
    window: &MoveWindow,
) -> Result<bool, StoreError> {
    let mut scans = Vec::new();
    for set in subject.sets_in(moves, &[window.from, window.to])? {
        for space in BUCKET_SPACES {
            scans.push(async move {
                // A page can be empty although more follow, if the scan passed many purged keys.
                let mut next = Some(ScanPosition::default());
                while let Some(start) = next {
                    let page = set.scan_registers(stamp, space, start, None).await?;
                    if !page.registers.is_empty() {
                        return Ok(false);
                    }
                    next = page.next;
                }
                Ok::<bool, StoreError>(true)
            });
        }
    }
    Ok(!try_join_all(scans).await?.contains(&false))
}
