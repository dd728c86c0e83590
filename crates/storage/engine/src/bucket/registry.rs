//! [`Buckets`] finds the stamp and settings of a bucket by its name, and authorizes requests.
//!
//! A cached stamp may be outdated. Drives that know a newer one refuse the request, which is then
//! authorized again and retried under the stamp in the registry (INV-BUCKET-5). Only the registry
//! can establish that a bucket does not exist, never the cache (INV-BUCKET-2).

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::{DriveError, DriveRequest};
use holdfast_engine_api::{
    ObjectMeta, StoreError, error,
    events::{EventNote, ObjectChange, StoredNote},
    replication::{ReplicatedWrite, ReplicationPolicy, WriteCause},
    settings::{AuthorizationHook, BucketSettings, NOTIFICATION, Versioning},
};
use holdfast_macros::dyn_async;
use holdfast_register::{
    Refusal,
    bucket::{BucketChange, BucketRequest, Registration},
};
use holdfast_types::{
    BucketId, BucketPhase, BucketStamp, OperationId, RegisterKey, SetIndex, limits,
};
use parking_lot::Mutex;

use crate::{
    drives::{SetDrives, describe, messages::Calls},
    set::{draft::WriteClient, key_locks::KeyLocks, sets::Sets},
};

use super::{
    bucket_cache::{BucketCache, LiveBucket, Routing},
    bucket_changes::RecordContent,
    crowding::CrowdedBuckets,
    quota::QuotaMeters,
    record::{BucketRecord, damaged},
    suspension::{Heartbeat, SuspensionCheck},
    written_keys::WrittenKeys,
};

/// [`Buckets::recent`] trusts a check against the registry for this long.
const CHECK_VALID_MICROS: u64 = 1_000_000;

/// Access to all buckets, for one request or for background work.
#[derive(Clone)]
pub(crate) struct Buckets {
    pub(crate) sets: Arc<Sets>,
    pub(super) remembered: Arc<BucketCache>,
    heartbeat: Arc<Heartbeat>,
    /// Serializes this node's changes of each bucket's settings.
    pub(super) configuring: Arc<KeyLocks>,
    pub(super) meters: Arc<QuotaMeters>,
    pub(crate) crowded: Arc<CrowdedBuckets>,
    pub(crate) written_keys: Arc<WrittenKeys>,
    /// The buckets that last had uploads. A deleted bucket has no name.
    pub(super) upload_bucket_names: Arc<Mutex<BTreeMap<BucketId, Option<String>>>>,
    /// The request's authorization hook. Background work has none.
    hook: Option<Arc<dyn AuthorizationHook>>,
}

impl Buckets {
    pub(crate) fn new(sets: Arc<Sets>) -> Self {
        Self {
            sets,
            remembered: Arc::default(),
            heartbeat: Arc::default(),
            configuring: Arc::default(),
            written_keys: Arc::default(),
            meters: Arc::default(),
            crowded: Arc::default(),
            upload_bucket_names: Arc::default(),
            hook: None,
        }
    }

    /// Starts to watch for *suspensions*: long periods in which this process did not run. Must be
    /// called within a tokio runtime.
    pub(crate) fn start_heartbeat(&self) {
        let heartbeat = Arc::downgrade(&self.heartbeat);
        let clock = self.sets.seams.clock.clone();
        let cache = self.remembered.clone();
        self.sets.start_in_every_set(move |set| {
            // A suspension matters only if an operator can declare a set lost meanwhile. A
            // cluster's only set cannot be declared lost, so the check starts with the second set.
            if set.index() == SetIndex(1) {
                set.drives.runner.start(SuspensionCheck {
                    heartbeat: heartbeat.clone(),
                    clock: clock.clone(),
                    cache: cache.clone(),
                });
            }
        });
    }

    /// A clone for a request with this authorization hook.
    pub(crate) fn under(&self, hook: Arc<dyn AuthorizationHook>) -> Self {
        Self { hook: Some(hook), ..self.clone() }
    }

    /// Fails if the request is not authorized under these settings.
    pub(super) async fn check(
        &self,
        name: &str,
        settings: &Arc<BucketSettings>,
    ) -> Result<(), StoreError> {
        let Some(hook) = &self.hook else { return Ok(()) };
        hook.check(name, settings).await
    }

    /// Fails if the request may not copy the object `found`.
    pub(crate) async fn check_source(
        &self,
        bucket: &str,
        key: &[u8],
        found: &ObjectMeta,
    ) -> Result<(), StoreError> {
        let Some(hook) = &self.hook else { return Ok(()) };
        hook.check_source(bucket, key, found).await
    }

    /// The hook that decides whether a write to `bucket` may continue after the bucket has changed.
    pub(crate) fn client_of(&self, bucket: &str) -> Arc<dyn WriteClient> {
        Arc::new(BucketClient { buckets: self.clone(), bucket: bucket.to_owned(), decided: None })
    }

