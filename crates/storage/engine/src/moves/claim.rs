//! [`MoveLease`]: the lease of a mover or worker in the document `move`. The lease's holder reports
//! its progress and learns of the operator's commands by renewing the lease.
//!
//! The parent module defines *mover*, *worker*, *window*, *blocker*, *clear* and *left behind*.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::StoreError;
use holdfast_types::limits;
use parking_lot::Mutex;

use crate::bucket::move_document::{
    Blocker, MoveCounts, MoveDocument, MoverLease, edit_progress, read_progress,
};

use super::{Moves, subject::MoveSubject};

/// How often a lease is renewed.
const RENEW_EVERY: Duration = Duration::from_secs(2);

/// How long a lease lasts. It exceeds the largest clock difference by several renewal intervals.
const LEASE_MICROS: u64 = 2 * limits::CLOCK_SKEW_MICROS_MAX;

/// The wait before a bucket is retried after a mover could not finish it.
const RETRY_MICROS: u64 = 15_000_000;

/// The most blockers that the document keeps, and the most keys that they name for one bucket.
const BLOCKERS_MAX: usize = 128;
const BLOCKERS_OF_BUCKET_MAX: usize = 32;

/// Characters of a blocker's cause that are kept.
const CAUSE_CHARS: usize = 1_000;

/// How often a mover checks whether it has to stop.
const STOP_POLL: Duration = Duration::from_millis(200);

/// The lease of one mover or worker.
pub(super) struct MoveLease {
    moves: Arc<Moves>,
    bucket: String,
    /// The map that the bucket moves to; `None` for the registry, which no command interrupts.
    goal: Option<u32>,
    pub(super) mover: u64,
    is_worker: bool,
    state: Mutex<ClaimState>,
    /// Serializes renewals, so that the stored counters only rise.
    renewing: tokio::sync::Mutex<()>,
    /// Read-locked while a body is copied or a window is cleared. A pause interrupts neither, so
    /// the lease counts as idle only while this is unlocked.
    pub(super) busy: tokio::sync::RwLock<()>,
}

#[derive(Default)]
struct ClaimState {
    counts: MoveCounts,
    position: String,
    /// See [`MoveDocument::largest_key_bytes`].
    largest_key_bytes: u64,
    /// The keys that were left behind, and why.
    blockers: Vec<Blocker>,
    /// The number of further keys that were left behind.
    unnamed_blockers: u64,
    bytes_per_second: u64,
    /// The recent speed of this bucket's mover and workers together.
    bucket_bytes_per_second: u64,
    is_paused: bool,
    /// The offline drives whose shards are given up, once the operator has accepted losses.
    accepted_loss: Option<Vec<String>>,
    /// The value of `accepted_loss` when the lease was taken.
    accepted_loss_at_start: Option<Vec<String>>,
    /// This bucket's share of the rate limit; 0 for none.
    rate_limit: u64,
    is_lost: bool,
}

/// Whether a mover on `node` may take the lease of `bucket`. A node does not move a bucket twice at
/// once, so a lease in its own name is left over from before its restart.
pub(super) fn is_available(
    progress: &MoveDocument,
    bucket: &str,
    node: &str,
    goal: u32,
    now_micros: u64,
) -> bool {
    let lease = progress.leases.iter().find(|lease| lease.bucket == bucket);
    let is_foreign = |lease: &MoverLease| lease.node != node || node.is_empty();
    if lease.is_some_and(|lease| lease.until_micros > now_micros && is_foreign(lease)) {
        return false;
    }
    let rests = |blocker: &Blocker| blocker.bucket == bucket && blocker.retry_micros > now_micros;
    let is_resting = progress.goal == goal && progress.blockers.iter().any(rests);
    // During a pause, a lease is taken only to close the window of a dead mover.
    let is_wanted = progress.goal <= goal && (!progress.is_paused(now_micros) || lease.is_some());
    bucket.is_empty() || (is_wanted && !is_resting)
}

impl MoveLease {
    /// Takes the lease of `subject`, if it is available.
    pub(super) async fn take(
        moves: &Moves,
        subject: &MoveSubject,
        goal: u32,
    ) -> Result<Option<Arc<Self>>, StoreError> {
        let (claim, lease) = Self::new(moves, subject, goal, false);
        let now = moves.sets.now_micros();
        let take = |progress: &mut MoveDocument| {
            if is_available(progress, &lease.bucket, &lease.node, goal, now) {
                progress.aim_at(claim.goal.unwrap_or_default(), now);
                progress.leases.retain(|other| other.bucket != lease.bucket);
                progress.leases.push(lease.clone());
            }
        };
        // Read first, because even an edit that changes nothing competes with lease renewals.
        let stored = read_progress(&moves.buckets).await?;
        if !is_available(&stored, &lease.bucket, &lease.node, goal, now) {
            return Ok(None);
        }
        let progress = edit_progress(&moves.buckets, take).await?;
        claim.state.lock().accepted_loss_at_start = claim.accepted_loss_in(&progress);
        Ok(claim.learn(&progress).is_ok().then_some(claim))
    }

