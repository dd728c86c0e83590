//! [`Census`]: counts the shards of one version on all drives of a set, to find out whether its
//! bytes can still be restored.
//!
//! Each part of a multipart object is counted separately, because it is restored from its own
//! shards. Drives that lack different parts can restore them for each other.

use futures::{StreamExt, stream};
use holdfast_drive_api::{DriveReply, ShardSource};
use holdfast_engine_api::StoreError;
use holdfast_register::{HolderMask, ShardStatus};
use holdfast_types::{BucketStamp, Entry, OperationId, RegisterKey, SetIndex, VersionId};

use crate::{
    body::stored::RegisterLocator,
    drives::read_query::{ReadQuery, check_scope},
    set::Set,
};

/// The number of parts that are queried concurrently. Each takes a request to every holder.
const PARTS_AT_ONCE: usize = 16;

/// The shards of one version, as all drives of its set report them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Census {
    pub(crate) set: SetIndex,
    /// By shard index, the drives that have their shard of the body, or of every part.
    pub(crate) whole: HolderMask,
    /// The number of drives that hold the entry.
    pub(crate) held: u8,
    /// The number of drives that may have shards without having reported them. For a multipart
    /// object this includes drives without the entry, because they are not queried for parts.
    pub(crate) silent: u8,
    /// By shard index, the drives that replied to every request that they were sent.
    pub(crate) heard: HolderMask,
    /// The number of intact shards of the body, or of the part with the fewest spare shards.
    pub(crate) good: u8,
    /// The number of shards needed to restore that body or part.
    pub(crate) need: u8,
}

impl Census {
    /// Whether the version certainly cannot be restored: no drive is silent, and too few shards
    /// exist.
    pub(crate) const fn is_lost(&self) -> bool {
        self.held > 0 && self.silent == 0 && self.good < self.need
    }

    /// Counts the body or one part. `good` and `need` keep the values of the worst one.
    fn count(&mut self, whole: HolderMask, need: u8) {
        let margin = |good: u8, need: u8| i16::from(good) - i16::from(need);
        if self.need == 0 || margin(whole.count(), need) < margin(self.good, self.need) {
            (self.good, self.need) = (whole.count(), need);
        }
        self.whole = self.whole.intersection(whole);
    }
}

impl Census {
    /// Queries every drive of the set for the version that `operation` wrote.
    ///
    /// # Errors
    /// [`StoreError::BucketChanged`] and [`StoreError::SetChanged`], after which the caller
    /// retries. Also fails if `key` cannot be routed to drives.
    pub(crate) async fn take(
        set: &Set,
        scope: BucketStamp,
        (key, version): (&RegisterKey, VersionId),
        operation: OperationId,
    ) -> Result<Self, StoreError> {
        let drives = &set.drives;
        let route = drives.route(key)?;
        let query =
            ReadQuery { scope, route: route.clone(), version: Some(version), inline: false };
        let views = query.views(drives).await?;
        let silent = drives.n() - views.len() as u8;
        let (mut holders, mut whole) = (HolderMask::default(), HolderMask::default());
        let mut entry = None;
        for (shard, view) in &views {
            let register = view.registers.get(&version);
            let Some(held) = register.and_then(|r| r.of_operation(operation)) else { continue };
            holders = holders.with(*shard);
            if held.is_whole() {
                whole = whole.with(*shard);
            }
            entry.get_or_insert_with(|| held.entry.clone());
        }
        let full = HolderMask::full(drives.n());
        debug_assert!(
            whole.union(holders) == holders,
            "a drive that has its shard holds the entry"
        );
        assert!(
            holders.count() + silent <= drives.n(),
            "no drive counts as both a holder and silent"
        );
        let heard = views.iter().fold(HolderMask::default(), |mask, (shard, _)| mask.with(*shard));
        let mut census = Self {
            set: set.index(),
            whole: full,
            held: holders.count(),
            silent,
            heard,
            good: 0,
            need: 0,
        };
        let Some(entry) = entry else {
            return Ok(Self { whole: HolderMask::default(), ..census });
        };
        if !is_of_parts(&entry) {
            census.count(whole, entry.data_shards());
            return Ok(census);
        }
        let register = RegisterLocator { drives: drives.clone(), route, scope, version };
        census.count_parts(&register, &entry, holders).await?;
        Ok(census)
    }

    /// Counts the shards of each part. Only drives that hold the entry can report their parts.
    async fn count_parts(
        &mut self,
        register: &RegisterLocator,
        entry: &Entry,
        holders: HolderMask,
    ) -> Result<(), StoreError> {
        let parts = entry.parts.iter().filter(|part| part.geometry.has_data());
        let queries: Vec<_> = parts
            .map(|part| {
                let body = register.clone().part(part);
                let request = |shard| body.repair_part(shard, ShardSource::Held);
                (part.geometry.data_shards, holders.iter().map(request).collect::<Vec<_>>())
            })
            .collect();
        let asked = stream::iter(queries).map(|(need, requests)| {
            let drives = register.drives.clone();
            async move { (need, drives.ask_slots(requests).await) }
        });
        let mut asked = std::pin::pin!(asked.buffer_unordered(PARTS_AT_ONCE));
        let mut answered = holders;
        while let Some((need, answers)) = asked.next().await {
            let mut whole = HolderMask::default();
            for (slot, result) in answers {
                let shard = register.route.shard_of(slot);
                match result {
                    Ok(DriveReply::Accepted(ShardStatus::Present)) => whole = whole.with(shard),
                    Ok(DriveReply::Accepted(_)) => {}
                    Ok(_) => answered = answered.without(shard),
                    Err(error) => {
                        check_scope(&error)?;
                        answered = answered.without(shard);
                    }
                }
            }
            self.count(whole, need);
        }
        let failed = holders.iter().filter(|shard| !answered.has(*shard));
        self.heard = failed.fold(self.heard, HolderMask::without);
        self.silent = register.drives.n() - answered.count();
        Ok(())
    }
}

fn is_of_parts(entry: &Entry) -> bool {
    entry.parts.iter().any(|part| part.geometry.has_data())
}
