//! Names the versions in a set that an operator's command, such as `adminctl drive accept`, would
//! give up (INV-ACCEPT-3).
//!
//! The search needs no quorum and writes nothing. The indexes of the drives that respond show which
//! versions may be lost. Each of those versions is then read to confirm the loss, because the
//! indexes were listed at different moments. A set that is known to lack nothing needs no single
//! drive, so its indexes are not read before a replacement.

use std::{collections::BTreeMap, sync::Arc};

use futures::{StreamExt as _, stream};
use holdfast_drive_api::Gap;
use holdfast_engine_api::{StoreError, meta::ListedMeta};
use holdfast_macros::dyn_async;
use holdfast_placement::MapId;
use holdfast_register::bucket::Ownership;
use holdfast_types::{
    Ballot, BucketId, BucketStamp, DriveId, Entry, EntryKind, Keyspace, RegisterKey, SetIndex,
    view::{LossKind, LossPage, LossView},
};

use super::{
    compare::{ComparedRegister, IndexMerge},
    redundancy::Comparisons,
};
use crate::{
    bucket::{Buckets, record::BucketRecord},
    drives::read_query::ReadQuery,
    set::{Set, sets::Sets},
};

/// A page ends after about this time, or this many keys.
const PAGE_MICROS: u64 = 2_000_000;
const PAGE_KEYS: usize = 2_000;

/// The number of possibly lost versions that are read at once.
const READS_AT_ONCE: usize = 64;

/// The versions of a set that a command gives up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LossScope {
    /// All versions that the set stores.
    Stored,
    /// The versions whose keys the set owns, so that clients read them from this set.
    Owned,
    /// The versions with too few shards on the drives that respond.
    Short,
    /// Those of [`Self::Short`] that the move in progress must copy to another set.
    Moving,
    /// The versions that would have too few shards without this drive.
    Needing(DriveId),
    /// The versions whose newest write has too few shards even with these drives, which are closed
    /// because they have lost writes. For each drive, the map gives the time up to which the drive
    /// has recorded changes, or 0 if that time is unknown.
    Accepted(BTreeMap<DriveId, u64>),
}

/// Lists what commands would give up.
pub struct LossFinder {
    pub(crate) sets: Arc<Sets>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) comparisons: Arc<Comparisons>,
}

impl LossFinder {
    /// The page that begins at `marker`, which is empty for the first one.
    ///
    /// # Errors
    /// When there is no such set, or the marker is invalid.
    #[dyn_async]
    pub async fn page(
        &self,
        set: SetIndex,
        scope: &LossScope,
        marker: &str,
    ) -> Result<LossPage, StoreError> {
        let set = self.sets.at(set)?;
        let first = hex::decode(marker).map_err(|_| StoreError::InvalidArgument {
            message: "the marker is not the `next` of an earlier page".to_owned(),
        })?;
        let end = match scope {
            LossScope::Stored | LossScope::Owned | LossScope::Moving => Keyspace::Bucket,
            _ => Keyspace::Feed,
        };
        set.drives.fetch_membership().await;
        if matches!(scope, LossScope::Needing(_))
            && set.quorum().parity() > 0
            && Box::pin(self.comparisons.lacks_nothing(set)).await
        {
            return Ok(LossPage::default());
        }
        let first = first.max(vec![Keyspace::Object as u8]).into();
        let mut merge = IndexMerge::new(set, Gap { first, end: Some(vec![end as u8].into()) });
        let (buckets, has_all_buckets) = self.read_buckets().await;
        let search = LossSearch { sets: &self.sets, set, scope, buckets, has_all_buckets };
        let deadline = set.drives.clock.monotonic_micros() + PAGE_MICROS;
        let mut page = LossPage::default();
        loop {
            let mut batch = merge.next().await;
            page.next =
                batch.last().map(|it| hex::encode(it.key.encode_register(it.version)) + "00");
            let silent: Vec<usize> = merge.failures().into_iter().map(|(slot, _)| slot).collect();
            batch.retain(|it| search.is_candidate(it, &silent));
            let reads: Vec<_> = batch.iter().map(|it| search.confirm(it, &silent)).collect();
            let found: Vec<_> = stream::iter(reads).buffered(READS_AT_ONCE).collect().await;
            page.keys.extend(found.into_iter().flatten());
            let is_late = set.drives.clock.monotonic_micros() > deadline;
            if page.next.is_none() || page.keys.len() >= PAGE_KEYS || is_late {
                page.unnamed.extend(search.describe_unnamed(merge.incomplete_count()));
                return Ok(page);
            }
        }
    }