    /// As [`Self::client_of`], for a write whose register or content depends on the settings of
    /// `decided`. If newer settings would change its register or content, the write is *withdrawn*:
    /// it succeeds only if it was already chosen, and is sealed otherwise.
    pub(crate) fn writer_of(&self, bucket: &str, decided: &LiveBucket) -> Arc<dyn WriteClient> {
        let decided = Some(decided.clone());
        Arc::new(BucketClient { buckets: self.clone(), bucket: bucket.to_owned(), decided })
    }

    /// Authorizes the request and runs `work` under the bucket's cached stamp. Repeats both if
    /// drives report a newer stamp or set epoch.
    pub(crate) async fn with_live<T, F>(
        &self,
        bucket: &str,
        mut work: impl FnMut(LiveBucket) -> F + Send,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>> + Send,
    {
        let mut request = BucketRequest::default();
        loop {
            let live = self.allowed(bucket).await?;
            let stamp = live.stamp;
            match work(live).await {
                Err(StoreError::SetChanged { .. }) if request.may_retry() => {}
                Err(StoreError::BucketChanged { current }) if request.may_retry() => {
                    tracing::debug!(bucket, ?stamp, ?current, "bucket changed");
                    self.remembered.forget(bucket, stamp);
                }
                Err(StoreError::BucketChanged { .. }) => {
                    let message =
                        "the bucket's settings changed repeatedly during the request".to_owned();
                    return Err(StoreError::Overloaded { message });
                }
                outcome => return outcome,
            }
        }
    }

    /// Authorizes the request, and returns the stamp that it must be sent with.
    pub(crate) async fn scope(&self, name: &str) -> Result<BucketStamp, StoreError> {
        Ok(self.allowed(name).await?.stamp)
    }

    /// As [`Self::scope`], with the settings that belong to the stamp.
    pub(crate) async fn allowed(&self, name: &str) -> Result<LiveBucket, StoreError> {
        let known = self.live(name).await?;
        let Err(refusal) = self.check(name, &known.settings).await else { return Ok(known) };
        // The cached settings may be outdated, and a refused request reaches no drive that could
        // report newer ones.
        let newest = Box::pin(self.newest(name)).await?;
        if newest.stamp == known.stamp {
            return Err(refusal);
        }
        self.check(name, &newest.settings).await?;
        Ok(newest)
    }

    /// A bucket, after a check against the registry.
    pub(crate) async fn newest(&self, name: &str) -> Result<LiveBucket, StoreError> {
        if let Some(known) = self.remembered.get(name) {
            let record = self.record(name).await?;
            if record.is_some_and(|record| record.stamp() == known.stamp) {
                return Ok(known);
            }
            self.remembered.forget(name, known.stamp);
        }
        self.live(name).await
    }

    /// As [`Self::newest`], but trusts a finished check of a cached bucket for one second. Between
    /// checks, or if the registry cannot be read, this falls back to [`Self::live`].
    pub(crate) async fn recent(&self, name: &str) -> Result<LiveBucket, StoreError> {
        let now = self.sets.now_micros();
        if self.remembered.checked_at(name).is_none_or(|at| now.abs_diff(at) > CHECK_VALID_MICROS) {
            let newest = Box::pin(self.newest(name)).await;
            self.remembered.set_checked_at(name, now);
            if matches!(newest, Ok(_) | Err(StoreError::NoSuchBucket { .. })) {
                return newest;
            }
        }
        self.live(name).await
    }

    /// Reads a bucket's settings from the registry, and puts them into effect by sending their
    /// stamp to the drives. The node that changed the settings may have died before it sent the
    /// stamp.
    ///
    /// If fewer than W drives of a set reply, a read quorum is enough. Every write quorum includes
    /// one of those drives, which refuses writes under older settings. Reading the settings thus
    /// needs no more drives of a set than reading a small object.
    pub(crate) async fn settings_in_force(&self, name: &str) -> Result<BucketSettings, StoreError> {
        let record = self.checked(name).await?;
        let settings = record.settings();
        // Until the first change, every stamp of the bucket stands for its initial settings.
        let was_changed = record.registration().settings != OperationId::NIL;
        if was_changed && record.phase() == BucketPhase::Live {
            let sets = self.sets.all().iter();
            let installs =
                sets.map(|set| install(&set.drives, record.stamp(), set.quorum().read()));
            futures::future::try_join_all(installs).await?;
        }
        Ok(settings)
    }

    /// Authorizes the request again, because a user can lose permissions while sending a long body.
    pub(crate) async fn reauthorize(&self, name: &str) -> Result<(), StoreError> {
        match self.hook {
            Some(_) => self.scope(name).await.map(|_| ()),
            None => Ok(()),
        }
    }

    /// A bucket from the cache, or else from the registry.
    ///
    /// The rare read of the registry is boxed, because every request contains and moves this
    /// future.
    pub(crate) async fn live(&self, name: &str) -> Result<LiveBucket, StoreError> {
        let was_suspended = self.heartbeat.is_late(&*self.sets.seams.clock);
        match self.remembered.get(name).filter(|_| !was_suspended) {
            Some(bucket) if bucket.generation == self.sets.layout().generation => Ok(bucket),
            _ => Box::pin(self.registered(name)).await,
        }
    }

    /// Reads a bucket from the registry and caches it. Waits for the outcome of a deletion in
    /// progress, and finishes an overdue change.
    async fn registered(&self, name: &str) -> Result<LiveBucket, StoreError> {
        let none = || StoreError::NoSuchBucket { bucket: name.to_owned() };
        loop {
            BucketRequest::stamp(self.settled(name).await?).ok_or_else(none)?;
            // Another deletion may have begun since. It may fail, so the loop waits for it too.
            let record = self.record(name).await?;
            if let Some(bucket) = record.and_then(|record| self.remember(name, &record)) {
                return Ok(bucket);
            }
        }
    }

    /// Caches a bucket's record. Returns `None` if the bucket is not live, or names a map that this
    /// process does not know yet.
    pub(super) fn remember(&self, name: &str, record: &BucketRecord) -> Option<LiveBucket> {
        // The settings and the stamp must come from the same record.
        let stamp = BucketRequest::stamp(Some(record.registration()))?;
        let layout = self.sets.layout();
        let ownership = record.ownership();
        if record.newest_map() > layout.goal().0 {
            return None;
        }
        let routing = (!record.ownership.is_empty()).then(|| {
            Arc::new(Routing { name: name.to_owned(), ownership, after_freeze: Default::default() })
        });
        let settings = Arc::new(record.settings());
        let replication = ReplicationPolicy::of(&settings).map(Arc::new);
        let generation = layout.generation;
        let bucket = LiveBucket { stamp, settings, replication, routing, generation };
        self.remembered.put(name, bucket.clone());
        Some(bucket)
    }

    /// A bucket's record, by a linearizable read. Also reads the layout if the record names a map
    /// that this process does not know.
    pub(crate) async fn record(&self, name: &str) -> Result<Option<BucketRecord>, StoreError> {
        let found = self.sets.read_registry(&RegisterKey::bucket(name)).await?;
        let record = BucketRecord::of(found.as_ref()).map_err(|error| damaged(name, error))?;
        let map = record.as_ref().map_or(0, BucketRecord::newest_map);
        if map > self.sets.layout().goal().0 && map > self.sets.read_layout().await?.goal().0 {
            let message = format!("bucket {name} names map {map}, which the layout does not have");
            return Err(StoreError::Internal { message });
        }
        Ok(record)
    }

    /// The names and records of all buckets, in any phase, without their settings. They may name
    /// maps that this process does not know.
    pub(crate) async fn records(&self) -> Result<Vec<(String, BucketRecord)>, StoreError> {
        let mut records = Vec::new();
        let mut start = Some(Bytes::new());
        while let Some(from) = start {
            let page = self.sets.scan_buckets(from, None, limits::PAGE_KEYS_MAX).await?;
            for (key, candidate) in page.entries {
                let name = String::from_utf8_lossy(&key.name).into_owned();
                let record = BucketRecord::of(Some(&candidate)).map_err(|e| damaged(&name, e))?;
                // Drop the settings, because they take most of a record's memory.
                let bare = |record| BucketRecord { settings: BTreeMap::new(), ..record };
                records.extend(record.map(|record| (name, bare(record))));
            }
            start = page.next;
        }
        Ok(records)
    }

    /// A bucket's registration once no deletion is in progress and no change is overdue. The bucket
    /// is then live, absent, or being created by a request that may still succeed.
    pub(crate) async fn settled(&self, name: &str) -> Result<Option<Registration>, StoreError> {
        self.change(name, BucketChange::settle(), &RecordContent::Kept).await
    }

    /// Installs a stamp on at least W drives of every set, durably.
    pub(crate) async fn install_stamp(&self, stamp: BucketStamp) -> Result<(), StoreError> {
        assert!(stamp.id != BucketStamp::REGISTRY.id, "only its move changes the registry's stamp");
        let installs =
            self.sets.all().iter().map(|set| install(&set.drives, stamp, set.quorum().write()));
        futures::future::try_join_all(installs).await.map(|_| ())
    }
}

/// Sends a stamp to all drives of a set, and waits for W of them. Fails if fewer than `need` drives
/// have the stamp once all have replied or timed out.
pub(crate) async fn install(
    drives: &Arc<SetDrives>,
    stamp: BucketStamp,
    need: u8,
) -> Result<(), StoreError> {
    let request = DriveRequest::InstallBucket(drives.scope(stamp));
    let requests = (0..usize::from(drives.n())).map(|slot| (slot, request.clone())).collect();
    let mut calls = Calls::default();
    drives.send_slots(requests, &mut calls);
    let mut have = 0;
    let mut missing = Vec::new();
    // Once W drives have the stamp, each further reply is awaited only for `ack_grace`. Slower
    // drives learn the stamp from the first request that carries it.
    while let Some((_, results)) = match have >= drives.quorum.write() {
        true => calls.next_within(drives.knobs.ack_grace).await,
        false => calls.next().await,
    } {
        for (slot, result) in results {
            match result {
                Ok(_) => have += 1,
                // The drive has a newer stamp, so it already refuses every request that it would
                // refuse under this stamp.
                Err(DriveError::Refused { refusal: Refusal::BucketOutdated { .. }, .. }) => {
                    have += 1;
                }
                Err(error) => missing.push((slot.into(), describe(&error))),
            }
        }
    }
    if have >= need { Ok(()) } else { Err(drives.below_quorum(need, have, &missing)) }
}

/// The [`WriteClient`] hook of a client's write to a bucket.
struct BucketClient {
    buckets: Buckets,
    bucket: String,
    /// The bucket's state when the write was decided, if the write depends on its settings.
    decided: Option<LiveBucket>,
}

impl fmt::Debug for BucketClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BucketClient({})", self.bucket)
    }
}

