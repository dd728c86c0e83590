//! Merges the indexes of a set's drives in register order. The result shows what each drive lacks,
//! and how many intact shards each version has.
//!
//! An index has one *line* for each register. A *gap* is a corrupt key range of an index, although
//! the type [`Gap`] is also used for other key ranges. A drive holds an entry *whole* if its index
//! shows neither the entry's shard nor a part's shard as missing.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_drive_api::{
    DriveReply, DriveRequest, Gap, IndexEntry, IndexLine, ListIndex, MemberReply, MemberRequest,
};
use holdfast_engine_api::StoreError;
use holdfast_register::rebuild::{self, Indexed};
use holdfast_types::{BucketStamp, OperationId, RegisterKey, VersionId};

use crate::{
    drives::{HIDDEN, describe},
    set::Set,
};

/// The number of index lines requested from a drive at once. Each has a few hundred bytes.
const LINES: u32 = 512;

/// A register as the drives of a set hold it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ComparedRegister {
    pub(crate) key: RegisterKey,
    pub(crate) version: VersionId,
    /// The entries of each slot. Slots without entries are left out.
    pub(crate) held: Vec<(usize, Vec<IndexEntry>)>,
}

impl ComparedRegister {
    /// The register's value as far as indexes show it: the settled entry with the highest ballot,
    /// or the highest entry if none is settled.
    pub(crate) fn head(&self) -> Option<IndexEntry> {
        let all = || self.held.iter().flat_map(|(_, entries)| entries).copied();
        let settled = all().filter(|entry| entry.settled).max_by_key(|entry| entry.ballot);
        settled.or_else(|| all().max_by_key(|entry| entry.ballot))
    }

    /// The slots that hold the entry of `operation` whole.
    pub(crate) fn whole(&self, operation: OperationId) -> Vec<usize> {
        let holds = |entries: &[IndexEntry]| {
            entries.iter().any(|entry| entry.operation == operation && entry.is_whole())
        };
        self.held.iter().filter(|(_, entries)| holds(entries)).map(|(slot, _)| *slot).collect()
    }

    /// Whether `slot` holds the entry of `operation` whole, but does not know that it is settled.
    pub(crate) fn lacks_settle(&self, slot: usize, operation: OperationId) -> bool {
        let own = self.held.iter().filter(|(holder, _)| *holder == slot);
        let mut own = own.flat_map(|(_, entries)| entries);
        own.any(|entry| entry.operation == operation && entry.is_whole() && !entry.settled)
    }

    /// Whether `slot` lacks an entry that may be the register's value. The model checker covers
    /// this rule ([`rebuild::is_lacking`]).
    pub(crate) fn is_lacking(&self, slot: usize) -> bool {
        let own = self.held.iter().find(|(holder, _)| *holder == slot);
        let own = own.map_or(&[][..], |(_, entries)| entries);
        let shown = self.held.iter().flat_map(|(_, entries)| entries);
        let shown = shown.map(|&IndexEntry { operation, ballot, settled, .. }| Indexed {
            operation,
            ballot,
            settled,
        });
        let here = own.iter().filter(|entry| entry.settled && entry.is_whole());
        let here = here.map(|entry| entry.ballot).max();
        rebuild::is_lacking(shown, here, |operation| {
            own.iter().any(|entry| entry.operation == operation && entry.is_whole())
        })
    }

    /// Whether the newest entry is unsettled and has too few shards, which can block its readers.
    pub(crate) fn has_short_write(&self) -> bool {
        let newest = self.held.iter().flat_map(|(_, entries)| entries).max_by_key(|it| it.ballot);
        newest
            .is_some_and(|it| !it.settled && self.whole(it.operation).len() < it.data_shards.into())
    }

    /// The number of spare shards of [`Self::head`]. It is negative if too few are left to read it.
    pub(crate) fn margin(&self) -> i32 {
        self.head()
            .map_or(0, |head| self.whole(head.operation).len() as i32 - i32::from(head.data_shards))
    }
}

/// The state of reading one drive's index.
struct IndexStream {
    slot: usize,
    lines: VecDeque<IndexLine>,
    /// Where the next page starts; `None` when the index is exhausted.
    next: Option<Bytes>,
    /// Why the listing ended early.
    failed: Option<String>,
    /// Corrupt ranges, in which the index proves nothing.
    gaps: Vec<Gap>,
}

