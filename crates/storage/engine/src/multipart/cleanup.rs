//! Frees what completed and aborted uploads leave behind: the registers of their parts, and expired
//! completion responses, which are stored in case a client retries.
//!
//! The node that ends an upload tries this first, and periodic *sweeps* over all uploads find the
//! rest. The state machine [`UploadSweep`] decides which parts may be freed (INV-UPLOAD-4).

use std::{
    collections::BTreeSet,
    future::ready,
    ops::ControlFlow,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_register::{
    Candidate,
    upload::{
        SweepCommand, SweepReply, TransitionDecision, UploadSweep, UploadTransition,
        sweep::{SweepOutcome, is_everywhere},
    },
};
use holdfast_types::{
    BucketPhase, BucketStamp, Keyspace, NodeIndex, OperationId, RegisterKey, VersionId,
};

use crate::{
    background::{isolate, worker_error},
    bucket::{LiveBucket, record::BucketRecord},
    drives::cork,
    set::{
        Set,
        draft::Draft,
        scan::{OpenEntryPolicy, prefix_end},
    },
    task,
};

use super::{
    Uploads,
    parts::{UploadLocator, UploadParts},
    record::UploadState,
    schedule::{self, DueSweep, SweepSchedule},
    staging::{is_staged, may_be_in_use, seal_staged},
};

const WORKER: &str = "upload-cleanup";

/// How many parts are checked or freed concurrently.
const PARTS_AT_ONCE: usize = 64;

/// The pauses between attempts to free the parts of a completed upload. Whatever is left after the
/// last attempt is found by [`Uploads::sweep`].
const RETRY_SECONDS: [u64; 8] = [1, 4, 10, 20, 40, 80, 160, 320];

/// The page size of a sweep's scans.
const SWEEP_NAMES: usize = 1_000;

impl UploadParts<'_> {
    /// Frees a finished upload's parts in the background, as soon as the drives allow.
    ///
    /// `has_ended` says that the upload is known to be completed or aborted. The cleanup then
    /// continues under newer bucket stamps. That is safe even if the key has moved, because no move
    /// between pools needs the parts of such an upload.
    pub(super) fn clean_up_soon(self, has_ended: bool) {
        let (set, at) = (self.set.clone(), self.at.clone());
        task::detach(async move {
            let parts = UploadParts { set: &set, at: &at };
            let mut followed = at.clone();
            for (attempt, seconds) in RETRY_SECONDS.into_iter().enumerate() {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                let mut outcome = loop {
                    match (UploadParts { set: &set, at: &followed }).clean_up().await {
                        Err(StoreError::BucketChanged { current })
                            if has_ended && is_later(current, followed.stamp) =>
                        {
                            followed.stamp = current;
                        }
                        outcome => break outcome,
                    }
                };
                if attempt == 0 && outcome == Ok(false) {
                    outcome = parts.clean_up_overwritten().await.map(|()| false);
                }
                match outcome {
                    Ok(true) => return,
                    Ok(false) => {}
                    Err(error) => tracing::debug!(upload = %at.upload, %error, "sweep"),
                }
            }
        });
    }

    /// Frees the unneeded parts of other finished uploads to the same key. While a drive is
    /// offline, a completed upload normally keeps its parts. They are not needed once its object is
    /// overwritten.
    async fn clean_up_overwritten(self) -> Result<(), StoreError> {
        let Self { set, at } = self;
        let mut outcome = Ok(());
        for other in uploads_with_parts(set, at.stamp, &at.key).await? {
            if other.upload != at.upload {
                let swept = UploadParts { set, at: &other }.clean_up().await;
                outcome = outcome.and(swept.map(drop));
            }
        }
        outcome
    }

    /// Frees those parts of a completed or deleted upload that may be freed now. Returns whether
    /// none are left.
    ///
    /// # Errors
    /// When too few drives reply, or the object is still being written.
    pub(crate) async fn clean_up(self) -> Result<bool, StoreError> {
        match is_staged(self) {
            true if may_be_in_use(self).await? => Ok(false),
            true => self.free_staged().await,
            false => self.free_unused(VersionId::NULL).await,
        }
    }

    /// As [`Self::clean_up`], for staged parts (see `staging`) of any age (INV-ENCODE-2).
    pub(crate) async fn free_staged(self) -> Result<bool, StoreError> {
        match seal_staged(self).await? {
            Some(version) => self.free_unused(version).await,
            None => Ok(true),
        }
    }

    /// Runs an [`UploadSweep`]. The object is in `version`, unless the upload's register names
    /// another version. Newer versions of the key do not affect these parts (INV-VERSION-6).
    async fn free_unused(self, mut version: VersionId) -> Result<bool, StoreError> {
        let Self { set, at } = self;
        let mut sweep = UploadSweep::new(set.drives.n());
        let swept = loop {
            let reply = match sweep.command() {
                SweepCommand::Read => {
                    let register = at.register();
                    let found = set.read(at.stamp, &register, Some(VersionId::NULL)).await?;
                    let state =
                        UploadState::of(found.as_ref()).map_err(|e| damaged(&register, &e))?;
                    version = state.as_ref().map_or(version, |state| state.record().version());
                    SweepReply::Phase(state.map(|state| state.status.phase()))
                }
                SweepCommand::List => SweepReply::Parts(self.remaining().await?),
                SweepCommand::AskObject => {
                    let object = at.object();
                    SweepReply::Object(
                        set.evaluate_version_on_all_drives(at.stamp, &object, version).await?,
                    )
                }
                SweepCommand::AskParts(named) => {
                    SweepReply::Numbers(self.held_everywhere(named).await)
                }
                SweepCommand::Free(numbers) => {
                    self.free(numbers).await?;
                    SweepReply::Freed
                }
            };
            match sweep.on_reply(reply) {
                ControlFlow::Continue(next) => sweep = next,
                ControlFlow::Break(swept) => break swept,
            }
        };
        match swept {
            SweepOutcome::Clean => Ok(true),
            SweepOutcome::Kept => Ok(false),
            SweepOutcome::Undecided => {
                let message = "free parts: the object is being written".to_owned();
                Err(StoreError::Unknown { message })
            }
            SweepOutcome::Unheard { have, need } => Err(set.drives.below_quorum(need, have, &[])),
        }
    }

    /// The numbers of the `named` parts for which every drive holds the shard of the given
    /// operation.
    async fn held_everywhere(self, named: Vec<(u16, OperationId)>) -> Vec<u16> {
        let Self { set, at } = self;
        let held = |(number, operation)| async move {
            let judged = set.evaluate_on_all_drives(at.stamp, &at.part(number)).await.ok()?;
            is_everywhere(set.drives.n(), &judged, operation).then_some(number)
        };
        let held = stream::iter(named).map(held).buffer_unordered(PARTS_AT_ONCE);
        cork::gathered(held.filter_map(ready).collect()).await
    }

    /// Deletes the registers of parts. Their bytes are freed with the last entry that refers to
    /// them. A part whose delete fails is left to the next sweep.
    ///
    /// # Errors
    /// Only [`StoreError::BucketChanged`], so that the caller can retry under the new stamp.
    pub(crate) async fn free(self, numbers: Vec<u16>) -> Result<(), StoreError> {
        let at = self.at;
        let free = |number| self.free_part(number);
        let freeing = stream::iter(numbers).map(free).buffer_unordered(PARTS_AT_ONCE);
        let errors = freeing.filter_map(|outcome| ready(outcome.err()));
        let errors: Vec<StoreError> = cork::gathered(errors.collect()).await;
        if let Some(changed) =
            errors.iter().find(|it| matches!(it, StoreError::BucketChanged { .. }))
        {
            return Err(changed.clone());
        }
        if !errors.is_empty() {
            let failed = errors.len();
            tracing::info!(upload = %at.upload, failed, "parts of a finished upload are left over");
        }
        Ok(())
    }

    async fn free_part(self, number: u16) -> Result<(), StoreError> {
        let Self { set, at } = self;
        let draft = Draft::tombstone(OperationId::draw(set.drives.random.as_ref()));
        // The upload has ended, so the usual guard on its phase would refuse this write.
        let route = set.drives.route(&at.part(number))?.unguarded();
        set.write_on(at.stamp, &route, VersionId::NULL.into(), draft).await.map(|_| ())
    }
}

