//! [`Tiers`]: this node's view of the tiers, with its connections and limits for each of them.
//!
//! The documents are read when they are needed, so a cluster without tiers reads them only in the
//! worker of one node.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use futures::StreamExt;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::ByteStream,
    documents::JsonDocument,
    remote_body::{BodyExchange, RemoteBody, RemoteBodyReader, VersionName},
};
use holdfast_jobs::{Jobs, WorkerRunner};
use holdfast_macros::dyn_async;
use holdfast_remote::Connector;
use holdfast_services::{Services, Users, events::Notifier};
use holdfast_types::{
    seam::{Clock, Random},
    view::{TierCheckView, TierLossView, TierPause, TierPhase},
};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::timeout,
};

use crate::{
    bucket::TierBucket,
    error::{TierError, unavailable},
    format::RemoteId,
    records::{
        FailedRead, RECORDS, STATES, TierRecord, TierRecords, TierState, TierStates, find_record,
    },
};

pub(crate) const WORKER: &str = "tiers";

/// A node uses what it has read of the documents, and of a backup or restore, for this long.
const RECENT_MICROS: u64 = 1_000_000;

/// The transitions and restores that a node runs at once for each tier.
const TRANSFERS_MAX: usize = 16;

/// How long a read waits for a slot. It holds one of the gateway's permits meanwhile.
const READ_WAIT: Duration = Duration::from_secs(1);

/// What the tiers need apart from the services.
pub struct TierConfig {
    /// The engine.
    pub exchange: Arc<dyn BodyExchange>,
    /// Connects to the tiers' servers.
    pub connector: Connector,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The source of IDs.
    pub random: Arc<dyn Random>,
    /// The length of a day, which tests shorten.
    pub day: Duration,
    /// A larger body is uploaded and restored in pieces of this size.
    pub piece_bytes: u64,
    /// The most concurrent reads of one tier. A slow tier holds no more requests and buffers.
    pub reads_max: usize,
}

/// The cluster's tiers, on this node.
pub struct Tiers {
    pub(crate) me: Weak<Self>,
    pub(crate) config: TierConfig,
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) users: Arc<Users>,
    pub(crate) jobs: Arc<Jobs>,
    pub(crate) workers: Arc<WorkerRunner>,
    pub(crate) notifier: Arc<Notifier>,
    pub(crate) records: JsonDocument<TierRecords>,
    pub(crate) states: JsonDocument<TierStates>,
    /// The remote objects that this node is restoring.
    pub(crate) restoring: Mutex<BTreeSet<RemoteId>>,
    /// Wakes this node's worker.
    pub(crate) wake_worker: Notify,
    links: Mutex<BTreeMap<u64, Arc<TierLink>>>,
    /// With the boot time at which it was read.
    condition: tokio::sync::Mutex<Option<(u64, ClusterCondition)>>,
}

/// This node's connection to a tier, for one state of its record.
pub(crate) struct TierLink {
    pub(crate) record: TierRecord,
    pub(crate) bucket: TierBucket,
    pub(crate) load: Arc<TierLoad>,
}

/// This node's use of a tier, which outlasts changes of its record.
pub(crate) struct TierLoad {
    reads: Arc<Semaphore>,
    pub(crate) transfers: Semaphore,
    /// The boot time and the error of the last transition, if it failed.
    pub(crate) failure: Mutex<Option<(u64, StoreError)>>,
    pub(crate) counters: Arc<TierCounters>,
}

/// What this node has done with a tier since it started.
#[derive(Default)]
pub struct TierCounters {
    /// Versions that it has moved there.
    pub moved: AtomicU64,
    /// Their stored bytes.
    pub moved_bytes: AtomicU64,
    /// Bytes that it has read from there, for clients and restores.
    pub read_bytes: AtomicU64,
    /// Reads and transitions that the tier has failed.
    pub failures: AtomicU64,
}

/// The states of the cluster in which it must leave its tiers as they are.
#[derive(Clone, Copy)]
pub(crate) struct ClusterCondition {
    pub(crate) is_backing_up: bool,
    pub(crate) may_be_copy: bool,
}