/// The indexes of all drives of a set, merged.
pub(crate) struct IndexMerge {
    set: Set,
    sources: Vec<IndexStream>,
    /// The range of registers that is compared.
    over: Gap,
}

impl IndexMerge {
    /// Compares the registers in the range `over`.
    pub(crate) fn new(set: &Set, over: Gap) -> Self {
        let (next, lines) = (Some(over.first.clone()), VecDeque::new);
        let source = |slot| IndexStream {
            slot,
            lines: lines(),
            next: next.clone(),
            failed: None,
            gaps: Vec::new(),
        };
        let sources = (0..usize::from(set.drives.n())).map(source).collect();
        Self { set: set.clone(), sources, over }
    }

    /// Leaves the drive in `slot` out of the merge. It is not queried, and its index counts as
    /// failed for the reason `why`.
    pub(crate) fn leave_out(&mut self, slot: usize, why: &str) {
        self.sources[slot].fail(why.to_owned());
    }

    /// The slots whose indexes ended early, with the reasons.
    pub(crate) fn failures(&self) -> Vec<(usize, String)> {
        self.sources.iter().filter_map(|it| Some((it.slot, it.failed.clone()?))).collect()
    }

    /// The number of indexes that ended early or have gaps.
    pub(crate) fn incomplete_count(&self) -> u8 {
        self.sources.iter().filter(|it| it.failed.is_some() || !it.gaps.is_empty()).count() as u8
    }

    /// The reason why the index of `slot` says nothing about a register, or `None` if the index
    /// covers the register.
    pub(crate) fn why_not_covered(&self, slot: usize, compared: &ComparedRegister) -> Option<&str> {
        let register = compared.key.encode_register(compared.version);
        self.sources[slot].why_not_covered(&register)
    }

    /// Whether every drive of the set has shown what it holds of a register.
    pub(crate) fn is_shown(&self, compared: &ComparedRegister) -> bool {
        let register = compared.key.encode_register(compared.version);
        self.sources.iter().all(|source| source.why_not_covered(&register).is_none())
    }

    /// Fails unless every register of the range was covered by the indexes of min(R, n - 1)
    /// counting drives other than `slot` (INV-MEMBER-2).
    ///
    /// An entry that none of those drives shows was never chosen. It cannot become chosen under an
    /// older set epoch either, because each of those drives has adopted the epoch of the request.
    pub(crate) fn check(&self, slot: usize) -> Result<(), StoreError> {
        // The number of covering indexes can fall only where a gap begins.
        let gaps = self.sources.iter().flat_map(|source| &source.gaps);
        let first = gaps.map(|gap| &gap.first[..]).filter(|first| self.over.holds(first));
        let mut places = first.chain([&self.over.first[..]]);
        places.try_for_each(|register| self.check_at(slot, register))
    }

    fn check_at(&self, slot: usize, register: &[u8]) -> Result<(), StoreError> {
        let shared = &self.set.drives;
        let members = shared.members.now();
        let counts = |source: &&IndexStream| {
            let silent = source.why_not_covered(register).is_some();
            source.slot != slot && !silent && !members.slots[source.slot].rebuilding
        };
        let have = self.sources.iter().filter(counts).count() as u8;
        let need = shared.quorum.read().min(shared.n() - 1);
        if have >= need {
            return Ok(());
        }
        let why = self
            .sources
            .iter()
            .filter_map(|s| Some((s.slot, s.why_not_covered(register)?.to_owned())));
        Err(shared.below_quorum(need, have, &why.collect::<Vec<_>>()))
    }

    /// The next registers in order; empty when all indexes are exhausted.
    pub(crate) async fn next(&mut self) -> Vec<ComparedRegister> {
        loop {
            self.fill().await;
            let batch = self.take();
            if !batch.is_empty() || self.sources.iter().all(IndexStream::is_over) {
                return batch;
            }
        }
    }

    /// Requests the next page from every drive whose lines are used up, in parallel.
    async fn fill(&mut self) {
        let shared = &self.set.drives;
        let empty = self.sources.iter().filter(|s| s.lines.is_empty() && s.next.is_some());
        let request = |source: &IndexStream| {
            let start = source.next.clone().unwrap_or_default();
            let scope = shared.scope(BucketStamp::UNFENCED);
            let list = ListIndex { scope, start, end: self.over.end.clone(), limit: LINES };
            (source.slot, DriveRequest::Member(MemberRequest::ListIndex(list)))
        };
        let requests: Vec<_> = empty.map(request).collect();
        if requests.is_empty() {
            return;
        }
        for (slot, result) in shared.ask_slots(requests).await {
            let source = &mut self.sources[slot];
            match result {
                Ok(DriveReply::Member(MemberReply::Index(page))) => {
                    source.lines = page.lines.into();
                    source.next = page.next;
                    source.gaps.extend(page.gaps);
                }
                Ok(_) => source.fail("unexpected reply".to_owned()),
                Err(error) => source.fail(describe(&error)),
            }
        }
    }