    /// Returns the buckets, and whether that list is known to be complete. If the registry has no
    /// quorum, the bucket records on any drive that responds are used.
    async fn read_buckets(&self) -> (BucketsById, bool) {
        let entry = |name, record: BucketRecord| (record.stamp().id, (name, record.ownership()));
        if let Ok(records) = self.buckets.records().await {
            return (records.into_iter().map(|(name, it)| entry(name, it)).collect(), true);
        }
        let mut found = BucketsById::new();
        let space = Keyspace::Bucket as u8;
        for set in self.sets.all() {
            let over = Gap { first: vec![space].into(), end: Some(vec![space + 1].into()) };
            let mut merge = IndexMerge::new(set, over);
            while let batch @ [_, ..] = &merge.next().await[..] {
                for register in batch {
                    let name = String::from_utf8_lossy(&register.key.name);
                    let held = read_entries(set, register).await;
                    let records =
                        held.iter().flat_map(|it| BucketRecord::from_bytes(&it.entry.metadata));
                    found.extend(records.map(|record| entry(name.to_string(), record)));
                }
            }
        }
        (found, false)
    }
}

type BucketsById = BTreeMap<BucketId, (String, Ownership)>;

/// An entry on one drive.
struct SlotEntry {
    slot: usize,
    entry: Entry,
    is_settled: bool,
    is_whole: bool,
}

struct LossSearch<'a> {
    sets: &'a Sets,
    set: &'a Set,
    scope: &'a LossScope,
    buckets: BucketsById,
    has_all_buckets: bool,
}

