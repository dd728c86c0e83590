//! The feed records that this node *holds*, which means that it is delivering them. They are
//! tracked separately for each set and each queue of a destination. If a delivery takes long, the
//! node stores one *claim* for all held records, which tells other nodes not to send them too (see
//! `feed::claims`).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use holdfast_types::SetIndex;
use parking_lot::Mutex;

use crate::{
    background::{REPLICATION_DELIVERY, detach_restarting},
    feed::claims::{CLAIM_AFTER, RENEW_EVERY, claim_on, cut_off_mark, release, renew},
    set::sets::Sets,
    task,
};

use super::reach::DestinationReach;

pub(super) struct HeldRecords {
    set: SetIndex,
    target: String,
    reach: Arc<DestinationReach>,
    /// `Some`, though perhaps empty, exactly while the task that renews the claim is running.
    ids: Mutex<Option<BTreeSet<u64>>>,
}

/// While this guard lives, no other task of this node delivers the record. Other nodes skip the
/// record only once it is claimed.
pub(super) struct RecordHold {
    records: Arc<HeldRecords>,
    pub(super) id: u64,
}

impl Drop for RecordHold {
    fn drop(&mut self) {
        if let Some(ids) = &mut *self.records.ids.lock() {
            ids.remove(&self.id);
        }
    }
}

impl HeldRecords {
    pub(super) fn new(set: SetIndex, target: String, reach: Arc<DestinationReach>) -> Self {
        Self { set, target, reach, ids: Mutex::default() }
    }

    pub(super) fn ids(&self) -> BTreeSet<u64> {
        self.ids.lock().clone().unwrap_or_default()
    }

    /// Holds the record `id` until the guard is dropped. Returns `None` if it is held already.
    pub(super) fn hold(self: &Arc<Self>, sets: &Arc<Sets>, id: u64) -> Option<RecordHold> {
        let mut ids = self.ids.lock();
        if ids.is_none() {
            let held = self.clone();
            let own_sets = sets.clone();
            let work = move || held.clone().keep_claimed(own_sets.clone());
            detach_restarting(&sets.seams.runner, REPLICATION_DELIVERY, work);
        }
        ids.get_or_insert_default().insert(id).then(|| RecordHold { records: self.clone(), id })
    }

    /// Claims all held records as soon as one is held at two checks in a row, and renews the claim
    /// until no record is held.
    async fn keep_claimed(self: Arc<Self>, sets: Arc<Sets>) {
        let mut claim = None;
        let mut claimed = BTreeSet::new();
        let mut age = Duration::ZERO;
        let mut earlier = self.ids();
        loop {
            tokio::time::sleep(CLAIM_AFTER).await;
            age += CLAIM_AFTER;
            if self.ids.lock().take_if(|ids| ids.is_empty()).is_some() {
                break;
            }
            let mut ids = self.ids();
            if !ids.is_disjoint(&earlier) {
                task::detach(self.reach.clone().probe(sets.clone()));
            }
            if self.reach.is_cut_off() {
                let mark = cut_off_mark(sets.seams.local);
                ids.insert(mark);
                earlier.insert(mark);
            }
            let is_due = |id: &u64| age >= RENEW_EVERY || !claimed.contains(id);
            if sets.layout().nodes.len() > 1 && ids.intersection(&earlier).any(is_due) {
                let record = claim_on(self.set, &self.target, ids.iter().copied());
                Box::pin(renew(&sets, record, &mut claim)).await;
                claimed.clone_from(&ids);
                age = Duration::ZERO;
            }
            earlier = ids;
        }
        Box::pin(release(&sets, claim)).await;
    }
}
