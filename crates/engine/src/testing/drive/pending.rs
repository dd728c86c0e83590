//! What a drive in memory lists: pages of keys, and work for the background.

use bytes::Bytes;
use holdfast_drive_api::{Gap, ListPending, PendingItem, PendingKind, Scan, ScanPage, ScannedKey};
use holdfast_register::{Held, HolderMask, KeyExtent, RegisterState, ShardStatus, entries_mut};
use holdfast_types::{
    Ballot, BucketId, BucketPhase, BucketStamp, BucketUsage, EntryKind, Footprint, HybridTime,
    Keyspace, OperationId, PartList, RegisterKey, VersionId,
};

use super::MemoryDrive;

/// What a drive lists of itself.
pub(super) struct Lists<'a>(pub(super) &'a MemoryDrive);

impl Lists<'_> {
    pub(super) fn page(&self, scan: Scan) -> ScanPage {
        let gaps = self.0.holes.gaps_of_scan(&scan);
        let from =
            RegisterKey { space: scan.space, bucket: scan.scope.bucket.id, name: scan.start };
        let within = |key: &RegisterKey| {
            key.space == from.space
                && key.bucket == from.bucket
                && scan.end.as_ref().is_none_or(|end| key.name < *end)
        };
        let keys = self.0.keys.range(from.clone()..).take_while(|(key, _)| within(key));
        let shown = |(key, state): &(&RegisterKey, &holdfast_register::KeyState)| {
            !state.registers.is_empty() && !self.0.holes.hold(key)
        };
        let mut keys = keys.filter(shown).peekable();
        let mut page = ScanPage { counts: self.0.counts, gaps, ..ScanPage::default() };
        let skips = scan.skip_deleted && !self.0.is_old_release;
        let versions_from = scan.versions_from.filter(|_| !self.0.is_old_release);
        let mut room = scan.limit as usize;
        while let Some((key, state)) = keys.next_if(|_| room > 0) {
            let first = versions_from.filter(|_| *key == from).unwrap_or_default();
            let head = state.registers.get(&VersionId::NULL).and_then(RegisterState::head);
            let is_deleted = |held: &Held| held.settled && held.entry.kind == EntryKind::Tombstone;
            if skips
                && first.is_null()
                && state.registers.len() == 1
                && head.is_some_and(is_deleted)
            {
                let end = Some([&key.name[..], &[0]].concat().into());
                let shown = page.keys.last().map(|key| &key.name);
                match page.skipped.last_mut().filter(|range| Some(&range.first) > shown) {
                    Some(range) => range.end = end,
                    None => page.skipped.push(Gap { first: key.name.clone(), end }),
                }
                continue;
            }
            let extent =
                versions_from.map_or(KeyExtent::Front, |_| KeyExtent::Through(VersionId::LAST));
            let mut view = state.answer(extent, self.0.floor, self.0.counts, true);
            view.registers.retain(|version, _| *version >= first);
            if view.registers.is_empty() {
                continue;
            }
            let beyond = versions_from.and(view.registers.get_indexed(room)).map(|(next, _)| *next);
            if let Some(next) = beyond {
                view.registers.retain(|version, _| *version < next);
                page.next = Some(key.name.clone());
                page.next_version = next;
            }
            room -= versions_from.map_or(1, |_| view.registers.len());
            view.memory.clear();
            for held in entries_mut(&mut view.registers) {
                held.entry.parts = PartList::EMPTY;
                if !scan.metadata {
                    held.entry.metadata = Bytes::new();
                }
            }
            page.keys.push(ScannedKey { name: key.name.clone(), view });
        }
        page.more = keys.peek().is_some() || page.next.is_some();
        page
    }

    pub(super) fn usage(&self, bucket: BucketId) -> BucketUsage {
        let mut usage = BucketUsage::default();
        let is_object = |key: &RegisterKey| key.space == Keyspace::Object && key.bucket == bucket;
        for (_, state) in self.0.keys.iter().filter(|(key, _)| is_object(key)) {
            let heads = state.registers.iter().filter_map(|(id, held)| Some((id, held.head()?)));
            let live = heads.filter(|(_, head)| head.entry.kind != EntryKind::Tombstone);
            let mut versions: Vec<_> = live
                .map(|(id, head)| (id.rank(head.entry.order), BucketUsage::of_version(&head.entry)))
                .collect();
            versions.sort_unstable();
            usage.objects += versions.first().map_or(0, |(_, latest)| latest.versions);
            versions.into_iter().for_each(|(_, version)| usage += version);
        }
        usage
    }

    pub(super) fn items(&self, now: HybridTime, list: &ListPending) -> Vec<PendingItem> {
        if list.kind == PendingKind::Buckets {
            return self.known_buckets(list);
        }
        if list.kind == PendingKind::Narrow {
            return self.narrow_versions(list);
        }
        let mut found = Vec::new();
        for (key, state) in self.0.keys.iter().filter(|(key, _)| !self.0.holes.hide_key(key)) {
            for (version, register) in &state.registers {
                let cursor = Bytes::from(key.encode_register(*version));
                if list.after.as_ref().is_some_and(|after| cursor <= *after) {
                    continue;
                }
                let is_new = || self.0.changed.contains(&(key.clone(), *version));
                if list.kind == PendingKind::NewRepairs && !is_new() {
                    continue;
                }
                let Some((held, missing)) = self.item_of(now, list, *version, register) else {
                    continue;
                };
                found.push(PendingItem {
                    cursor,
                    key: key.clone(),
                    version: *version,
                    operation: held.entry.operation,
                    ballot: held.entry.ballot,
                    missing,
                });
            }
        }
        found.truncate(list.limit as usize);
        found
    }

    pub(super) fn footprint(&self) -> Footprint {
        let mut sum = Footprint::default();
        self.footprints().for_each(|(_, _, footprint)| sum += footprint);
        sum
    }

    fn footprints(&self) -> impl Iterator<Item = (&RegisterKey, VersionId, Footprint)> {
        let objects = self.0.keys.iter().filter(|(key, _)| key.space == Keyspace::Object);
        objects.flat_map(|(key, state)| {
            state.registers.iter().filter_map(move |(version, register)| {
                let entry = &register.head()?.entry;
                Some((key, *version, Footprint::of_version(key.name.len(), entry)))
            })
        })
    }

    fn narrow_versions(&self, list: &ListPending) -> Vec<PendingItem> {
        let start = list.after.clone().unwrap_or_default();
        let narrow = self.footprints().filter(|(_, _, footprint)| footprint.narrow_versions > 0);
        let narrow = narrow.map(|(key, version, _)| (key.clone(), version));
        let mut rest = narrow.filter(|(key, version)| key.encode_register(*version) >= start);
        let page: Vec<_> = rest.by_ref().take(list.limit as usize).collect();
        let next = rest.next().map(|(key, version)| key.encode_register(version).into());
        PendingItem::narrow_page(page.into_iter(), next)
    }

    fn known_buckets(&self, list: &ListPending) -> Vec<PendingItem> {
        let known = self.0.buckets.values().filter(|stamp| stamp.phase != BucketPhase::Deleted);
        let item = |stamp: &BucketStamp| PendingItem {
            cursor: Bytes::copy_from_slice(&stamp.id.to_bytes()),
            key: RegisterKey::object(stamp.id, Bytes::new()),
            version: VersionId::NULL,
            operation: OperationId::NIL,
            ballot: Ballot::ZERO,
            missing: HolderMask::default(),
        };
        let mut found: Vec<PendingItem> = known.map(item).collect();
        found.sort_by(|a, b| a.cursor.cmp(&b.cursor));
        found.retain(|item| list.after.as_ref().is_none_or(|after| item.cursor > *after));
        found.truncate(list.limit as usize);
        found
    }

    fn item_of<'a>(
        &self,
        now: HybridTime,
        list: &ListPending,
        version: VersionId,
        register: &'a RegisterState,
    ) -> Option<(&'a Held, HolderMask)> {
        let old = |at: u64| at + list.age_micros <= now.micros();
        let none = HolderMask::default();
        match list.kind {
            PendingKind::Repairs | PendingKind::NewRepairs => {
                let settled = register.settled()?;
                let full = HolderMask::full(self.0.quorum.n());
                let mut missing = HolderMask(full.0 & !settled.holders.0);
                if settled.shard == ShardStatus::Missing {
                    // Which one it would be is known of those found rotten; the others are listed by
                    // the drives that hold theirs.
                    let mut operations = settled.entry.data_operations();
                    let own = operations.find_map(|operation| self.0.rotten.get(&operation));
                    missing = own.map_or(missing, |own| missing.with(own.0));
                }
                (missing != none).then_some((settled, missing))
            }
            PendingKind::Unsettled => {
                let accepted = |held: &Held| {
                    let id = (held.entry.operation, version);
                    self.0.accepted_at.get(&id).copied().unwrap_or_default()
                };
                let mut open = register.entries.iter().filter(|held| !held.settled);
                open.find(|held| old(accepted(held))).map(|held| (held, none))
            }
            PendingKind::Buckets | PendingKind::Narrow => None,
            PendingKind::Tombstones => {
                let head = register.head()?;
                let gone = head.settled && head.entry.kind == EntryKind::Tombstone;
                (gone && old(head.entry.ballot.time.micros())).then_some((head, none))
            }
        }
    }
}