/// The uploads to one key that still have parts.
pub(crate) async fn uploads_with_parts(
    set: &Set,
    stamp: BucketStamp,
    key: &[u8],
) -> Result<Vec<UploadLocator>, StoreError> {
    let name = |upload| RegisterKey::upload_name(key, OperationId(upload));
    let end = prefix_end(&name(u128::MAX)).map(Bytes::from);
    let mut walk = UploadWalk::new(set, stamp, Keyspace::Part, name(0), end);
    let mut found = Vec::new();
    while let Some(uploads) = walk.next_page(|_| true).await? {
        // Keep the caller's stamp. The scan may have continued under a newer stamp, under which
        // this set may not own the key.
        found.extend(uploads.into_iter().map(|at| UploadLocator { stamp, ..at }));
    }
    Ok(found)
}

/// The uploads that have registers in a range of one keyspace, page by page.
struct UploadWalk<'a> {
    set: &'a Set,
    stamp: BucketStamp,
    space: Keyspace,
    start: Option<Bytes>,
    end: Option<Bytes>,
    last: Option<OperationId>,
}

impl<'a> UploadWalk<'a> {
    const fn new(
        set: &'a Set,
        stamp: BucketStamp,
        space: Keyspace,
        start: Bytes,
        end: Option<Bytes>,
    ) -> Self {
        Self { set, stamp, space, start: Some(start), end, last: None }
    }