#[dyn_async]
impl WriteClient for BucketClient {
    async fn reconsider(
        &self,
        changed: BucketStamp,
        set: SetIndex,
        key: &RegisterKey,
    ) -> Result<BucketStamp, StoreError> {
        let name = &self.bucket;
        if let Some(known) = self.buckets.remembered.get(name)
            && (known.stamp.id != changed.id || known.stamp.epoch < changed.epoch)
        {
            self.buckets.remembered.forget(name, known.stamp);
        }
        let object_key = &key.placing_name().map_err(|e| error::damaged(key, &e))?;
        let owned = |live: LiveBucket| async move {
            Ok((self.buckets.set_of(&live, object_key).await?.index(), live))
        };
        let unchecked = Buckets { hook: None, ..self.buckets.clone() };
        let (owner, live) = unchecked.with_live(name, owned).await?;
        let may_have_left = |decided| self.buckets.may_have_left(decided, &live, object_key);
        let has_moved = owner != set || self.decided.as_ref().is_some_and(may_have_left);
        let LiveBucket { stamp, settings, .. } = live;
        if stamp.id != changed.id {
            // The bucket was deleted and recreated, so the write was deleted with the old one.
            return Err(StoreError::NoSuchBucket { bucket: name.clone() });
        }
        // INV-MOVE-1. The key has moved, so the write must be withdrawn. The move has copied the
        // write only if the old set had chosen it. The write must also be withdrawn if the key has
        // returned to this set, because the move may have adopted the write while another set owned
        // the key.
        if has_moved {
            return Err(StoreError::BucketChanged { current: stamp });
        }
        // INV-BUCKET-5, INV-VERSION-5. If the new settings deny the request, the client gets the
        // denial when the request is retried and authorized again.
        if self.decided.as_ref().is_some_and(|decided| !decided.settings.writes_like(&settings))
            || self.buckets.check(name, &settings).await.is_err()
        {
            return Err(StoreError::BucketChanged { current: stamp });
        }
        Ok(stamp)
    }

    fn event_note(&self, key: &[u8], change: ObjectChange) -> Option<StoredNote> {
        let settings = &self.decided.as_ref()?.settings;
        if settings.get(NOTIFICATION).is_none() || settings.is_paused() {
            return None;
        }
        let note = self.buckets.hook.as_ref()?.event_note(&self.bucket, settings, key, change)?;
        let EventNote { name, recipients, context } = note;
        (!recipients.is_empty()).then(|| StoredNote {
            name,
            recipients,
            context,
            bucket: self.bucket.clone(),
            time_micros: self.buckets.sets.now_micros(),
            has_versions: settings.versioning() != Versioning::Unversioned,
            ..StoredNote::default()
        })
    }

    fn replicated_write(&self, cause: WriteCause) -> Option<ReplicatedWrite<'_>> {
        let live = self.decided.as_ref()?;
        let policy = live.replication.as_deref()?;
        let is_forced = self.buckets.hook.as_ref().is_some_and(|hook| hook.is_forced_delete());
        Some(ReplicatedWrite {
            policy,
            bucket: &self.bucket,
            bucket_id: live.stamp.id,
            time_micros: self.buckets.sets.now_micros(),
            cause: if is_forced { WriteCause::ForcedDelete } else { cause },
        })
    }
}
