//! The window stamp, [`WindowStamp`]: the bucket stamp under which a node works on a *window*, the
//! range of keys that is being moved. The parent module defines *mover* and *freeze*.
//!
//! A change of the bucket's settings raises its epoch, but leaves the window as it is. The work
//! then continues under the new stamp, so that no body is copied twice. Any change of the window
//! ends the work (INV-MOVE-2). Work on a frozen window never continues under a new stamp
//! (INV-MOVE-3).

use std::{sync::Arc, time::Duration};

use futures::future::try_join_all;
use holdfast_engine_api::StoreError;
use holdfast_register::bucket::{MoveWindow, WindowState};
use holdfast_types::BucketStamp;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::bucket::install;

use super::{Moves, subject::MoveSubject};

/// How often the record is read to notice a changed window. Drives normally show a change by
/// refusing a request, but no request is sent during a long copy or a pause.
const WATCH_EVERY: Duration = Duration::from_secs(2);

/// The most attempts of a write that fails while the epoch changes. The new epoch may not be the
/// cause, so the retries are limited.
const ATTEMPTS_MAX: u32 = 4;

/// Entries that a node writes at once in a window. They may all share one message to each node.
pub(super) const WRITES_AT_ONCE: usize = 64;

/// One state of a window, and the newest known stamp under which the window has that state.
pub(super) struct WindowStamp {
    pub(super) moves: Arc<Moves>,
    pub(super) subject: MoveSubject,
    pub(super) window: MoveWindow,
    pub(super) writes: Semaphore,
    stamp: Mutex<BucketStamp>,
    /// Lets one request read the record on behalf of all that have failed.
    refreshing: tokio::sync::Mutex<()>,
}

impl WindowStamp {
    pub(super) fn new(
        moves: &Moves,
        subject: &MoveSubject,
        stamp: BucketStamp,
        window: &MoveWindow,
    ) -> Arc<Self> {
        Arc::new(Self {
            moves: moves.shared(),
            subject: subject.clone(),
            window: window.clone(),
            writes: Semaphore::new(WRITES_AT_ONCE),
            stamp: Mutex::new(stamp),
            refreshing: tokio::sync::Mutex::default(),
        })
    }

    pub(super) fn stamp(&self) -> BucketStamp {
        *self.stamp.lock()
    }

    /// Installs the stamp on W drives in each of the window's sets, so that no request or mover
    /// with an older one finds a quorum.
    pub(super) async fn install(&self) -> Result<(), StoreError> {
        self.install_stamp(self.stamp()).await
    }

    /// Runs `request`. Retries it under the new stamp if drives refused it only because the
    /// bucket's settings have changed.
    pub(super) async fn run<T, F>(
        &self,
        request: impl Fn(BucketStamp) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        loop {
            let stamp = self.stamp();
            let error = match Box::pin(request(stamp)).await {
                Err(error @ StoreError::BucketChanged { .. }) => error,
                outcome => return outcome,
            };
            if !Box::pin(self.refresh(stamp)).await? {
                return Err(error);
            }
        }
    }

    /// As [`Self::run`], for a write that uses a new operation ID each time. The write is also
    /// repeated if the settings changed partway through it.
    pub(super) async fn run_repeatable<T, F>(
        &self,
        write: impl Fn(BucketStamp) -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        for _ in 1..ATTEMPTS_MAX {
            let stamp = self.stamp();
            let error = match self.run(&write).await {
                Err(error @ (StoreError::Unknown { .. } | StoreError::Overloaded { .. })) => error,
                outcome => return outcome,
            };
            if !Box::pin(self.refresh(stamp)).await? {
                return Err(error);
            }
        }
        self.run(&write).await
    }

    /// Returns once a bucket's window has changed, or the bucket is gone.
    pub(super) async fn watch(&self) -> StoreError {
        loop {
            tokio::time::sleep(WATCH_EVERY).await;
            if let Err(error @ StoreError::BucketChanged { .. }) = self.refresh(self.stamp()).await
            {
                return error;
            }
        }
    }

    /// Looks for a newer stamp than `used`, and returns whether the work can continue under one.
    async fn refresh(&self, used: BucketStamp) -> Result<bool, StoreError> {
        if self.window.state == WindowState::Frozen || !self.subject.is_bucket() {
            return Ok(false);
        }
        let _only = self.refreshing.lock().await;
        if self.stamp() != used {
            return Ok(true);
        }
        let placed = self.subject.read(&self.moves).await?;
        let current = placed.as_ref().map_or(BucketStamp::gone(used.id), |it| it.stamp);
        if placed.is_none_or(|it| it.ownership.window() != Some(&self.window)) {
            return Err(StoreError::BucketChanged { current });
        }
        if current != used {
            self.install_stamp(current).await?;
            *self.stamp.lock() = current;
        }
        Ok(current != used)
    }

    async fn install_stamp(&self, stamp: BucketStamp) -> Result<(), StoreError> {
        let mut installs = Vec::new();
        for set in self.subject.sets_in(&self.moves, &[self.window.from, self.window.to])? {
            installs.push(install(&set.drives, stamp, set.quorum().write()));
        }
        try_join_all(installs).await.map(drop)
    }
}
