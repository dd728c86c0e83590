//! The registry: the records of buckets and the cluster's documents, which are all in one set.
//!
//! The registry moves to another set as a single *window*, a range of keys that is copied and then
//! handed over (see `moves`). The registry's stamp has epoch 0 until its first move, and each step
//! of a move raises the epoch. The record of the move stays in the set that the registry leaves,
//! and names the new set (INV-MOVE-7).

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_macros::dyn_async;
use holdfast_register::{
    Candidate,
    bucket::{BucketRequest, MoveWindow, Ownership},
};
use holdfast_types::{
    BucketStamp, EntryKind, Keyspace, RegisterKey, SetIndex, VersionId,
    codec::{CodecError, Reader, Writer},
};

use crate::task;

use super::{
    Set,
    draft::{Draft, DraftDecision, ScanResult, WriteClient},
    sets::{RegistryHome, Sets},
};

/// Documents whose names begin with this belong to their set, and never move.
pub(crate) const PINNED_PREFIX: &[u8] = b"set/";

/// The document that records the registry's move out of this set.
const RECORD: &str = "set/registry";

/// How often a request reads the move's record while the window is *frozen*. During a freeze,
/// requests wait until the last changes are copied.
pub(crate) const FREEZE_POLL: Duration = Duration::from_millis(20);

/// How long a window may stay frozen for its hand-over before a waiting request ends the freeze:
/// 2 s, and up to 32 s for a window whose earlier freezes were too short.
pub(crate) fn freeze_limit(window: &MoveWindow) -> Duration {
    Duration::from_secs(2 << window.thaws.min(4))
}

/// Withdraws a write to the registry when the registry's move takes a step (INV-BUCKET-6). Unless
/// the write was already chosen, it is sealed, and then retried wherever the registry is by then.
#[derive(Debug)]
pub(crate) struct RegistryWriter;

#[dyn_async]
impl WriteClient for RegistryWriter {
    async fn reconsider(
        &self,
        changed: BucketStamp,
        _: SetIndex,
        _: &RegisterKey,
    ) -> Result<BucketStamp, StoreError> {
        Err(StoreError::BucketChanged { current: changed })
    }
}

