//! Stamps of buckets: which incarnation and epoch a name stands for.
//!
//! A remembered stamp may be old; drives that know better say so, and the request starts again under
//! what the registry says. INV-BUCKET-2: that a bucket does not exist is said by the registry's
//! register alone, never by what this process remembers.

use std::{collections::BTreeMap, fmt, sync::Arc};

use bytes::Bytes;
use holdfast_drive_api::{DriveError, DriveRequest};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::GetObject,
    error,
    events::{EventNote, ObjectChange, StoredNote},
    replication::{ReplicatedWrite, ReplicationPolicy, WriteCause},
    settings::{BucketSettings, NOTIFICATION, Terms, Versioning},
};
use holdfast_macros::dyn_async;
use holdfast_register::{
    Refusal,
    bucket::{BucketChange, BucketRequest, Registration},
};
use holdfast_types::{BucketPhase, BucketStamp, OperationId, RegisterKey, SetIndex, limits};

use crate::{
    drives::{SetDrives, describe, messages::Calls},
    set::{draft::Reconsider, key_locks::KeyLocks, sets::Sets},
};

use super::{
    life::RegistryWrites,
    quota::QuotaMeters,
    record::{BucketRecord, damaged},
    remembered::{LiveBucket, RememberedBuckets, Routing},
    suspension::{Heartbeat, SuspensionCheck},
};

/// [`Buckets::recent`] trusts a check against the registry for this long.
const CHECK_VALID_MICROS: u64 = 1_000_000;

/// The buckets of all sets, as one request sees them or as upkeep does.
#[derive(Clone)]
pub(crate) struct Buckets {
    pub(crate) sets: Arc<Sets>,
    pub(super) remembered: Arc<RememberedBuckets>,
    heartbeat: Arc<Heartbeat>,
    /// Who changes a bucket's settings, one after the other.
    pub(super) configuring: Arc<KeyLocks>,
    pub(super) meters: Arc<QuotaMeters>,
    /// What the request goes by; upkeep goes by none.
    terms: Option<Arc<dyn Terms>>,
}

impl Buckets {
    pub(crate) fn new(sets: Arc<Sets>) -> Self {
        Self {
            sets,
            remembered: Arc::default(),
            heartbeat: Arc::default(),
            configuring: Arc::default(),
            meters: Arc::default(),
            terms: None,
        }
    }

    /// Starts to watch for suspensions of this process. Must be called within a tokio runtime.
    pub(crate) fn start_heartbeat(&self) {
        let heartbeat = Arc::downgrade(&self.heartbeat);
        let clock = self.sets.seams.clock.clone();
        let cache = self.remembered.clone();
        self.sets.start_in_every_set(move |set| {
            // The only set of a cluster cannot be abandoned, so this begins with the second.
            if set.index() == SetIndex(1) {
                set.drives.runner.start(SuspensionCheck {
                    heartbeat: heartbeat.clone(),
                    clock: clock.clone(),
                    cache: cache.clone(),
                });
            }
        });
    }

    /// The same for a request that goes by these terms.
    pub(crate) fn under(&self, terms: Arc<dyn Terms>) -> Self {
        Self { terms: Some(terms), ..self.clone() }
    }

    /// Fails when the request may not go on in a bucket with these settings.
    pub(super) async fn check(
        &self,
        name: &str,
        settings: &Arc<BucketSettings>,
    ) -> Result<(), StoreError> {
        let Some(terms) = &self.terms else { return Ok(()) };
        terms.check(name, settings).await
    }

    /// Fails when the request may not copy what was found.
    pub(crate) async fn check_source(
        &self,
        source: &GetObject,
        found: &ObjectMeta,
    ) -> Result<(), StoreError> {
        let Some(terms) = &self.terms else { return Ok(()) };
        terms.check_source(&source.bucket, &source.key, found).await
    }

    /// Who decides anew about writes to a bucket.
    pub(crate) fn client_of(&self, bucket: &str) -> Arc<dyn Reconsider> {
        Arc::new(BucketClient { buckets: self.clone(), bucket: bucket.to_owned(), decided: None })
    }

