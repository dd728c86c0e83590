//! The drive in memory as a member of its set.

use std::mem;

use bytes::Bytes;
use holdfast_drive_api::{
    DriveError, DriveReply, DriveRequest, DriveResult, IndexEntry, IndexLine, IndexPage, Issue,
    Issued, ListIndex, MemberReply, MemberRequest, RepairPart, Standing,
};
use holdfast_register::{Held, Refusal, ShardStatus};
use holdfast_types::{DriveId, Entry, ErrorClass, HybridTime, PartList, RegisterKey, SetEpoch};

use super::MemoryDrive;

impl MemoryDrive {
    /// A blank drive of a new identity in this one's place: it joins.
    pub(in crate::testing) fn wiped(&mut self, fresh: DriveId, now: HybridTime) -> Self {
        let mut drive = Self::new(fresh, mem::take(&mut self.path), self.quorum.n(), SetEpoch(0));
        drive.standing = Standing::Joining;
        drive.counts = false;
        drive.memory_since = now;
        drive
    }

    /// Where it stands.
    #[must_use]
    pub const fn standing(&self) -> Standing {
        self.standing
    }

    /// The set epoch it has adopted.
    #[must_use]
    pub const fn set_epoch(&self) -> SetEpoch {
        self.set_epoch
    }

    /// Promises every key at `ballot`, durably.
    pub(crate) fn promise_all(&mut self, ballot: holdfast_types::Ballot) {
        self.ceiling = self.ceiling.max(ballot);
        self.floor = self.floor.max(ballot);
    }

    /// The ballot at or below which it promises and accepts nothing.
    #[must_use]
    pub const fn floor(&self) -> holdfast_types::Ballot {
        self.floor
    }

    pub(super) fn check_joined(&self, request: &DriveRequest) -> Result<(), DriveError> {
        use DriveRequest::{Facts, Member};
        let may =
            matches!(request, Facts | Member(MemberRequest::Membership | MemberRequest::Begin(_)));
        if may || self.standing != Standing::Joining {
            return Ok(());
        }
        Err(DriveError::failed(self.id, ErrorClass::Unavailable, "joining"))
    }

    pub(super) fn member(&mut self, now: HybridTime, request: MemberRequest) -> DriveResult {
        match request {
            MemberRequest::Issue(issue) => {
                self.adopt(&issue)?;
                Ok(DriveReply::Member(MemberReply::Issued(self.issued())))
            }
            MemberRequest::Membership => Ok(DriveReply::Member(MemberReply::Membership {
                epoch: self.set_epoch,
                document: self.membership.clone(),
                standing: self.standing,
                unfilled: self.holes.ranges().len() as u32,
            })),
            MemberRequest::Ranges => {
                Ok(DriveReply::Member(MemberReply::Ranges(self.holes.ranges())))
            }
            MemberRequest::Fill(issue) => {
                self.adopt(&issue)?;
                self.open_holes(issue.epoch, now);
                Ok(DriveReply::Done)
            }
            MemberRequest::Filled(filled) => {
                if filled.epoch < self.set_epoch {
                    return Err(self.refused(Refusal::SetOutdated { current: self.set_epoch }));
                }
                self.holes.fill(&filled);
                Ok(DriveReply::Done)
            }
            MemberRequest::Begin(begin) => {
                self.adopt(&begin.issue)?;
                if self.standing == Standing::Joining {
                    for stamp in begin.collected.buckets {
                        self.learn_bucket(stamp);
                    }
                    self.floor = self.floor.max(begin.collected.floor);
                    self.purge_floor = self.purge_floor.max(begin.collected.purge_floor);
                    self.standing = Standing::Rebuilding;
                }
                Ok(DriveReply::Done)
            }
            MemberRequest::Rebuilt(epoch) => {
                if epoch < self.set_epoch {
                    return Err(self.refused(Refusal::SetOutdated { current: self.set_epoch }));
                }
                self.standing = Standing::Counting;
                self.counts = true;
                Ok(DriveReply::Done)
            }
            MemberRequest::ListIndex(list) => {
                self.admit(now, list.scope, false)?;
                Ok(DriveReply::Member(MemberReply::Index(self.index(&list))))
            }
            MemberRequest::RepairPart(repair) => {
                self.admit(now, repair.scope, false)?;
                self.repair_part(&repair)
            }
        }
    }

