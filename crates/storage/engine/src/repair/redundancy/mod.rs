//! Measures and restores redundancy by comparing the drives of each set, without relying on their
//! repair records (`docs/internals/protocol/healing.md`).
//!
//! | module | holds |
//! |---|---|
//! | `schedule` | when a set is compared, and by which node |
//! | `pass` | one paced pass over all indexes |
//! | `check` | the check and repair of one register |
//! | `sample` | reading some of the shards that the indexes list |
//! | `suspects` | scrubbing the drives on which shards were corrupt |
//! | `read_repair` | checking the registers in which a read found a shard missing |
//! | `unhealed` | the versions that wait for healing, from the drives' repair records |
//! | `view` | the result for operators |

mod check;
mod pass;
mod read_repair;
mod sample;
mod schedule;
mod suspects;
mod unhealed;
mod view;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_drive_api::{DriveReply, DriveRequest};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_types::{
    RegisterKey, SetIndex, VersionId,
    view::{ClusterView, RedundancyState},
};
use parking_lot::Mutex;

use crate::{
    bucket::{Buckets, LiveBucket},
    replica::register_of,
    set::{
        Set,
        membership::Membership,
        sets::{DriveResults, Sets},
    },
};

use self::{
    check::{Outcome, RegisterCheck, Trigger},
    pass::unusable_slots,
    read_repair::ReadRepair,
    schedule::{ComparisonSchedule, is_duplicate_request},
    unhealed::Unhealed,
};
use super::{
    comparison_record::ComparisonRecord, copies::purge_floors, quarantine::Quarantine,
    stamps::StampCache, throttle::Throttle,
};

/// How long a view of the cluster waits for a set's comparison record. It must be below 1 s, which
/// is how long health checks wait for the view.
const VIEW_WAIT: Duration = Duration::from_millis(750);

/// The versions that wait for healing in each set. The value is `None` for a set whose drives did
/// not list their repair records.
type UnhealedBySet = BTreeMap<SetIndex, Option<Unhealed>>;

/// This node's part in the comparisons of all sets.
pub struct Comparisons {
    sets: Arc<Sets>,
    buckets: Arc<Buckets>,
    quarantine: Arc<Quarantine>,
    throttle: Arc<Throttle>,
    /// The comparison record of each set, as it was last read or written.
    known: Mutex<BTreeMap<SetIndex, ComparisonRecord>>,
    /// For each set, the wall time in seconds at which this node started or last saw a drive
    /// return. A return causes a pass, because the drive may have been rolled back. Its progress
    /// marks do not show a short rollback.
    returned_at: Mutex<BTreeMap<SetIndex, u64>>,
}

impl Comparisons {
    pub(crate) fn new(
        sets: &Arc<Sets>,
        buckets: &Arc<Buckets>,
        quarantine: &Arc<Quarantine>,
        throttle: &Arc<Throttle>,
    ) -> Arc<Self> {
        Arc::new(Self {
            sets: sets.clone(),
            buckets: buckets.clone(),
            quarantine: quarantine.clone(),
            throttle: throttle.clone(),
            known: Mutex::default(),
            returned_at: Mutex::default(),
        })
    }

    /// Starts the background work, also in sets that are added later.
    pub(crate) fn start(self: &Arc<Self>) {
        let comparisons = Arc::downgrade(self);
        self.sets.start_in_every_set(move |set| {
            let comparisons = comparisons.clone();
            set.schedule_repair(Box::new(ComparisonSchedule::new(comparisons.clone(), set)));
            set.schedule_repair(Box::new(ReadRepair { comparisons, set: set.index() }));
        });
    }

    /// While suspended, this node starts no comparisons or read repairs, and its resolver (see
    /// `repair::workers`) leaves unsettled writes alone. `adminctl drive accept` needs this,
    /// because all three would remove differences between the drives before the command has
    /// reported them.
    pub fn set_suspended(&self, is_suspended: bool) {
        self.throttle.suspend(is_suspended);
    }

    /// The number of suspensions that have ended.
    #[must_use]
    pub fn resumptions(&self) -> u32 {
        self.throttle.resumptions()
    }

    pub(crate) fn is_suspended(&self) -> bool {
        self.throttle.is_suspended()
    }

    /// Requests a pass in every active set, unless the request duplicates one that has just started
    /// a pass. A pass that is in progress finishes first.
    ///
    /// # Errors
    /// When a set's comparison record cannot be written. The other sets are still compared.
    #[dyn_async]
    pub async fn request_all(&self) -> Result<(), StoreError> {
        let node = &self.sets.local_name();
        let mut updates = Vec::new();
        for set in self.sets.all() {
            updates.push(async move {
                let request = |record: &mut ComparisonRecord| {
                    record.requested |= !is_duplicate_request(set, node, record);
                };
                self.update(set, &request).await
            });
        }
        join_all(updates).await.into_iter().collect()
    }

    /// Requests a pass in a set whose drives were restored from copies of different ages.
    ///
    /// # Errors
    /// When the set does not exist, or its comparison record cannot be written.
    #[dyn_async]
    pub(crate) async fn request_after_restore(&self, set: SetIndex) -> Result<(), StoreError> {
        let set = self.sets.at(set)?;
        let floors = purge_floors(set).await;
        // A drive that did not report its purge floor may have the highest one, so assume the
        // maximum for it.
        let floor = floors.iter().map(|floor| floor.map_or(u64::MAX, |it| it.time.0)).max();
        let request = |record: &mut ComparisonRecord| {
            record.requested = true;
            record.current = None;
            record.restored_floor = floor;
        };
        self.update(set, &request).await
    }