    /// Merges registers until some drive's next page is needed.
    fn take(&mut self) -> Vec<ComparedRegister> {
        let mut batch = Vec::new();
        loop {
            if self.sources.iter().any(|s| s.lines.is_empty() && s.next.is_some()) {
                return batch;
            }
            let heads = self.sources.iter().filter_map(|source| source.lines.front());
            let Some(least) = heads.map(place).min() else { return batch };
            let mut held = Vec::new();
            let mut named = None;
            for source in &mut self.sources {
                if source.lines.front().is_some_and(|line| place(line) == least)
                    && let Some(line) = source.lines.pop_front()
                {
                    held.push((source.slot, line.entries));
                    named = Some((line.key, line.version));
                }
            }
            let Some((key, version)) = named else { return batch };
            debug_assert!(!held.is_empty(), "at least one drive holds a listed register");
            batch.push(ComparedRegister { key, version, held });
        }
    }
}

impl IndexStream {
    fn fail(&mut self, why: String) {
        self.failed = Some(why);
        self.next = None;
    }

    fn why_not_covered(&self, register: &[u8]) -> Option<&str> {
        let is_hidden = self.gaps.iter().any(|gap| gap.holds(register));
        self.failed.as_deref().or_else(|| is_hidden.then_some(HIDDEN))
    }

    fn is_over(&self) -> bool {
        self.lines.is_empty() && self.next.is_none()
    }
}

/// The sort key of an index line.
fn place(line: &IndexLine) -> Vec<u8> {
    line.key.encode_register(line.version)
}

#[cfg(test)]
mod tests {
    use holdfast_register::ShardStatus;
    use holdfast_types::{Ballot, HybridTime};

    use super::*;

    fn entry(operation: u128, time: u64, settled: bool, shard: ShardStatus) -> IndexEntry {
        let ballot = Ballot { time: HybridTime(time), ..Ballot::ZERO };
        let operation = OperationId(operation);
        IndexEntry {
            operation,
            ballot,
            data_shards: 2,
            settled,
            shard,
            parts_missing: 0,
            body_bytes: 1,
        }
    }

    fn compared(held: Vec<(usize, Vec<IndexEntry>)>) -> ComparedRegister {
        ComparedRegister { key: RegisterKey::bucket("b"), version: VersionId::NULL, held }
    }

    /// `is_lacking` is true exactly for the drives that lack a possible value.
    #[test]
    fn what_a_drive_lacks() {
        use ShardStatus::{Missing, Present};
        let whole = || vec![entry(1, 5, true, Present)];
        let all = compared(vec![(0, whole()), (1, whole()), (2, whole())]);
        assert!(!all.is_lacking(2) && all.margin() == 1);
        let blank = compared(vec![(0, whole()), (1, whole())]);
        assert!(blank.is_lacking(2) && !blank.is_lacking(0) && blank.margin() == 0);
        let short = compared(vec![(0, whole()), (2, vec![entry(1, 5, true, Missing)])]);
        assert!(short.is_lacking(2) && short.margin() == -1);
        let newer = vec![entry(2, 9, false, Present), entry(1, 5, true, Present)];
        let open = compared(vec![(0, newer), (2, whole())]);
        assert!(open.is_lacking(2), "what is open above may have been chosen");
        let [first, second] = [7, 9].map(|time| entry(u128::from(time), time, false, Present));
        let between = compared(vec![(0, vec![first]), (1, vec![second, first]), (2, vec![second])]);
        assert!(between.is_lacking(2), "what lies below what is open may have been, too");
        assert_eq!(open.head().map(|head| head.operation), Some(OperationId(1)));
        let parts = IndexEntry { parts_missing: 1, ..entry(1, 5, true, ShardStatus::NoData) };
        assert!(compared(vec![(0, whole()), (2, vec![parts])]).is_lacking(2));
    }
}