    /// Takes a worker's lease for `subject`, which another node is moving.
    pub(super) async fn join(
        moves: &Moves,
        subject: &MoveSubject,
        goal: u32,
    ) -> Result<Arc<Self>, StoreError> {
        let (claim, lease) = Self::new(moves, subject, goal, true);
        let now = moves.sets.now_micros();
        let join = |progress: &mut MoveDocument| {
            progress.workers.retain(|other| other.node != lease.node && other.until_micros > now);
            progress.workers.push(lease.clone());
        };
        claim.learn(&edit_progress(&moves.buckets, join).await?)?;
        Ok(claim)
    }

    fn new(
        moves: &Moves,
        subject: &MoveSubject,
        goal: u32,
        is_worker: bool,
    ) -> (Arc<Self>, MoverLease) {
        let claim = Self {
            moves: moves.shared(),
            bucket: subject.name().to_owned(),
            goal: subject.is_bucket().then_some(goal),
            mover: moves.sets.seams.random.next_u64(),
            is_worker,
            state: Mutex::default(),
            renewing: tokio::sync::Mutex::default(),
            busy: tokio::sync::RwLock::default(),
        };
        let lease = MoverLease {
            bucket: claim.bucket.clone(),
            mover: claim.mover,
            node: moves.sets.local_name(),
            until_micros: moves.sets.now_micros() + LEASE_MICROS,
            ..MoverLease::default()
        };
        (Arc::new(claim), lease)
    }

    /// Renews the lease regularly. Returns only when the lease is lost, for example to another
    /// mover.
    pub(super) async fn keep(&self) -> StoreError {
        let clock = &self.moves.sets.seams.clock;
        loop {
            let began = clock.monotonic_micros();
            let before = self.state.lock().counts.bytes;
            tokio::time::sleep(RENEW_EVERY).await;
            let millis = (clock.monotonic_micros().saturating_sub(began) / 1_000).max(1);
            {
                let mut state = self.state.lock();
                let recent = (state.counts.bytes - before) * 1_000 / millis;
                state.bytes_per_second = (3 * state.bytes_per_second + recent) / 4;
            }
            match self.renew().await {
                Err(error) if self.state.lock().is_lost => return error,
                Err(error) => tracing::debug!(bucket = self.bucket, %error, "lease not renewed"),
                Ok(()) => {}
            }
        }
    }

    /// Extends the lease and stores the counters. Fails if the lease is not this mover's any more.
    pub(super) async fn renew(&self) -> Result<(), StoreError> {
        let _turn = self.renewing.lock().await;
        let until_micros = self.moves.sets.now_micros() + LEASE_MICROS;
        let renew = |progress: &mut MoveDocument| self.report(progress, until_micros);
        self.learn(&edit_progress(&self.moves.buckets, renew).await?)
    }

    /// Ends the lease. After an `error` a window may still be open, so a mover's lease is then
    /// stored as expired instead of being removed.
    pub(super) async fn release(&self, error: Option<&StoreError>) -> Result<(), StoreError> {
        if let Some(error) = error {
            self.leave_behind(b"", error);
        }
        let release = |progress: &mut MoveDocument| {
            self.report(progress, 0);
            progress.leases.retain(|lease| lease.mover != self.mover || error.is_some());
            progress.workers.retain(|lease| lease.mover != self.mover);
        };
        edit_progress(&self.moves.buckets, release).await.map(drop)
    }

    fn report(&self, progress: &mut MoveDocument, until_micros: u64) {
        let state = self.state.lock();
        let leases = if self.is_worker { &mut progress.workers } else { &mut progress.leases };
        let own = leases.iter_mut().find(|lease| lease.mover == self.mover);
        let Some(lease) = own else { return };
        let reported = std::mem::replace(&mut lease.counts, state.counts);
        lease.until_micros = until_micros;
        lease.position.clone_from(&state.position);
        lease.bytes_per_second = state.bytes_per_second;
        lease.is_idle = self.goal.is_some() && state.is_paused && self.busy.try_write().is_ok();
        if self.goal.is_some_and(|goal| goal != progress.goal) {
            return;
        }
        if self.goal.is_some() {
            progress.largest_key_bytes = progress.largest_key_bytes.max(state.largest_key_bytes);
            progress.counts.bytes += state.counts.bytes.saturating_sub(reported.bytes);
            progress.counts.versions += state.counts.versions.saturating_sub(reported.versions);
            progress.counts.compared += state.counts.compared.saturating_sub(reported.compared);
            progress.counts.lost += state.counts.lost.saturating_sub(reported.lost);
        }
        if state.counts.versions > 0 && !self.is_worker {
            progress.blockers.retain(|it| it.bucket != self.bucket || !it.waits_for_space());
        }
        // The blockers of the last attempt stay visible until this attempt has blockers of its own,
        // or has ended.
        if self.is_worker || (until_micros > 0 && state.blockers.is_empty()) {
            return;
        }
        // Keys that were left behind before their loss was accepted are retried at once.
        let rests = self.accepted_loss_in(progress) == state.accepted_loss_at_start;
        let retry_micros = if rests { self.moves.sets.now_micros() + RETRY_MICROS } else { 0 };
        let more = Some(state.unnamed_blockers).filter(|count| *count > 0);
        let more = more.map(|count| Blocker {
            cause: format!("{count} more keys cannot be copied"),
            ..Blocker::default()
        });
        let blocker =
            |it: &Blocker| Blocker { bucket: self.bucket.clone(), retry_micros, ..it.clone() };
        progress.blockers.retain(|blocker| blocker.bucket != self.bucket);
        progress.blockers.splice(..0, state.blockers.iter().chain(&more).map(blocker));
        progress.blockers.truncate(BLOCKERS_MAX);
    }