    /// The uploads of the next page that have a register for which `is_wanted` holds.
    async fn next_page(
        &mut self,
        is_wanted: impl Fn(&Candidate) -> bool,
    ) -> Result<Option<Vec<UploadLocator>>, StoreError> {
        let Some(start) = self.start.clone() else { return Ok(None) };
        let page = loop {
            let names = (start.clone(), self.end.clone());
            let open = OpenEntryPolicy::Leave;
            match self.set.scan_with(self.stamp, self.space, names, SWEEP_NAMES, open).await {
                // The bucket's epoch has increased. Continue at the same position under the new
                // stamp.
                Err(StoreError::BucketChanged { current }) if is_later(current, self.stamp) => {
                    self.stamp = current;
                }
                page => break page?,
            }
        };
        let mut uploads = Vec::new();
        for (register, _) in page.entries.into_iter().filter(|(_, found)| is_wanted(found)) {
            let (key, upload, _) = register.upload_parts().map_err(|e| damaged(&register, &e))?;
            if self.last.replace(upload) != Some(upload) {
                uploads.push(UploadLocator::in_set(self.set, self.stamp, &key, upload));
            }
        }
        self.start = page.next;
        Ok(Some(uploads))
    }
}

/// The worker that runs this node's sweeps when its schedule says so.
struct UploadCleanup {
    uploads: Weak<Uploads>,
    node: NodeIndex,
    schedule: SweepSchedule,
    /// The result of the last sweep, which the worker also reports in rounds in which no sweep is
    /// due.
    last_sweep: Result<bool, StoreError>,
}

#[dyn_async]
impl Worker for UploadCleanup {
    fn name(&self) -> &'static str {
        WORKER
    }

    fn pause(&self) -> Duration {
        schedule::TICK
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        let Some(uploads) = self.uploads.upgrade() else { return Ok(()) };
        let sets = uploads.sets.all();
        let mut nodes = BTreeSet::from([self.node]);
        for set in sets {
            nodes.extend(set.drives.members.now().slots.iter().map(|slot| slot.node));
        }
        self.schedule.set_position(nodes.range(..self.node).count() as u64, nodes.len() as u64);
        let is_degraded = sets.iter().any(|set| set.drives.health.down_count() > 0);
        if let Some(due) = self.schedule.tick(is_degraded) {
            self.last_sweep = uploads.sweep(due).await;
            if self.last_sweep == Ok(true) {
                self.schedule.found_clean();
            }
        }
        self.last_sweep.clone().map(drop).map_err(worker_error)
    }

    fn is_finished(&self) -> bool {
        self.uploads.strong_count() == 0
    }
}

impl Uploads {
    /// Starts this node's periodic sweeps.
    pub(crate) fn start(self: &Arc<Self>, node: NodeIndex) {
        let seams = &self.sets.seams;
        seams.runner.start_after_pause(UploadCleanup {
            uploads: Arc::downgrade(self),
            node,
            schedule: SweepSchedule::new(node.0.into(), seams.nodes.len() as u64),
            last_sweep: Ok(true),
        });
    }

