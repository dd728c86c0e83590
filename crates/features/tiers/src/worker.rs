//! The worker that probes the tiers, and checks each of them once a day. One node runs it.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_engine_api::StoreError;
use holdfast_jobs::{Worker, WorkerError, WorkerScope};
use holdfast_macros::dyn_async;
use holdfast_services::tiers::RECALL_JOB;
use holdfast_types::view::TierPhase;

use crate::{
    check::TierCheck,
    claims,
    error::TierError,
    recall::RecallWork,
    records::{FailedRead, TierRecord, TierRecords, TierState},
    restore::find_reported,
    tiers::{TierLink, Tiers, WORKER},
};

/// The pause between probes. It is shorter in tests, whose days are short.
const PAUSE_MAX: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_millis(200);

/// The shortest pause while there is no tier.
const IDLE_PAUSE_MIN: Duration = Duration::from_secs(3);

impl Tiers {
    /// Lets this node run the worker and the recalls. Needs a tokio runtime.
    pub fn start_work(self: &Arc<Self>) {
        self.jobs.register(RECALL_JOB, Arc::new(RecallWork(self.me.clone())));
        self.workers.start_after_pause(TierWorker(self.clone()));
    }
}

struct TierWorker(Arc<Tiers>);

#[dyn_async]
impl Worker for TierWorker {
    fn name(&self) -> &'static str {
        WORKER
    }

    fn scope(&self) -> WorkerScope {
        WorkerScope::OneNode
    }

    fn pause(&self) -> Duration {
        let has_tiers = self.0.records.last_read().is_some_and(|it| !it.is_empty());
        (self.0.config.day / 8).clamp(if has_tiers { PAUSE_MIN } else { IDLE_PAUSE_MIN }, PAUSE_MAX)
    }

    fn may_wait(&self) -> bool {
        true
    }

    async fn wait_for_trigger(&mut self) {
        self.0.wake_worker.notified().await;
    }

    /// A tier's failures go to its state, and do not fail the round.
    async fn round(&mut self) -> Result<(), WorkerError> {
        let records = self.probe_all().await?;
        // A check can take hours, in which an outage or a rival must still be noticed.
        let keep_probing = async {
            loop {
                tokio::time::sleep(self.pause()).await;
                if let Err(error) = self.probe_all().await {
                    tracing::debug!(%error, "cannot probe the tiers during a check");
                }
            }
        };
        let check_all = async {
            for id in records.keys() {
                self.check_if_due(*id).await?;
            }
            Ok::<_, StoreError>(())
        };
        tokio::select! {
            biased;
            outcome = check_all => Ok(outcome?),
            never = keep_probing => never,
        }
    }
}

impl TierWorker {
    async fn probe_all(&self) -> Result<Arc<TierRecords>, StoreError> {
        let records = self.0.records.read().await?;
        let mut probes = Vec::new();
        for record in records.values().filter(|it| it.phase != TierPhase::Abandoned) {
            probes.push(self.probe(record));
        }
        join_all(probes).await.into_iter().collect::<Result<(), _>>()?;
        Ok(records)
    }

    async fn probe(&self, record: &TierRecord) -> Result<(), StoreError> {
        let tiers = &self.0;
        self.reseal(record).await?;
        let probe = async {
            let link = tiers.link(record).await?;
            claims::probe(tiers, &link).await?;
            Ok(Box::pin(self.repeat_failed_read(&link)).await?)
        };
        let error = match probe.await {
            Ok(()) => return Ok(()),
            Err(TierError::Local(error)) => return Err(error),
            Err(error) => error.to_string(),
        };
        tiers.edit_state(record.id, &|state| state.error.clone_from(&error)).await
    }

    /// A server may list its objects and still refuse to return them, as after a change of its
    /// policies or a loss of its drives.
    async fn repeat_failed_read(&self, link: &Arc<TierLink>) -> Result<(), StoreError> {
        let tiers = &self.0;
        let id = link.record.id;
        let Some(read) = tiers.with_state(id, |state| state.failed_read.clone()).await? else {
            return Ok(());
        };
        let mut failed = None;
        if let Some((name, remote)) = find_reported(tiers, &read.version).await? {
            let offset = read.offset.min(remote.stored_bytes - 1);
            if let Err(error) = link.bucket.open(&remote, offset..offset + 1).await {
                let error = format!("cannot read {}/{}: {error}", name.bucket, read.version.key);
                failed = Some(FailedRead { error, ..read.clone() });
            }
        }
        if failed == Some(read) {
            return Ok(());
        }
        tiers.edit_state(id, &|state| state.failed_read.clone_from(&failed)).await
    }

    /// Stores a secret key again that an old cluster secret has encrypted.
    async fn reseal(&self, record: &TierRecord) -> Result<(), StoreError> {
        let tiers = &self.0;
        let Some((key, false)) = record.open_secret(tiers.users.keys().await?) else {
            return Ok(());
        };
        let sealed = tiers.seal(record, &key).await?;
        let replace = |records: &mut TierRecords| {
            let same = records.get_mut(&record.id).filter(|it| it.sealed_key == record.sealed_key);
            same.into_iter().for_each(|it| it.sealed_key.clone_from(&sealed));
        };
        tiers.records.change(&replace).await.map(drop)
    }

    async fn check_if_due(&self, id: u64) -> Result<(), StoreError> {
        let tiers = &self.0;
        let now = tiers.now_micros();
        let day = tiers.days_micros(1);
        // A time that is further ahead was stored by a wrong clock.
        let is_due = |state: &TierState| !(now + 1..now + 2 * day).contains(&state.due_micros);
        if !tiers.with_state(id, is_due).await? {
            return Ok(());
        }
        let Some(record) = tiers.records.read().await?.get(&id).cloned() else { return Ok(()) };
        // The probe reports a tier without a connection.
        let Ok(link) = tiers.link(&record).await else { return Ok(()) };
        Box::pin(TierCheck::run(tiers, &link)).await
    }
}