impl LossSearch<'_> {
    fn is_candidate(&self, compared: &ComparedRegister, silent: &[usize]) -> bool {
        let entries = compared.held.iter().flat_map(|(_, entries)| entries);
        let newest = entries.max_by_key(|it| it.ballot).copied();
        let is_lost = newest.into_iter().chain(compared.head()).any(|it| {
            self.is_lost(&compared.whole(it.operation), it.data_shards, it.ballot, silent)
        });
        is_lost && self.covers(&compared.key)
    }

    /// Whether the command concerns this key.
    fn covers(&self, key: &RegisterKey) -> bool {
        let Some((_, ownership)) = self.buckets.get(&key.bucket) else {
            let is_of_shards =
                !matches!(self.scope, LossScope::Stored | LossScope::Owned | LossScope::Moving);
            return is_of_shards || !self.has_all_buckets;
        };
        let name = key.placing_name().unwrap_or_default();
        let layout = self.sets.layout();
        let is_in = |map| layout.set_for_name(map, key.bucket, &name) == Some(self.set.index());
        match self.scope {
            LossScope::Owned => is_in(MapId(ownership.map_of(&name))),
            LossScope::Moving => is_in(MapId(ownership.map_of(&name))) && !is_in(layout.goal()),
            _ => true,
        }
    }

    /// Whether the command gives up an entry that needs `need` shards to be read, and has intact
    /// shards in the slots `whole`.
    fn is_lost(&self, whole: &[usize], need: u8, ballot: Ballot, silent: &[usize]) -> bool {
        let need = usize::from(need);
        let drive_of = |slot: &usize| self.set.drives.slot(*slot).drive;
        match self.scope {
            LossScope::Stored | LossScope::Owned => true,
            LossScope::Short | LossScope::Moving => whole.len() < need,
            // Drives that are offline or being rebuilt count as holders here, because the
            // replacement of `drive` waits for them.
            LossScope::Needing(drive) => {
                let counts = |slot: &usize| {
                    whole.contains(slot)
                        || silent.contains(slot)
                        || self.set.drives.slot(*slot).rebuilding
                };
                (0..usize::from(self.set.drives.n())).filter(counts).count() == need
                    && whole.iter().any(|it| drive_of(it) == *drive)
            }
            LossScope::Accepted(closed) => {
                let times = silent.iter().filter_map(|slot| closed.get(&drive_of(slot)));
                let holders = times.filter(|until| **until == 0 || **until >= ballot.time.micros());
                whole.len() + holders.count() < need
            }
        }
    }

    async fn confirm(&self, compared: &ComparedRegister, silent: &[usize]) -> Option<LossView> {
        let is_accepted = matches!(self.scope, LossScope::Accepted(_));
        let outcome = if is_accepted { LossKind::MaybeLost } else { LossKind::Lost };
        let mut version = compared.version;
        let held = read_entries(self.set, compared).await;
        // In a set that takes writes, an entry that is not settled is usually one in flight.
        let is_running = matches!(self.scope, LossScope::Moving | LossScope::Needing(_));
        let values = held.iter().filter(|it| it.is_settled || !is_running);
        let entry = &values.max_by_key(|it| it.entry.ballot)?.entry;
        let holders = held.iter().filter(|it| it.entry.operation == entry.operation && it.is_whole);
        let whole: Vec<usize> = holders.map(|it| it.slot).collect();
        let is_lost = self.is_lost(&whole, entry.body_shards(), entry.ballot, silent);
        if entry.kind == EntryKind::Tombstone || !is_lost {
            return None;
        }
        if compared.key.space == Keyspace::Object
            && let Ok(meta) = ListedMeta::from_bytes(&entry.metadata)
        {
            version = meta.version_id(version);
        }
        let mut loss = LossView::of(&compared.key, version, outcome);
        if let Some((name, _)) = self.buckets.get(&compared.key.bucket) {
            loss.bucket.clone_from(name);
        }
        Some(loss)
    }

    /// Why the list may be incomplete, given the number of drives whose index could not be read.
    fn describe_unnamed(&self, unread: u8) -> Option<String> {
        let quorum = self.set.quorum();
        let set = self.set.index();
        let n = quorum.n();
        let read = n - unread;
        match self.scope {
            LossScope::Accepted(closed) if !closed.is_empty() => Some(format!(
                "set {set}: closed drives are not read before they are accepted, so only the keys \
                 that its {read} other drives show to be newer are listed; to check every key, \
                 stop the nodes and run `holdfastd salvage`"
            )),
            _ if read == 0 => Some(format!(
                "set {set}: its keys cannot be named, because only its own drives record them, \
                 and none can list them all; `holdfastd salvage` reads drives that no node opens"
            )),
            _ if read < quorum.read() => Some(format!(
                "set {set}: only {read} of its {n} drives list their keys, so keys that were \
                 written while those were offline cannot be named"
            )),
            _ => None,
        }
    }
}

/// The entries of a register on the drives that respond.
async fn read_entries(set: &Set, register: &ComparedRegister) -> Vec<SlotEntry> {
    let Ok(route) = set.drives.route(&register.key) else { return Vec::new() };
    let version = Some(register.version);
    let query = ReadQuery { scope: BucketStamp::UNFENCED, route, version, inline: false };
    let mut found = Vec::new();
    for (shard, view) in query.views(&set.drives).await.unwrap_or_default() {
        let entries = view.registers.get(&register.version).into_iter().flat_map(|it| &it.entries);
        found.extend(entries.map(|held| SlotEntry {
            slot: query.route.slot_of(shard),
            entry: held.entry.clone(),
            is_settled: held.settled,
            is_whole: held.is_whole(),
        }));
    }
    found
}