impl Tiers {
    /// Creates the tiers, without reading anything.
    #[must_use]
    pub fn new(services: &Services, config: TierConfig) -> Arc<Self> {
        let store = &services.store;
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            store: store.clone(),
            users: services.users.clone(),
            jobs: services.jobs.clone(),
            workers: services.workers.clone(),
            notifier: services.notifier.clone(),
            records: JsonDocument::new(RECORDS, store.clone(), config.clock.clone()),
            states: JsonDocument::new(STATES, store.clone(), config.clock.clone()),
            restoring: Mutex::default(),
            wake_worker: Notify::new(),
            links: Mutex::default(),
            condition: tokio::sync::Mutex::default(),
            config,
        })
    }

    /// The counters of each tier that this node has used, by name.
    #[must_use]
    pub fn counters(&self) -> BTreeMap<String, Arc<TierCounters>> {
        let records = self.records.last_read().unwrap_or_default();
        let links = self.links.lock();
        let used =
            records.values().filter(|it| !it.is_removed()).filter_map(|it| links.get(&it.id));
        used.map(|link| (link.record.settings.name.clone(), link.load.counters.clone())).collect()
    }

    /// The result of each tier's last check, by name. Empty unless this node runs the checks.
    #[must_use]
    pub fn last_checks(&self) -> BTreeMap<String, TierCheckView> {
        let records = self.records.last_read().filter(|_| self.workers.is_active(WORKER));
        let (records, states) = records.zip(self.states.last_read()).unwrap_or_default();
        let checks = records.values().filter(|it| !it.is_removed()).filter_map(|record| {
            Some((record.settings.name.clone(), states.get(&record.id)?.check.clone()?))
        });
        checks.collect()
    }

    pub(crate) fn now_micros(&self) -> u64 {
        self.config.clock.wall_micros()
    }

    pub(crate) fn days_micros(&self, days: u32) -> u64 {
        (self.config.day.as_micros() as u64).max(1).saturating_mul(days.into())
    }

    pub(crate) fn draw_id(&self) -> RemoteId {
        RemoteId { nonce: self.config.random.next_u64(), micros: self.now_micros() }
    }

    fn recently(&self) -> u64 {
        self.config.clock.boottime_micros().saturating_sub(RECENT_MICROS)
    }

    /// The record that `select` picks from a recent copy of the document, or else from the newest.
    /// An older copy serves while the document cannot be read.
    async fn recent_record(
        &self,
        select: impl Fn(&TierRecords) -> Option<TierRecord>,
    ) -> Result<Option<TierRecord>, StoreError> {
        let recent = self.records.read_since(self.recently()).await;
        let records = recent.or_else(|error| self.records.last_read().ok_or(error))?;
        match select(&records) {
            None => Ok(select(&*self.records.read().await?)),
            found => Ok(found),
        }
    }

    /// The tier that rules know by this name.
    pub(crate) async fn named(&self, name: &str) -> Result<Arc<TierLink>, StoreError> {
        let select =
            |all: &TierRecords| find_record(all, name).filter(|it| !it.is_removed()).cloned();
        let record = self.recent_record(select).await?.ok_or_else(|| no_such_tier(name))?;
        self.link(&record).await.map_err(|error| error.of_tier(name))
    }

    /// The tier that has a version's body, even if the tier is removed.
    pub(crate) async fn holding(&self, remote: &RemoteBody) -> Result<Arc<TierLink>, StoreError> {
        let record = self.recent_record(|all| all.get(&remote.tier_id).cloned()).await?;
        let gone = || unavailable(format!("tier {} no longer exists", remote.tier));
        self.link(&record.ok_or_else(gone)?).await.map_err(|error| error.of_tier(&remote.tier))
    }

    pub(crate) async fn link(&self, record: &TierRecord) -> Result<Arc<TierLink>, TierError> {
        if let Some(link) = self.links.lock().get(&record.id).filter(|it| it.record == *record) {
            return Ok(link.clone());
        }
        let key = match self.secret_key(record).await {
            // The checks that forget an abandoned tier do not contact it.
            Err(TierError::Failed(_)) if record.phase == TierPhase::Abandoned => String::new(),
            key => key?,
        };
        let bucket = self.connect(record, &key)?;
        let mut links = self.links.lock();
        let kept = links.get(&record.id).map(|old| old.load.clone());
        let load = kept.unwrap_or_else(|| {
            Arc::new(TierLoad {
                reads: Arc::new(Semaphore::new(self.config.reads_max)),
                transfers: Semaphore::new(TRANSFERS_MAX),
                failure: Mutex::default(),
                counters: Arc::default(),
            })
        });
        // New settings may have cured the last failure.
        *load.failure.lock() = None;
        let link = Arc::new(TierLink { record: record.clone(), bucket, load });
        links.insert(record.id, link.clone());
        Ok(link)
    }

    pub(crate) fn connect(&self, record: &TierRecord, key: &str) -> Result<TierBucket, TierError> {
        let TierConfig { connector, clock, .. } = &self.config;
        TierBucket::connect(connector.clone(), clock.clone(), record.id, &record.settings, key)
            .map_err(TierError::Failed)
    }

    pub(crate) async fn secret_key(&self, record: &TierRecord) -> Result<String, TierError> {
        let why = "its secret key was encrypted with another cluster secret; enter the key again";
        let opened = record.open_secret(self.users.keys().await?);
        opened.map(|(key, _)| key).ok_or_else(|| TierError::Failed(why.to_owned()))
    }

    pub(crate) async fn seal(&self, record: &TierRecord, key: &str) -> Result<String, StoreError> {
        Ok(hex::encode(self.users.encrypt(&record.sealing_context(), key.as_bytes()).await?))
    }

    /// Calls `look` with a recent state of a tier.
    pub(crate) async fn with_state<T>(
        &self,
        id: u64,
        look: impl FnOnce(&TierState) -> T,
    ) -> Result<T, StoreError> {
        let states = self.states.read_since(self.recently()).await?;
        Ok(look(states.get(&id).unwrap_or(&TierState::default())))
    }

    /// The newest state of a tier.
    pub(crate) async fn state(&self, id: u64) -> Result<TierState, StoreError> {
        Ok(self.states.read().await?.get(&id).cloned().unwrap_or_default())
    }

    /// Changes the state of a tier. `edit` may be applied twice.
    pub(crate) async fn edit_state(
        &self,
        id: u64,
        edit: &(dyn Fn(&mut TierState) + Sync),
    ) -> Result<(), StoreError> {
        self.states.change(&|states| edit(states.entry(id).or_default())).await?;
        // The cached copy shows a change only after a read.
        self.states.read().await.map(drop)
    }

    pub(crate) async fn request_check(&self, id: u64) -> Result<(), StoreError> {
        self.edit_state(id, &TierState::request_check).await?;
        self.wake_worker.notify_one();
        Ok(())
    }

    pub(crate) async fn condition(&self) -> Result<ClusterCondition, StoreError> {
        let mut last = self.condition.lock().await;
        if let Some((_, condition)) = last.filter(|(micros, _)| *micros >= self.recently()) {
            return Ok(condition);
        }
        let TierConfig { exchange, clock, .. } = &self.config;
        let micros = clock.boottime_micros();
        let is_backing_up = exchange.is_backing_up().await?;
        let condition =
            ClusterCondition { is_backing_up, may_be_copy: exchange.may_be_copy().await? };
        *last = Some((micros, condition));
        Ok(condition)
    }

    /// Why this cluster only reads from a tier (INV-TIER-4).
    pub(crate) async fn pause(&self, record: &TierRecord) -> Result<Option<TierPause>, StoreError> {
        Ok(if self.condition().await?.may_be_copy {
            Some(TierPause::Restored)
        } else if self.with_state(record.id, |state| state.has_rival).await? {
            Some(TierPause::OtherCluster)
        } else {
            (self.store.losses() > record.losses).then_some(TierPause::Loss)
        })
    }

    /// Why no copy of a body may be given up now, neither on the drives nor in the tier.
    pub(crate) async fn obstacle(
        &self,
        record: &TierRecord,
    ) -> Result<Option<&'static str>, StoreError> {
        let backup = self.condition().await?.is_backing_up.then_some("a backup is in progress");
        Ok(self.pause(record).await?.map(TierPause::cause).or(backup))
    }

    /// Opens a range of a version's stored bytes, and reports a failure of the tier.
    pub(crate) async fn read(
        &self,
        link: &Arc<TierLink>,
        (name, remote): (&VersionName, &RemoteBody),
        range: Range<u64>,
    ) -> Result<ByteStream, StoreError> {
        let mut offset = range.start;
        let opened = link.bucket.open(remote, range).await;
        let tiers = self.me.clone();
        let link = link.clone();
        let name = name.clone();
        let remote = remote.clone();
        let counters = link.load.counters.clone();
        let report = move |error: TierError, offset| {
            link.load.counters.failures.fetch_add(1, Relaxed);
            let version = link.loss((&name, &remote), &error);
            match tiers.upgrade() {
                Some(tiers) if error.is_loss() => tiers.report_loss(remote.tier_id, version),
                Some(tiers) => {
                    let read = FailedRead { version, offset, error: String::new() };
                    tiers.report_failed_read(remote.tier_id, read);
                }
                None => {}
            }
            error.of_tier(&remote.tier)
        };
        let counted = opened.map_err(|error| report(error, offset))?.map(move |chunk| {
            let chunk = chunk.map_err(|error| report(error, offset))?;
            offset += chunk.len() as u64;
            counters.read_bytes.fetch_add(chunk.len() as u64, Relaxed);
            Ok(chunk)
        });
        Ok(counted.boxed())
    }

    fn report_failed_read(self: Arc<Self>, id: u64, read: FailedRead) {
        tokio::spawn(async move {
            let is_wanted = |it: &TierState| it.error.is_empty() && it.failed_read.is_none();
            if self.with_state(id, is_wanted).await == Ok(true) {
                let add = |it: &mut TierState| _ = it.failed_read.get_or_insert(read.clone());
                // The next read that fails tries again.
                let _ = self.edit_state(id, &add).await;
                self.wake_worker.notify_one();
            }
        });
    }

    fn report_loss(self: Arc<Self>, id: u64, loss: TierLossView) {
        tokio::spawn(async move {
            let add = |state: &mut TierState| {
                if state.wants_loss(&loss) {
                    state.lost.push(loss.clone());
                }
            };
            if self.with_state(id, |state| state.wants_loss(&loss)).await == Ok(true) {
                tracing::error!(key = loss.remote_key, "a tier has lost an object");
                // The next read of the version tries again.
                let _ = self.edit_state(id, &add).await;
            }
        });
    }
}