    /// A complete sweep, now.
    #[cfg(test)]
    pub(crate) async fn clean_up(&self) -> Result<(), StoreError> {
        self.sweep(DueSweep::All).await.map(drop)
    }

    /// Cleans up after the completed and aborted uploads of all buckets, and returns whether no
    /// parts are left. An upload, bucket or set that fails does not stop the others.
    ///
    /// # Errors
    /// The first [`StoreError`] that was met.
    async fn sweep(&self, due: DueSweep) -> Result<bool, StoreError> {
        let mut outcome = Ok(true);
        let mut start = Some(Bytes::new());
        while let Some(from) = start {
            let page = self.sets.scan_buckets(from, None, SWEEP_NAMES).await?;
            for (key, candidate) in page.entries {
                let swept = match BucketRecord::of(Some(&candidate)) {
                    Ok(Some(record)) if record.phase() == BucketPhase::Live => {
                        let name = String::from_utf8_lossy(&key.name);
                        self.sweep_bucket(&name, record.stamp(), due).await
                    }
                    Ok(_) => Ok(true),
                    Err(error) => Err(damaged(&key, &error)),
                };
                outcome = both(outcome, swept);
            }
            start = page.next;
        }
        outcome
    }

    async fn sweep_bucket(
        &self,
        name: &str,
        stamp: BucketStamp,
        due: DueSweep,
    ) -> Result<bool, StoreError> {
        let spaces: &[Keyspace] = match due {
            DueSweep::Parts => &[Keyspace::Part],
            DueSweep::All => &[Keyspace::Part, Keyspace::Upload],
        };
        let mut outcome = Ok(true);
        for set in self.sets.all() {
            for space in spaces {
                let walk = UploadWalk::new(set, stamp, *space, Bytes::new(), None);
                outcome = both(outcome, self.sweep_range(name, walk).await);
            }
        }
        outcome
    }

    async fn sweep_range(&self, name: &str, mut walk: UploadWalk<'_>) -> Result<bool, StoreError> {
        let mut outcome = Ok(true);
        let space = walk.space;
        let now = self.sets.now_micros();
        let is_due = move |found: &Candidate| space == Keyspace::Part || has_expired(found, now);
        while let Some(uploads) = walk.next_page(is_due).await? {
            if !uploads.is_empty() {
                // Refresh the cached bucket record. If an outdated record placed these keys in
                // another set, they would be skipped without a request, so no drive would report
                // that the record is outdated.
                self.buckets.newest(name).await?;
            }
            for at in uploads {
                let sweep = |live| self.sweep_upload(live, &at, space);
                let sweeping = self.buckets.with_live(name, sweep);
                outcome = both(outcome, isolate(&self.sets.seams.runner, WORKER, sweeping).await);
            }
        }
        outcome
    }

    async fn sweep_upload(
        &self,
        live: LiveBucket,
        found: &UploadLocator,
        space: Keyspace,
    ) -> Result<bool, StoreError> {
        if live.stamp.id != found.stamp.id {
            return Ok(true);
        }
        let at = &self.locate(&live, &found.key, found.upload).await?;
        // If another set owns the key, these registers belong to a move between pools, and the move
        // removes them.
        if at.set != found.set {
            return Ok(true);
        }
        let set = self.sets.at(at.set)?;
        let is_clean = UploadParts { set, at }.clean_up().await?;
        if is_clean && space == Keyspace::Upload {
            self.change_status(at, UploadTransition::Forget, None).await?;
        }
        Ok(is_clean)
    }
}

/// Whether an upload's register has an expired response. A malformed record counts too, so that the
/// sweep reports it.
fn has_expired(found: &Candidate, now_micros: u64) -> bool {
    let Ok(state) = UploadState::of(Some(found)) else { return true };
    let status = state.map(|state| state.status);
    let decision = UploadTransition::Forget.decide(status.as_ref(), now_micros);
    matches!(decision, TransitionDecision::Write(_))
}

/// Whether the bucket is still live, under a later stamp than `used`.
fn is_later(current: BucketStamp, used: BucketStamp) -> bool {
    current.phase == BucketPhase::Live && current.epoch > used.epoch
}

/// Returns whether both sweeps left no parts behind. If either failed, returns the first error.
fn both(
    first: Result<bool, StoreError>,
    second: Result<bool, StoreError>,
) -> Result<bool, StoreError> {
    Ok(first? & second?)
}
