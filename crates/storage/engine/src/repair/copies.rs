//! Which drives hold a register's settled entry, and whether that entry is still its value.
//!
//! A drive's *purge floor* is the ballot up to which it may have purged entries.
//!
//! A drive that was rolled back, for example to a snapshot, can show an entry whose tombstone the
//! other drives have purged. A *witness* of such a delete is a drive that holds neither the entry
//! nor an older one, and whose purge floor is at or above the entry. A settled entry had at least W
//! holders, which leaves fewer than R other drives. An entry that was not deleted therefore has
//! fewer than R witnesses, unless drives have lost it (INV-PURGE-3).

use bytes::Bytes;
use holdfast_drive_api::{DriveReply, DriveRequest, ListIndex, MemberReply, MemberRequest};
use holdfast_engine_api::StoreError;
use holdfast_register::{Candidate, HolderMask, KeyView, Verdict};
use holdfast_types::{Ballot, BucketStamp, EntryKind, Quorum, VersionId};

use crate::{
    body::stored::RegisterLocator,
    drives::{
        messages::Calls,
        read_query::{ReadQuery, check_scope},
    },
    set::Set,
};

use super::comparison_record::ComparisonRecord;

/// The message for an operator about an [`EntryFate::Disputed`] version.
pub(super) const DISPUTED: &str = "only some drives have this version, and the others may have \
    deleted it; keep it with `adminctl quarantine restore`, or delete it with an S3 client";

/// What became of a settled entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum EntryFate {
    /// It is the register's value, and belongs on every drive.
    Live,
    /// A write quorum has deleted it and purged the tombstone.
    Purged,
    /// Either its holders were rolled back, or the other drives have lost it.
    Disputed,
    /// Drives that did not reply may be further witnesses.
    Undecided,
}

/// The highest settled entry of a register. All masks are by shard.
pub(super) struct EntryCopies {
    pub(super) head: Candidate,
    /// The counting drives that replied.
    pub(super) seen: HolderMask,
    /// The drives that the entry's Settle recorded as holders. There are repair records for the
    /// others.
    pub(super) named: HolderMask,
    /// The drives that hold an older entry instead.
    pub(super) outdated: HolderMask,
    /// The witnesses whose purge floors are known. Empty unless [`Self::evaluate`] had to query the
    /// floors to decide the entry's fate.
    pub(super) witnesses: HolderMask,
}

impl EntryCopies {
    /// Queries all online drives. `None` if the register has no settled entry.
    pub(super) async fn read(register: &RegisterLocator) -> Result<Option<Self>, StoreError> {
        let RegisterLocator { drives, route, scope, version } = register;
        let query = ReadQuery {
            scope: *scope,
            route: route.clone(),
            version: Some(*version),
            inline: false,
        };
        let requests = drives.up(route).into_iter().map(|shard| (shard, query.request(drives)));
        let mut calls = Calls::default();
        drives.send(route, 0, requests.collect(), &mut calls);
        let mut views = Vec::new();
        for (shard, result) in calls.all().await {
            match result {
                Ok(DriveReply::View { view, .. }) if view.counts => views.push((shard, view)),
                Ok(_) => {}
                Err(error) => check_scope(&error)?,
            }
        }
        if views.len() < usize::from(drives.quorum.read()) {
            return Err(drives.below_quorum(drives.quorum.read(), views.len() as u8, &[]));
        }
        Ok(Self::of(&views, *version))
    }

    fn of(views: &[(u8, KeyView)], version: VersionId) -> Option<Self> {
        let settled = views.iter().filter_map(|(_, view)| view.registers.get(&version)?.settled());
        let entry = &settled.max_by_key(|held| held.entry.ballot)?.entry;
        let head = Candidate::new(version, entry.clone());
        let head = Candidate { flagged: true, verdict: Verdict::Settled, ..head };
        let none = HolderMask::default();
        let mut copies = Self { head, seen: none, named: none, outdated: none, witnesses: none };
        for (shard, view) in views {
            copies.seen = copies.seen.with(*shard);
            let Some(register) = view.registers.get(&version) else { continue };
            if let Some(held) = register.of_operation(entry.operation) {
                copies.named = copies.named.union(held.holders);
                copies.head.holders = copies.head.holders.with(*shard);
                if held.is_whole() {
                    copies.head.shards = copies.head.shards.with(*shard);
                }
            } else if register.entries.iter().any(|held| held.entry.ballot < entry.ballot) {
                copies.outdated = copies.outdated.with(*shard);
            }
        }
        Some(copies)
    }

