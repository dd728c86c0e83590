//! Finds the set that owns a key, and makes requests wait while a move hands the key over to
//! another set. A move works on one *window*, a range of keys, at a time. The window is *frozen*
//! while its last changes are copied (see `moves`).

use holdfast_engine_api::StoreError;
use holdfast_placement::MapId;
use holdfast_register::{
    Candidate,
    bucket::{KeyRange, MoveWindow, Ownership},
};
use holdfast_types::{BucketId, BucketPhase, BucketStamp, RegisterKey, SetIndex};

use crate::{
    set::{
        Set,
        draft::{Draft, DraftDecision},
        registry::{FREEZE_POLL, freeze_limit},
    },
    task,
};

use super::{
    Buckets,
    bucket_cache::{LiveBucket, Routing},
    record::{BucketRecord, damaged},
};

/// The map that places an object key.
fn map_of(live: &LiveBucket, key: &[u8]) -> u32 {
    live.ownership().map_or(MapId::FIRST.0, |ownership| ownership.map_of(key))
}

impl Buckets {
    /// The set in which `map` places an object key.
    pub(crate) fn set_in(&self, map: u32, bucket: BucketId, key: &[u8]) -> &Set {
        if let [only] = self.sets.every() {
            return only;
        }
        let index = self.sets.layout().set_for_name(MapId(map), bucket, key);
        let index = index.expect("a record is used only once its maps are known");
        &self.sets.every()[index.get()]
    }

    /// The set that owns an object key under the bucket's stamp. This does not wait for a frozen
    /// window, which is safe for the upload of a body. A client's read or write of the key's
    /// registers needs [`Self::set_of`].
    pub(crate) fn owner(&self, live: &LiveBucket, key: &[u8]) -> &Set {
        self.set_in(map_of(live, key), live.stamp.id, key)
    }

    /// Whether a set other than the key's present owner may have owned the key between the bucket
    /// states `earlier` and `now`.
    pub(super) fn may_have_left(&self, earlier: &LiveBucket, now: &LiveBucket, key: &[u8]) -> bool {
        let owner = self.owner(now, key).index();
        let mut between = map_of(earlier, key) + 1..map_of(now, key);
        between.any(|map| self.set_in(map, now.stamp.id, key).index() != owner)
    }

    /// The set to which a request for an object key, its uploads or their parts is sent.
    ///
    /// # Errors
    /// If the key is frozen, this waits for the end of the freeze and then returns
    /// [`StoreError::BucketChanged`], so that the request is routed again (INV-MOVE-1).
    pub(crate) async fn set_of(&self, live: &LiveBucket, key: &[u8]) -> Result<&Set, StoreError> {
        match &live.routing {
            Some(routing) if self.is_frozen(live, key) => {
                Err(Box::pin(self.wait_for_hand_over(live.stamp, routing)).await)
            }
            _ => Ok(self.owner(live, key)),
        }
    }

    /// As [`Self::set_of`], for a request that reads a range of keys.
    pub(crate) async fn check_range(
        &self,
        live: &LiveBucket,
        range: &KeyRange,
    ) -> Result<(), StoreError> {
        let window = live.ownership().and_then(Ownership::frozen_window);
        match &live.routing {
            Some(routing) if window.is_some_and(|window| window.range.overlaps(range)) => {
                Err(Box::pin(self.wait_for_hand_over(live.stamp, routing)).await)
            }
            _ => Ok(()),
        }
    }

    /// Whether requests for an object key must wait.
    fn is_frozen(&self, live: &LiveBucket, key: &[u8]) -> bool {
        let moves = |window: &MoveWindow| {
            let set_in = |map| self.set_in(map, live.stamp.id, key).index();
            window.range.contains(key)
                && live.ownership().is_some_and(|it| it.map_of(key) == window.from)
                && set_in(window.from) != set_in(window.to)
        };
        live.ownership().and_then(Ownership::frozen_window).is_some_and(moves)
    }

    /// The sets in which these maps place keys, by index.
    pub(crate) fn sets_in(&self, maps: impl IntoIterator<Item = u32>) -> Vec<&Set> {
        let layout = self.sets.layout();
        let of_map = |map| layout.sets_in(MapId(map)).expect("the maps of a record are known");
        let mut indexes: Vec<SetIndex> = maps.into_iter().flat_map(of_map).collect();
        indexes.sort_unstable();
        indexes.dedup();
        indexes.into_iter().map(|index| &self.sets.every()[index.get()]).collect()
    }

    /// The sets that own keys of a bucket, by index.
    pub(crate) fn sets_of(&self, live: &LiveBucket) -> Vec<&Set> {
        match live.ownership() {
            Some(ownership) => self.sets_in(ownership.maps()),
            None => self.sets_in([MapId::FIRST.0]),
        }
    }

    /// Waits until the bucket's stamp is no longer `frozen`, and returns the error that restarts
    /// the request. One request polls the registry for all that wait, and ends the freeze if it is
    /// overdue.
    async fn wait_for_hand_over(&self, frozen: BucketStamp, routing: &Routing) -> StoreError {
        let Routing { name, ownership, .. } = routing;
        let limit = ownership.frozen_window().map(freeze_limit).unwrap_or_default();
        let poll = async {
            let overdue = task::after(limit);
            loop {
                let record = self.record(name).await?;
                let current = record.map_or(BucketStamp::gone(frozen.id), |it| it.stamp());
                if current != frozen {
                    return Ok(current);
                }
                match ownership.thawed().filter(|_| task::until(overdue).is_zero()) {
                    Some(thawed) => self.change_ownership(name, frozen, &thawed).await?,
                    None => tokio::time::sleep(FREEZE_POLL).await,
                }
            }
        };
        let outcome = routing.after_freeze.get_or_init(|| poll).await.clone();
        self.remembered.forget(name, frozen);
        outcome.map_or_else(|error| error, |current| StoreError::BucketChanged { current })
    }

    /// Stores `ownership` in a live bucket's record under the next epoch, which is one step of a
    /// move. Does nothing if the record's stamp is no longer `seen`.
    pub(crate) async fn change_ownership(
        &self,
        name: &str,
        seen: BucketStamp,
        ownership: &Ownership,
    ) -> Result<(), StoreError> {
        assert_eq!(seen.phase, BucketPhase::Live, "only live buckets are moved");
        let operation = self.sets.draw_operation();
        let decide = |current: Option<&Candidate>| {
            let met = BucketRecord::of(current).map_err(|error| damaged(name, error))?;
            Ok(match met.filter(|met| met.stamp() == seen) {
                Some(met) => {
                    let next = BucketRecord { epoch: met.epoch + 1, ..met }.owned_as(ownership);
                    let bytes = next.to_bytes(self.sets.level());
                    DraftDecision::Write(Draft::record(operation, bytes), ())
                }
                None => DraftDecision::Keep(()),
            })
        };
        self.sets.update_registry(&RegisterKey::bucket(name), decide).await?;
        self.remembered.forget(name, seen);
        Ok(())
    }
}