    /// As [`Self::client_of`], for a write whose register or content depends on the settings of
    /// `decided`. It is withdrawn under settings that would have it written differently.
    pub(crate) fn writer_of(&self, bucket: &str, decided: &LiveBucket) -> Arc<dyn Reconsider> {
        let decided = Some(decided.clone());
        Arc::new(BucketClient { buckets: self.clone(), bucket: bucket.to_owned(), decided })
    }

    /// Runs `work` under the bucket's current stamp; again when a drive knows a newer one.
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
                Err(StoreError::SetChanged { .. }) if request.begins_again() => {}
                Err(StoreError::BucketChanged { current }) if request.begins_again() => {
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

    /// The stamp under which a request to a bucket goes out, when its terms allow it.
    pub(crate) async fn scope(&self, name: &str) -> Result<BucketStamp, StoreError> {
        Ok(self.allowed(name).await?.stamp)
    }

    /// As [`Self::scope`], with the settings that belong to the stamp.
    pub(crate) async fn allowed(&self, name: &str) -> Result<LiveBucket, StoreError> {
        let known = self.live(name).await?;
        let Err(refusal) = self.check(name, &known.settings).await else { return Ok(known) };
        // What is refused here comes to no drive that would know better. It may have been allowed a moment ago.
        let newest = Box::pin(self.newest(name)).await?;
        if newest.stamp == known.stamp {
            return Err(refusal);
        }
        self.check(name, &newest.settings).await?;
        Ok(newest)
    }

    /// A bucket as the registry has it now.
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

    /// As [`Self::newest`] once a second, and as [`Self::live`] in between or if that fails.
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

    /// The settings of a bucket. Whoever changed them may have died before all drives were told: then they are now.
    ///
    /// A read quorum of each set is enough if no more drives reply. No write can use older settings
    /// then, and the settings stay readable as long as small objects do.
    pub(crate) async fn settings_in_force(&self, name: &str) -> Result<BucketSettings, StoreError> {
        let record = self.checked(name).await?;
        let settings = record.settings();
        if settings.id != OperationId::NIL && record.phase() == BucketPhase::Live {
            let sets = self.sets.all().iter();
            let installs =
                sets.map(|set| install(&set.drives, record.stamp(), set.quorum().read()));
            futures::future::try_join_all(installs).await?;
        }
        Ok(settings)
    }

    /// Fails when the request may no longer go on in a bucket: whoever sends a long body may lose his rights meanwhile.
    pub(crate) async fn look_again(&self, name: &str) -> Result<(), StoreError> {
        match self.terms {
            Some(_) => self.scope(name).await.map(|_| ()),
            None => Ok(()),
        }
    }

    /// A bucket as it is remembered, or else as the registry has it. Every request asks, and few wait: whoever takes a future
    /// in moves all of it, so that what is rare takes a pointer.
    pub(crate) async fn live(&self, name: &str) -> Result<LiveBucket, StoreError> {
        let was_suspended = self.heartbeat.is_late(&*self.sets.seams.clock);
        match self.remembered.get(name).filter(|_| !was_suspended) {
            Some(bucket) if bucket.generation == self.sets.layout().generation => Ok(bucket),
            _ => Box::pin(self.registered(name)).await,
        }
    }

    /// A bucket as the registry has it: the outcome of a deletion under way is waited for, and what is overdue is completed.
    async fn registered(&self, name: &str) -> Result<LiveBucket, StoreError> {
        let none = || StoreError::NoSuchBucket { bucket: name.to_owned() };
        loop {
            BucketRequest::stamp(self.settled(name).await?).ok_or_else(none)?;
            // A deletion that has begun since may fail: its outcome is waited for, too.
            let record = self.record(name).await?;
            if let Some(bucket) = record.and_then(|record| self.remember(name, &record)) {
                return Ok(bucket);
            }
        }
    }

    /// Remembers what the registry says of a bucket; `None` when it does not serve, or names a map
    /// that this process does not know yet.
    pub(super) fn remember(&self, name: &str, record: &BucketRecord) -> Option<LiveBucket> {
        // Settings and stamp are of one record.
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

    /// What the registry says of a bucket, by a linearizable read. Its maps are known afterwards.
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

    /// The names and records of all buckets, in whatever phase, without their settings. Their maps
    /// may be unknown.
    pub(crate) async fn records(&self) -> Result<Vec<(String, BucketRecord)>, StoreError> {
        let mut records = Vec::new();
        let mut start = Some(Bytes::new());
        while let Some(from) = start {
            let page = self.sets.scan_buckets(from, None, limits::PAGE_KEYS_MAX).await?;
            for (key, candidate) in page.entries {
                let name = String::from_utf8_lossy(&key.name).into_owned();
                let record = BucketRecord::of(Some(&candidate)).map_err(|e| damaged(&name, e))?;
                // Settings are the bulk of a record.
                let bare = |record| BucketRecord { settings: BTreeMap::new(), ..record };
                records.extend(record.map(|record| (name, bare(record))));
            }
            start = page.next;
        }
        Ok(records)
    }

    /// What the registry says once nothing is under way that another request would have to wait for: a bucket is
    /// live, or being created by somebody who may yet complete it.
    pub(crate) async fn settled(&self, name: &str) -> Result<Option<Registration>, StoreError> {
        self.change(name, BucketChange::settle(), &RegistryWrites::Kept).await
    }

    /// Installs a stamp on at least W drives of every set, durably.
    pub(crate) async fn install_stamp(&self, stamp: BucketStamp) -> Result<(), StoreError> {
        assert!(stamp.id != BucketStamp::REGISTRY.id, "only its move changes the registry's stamp");
        let installs =
            self.sets.all().iter().map(|set| install(&set.drives, stamp, set.quorum().write()));
        futures::future::try_join_all(installs).await.map(|_| ())
    }
}

/// Installs a stamp on W drives of a set. Fails when fewer than `need` have it.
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
    // A drive that is later than the others learns the stamp from the first request that brings it.
    while let Some((_, results)) = match have >= drives.quorum.write() {
        true => calls.next_within(drives.knobs.ack_grace).await,
        false => calls.next().await,
    } {
        for (slot, result) in results {
            match result {
                Ok(_) => have += 1,
                // It refuses what this stamp is to keep out, and more.
                Err(DriveError::Refused { refusal: Refusal::BucketOutdated { .. }, .. }) => {
                    have += 1;
                }
                Err(error) => missing.push((slot.into(), describe(&error))),
            }
        }
    }
    if have >= need { Ok(()) } else { Err(drives.below_quorum(need, have, &missing)) }
}

/// A client that writes to a bucket.
struct BucketClient {
    buckets: Buckets,
    bucket: String,
    /// The bucket whose settings determined what is written, if any did.
    decided: Option<LiveBucket>,
}

impl fmt::Debug for BucketClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BucketClient({})", self.bucket)
    }
}

#[dyn_async]
impl Reconsider for BucketClient {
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
        let unchecked = Buckets { terms: None, ..self.buckets.clone() };
        let (owner, LiveBucket { stamp, settings, .. }) = unchecked.with_live(name, owned).await?;
        if stamp.id != changed.id {
            // The bucket that was written to is gone, and what was written with it.
            return Err(StoreError::NoSuchBucket { bucket: name.clone() });
        }
        // INV-MOVE-1. The write was handed over with its key only if the old set has chosen it.
        if owner != set {
            return Err(StoreError::BucketChanged { current: stamp });
        }
        // INV-BUCKET-5, INV-VERSION-5. A denial is reported when the request starts again.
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
        let note = self.buckets.terms.as_ref()?.event_note(&self.bucket, settings, key, change)?;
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
        let is_forced = self.buckets.terms.as_ref().is_some_and(|terms| terms.is_forced_delete());
        Some(ReplicatedWrite {
            policy,
            bucket: &self.bucket,
            bucket_id: live.stamp.id,
            time_micros: self.buckets.sets.now_micros(),
            cause: if is_forced { WriteCause::ForcedDelete } else { cause },
        })
    }
}
