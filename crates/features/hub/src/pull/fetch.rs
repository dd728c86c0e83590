//! One task for each file that a node's clients wait for. It claims the fetch, or follows the
//! record of the node that has, and takes over when that node stops renewing it.

use std::{
    ops::Range,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use holdfast_hub_format::{CommitFile, delete_unused};
use holdfast_hub_source::UpstreamCommit;
use holdfast_remote::s3::{CallError, ServerRole};
use tokio::{
    sync::{Notify, watch},
    time::{sleep, timeout},
};

use super::{
    record::{FetchRecord, FetchState, RecordSlot},
    staging,
    state::PullThrough,
    transfer::{FileTransfer, TransferError},
};
use crate::{
    bucket::is_lost_race,
    response::{HubError, HubResult},
};

/// How often progress is written and read.
const POLL: Duration = Duration::from_millis(100);

/// `POLL` < renewal < expiry. A follower measures the expiry with its own clock.
const RENEW_MICROS: u64 = 2_000_000;
const EXPIRY_MICROS: u64 = 10_000_000;

/// The pause after a fetch was discarded. It outlasts the retries of clients, which would
/// otherwise have a corrupt or oversized file downloaded for ever.
const DISCARD_PAUSE_SECONDS: u64 = 30;

/// Files up to this size never queue behind large ones.
const SMALL_BYTES: u64 = 1 << 20;
const FILES_MAX: usize = 256;

pub(super) struct FileFetch {
    pub(super) pull: Arc<PullThrough>,
    pub(super) source: UpstreamCommit,
    pub(super) file: CommitFile,
    /// The record of a new fetch.
    pub(super) blank: FetchRecord,
}

impl FileFetch {
    /// The progress of this node's task for the file, which continues if the caller leaves.
    pub(super) fn join(self) -> HubResult<watch::Receiver<FetchRecord>> {
        let pull = self.pull.clone();
        let mut fetches = pull.fetches.lock();
        fetches
            .retain(|_, it| it.has_changed().is_ok() && it.borrow().state == FetchState::Running);
        if let Some(progress) = fetches.get(&self.blank.key()) {
            return Ok(progress.clone());
        }
        if fetches.len() >= FILES_MAX {
            return Err(HubError::unavailable("too many files are being fetched; try again"));
        }
        let (progress, receiver) = watch::channel(self.blank.clone());
        fetches.insert(self.blank.key(), receiver.clone());
        tokio::spawn(async move {
            if let Err(error) = Box::pin(self.follow(&progress)).await {
                progress.send_modify(|record| self.fail(record, &error.into()));
            }
        });
        Ok(receiver)
    }

    async fn follow(&self, progress: &watch::Sender<FetchRecord>) -> Result<(), CallError> {
        let bucket = &*self.pull.bucket;
        let mut seen = None;
        let mut seen_micros = 0;
        let mut was_running = false;
        loop {
            let (slot, record) = RecordSlot::read(bucket, self.blank.key()).await?;
            if slot.object != seen {
                seen.clone_from(&slot.object);
                seen_micros = bucket.clock.monotonic_micros();
            }
            let is_renewed = bucket.clock.monotonic_micros() - seen_micros < EXPIRY_MICROS;
            let is_current = |record: &FetchRecord| match record.state {
                FetchState::Running => is_renewed,
                _ => was_running || is_pausing(record, bucket.now_seconds()),
            };
            match record {
                Some(record) if is_current(&record) => drop(progress.send_replace(record)),
                previous => match self.attempt(slot, previous, progress).await {
                    Ok(false) => {
                        sleep(5 * POLL).await;
                        continue;
                    }
                    Err(error) if !is_taken_over(&error) => return Err(error),
                    _ => {}
                },
            }
            if progress.borrow().state != FetchState::Running {
                return Ok(());
            }
            was_running = true;
            sleep(POLL).await;
        }
    }

    /// Claims and runs the fetch. Returns `false` if this node has no memory for it now.
    async fn attempt(
        &self,
        mut slot: RecordSlot<'_>,
        mut previous: Option<FetchRecord>,
        progress: &watch::Sender<FetchRecord>,
    ) -> Result<bool, CallError> {
        let PullThrough { bucket, config, large_fetches, .. } = &*self.pull;
        let permits = u32::from(self.file.size > SMALL_BYTES);
        let Ok(_permit) = large_fetches.try_acquire_many(permits) else { return Ok(false) };
        let list =
            bucket.repository(&self.source.repository).read_list(&self.source.commit).await?;
        if list.is_none_or(|it| it.files.get(&self.blank.path).is_none_or(CommitFile::is_stored)) {
            progress.send_replace(FetchRecord { state: FetchState::Stored, ..self.blank.clone() });
            return Ok(true);
        }
        let (claim, staged) = self.plan(previous.as_mut()).await?;
        slot.write(&claim).await?;
        progress.send_replace(claim.clone());
        let done = Notify::new();
        let work = async {
            if let Some(previous) = &previous {
                self.clean(previous).await;
            }
            let outcome = Box::pin(self.store(&claim, staged, progress)).await;
            done.notify_one();
            Ok(outcome)
        };
        config.counters.running.fetch_add(1, Relaxed);
        let outcome = futures::try_join!(work, self.renew(&mut slot, progress, &done));
        config.counters.running.fetch_sub(1, Relaxed);
        let outcome = outcome.map_or_else(|error| Err(error.into()), |(outcome, ())| outcome);
        self.finish(slot, outcome, progress).await.map(|()| true)
    }

    /// The claim, and the pieces of an earlier attempt that it continues.
    async fn plan(
        &self,
        previous: Option<&mut FetchRecord>,
    ) -> Result<(FetchRecord, Vec<Range<u64>>), CallError> {
        let generation = self.pull.config.random.next_u64();
        let mut claim = FetchRecord { generation, ..self.blank.clone() };
        let Some(previous) = previous else { return Ok((claim, Vec::new())) };
        let mut staged = staging::list(&self.pull.bucket, previous).await?;
        let end = staged.last().map_or(0, |piece| piece.end);
        if previous.is_discarded || end < previous.fetched_bytes {
            previous.discard(self.pull.bucket.now_seconds());
            staged.clear();
        } else {
            claim.generation = previous.generation;
            claim.fetched_bytes = end;
        }
        claim.discarded_at = previous.discarded_at;
        Ok((claim, staged))
    }

    /// The file is published by its entry in the list. Before that, a crash only repeats work.
    async fn store(
        &self,
        claim: &FetchRecord,
        staged: Vec<Range<u64>>,
        progress: &watch::Sender<FetchRecord>,
    ) -> Result<String, TransferError> {
        let Self { pull, source, file, .. } = self;
        let etag = FileTransfer { pull, source, file, claim, progress }.run(staged).await?;
        let store = pull.bucket.repository(&source.repository);
        if store.record_file(&source.commit, &claim.path, &etag).await?.is_none() {
            // The object would turn a removed repository into a local one.
            delete_unused(store, vec![claim.file_key()]).await?;
            return Err(CallError::Invalid("its commit has been removed".to_owned()).into());
        }
        Ok(etag)
    }

    async fn renew(
        &self,
        slot: &mut RecordSlot<'_>,
        progress: &watch::Sender<FetchRecord>,
        done: &Notify,
    ) -> Result<(), CallError> {
        let clock = &self.pull.bucket.clock;
        let mut changes = progress.subscribe();
        let mut due_micros = clock.monotonic_micros() + RENEW_MICROS;
        while timeout(POLL, done.notified()).await.is_err() {
            if changes.has_changed().unwrap_or(false) || clock.monotonic_micros() >= due_micros {
                let record = changes.borrow_and_update().clone();
                slot.write(&record).await?;
                due_micros = clock.monotonic_micros() + RENEW_MICROS;
            }
        }
        Ok(())
    }

    async fn finish(
        &self,
        mut slot: RecordSlot<'_>,
        outcome: Result<String, TransferError>,
        progress: &watch::Sender<FetchRecord>,
    ) -> Result<(), CallError> {
        let mut record = progress.borrow().clone();
        match outcome {
            Ok(etag) => {
                self.pull.config.counters.stored.fetch_add(1, Relaxed);
                record.state = FetchState::Stored;
                record.fetched_bytes = record.size;
                record.is_discarded = true;
                record.etag = etag;
            }
            Err(TransferError::Call(error)) if is_taken_over(&error) => {
                self.clean(&record).await;
                return Err(error);
            }
            Err(error) => self.fail(&mut record, &error),
        }
        let is_written = match slot.write(&record).await {
            Err(error) if is_lost_race(&error) => return Err(error),
            written => written.is_ok(),
        };
        progress.send_replace(record.clone());
        self.clean(&record).await;
        // In a full bucket, only the deleted pieces make space for the record.
        if !is_written && let Err(error) = slot.write(&record).await {
            tracing::warn!("cannot record the fetch of {}: {error}", record.file_key());
        }
        Ok(())
    }

    /// The pieces are kept only if upstream has failed, so that the next attempt continues them.
    fn fail(&self, record: &mut FetchRecord, error: &TransferError) {
        let (status, why) = match error {
            TransferError::WrongHash(hash) => {
                let listed = self.file.content_hash();
                (502, format!("upstream sent bytes with the hash {hash} instead of {listed}"))
            }
            TransferError::Call(error) if error.is_from(ServerRole::Destination) => {
                (if error.is_transient() { 503 } else { 507 }, error.to_string())
            }
            TransferError::Call(error) => (503, error.to_string()),
        };
        if !matches!(error, TransferError::Call(it) if !it.is_from(ServerRole::Destination)) {
            record.discard(self.pull.bucket.now_seconds());
        }
        record.state = FetchState::Failed;
        record.status = status;
        record.error = format!("cannot fetch {} of {}: {why}", record.path, record.repository);
        self.pull.config.counters.failed.fetch_add(1, Relaxed);
        tracing::warn!("{}", record.error);
    }

    async fn clean(&self, record: &FetchRecord) {
        if let Err(error) = staging::clean(&self.pull.bucket, record).await {
            tracing::warn!("cannot delete {}: {error}", record.pieces_prefix());
        }
    }
}

fn is_pausing(record: &FetchRecord, now: u64) -> bool {
    record.is_discarded
        && record.status != 0
        && now.abs_diff(record.updated_at) < DISCARD_PAUSE_SECONDS
}

fn is_taken_over(error: &CallError) -> bool {
    is_lost_race(error) || error.has_code("NoSuchUpload")
}