    /// As [`Self::read`], with the entry's fate.
    pub(super) async fn evaluate(
        set: &Set,
        register: &RegisterLocator,
    ) -> Result<Option<(Self, EntryFate)>, StoreError> {
        let Some(copies) = Self::read(register).await? else { return Ok(None) };
        if copies.fate(set.quorum(), |_| None) == EntryFate::Live {
            return Ok(Some((copies, EntryFate::Live)));
        }
        let ComparisonRecord { restored_floor, left_out, .. } = ComparisonRecord::read(set).await?;
        let floors = purge_floors(set).await;
        // Read the register again, now that the floors are known. A drive whose floor is already
        // above the entry cannot accept it later, so a write in flight does not create a witness.
        let Some(mut copies) = Self::read(register).await? else { return Ok(None) };
        if restored_floor.is_some_and(|floor| copies.head.entry.ballot.time.0 > floor) {
            return Ok(Some((copies, EntryFate::Live)));
        }
        let floor_of = |shard: u8| floors[register.route.slot_of(shard)];
        let ballot = copies.head.entry.ballot;
        let witnesses = copies.blank().iter().filter(|shard| floor_of(*shard) >= Some(ballot));
        copies.witnesses = witnesses.fold(HolderMask::default(), HolderMask::with);
        let rebuilt = left_out.iter().filter(|(_, newest)| **newest >= ballot.time.0);
        let rebuilt = rebuilt.map(|(slot, _)| register.route.shard_of(usize::from(*slot)));
        copies.named = rebuilt.fold(copies.named, HolderMask::without);
        let fate = copies.fate(set.quorum(), floor_of);
        Ok(Some((copies, fate)))
    }

    /// Whether a rebuild must leave the entry out, because it may have been deleted.
    ///
    /// That is the case if there are R witnesses. The replaced drive can no longer be a witness, so
    /// there is a second case: fewer than R drives have the entry, and at least one witness is
    /// recorded as a holder. A drive that only missed the write is not recorded as a holder.
    pub(super) fn is_unfit_for_rebuild(&self, quorum: Quorum) -> bool {
        let has_few_holders = self.head.holders.count() < quorum.read();
        self.head.entry.kind != EntryKind::Tombstone
            && (self.witnesses.count() >= quorum.read()
                || (has_few_holders && !self.witnesses.intersection(self.named).is_empty()))
    }

    /// The drives that hold neither the entry nor an older one.
    pub(super) const fn blank(&self) -> HolderMask {
        HolderMask(self.seen.0 & !self.head.holders.0 & !self.outdated.0)
    }

    /// Decides the entry's fate. A drive whose floor is unknown may be a witness, but cannot prove
    /// a delete.
    fn fate(&self, quorum: Quorum, floor_of: impl Fn(u8) -> Option<Ballot>) -> EntryFate {
        let Candidate { entry, holders, .. } = &self.head;
        let may_be_witness = |shard: &u8| floor_of(*shard).is_none_or(|it| it >= entry.ballot);
        let witnesses = self.blank().iter().filter(may_be_witness);
        let witnesses = witnesses.fold(HolderMask::default(), HolderMask::with);
        let unseen = quorum.n() - self.seen.count();
        let hidden = if holders.count() < quorum.read() { unseen } else { 0 };
        if entry.kind == EntryKind::Tombstone
            || witnesses.is_empty()
            || witnesses.count() + hidden < quorum.read()
        {
            return EntryFate::Live;
        }
        if unseen > 0 || witnesses.iter().any(|shard| floor_of(shard).is_none()) {
            return EntryFate::Undecided;
        }
        let is_readable = (1..=holders.count()).contains(&entry.body_shards());
        let is_proven = witnesses.count() >= quorum.write()
            && witnesses.intersection(self.named).count() >= quorum.read();
        if is_proven && !is_readable { EntryFate::Purged } else { EntryFate::Disputed }
    }
}

