//! [`Unhealed`]: the versions that online drives lack, and that wait for healing. Their holders
//! keep repair records for them, which name the missing shards.

use std::{collections::HashSet, time::Duration};

use futures::future::join_all;
use holdfast_drive_api::{DriveReply, DriveRequest, ListPending, PendingItem, PendingKind};
use holdfast_engine_api::StoreError;
use holdfast_register::HolderMask;
use holdfast_types::BucketPhase;

use crate::{
    drives::read_query::{ReadQuery, check_scope},
    repair::{comparison_record::Shortfall, stamps::StampCache},
    set::{Set, sets::DriveResults},
};

/// The most repair records that are read from each drive. The limit is low because health checks
/// cause these reads.
const RECORDS_MAX: u32 = 64;

/// How long a view of the cluster waits for the records. Health checks wait 1 s for the whole view.
const RECORDS_WAIT: Duration = Duration::from_millis(500);

/// The versions of one set that wait for healing on online drives.
#[derive(Default)]
pub(crate) struct Unhealed {
    pub(super) shortfalls: Vec<Shortfall>,
    /// Whether there are more records than were read.
    pub(super) is_estimate: bool,
}

impl Unhealed {
    /// Reads the repair records of the drives that have any, according to `facts`. `None` if a
    /// drive did not reply.
    pub(super) async fn find(set: &Set, facts: &DriveResults) -> Option<Self> {
        let members = set.drives.members.now();
        let mut online = HolderMask::default();
        let mut holders = Vec::new();
        for (slot, member) in members.slots.iter().enumerate() {
            if let Some(Ok(DriveReply::Facts(facts))) = facts.get(&member.drive)
                && facts.state.counts()
                && !set.drives.health.is_stuck(slot)
            {
                online = online.with(slot as u8);
                holders.extend((facts.repairs > 0).then_some(slot));
            }
        }
        if holders.is_empty() {
            return Some(Self::default());
        }
        tokio::time::timeout(RECORDS_WAIT, Self::read(set, holders, online)).await.ok()?
    }

    async fn read(set: &Set, holders: Vec<usize>, online: HolderMask) -> Option<Self> {
        let kind = PendingKind::Repairs;
        let list = ListPending { kind, age_micros: 0, after: None, limit: RECORDS_MAX };
        let request = |slot| (slot, DriveRequest::ListPending(list.clone()));
        let mut is_estimate = false;
        let mut seen = HashSet::new();
        let mut records = Vec::new();
        for (slot, reply) in set.drives.ask_slots(holders.into_iter().map(request).collect()).await
        {
            let Ok(DriveReply::Pending(page)) = reply else { return None };
            is_estimate |= page.len() >= RECORDS_MAX as usize;
            let unseen = page.into_iter().filter(|item| seen.insert(item.operation));
            records.extend(unseen.map(|item| (slot, item)));
        }
        let stamps = &StampCache::default();
        let mut reads = Vec::new();
        for (holder, item) in &records {
            let route = set.drives.route(&item.key).ok()?;
            let held = (0..set.drives.n()).filter(|shard| !item.missing.has(*shard));
            let slots = held.map(|shard| route.slot_of(shard) as u8);
            let slots = slots.fold(HolderMask::default(), HolderMask::with);
            if slots.intersection(online) == online {
                continue;
            }
            // An upper limit on the shards needed to read the version. The limit is below the
            // number of holders, because an acknowledged version has a spare shard (INV-QUORUM-2).
            let most = set.quorum().data().min(slots.count().saturating_sub(1));
            reads.push(async move {
                let need = if is_estimate {
                    None
                } else {
                    shards_needed(set, *holder, item, stamps).await
                };
                Shortfall { slots: slots.0, need: need.unwrap_or(most) }
            });
        }
        let mut shortfalls = join_all(reads).await;
        shortfalls.retain(|shortfall| shortfall.need > 0);
        Some(Self { shortfalls, is_estimate })
    }
}

/// The number of shards that are needed to read the entry of a repair record. It is 0 if the entry
/// has no body or was deleted, and `None` if the query to the drive in slot `holder` fails.
async fn shards_needed(
    set: &Set,
    holder: usize,
    item: &PendingItem,
    stamps: &StampCache,
) -> Option<u8> {
    // The second attempt uses the stamp that the drive reported in the first.
    for _ in 0..2 {
        let route = set.drives.route(&item.key).ok()?;
        let scope = stamps.of(&item.key);
        let query = ReadQuery { scope, route, version: Some(item.version), inline: false };
        match set.drives.ask_slots(vec![(holder, query.request(&set.drives))]).await.pop()?.1 {
            Ok(DriveReply::View { view, .. }) => {
                let register = view.registers.get(&item.version);
                let held = register.and_then(|register| register.of_operation(item.operation));
                return Some(held.map_or(0, |held| held.entry.body_shards()));
            }
            Ok(_) => return None,
            Err(error) => match check_scope(&error) {
                Err(StoreError::BucketChanged { current })
                    if current.phase == BucketPhase::Deleted =>
                {
                    return Some(0);
                }
                Err(StoreError::BucketChanged { current }) => stamps.learn(current),
                _ => return None,
            },
        }
    }
    None
}