impl Sets {
    /// Runs `work` on the registry's set, and again if the registry has moved meanwhile.
    pub(crate) async fn with_registry<'a, T, F>(
        &'a self,
        mut work: impl FnMut(&'a Set, BucketStamp) -> F + Send,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>> + Send,
    {
        let mut request = BucketRequest::default();
        loop {
            let (set, stamp) = self.registry().await?;
            let error = match work(set, stamp).await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            self.before_retry(error, &mut request).await?;
        }
    }

    /// A linearizable read of one of the registry's registers.
    pub(crate) async fn read_registry(
        &self,
        key: &RegisterKey,
    ) -> Result<Option<Candidate>, StoreError> {
        self.with_registry(|set, stamp| set.read(stamp, key, Some(VersionId::NULL))).await
    }

    /// One page of the buckets' records.
    pub(crate) async fn scan_buckets(
        &self,
        start: Bytes,
        end: Option<Bytes>,
        limit: usize,
    ) -> Result<ScanResult, StoreError> {
        self.with_registry(|set, stamp| {
            set.scan(stamp, Keyspace::Bucket, start.clone(), end.clone(), limit)
        })
        .await
    }

    /// A conditional write of one of the registry's registers; see [`Set::update`].
    pub(crate) async fn update_registry<T: Send>(
        &self,
        key: &RegisterKey,
        mut decide: impl FnMut(Option<&Candidate>) -> Result<DraftDecision<T>, StoreError> + Send,
    ) -> Result<T, StoreError> {
        let mut request = BucketRequest::default();
        // A withdrawn write is sealed, so each retry changes the caller's operation IDs.
        let mut salt = 0;
        loop {
            let (set, stamp) = self.registry().await?;
            let decide = |current: Option<&Candidate>| {
                Ok(match decide(current)? {
                    DraftDecision::Write(mut draft, answer) => {
                        draft.operation.0 ^= salt;
                        DraftDecision::Write(draft.of_client(Arc::new(RegistryWriter)), answer)
                    }
                    keep => keep,
                })
            };
            let error = match set.update(stamp, key.clone(), VersionId::NULL, decide).await {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            self.before_retry(error, &mut request).await?;
            salt = self.draw_operation().0;
        }
    }

    /// Prepares the retry of a failed request, or returns its error if it is not retried.
    async fn before_retry(
        &self,
        error: StoreError,
        request: &mut BucketRequest,
    ) -> Result<(), StoreError> {
        match error {
            StoreError::SetChanged { .. } if request.may_retry() => Ok(()),
            StoreError::BucketChanged { .. } if request.may_retry() => {
                Box::pin(self.find_registry()).await.map(drop)
            }
            StoreError::BucketChanged { .. } => {
                let message = "the cluster's records are being moved to another pool".to_owned();
                Err(StoreError::Overloaded { message })
            }
            error => Err(error),
        }
    }

    /// The registry's cached set and stamp. While the registry is frozen, this waits.
    async fn registry(&self) -> Result<(&Set, BucketStamp), StoreError> {
        let mut home = self.home.read().clone();
        while let Some(limit) = home.ownership.frozen_window().map(freeze_limit) {
            home = Box::pin(self.wait_for_hand_over(home, limit)).await?;
        }
        Ok((self.registry_set(home.set())?, home.stamp()))
    }

    /// Returns the set with this index, or a retryable error if the set is unknown. A process that
    /// has missed a whole move must first learn of the new pool from its peers' drives, because the
    /// stored layout is in that pool.
    fn registry_set(&self, index: SetIndex) -> Result<&Set, StoreError> {
        self.at(index).map_err(|_| StoreError::Overloaded {
            message:
                "the cluster's records have moved to a pool that this node has yet to learn of"
                    .to_owned(),
        })
    }

    async fn wait_for_hand_over(
        &self,
        frozen: RegistryHome,
        limit: Duration,
    ) -> Result<RegistryHome, StoreError> {
        let overdue = task::after(limit);
        loop {
            let home = self.find_registry().await?;
            if home.epoch != frozen.epoch {
                return Ok(home);
            }
            match frozen.ownership.thawed().filter(|_| task::until(overdue).is_zero()) {
                Some(thawed) => self.change_registry(&frozen, thawed).await?,
                None => tokio::time::sleep(FREEZE_POLL).await,
            }
        }
    }

    /// Follows the records of the registry's moves to the newest one.
    pub(crate) async fn find_registry(&self) -> Result<RegistryHome, StoreError> {
        let at = self.home.read().record_at;
        self.follow_records(at).await
    }

    /// Looks for the registry's record in every set, because the set that the registry has left may
    /// be gone.
    pub(crate) async fn search_registry(&self) {
        join_all(self.all().iter().map(|set| self.follow_records(set.index()))).await;
    }

    /// The set in which the registry was last found.
    pub(crate) fn registry_index(&self) -> SetIndex {
        self.home.read().set()
    }

    /// Ends a move of the registry to or from one of the sets in `lost`, which an operator has
    /// given up. Returns the set that has the registry.
    pub(crate) async fn detach_registry(&self, lost: &[SetIndex]) -> Result<SetIndex, StoreError> {
        let mut home = self.home.read().clone();
        if !lost.contains(&home.record_at) {
            home = self.find_registry().await?;
        }
        let set = home.set();
        let ownership = Ownership::uniform(set.0.into());
        let has_lost_target = |window: &MoveWindow| lost.contains(&SetIndex(window.to as u16));
        if lost.contains(&set) {
            let message = format!("set {set} stores the bucket registry; bring its drives back");
            return Err(StoreError::InvalidRequest { message });
        }
        if lost.contains(&home.record_at) {
            // The hand-over is decided, and only the originals in the old set remain to be deleted.
            let closed = RegistryHome { record_at: set, epoch: home.epoch + 1, ownership };
            self.forward_registry(&closed).await?;
            self.follow_records(set).await?;
        } else if home.ownership.window().is_some_and(has_lost_target) {
            self.change_registry(&home, ownership).await?;
        }
        Ok(set)
    }

    async fn follow_records(&self, mut at: SetIndex) -> Result<RegistryHome, StoreError> {
        let key = RegisterKey::document(RECORD);
        let mut home = RegistryHome::assumed(at);
        loop {
            let set = self.registry_set(at)?;
            let read = set.read(BucketStamp::UNFENCED, &key, Some(VersionId::NULL));
            let found = home_of(at, read.await?.as_ref()).map_err(|error| damaged(&key, &error))?;
            let Some(found) = found.filter(|found| found.epoch >= home.epoch) else { break };
            home = found;
            if home.set() == at || home.ownership.window().is_some() {
                break;
            }
            at = home.set();
        }
        let mut remembered = self.home.write();
        // Epoch 0 means that the set has no record, which says nothing about the registry.
        if home.epoch > 0 && remembered.epoch <= home.epoch {
            remembered.clone_from(&home);
        }
        Ok(home)
    }

    /// Takes the next step of the registry's move, unless its record has changed since `seen`.
    pub(crate) async fn change_registry(
        &self,
        seen: &RegistryHome,
        ownership: Ownership,
    ) -> Result<(), StoreError> {
        let next = RegistryHome { record_at: seen.record_at, epoch: seen.epoch + 1, ownership };
        self.write_home(&next, |epoch| epoch == seen.epoch).await
    }

    /// Copies the record of a finished move to the new set, so that the old one is not needed.
    pub(crate) async fn forward_registry(&self, home: &RegistryHome) -> Result<(), StoreError> {
        assert!(home.ownership.window().is_none(), "the move has ended");
        let forwarded = RegistryHome { record_at: home.set(), ..home.clone() };
        self.write_home(&forwarded, |epoch| epoch < home.epoch).await
    }

    async fn write_home(
        &self,
        home: &RegistryHome,
        replaces: impl Fn(u64) -> bool + Send + Sync,
    ) -> Result<(), StoreError> {
        let key = RegisterKey::document(RECORD);
        let mut out = Writer::new();
        out.varint(home.epoch);
        out.blob(&home.ownership.to_bytes());
        let draft = Draft::record(self.draw_operation(), out.into_bytes().into());
        let decide = |current: Option<&Candidate>| {
            let stored = home_of(home.record_at, current).map_err(|error| damaged(&key, &error))?;
            Ok(match replaces(stored.map_or(0, |stored| stored.epoch)) {
                true => DraftDecision::Write(draft.clone(), ()),
                false => DraftDecision::Keep(()),
            })
        };
        let set = self.at(home.record_at)?;
        set.update(BucketStamp::UNFENCED, key.clone(), VersionId::NULL, decide).await
    }
}

fn home_of(at: SetIndex, found: Option<&Candidate>) -> Result<Option<RegistryHome>, CodecError> {
    let Some(found) = found.filter(|found| found.entry.kind == EntryKind::Put) else {
        return Ok(None);
    };
    let mut input = Reader::new(&found.entry.metadata);
    let epoch = input.varint()?;
    let ownership = Ownership::from_bytes(input.blob()?)?;
    input.finish()?;
    Ok(Some(RegistryHome { record_at: at, epoch, ownership }))
}