    /// What was recorded under an older epoch is forgotten, and open above the floor from now on.
    fn open_holes(&mut self, epoch: SetEpoch, now: HybridTime) {
        let opened = self.holes.open(epoch);
        if opened.is_empty() {
            return;
        }
        self.floor = self.issued().floor;
        self.rechecks.cancel_all();
        self.memory_since = now;
        self.keys.values_mut().for_each(|state| state.memory.clear());
        let is_in = |key: &RegisterKey| opened.iter().any(|(first, end)| key >= first && key < end);
        self.keys.retain(|key, _| !is_in(key));
    }

    fn adopt(&mut self, issue: &Issue) -> Result<(), DriveError> {
        if issue.epoch < self.set_epoch {
            return Err(self.refused(Refusal::SetOutdated { current: self.set_epoch }));
        }
        self.set_epoch = issue.epoch;
        self.membership = issue.membership.clone();
        Ok(())
    }

    pub(super) fn issued(&self) -> Issued {
        let promised = |state: &holdfast_register::KeyState| state.promise.max(state.highest());
        let highest = self.keys.values().map(promised).max().unwrap_or_default();
        let buckets = self.buckets.values().copied().collect();
        Issued { floor: self.floor.max(highest), purge_floor: self.purge_floor, buckets }
    }

    fn index(&self, list: &ListIndex) -> IndexPage {
        let mut page = IndexPage { gaps: self.holes.gaps_of_index(list), ..IndexPage::default() };
        for (key, state) in self.keys.iter().filter(|(key, _)| !self.holes.hide_key(key)) {
            for (version, register) in &state.registers {
                let place = Bytes::from(key.encode_register(*version));
                if place < list.start || list.end.as_ref().is_some_and(|end| place >= *end) {
                    continue;
                }
                if page.lines.len() == list.limit as usize {
                    page.next = Some(place);
                    return page;
                }
                let entries = register.entries.iter().map(|held| self.index_entry(held)).collect();
                page.lines.push(IndexLine { key: key.clone(), version: *version, entries });
            }
        }
        page
    }

    fn index_entry(&self, held: &Held) -> IndexEntry {
        let parts = held.entry.parts.iter().filter(|part| part.geometry.has_data());
        let missing = parts.filter(|part| !self.shards.contains_key(&part.operation)).count();
        IndexEntry {
            operation: held.entry.operation,
            ballot: held.entry.ballot,
            data_shards: held.entry.body_shards(),
            settled: held.settled,
            shard: held.shard,
            parts_missing: missing as u32,
        }
    }

    fn repair_part(&mut self, repair: &RepairPart) -> DriveResult {
        if self.is_whole(repair.operation) {
            return Ok(DriveReply::Accepted(ShardStatus::Present));
        }
        let part = part_entry(repair);
        let (status, stored) = self.shard_from(&part, repair.shard, &repair.source)?;
        if let Some(stored) = stored {
            self.shards.insert(repair.operation, stored);
            self.rotten.remove(&repair.operation);
        }
        Ok(DriveReply::Accepted(status))
    }

    /// Names of keys held in a keyspace, for tests that look.
    #[must_use]
    pub(crate) fn keys_held(&self) -> Vec<RegisterKey> {
        let held = self.keys.iter().filter(|(_, state)| !state.registers.is_empty());
        held.map(|(key, _)| key.clone()).collect()
    }
}

/// A part as an entry of its own, as far as its shard goes.
fn part_entry(repair: &RepairPart) -> Entry {
    Entry {
        ballot: holdfast_types::Ballot::ZERO,
        order: holdfast_types::Ballot::ZERO,
        operation: repair.operation,
        kind: holdfast_types::EntryKind::Put,
        geometry: repair.geometry,
        metadata: Bytes::new(),
        parts: PartList::EMPTY,
    }
}