    /// Heals one version or delete marker now. Returns the reason if online drives still lack it.
    ///
    /// # Errors
    /// Fails if the bucket or the version cannot be read, for example with
    /// [`StoreError::NoSuchBucket`] or [`StoreError::BelowQuorum`].
    #[dyn_async]
    pub async fn heal_version(
        &self,
        bucket: &str,
        key: &[u8],
        version: VersionId,
    ) -> Result<Option<String>, StoreError> {
        let work = |live: LiveBucket| async move {
            let set = &self.buckets.set_of(&live, key).await?.for_repair();
            let key = RegisterKey::object(live.stamp.id, key.to_vec());
            let version = register_of(set, live.stamp, &key, version).await?;
            let stamps = &StampCache::default();
            stamps.learn(live.stamp);
            let quarantine = &self.quarantine;
            let throttle = &self.throttle;
            let check =
                RegisterCheck { set, quarantine, stamps, throttle, trigger: Trigger::Command };
            check.run(&key, version).await
        };
        Ok(match self.buckets.with_live(bucket, work).await?.map(|checked| checked.outcome) {
            Some(Outcome::Degraded(why)) => Some(why),
            Some(Outcome::Unrecoverable) => {
                Some("too few shards are left; see `adminctl quarantine list`".to_owned())
            }
            Some(Outcome::Intact | Outcome::Healed | Outcome::Removed) | None => None,
        })
    }

    /// Whether every drive of a set is known to hold every version. A comparison must have shown
    /// that since the last return of a drive, and all drives must reply that they have missed and
    /// lost nothing since. Anything that is unknown counts as lacking (INV-ACCEPT-3).
    pub(super) async fn lacks_nothing(&self, set: &Set) -> bool {
        let Some(returned_at) = self.returned_at.lock().get(&set.index()).copied() else {
            return false;
        };
        if !unusable_slots(set).is_empty() || self.is_suspended() {
            return false;
        }
        if !self.read(set).await.is_ok_and(|record| record.is_clean_since(returned_at)) {
            return false;
        }
        let slots: Vec<usize> = (0..usize::from(set.drives.n())).collect();
        let requests = slots.iter().map(|slot| (*slot, DriveRequest::Facts)).collect();
        let mut facts = set.drives.ask_slots(requests).await;
        facts.retain(|(_, reply)| {
            matches!(reply, Ok(DriveReply::Facts(it)) if it.state.counts() && it.repairs == 0)
        });
        let mut standings = Membership::standings(set, slots.clone()).await;
        standings.retain(|drive| drive.unfilled == 0);
        facts.len() == slots.len() && standings.len() == slots.len()
    }

    /// Reads the records of all sets for [`Self::describe`]. Returns the sets where that failed.
    pub(crate) async fn refresh(&self) -> Vec<u32> {
        let mut reads = Vec::new();
        for set in self.sets.all() {
            reads.push(async move {
                let read = tokio::time::timeout(VIEW_WAIT, Box::pin(self.read(set))).await;
                (!matches!(read, Ok(Ok(_)))).then_some(u32::from(set.index().0))
            });
        }
        join_all(reads).await.into_iter().flatten().collect()
    }

    /// The versions that wait for healing in each set. `facts` are the replies of all drives.
    pub(crate) async fn find_unhealed(&self, facts: &DriveResults) -> UnhealedBySet {
        let mut searches = Vec::new();
        for set in self.sets.all() {
            searches.push(async move { (set.index(), Unhealed::find(set, facts).await) });
        }
        join_all(searches).await.into_iter().collect()
    }

    /// Adds the redundancy of each set to `cluster`. `unread` is the result of [`Self::refresh`].
    pub(crate) fn describe(
        &self,
        cluster: &mut ClusterView,
        unread: &[u32],
        unhealed: &UnhealedBySet,
    ) {
        let known = self.known.lock();
        for set in &mut cluster.sets {
            let index = SetIndex(set.set as u16);
            let drives: Vec<_> = cluster.drives.iter().filter(|it| it.set == set.set).collect();
            if let Some(record) = known.get(&index) {
                view::describe(set, &drives, record);
            }
            let unhealed = unhealed.get(&index).and_then(Option::as_ref);
            if let Some(unhealed) = unhealed {
                view::describe_unhealed(set, &drives, unhealed);
            }
            if unread.contains(&set.set) || unhealed.is_none() {
                set.redundancy.state = set.redundancy.state.min(RedundancyState::Unknown);
                set.redundancy.error = "too few drives replied in time".to_owned();
            }
        }
    }

    fn known(&self, set: &Set) -> Option<ComparisonRecord> {
        self.known.lock().get(&set.index()).cloned()
    }

    async fn read(&self, set: &Set) -> Result<ComparisonRecord, StoreError> {
        let record = ComparisonRecord::read(set).await?;
        self.known.lock().insert(set.index(), record.clone());
        Ok(record)
    }

    async fn update(
        &self,
        set: &Set,
        change: &(dyn Fn(&mut ComparisonRecord) + Sync),
    ) -> Result<(), StoreError> {
        let record = ComparisonRecord::update(set, change).await?;
        self.known.lock().insert(set.index(), record);
        Ok(())
    }
}