    fn learn(&self, progress: &MoveDocument) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        let leases = if self.is_worker { &progress.workers } else { &progress.leases };
        state.is_lost = !leases.iter().any(|lease| lease.mover == self.mover);
        if state.is_lost {
            let message = "another node has taken over the move".to_owned();
            return Err(StoreError::Overloaded { message });
        }
        let now = self.moves.sets.now_micros();
        let node = self.moves.sets.local_name();
        let live = || progress.live_leases(now);
        let of_bucket = || live().filter(|lease| lease.bucket == self.bucket);
        state.is_paused = progress.is_paused(now);
        state.accepted_loss = self.accepted_loss_in(progress);
        state.bucket_bytes_per_second = of_bucket().map(|lease| lease.bytes_per_second).sum();
        let per_lease = progress.rate_limit.div_ceil(live().count().max(1) as u64);
        state.rate_limit = per_lease.saturating_mul(of_bucket().count().max(1) as u64);
        let own = live().filter(|lease| lease.node == node).count().max(1) as u64;
        self.moves.pace.limit(per_lease.saturating_mul(own));
        Ok(())
    }

    fn accepted_loss_in(&self, progress: &MoveDocument) -> Option<Vec<String>> {
        let applies = self.goal == Some(progress.goal);
        (applies && progress.accepts_loss).then(|| progress.lost_drives.clone())
    }

    pub(super) fn is_paused(&self) -> bool {
        self.goal.is_some() && self.state.lock().is_paused
    }

    /// Whether the move was paused, or the layout has a newer goal.
    pub(super) fn must_stop(&self) -> bool {
        self.is_outdated() || self.is_paused()
    }

    /// Whether the layout has a newer goal.
    pub(super) fn is_outdated(&self) -> bool {
        self.goal.is_some_and(|goal| goal != self.moves.sets.layout().goal().0)
    }

    /// Returns once `condition` holds.
    pub(super) async fn until(&self, condition: impl Fn(&Self) -> bool + Send) {
        while !condition(self) {
            tokio::time::sleep(STOP_POLL).await;
        }
    }

    /// The offline drives whose shards count as lost, if unreadable versions may be given up.
    pub(super) fn accepted_loss(&self) -> Option<Vec<String>> {
        self.state.lock().accepted_loss.clone()
    }

    /// This bucket's rate limit (0 for none) and its recent speed, in bytes per second.
    pub(super) fn rates(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.rate_limit, state.bucket_bytes_per_second)
    }

    /// Adds to the counters.
    pub(super) fn count(&self, add: impl FnOnce(&mut MoveCounts)) {
        add(&mut self.state.lock().counts);
    }

    /// Records that a key with `bytes` in all its versions has to move.
    pub(super) fn note_key(&self, bytes: u64) {
        let mut state = self.state.lock();
        state.largest_key_bytes = state.largest_key_bytes.max(bytes);
    }

    pub(super) fn set_position(&self, key: &[u8]) {
        // A window that begins just after a key starts at that key with a zero byte appended. The
        // position shows the key without that byte.
        let key = key.strip_suffix(&[0]).unwrap_or(key);
        self.state.lock().position = String::from_utf8_lossy(key).into_owned();
    }

    /// Reports a key that could not be moved.
    pub(super) fn leave_behind(&self, key: &[u8], error: &StoreError) {
        self.add_blocker(key, &error.to_string(), matches!(error, StoreError::Full { .. }));
    }

    /// Reports why a key cannot be moved. An empty `key` stands for the whole bucket.
    pub(super) fn add_blocker(&self, key: &[u8], cause: &str, lacks_space: bool) {
        let mut state = self.state.lock();
        if key.is_empty() || state.blockers.len() < BLOCKERS_OF_BUCKET_MAX {
            state.blockers.push(Blocker {
                key: String::from_utf8_lossy(key).into_owned(),
                cause: cause.chars().take(CAUSE_CHARS).collect(),
                is_about_space: Some(lacks_space),
                ..Blocker::default()
            });
        } else {
            state.unnamed_blockers += 1;
        }
    }
}