/// The purge floors by slot. Offline drives report none.
pub(super) async fn purge_floors(set: &Set) -> Vec<Option<Ballot>> {
    let drives = &set.drives;
    let scope = drives.scope(BucketStamp::UNFENCED);
    // No keyspace begins below 1, so the page is empty.
    let end = Some(Bytes::from_static(&[1]));
    let list = ListIndex { scope, start: Bytes::new(), end, limit: 1 };
    let request = DriveRequest::Member(MemberRequest::ListIndex(list));
    let mut floors = vec![None; usize::from(drives.n())];
    let online = (0..floors.len()).filter(|slot| !drives.health.is_down(*slot));
    let requests = online.map(|slot| (slot, request.clone())).collect();
    for (slot, reply) in drives.ask_slots(requests).await {
        if let Ok(DriveReply::Member(MemberReply::Index(page))) = reply {
            floors[slot] = page.purge_floor;
        }
    }
    floors
}

#[cfg(test)]
mod tests {
    use holdfast_types::{Entry, Geometry, HybridTime, OperationId, PartList};

    use super::*;

    /// The copies of an entry without a body. Each letter is a drive: `h` holds the entry, `w` is a
    /// witness, `m` is a witness that never had it, `b` has a lower floor, `u` an unknown floor,
    /// `o` an older entry, and `-` is offline.
    fn copies(drives: &str) -> EntryCopies {
        let mask = |letters: &str| {
            let found = (0..).zip(drives.chars()).filter(|(_, it)| letters.contains(*it));
            found.fold(HolderMask::default(), |mask, (shard, _)| mask.with(shard))
        };
        let ballot = Ballot { time: HybridTime(5), ..Ballot::ZERO };
        let entry = Entry {
            ballot,
            order: ballot,
            operation: OperationId(1),
            kind: EntryKind::Put,
            geometry: Geometry::EMPTY,
            metadata: Bytes::new(),
            parts: PartList::EMPTY,
        };
        let head = Candidate { holders: mask("h"), ..Candidate::new(VersionId::NULL, entry) };
        EntryCopies {
            head,
            seen: mask("hwmbuo"),
            named: mask("hwbuo-"),
            outdated: mask("o"),
            witnesses: mask("wm"),
        }
    }

    fn fate(drives: &str) -> EntryFate {
        let copies = copies(drives);
        let ballot = copies.head.entry.ballot;
        copies.fate(Quorum::with_default_parity(drives.len() as u8), |shard| {
            match drives.as_bytes()[shard as usize] {
                b'b' => Some(Ballot::ZERO),
                b'u' => None,
                _ => Some(ballot),
            }
        })
    }

    /// INV-PURGE-3. The last drive is being rebuilt. In the first list, no drive was rolled back.
    #[test]
    fn a_rebuild_copies_entries_that_the_other_drives_only_missed() {
        let is_unfit = |it: &&str| {
            copies(it).is_unfit_for_rebuild(Quorum::with_default_parity(it.len() as u8))
        };
        assert!(!["h-", "hm-", "hb-", "hm--", "hhm-", "hhmm-", "hmm--"].iter().any(is_unfit));
        assert!(!["hhw-", "hhhhhhhhhhhwwww-"].iter().any(is_unfit));
        assert!(["hw-", "hw--", "hmm-", "hhwm-"].iter().all(is_unfit));
    }

    /// INV-PURGE-3.
    #[test]
    fn only_a_write_quorum_of_witnesses_proves_a_delete() {
        let cases: [(EntryFate, &[&str]); 4] = [
            (EntryFate::Live, &["h", "hb", "hhhw", "hbbb", "hooo", "hhw-", "hhbw"]),
            (EntryFate::Purged, &["hww", "hwww", "hwwm", "hhwwwwww", "hhhhwwwwwwwwwwww"]),
            (EntryFate::Disputed, &["hw", "hhww", "hwwb", "hhhwwmmm", "hhhhhwwwwwwwwwww"]),
            (EntryFate::Undecided, &["hww-", "hw--", "hwwu"]),
        ];
        for (expected, all) in cases {
            for drives in all {
                assert_eq!(fate(drives), expected, "{drives}");
            }
        }
    }
}