impl TierLink {
    pub(crate) fn loss(
        &self,
        (name, remote): (&VersionName, &RemoteBody),
        error: &TierError,
    ) -> TierLossView {
        TierLossView {
            bucket: name.bucket.clone(),
            key: String::from_utf8_lossy(&name.key).into_owned(),
            version: name.version.to_string(),
            remote_key: self.bucket.root.object_of(remote),
            is_corrupt: matches!(error, TierError::Corrupt),
        }
    }
}

#[dyn_async]
impl RemoteBodyReader for Tiers {
    async fn open(
        &self,
        name: &VersionName,
        remote: &RemoteBody,
        range: Range<u64>,
    ) -> Result<ByteStream, StoreError> {
        let link = self.holding(remote).await?;
        let Ok(slot) = timeout(READ_WAIT, link.load.reads.clone().acquire_owned()).await else {
            let tier = &remote.tier;
            let most = self.config.reads_max;
            let message = format!("this node already reads {most} objects from tier {tier}");
            return Err(StoreError::Overloaded { message });
        };
        let bytes = self.read(&link, (name, remote), range).await?;
        Ok(bytes.inspect(move |_| _ = &slot).boxed())
    }
}

pub(crate) fn no_such_tier(name: &str) -> StoreError {
    let message = format!("tier {name} does not exist; see `adminctl tier list`");
    StoreError::InvalidArgument { message }
}
