//! The stored state of a set's comparisons: a JSON document in the set itself.

use std::collections::BTreeMap;

use holdfast_engine_api::{StoreError, documents::DocumentFormat};
use holdfast_register::{Candidate, HolderMask};
use holdfast_types::{BucketStamp, RegisterKey, VersionId, view::ComparisonView};
use serde::{Deserialize, Serialize};

use crate::set::{Set, record_documents};

/// A name that starts with `set/` never moves to another set.
pub(crate) const DOCUMENT: DocumentFormat<ComparisonRecord> =
    DocumentFormat::json("set/comparison").replacing_corrupt(ComparisonRecord::after_corruption);

/// The most [`Shortfall`]s in a summary. Further ones are merged into the last one.
const SHORTFALLS_MAX: usize = 32;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ComparisonRecord {
    /// Whether a pass should start as soon as none is running.
    pub(super) requested: bool,
    /// The shortfalls that reads, samples and scrubs have found. A finished pass clears them unless
    /// another pass is already needed.
    pub(super) reported: Shortfalls,
    /// The hybrid time of the set's highest purge floor (see `copies`) when the set was last
    /// restored with `adminctl drive accept`. An entry above this time counts as live, even if
    /// later purges have raised the floors: a drive that lacks the entry may have been restored
    /// from an older copy. A complete pass clears this field.
    pub(super) restored_floor: Option<u64>,
    /// By slot, the hybrid time of the newest entry that a rebuild has left out without proof of
    /// its deletion. The slot does not count as a former holder of entries up to that time
    /// (INV-PURGE-3).
    pub(super) left_out: BTreeMap<u8, u64>,
    /// The drives that were found to have corrupt shards, by slot.
    pub(super) suspects: BTreeMap<u8, SuspectDrive>,
    pub(super) current: Option<PassRecord>,
    pub(super) last: Option<PassRecord>,
}

/// A drive that lists shards which turned out to be corrupt.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct SuspectDrive {
    pub(super) drive: String,
    /// The number of the scrub pass that has to finish; `None` until the drive has replied.
    pub(super) scrub_pass: Option<u64>,
}

/// One pass over all registers.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct PassRecord {
    /// Incremented by every save, which shows other nodes that the pass's owner is alive.
    pub(super) revision: u64,
    /// The first register that has not been compared.
    pub(super) position: Vec<u8>,
    pub(super) totals: ComparisonView,
    /// Whether another pass was already needed when this one finished. The next pass then starts
    /// with this pass's counts of healed entries. An operator would otherwise never see those
    /// counts.
    pub(super) is_continued: bool,
    /// Missing shards that the pass found, and for which no drive had a repair record. The
    /// registers after `position` probably lack shards in the same slots.
    pub(super) expected: Shortfalls,
    /// The entries that could not be healed.
    pub(super) remaining: Shortfalls,
}

/// Describes an entry that has shards only in `slots`, and needs `need` shards to be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Shortfall {
    pub(super) slots: u16,
    pub(super) need: u8,
}

/// A bounded summary of shortfalls, which never overstates the spare shards.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Shortfalls(Vec<Shortfall>);

impl Shortfall {
    /// The spare shards in the `online` slots. Negative if the entry cannot be read from them.
    pub(super) fn spare_in(self, online: HolderMask) -> i32 {
        i32::from(HolderMask(self.slots & online.0).count()) - i32::from(self.need)
    }

    const fn covers(self, other: Self) -> bool {
        self.slots & !other.slots == 0 && self.need >= other.need
    }
}

impl Shortfalls {
    pub(super) fn add(&mut self, mut new: Shortfall) {
        if self.0.iter().any(|known| known.covers(new)) {
            return;
        }
        self.0.retain(|known| !new.covers(*known));
        if self.0.len() >= SHORTFALLS_MAX
            && let Some(last) = self.0.pop()
        {
            new = Shortfall { slots: last.slots & new.slots, need: last.need.max(new.need) };
        }
        self.0.push(new);
    }
}

impl ComparisonRecord {
    pub(super) async fn read(set: &Set) -> Result<Self, StoreError> {
        let key = RegisterKey::document(DOCUMENT.name);
        let found = set.read(BucketStamp::UNFENCED, &key, Some(VersionId::NULL)).await?;
        record_documents::decode(&DOCUMENT, found.as_ref())
    }

    /// Applies `change` with a conditional write, and returns what is stored afterwards.
    pub(super) async fn update(
        set: &Set,
        change: &(dyn Fn(&mut Self) + Sync),
    ) -> Result<Self, StoreError> {
        let decide = |found: Option<&Candidate>| {
            record_documents::decide_edit(&DOCUMENT, found, &*set.drives.random, change)
        };
        let key = RegisterKey::document(DOCUMENT.name);
        Ok(set.update(BucketStamp::UNFENCED, key, VersionId::NULL, decide).await?.1)
    }

    /// A document that cannot be parsed counts as a request, so that a new pass replaces it.
    fn after_corruption() -> Self {
        tracing::warn!("cannot parse the result of the last comparison; repeating it");
        Self { requested: true, ..Self::default() }
    }

    /// Whether a pass that started at or after `seconds` has left every version on every drive, and
    /// nothing has put that in doubt since.
    pub(super) fn is_clean_since(&self, seconds: u64) -> bool {
        let is_clean = |pass: &PassRecord| {
            let ComparisonView { degraded, unrecoverable, drives_unseen, .. } = pass.totals;
            degraded == 0 && unrecoverable == 0 && drives_unseen == 0
        };
        self.last.as_ref().is_some_and(|last| last.totals.started_at >= seconds)
            && self.last.iter().chain(&self.current).all(is_clean)
            && self.shortfalls().next().is_none()
            && self.suspects.is_empty()
            && self.restored_floor.is_none()
            && !self.requested
    }

    pub(super) fn suspect_slots(&self) -> HolderMask {
        self.suspects.keys().copied().fold(HolderMask::default(), HolderMask::with)
    }

    /// The shortfalls of the entries that are known or expected to lack shards. The drives in
    /// `suspects` do not count as holders.
    pub(super) fn shortfalls(&self) -> impl Iterator<Item = Shortfall> {
        let trusted = !self.suspect_slots().0;
        let current = self.current.iter().flat_map(|pass| [&pass.expected, &pass.remaining]);
        let last = self.last.iter().map(|pass| &pass.remaining);
        let all = current.chain(last).chain([&self.reported]).flat_map(|list| &list.0);
        all.map(move |it| Shortfall { slots: it.slots & trusted, need: it.need })
    }

    /// The fewest spare shards that any of [`Self::shortfalls`] has in the `online` slots. `None`
    /// if there are no shortfalls.
    pub(super) fn spare_shards_in(&self, online: HolderMask) -> Option<i32> {
        self.shortfalls().map(|it| it.spare_in(online)).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_shortfalls_are_merged_without_overstating_the_spare_shards() {
        let all: Vec<u16> = (0..=u16::MAX).filter(|slots| slots.count_zeros() == 2).collect();
        let mut record = ComparisonRecord::default();
        assert_eq!(record.spare_shards_in(HolderMask(u16::MAX)), None);
        for slots in &all {
            record.reported.add(Shortfall { slots: *slots, need: 12 });
        }
        assert!(record.reported.0.len() <= SHORTFALLS_MAX);
        for slots in all {
            let added = Shortfall { slots, need: 12 };
            assert!(record.reported.0.iter().any(|known| known.covers(added)));
        }
    }
}
