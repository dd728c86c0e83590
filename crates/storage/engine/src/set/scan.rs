//! Scans a keyspace of one set: merges the sorted pages of R counting drives, and evaluates them
//! key by key.
//!
//! Drives skip settled tombstones, and report the ranges in which they skipped some. A name that no
//! page shows counts as deleted. If one page shows a name that another drive may have skipped, the
//! name is read from that drive before it is evaluated (INV-LIST-3).
//!
//! A *gap* is a range that a drive cannot report, usually because of corruption. The drive counts
//! as silent there. A *spare* is a drive that is queried only if the first R drives are late, fail
//! or do not cover every name.

use std::{collections::BTreeSet, mem, vec};

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_drive_api::{
    DriveReply, DriveRequest, Gap, ListingKind, Read, Rollup, Scan, ScanPage, ScannedKey,
};
use holdfast_engine_api::StoreError;
use holdfast_register::{
    Answer, Basis, Candidate, Judgement, KeyExtent, KeyView, Verdict, judge_latest, judge_plain,
};
use holdfast_types::{BucketStamp, EntryKind, Keyspace, Quorum, RegisterKey, VersionId};

use crate::drives::{
    HIDDEN, SetDrives, cork, describe,
    health::{ReplyKind, Wait},
    messages::Calls,
    placement::{FrozenUpload, shard_in},
    preference,
    read_query::{ReadQuery, check_scope},
};

use super::{
    Set,
    digests::HeardPages,
    draft::ScanResult,
    position::name_after,
    unread::{UnreadRange, take_unread},
};

pub(crate) use super::position::ScanPosition;

/// The number of skipped names that are read concurrently. Their requests share messages.
const READS_AT_ONCE: usize = 256;

/// The lowest page limit at which drives are asked for digests. Shorter pages are fetched in full:
/// digests would save little there, and a digest that differs costs another round.
const DIGEST_KEYS_MIN: usize = 64;

/// How a scan treats entries that the pages show as open.
#[derive(Clone, Debug)]
pub(crate) enum OpenEntryPolicy {
    /// They are resolved.
    Resolve,
    /// As [`Self::Resolve`], and drives may leave out the keys whose latest version is a delete
    /// marker (INV-LIST-5), and completed uploads (INV-LIST-7).
    ResolveSkippingMarkers,
    /// They are resolved on behalf of the multipart completion that has stopped their upload from
    /// accepting parts. Only drives that know of that completion are queried.
    Frozen(FrozenUpload),
    /// They are returned as they are, open tombstones included.
    Leave,
    /// As [`Self::Leave`], but records of the feed come with their metadata.
    Peek,
}

/// The range and options of a scan.
#[derive(Clone, Debug)]
pub(crate) struct ScanRange {
    pub(super) scope: BucketStamp,
    pub(super) space: Keyspace,
    pub(super) start: Bytes,
    /// See [`Scan::versions_from`].
    pub(super) versions_from: Option<VersionId>,
    pub(super) end: Option<Bytes>,
    pub(super) limit: usize,
    pub(super) open: OpenEntryPolicy,
    /// See [`Scan::rollup`].
    pub(super) rollup: Option<Rollup>,
}

/// One page being scanned.
pub(super) struct Scanning<'a> {
    pub(super) set: &'a Set,
    pub(super) range: ScanRange,
}

/// A drive that sent a page. `counts` and `gaps` decide how a name that is absent from the page is
/// evaluated.
struct CoveringDrive {
    slot: usize,
    counts: bool,
    gaps: Vec<Gap>,
}

/// Merges the sorted pages of several drives.
pub(super) struct PageMerge {
    asked: Vec<CoveringDrive>,
    rest: Vec<vec::IntoIter<ScannedKey>>,
    /// The name that the merge returns first, whether a page shows it or not.
    first: Option<Bytes>,
    /// The first position that some page does not cover; `None` if the range is exhausted.
    pub(super) end: Option<ScanPosition>,
    /// The ranges before `end` that some page may not cover. The merge returns no key of theirs.
    pub(super) unread: Vec<UnreadRange>,
}

impl Scanning<'_> {
    pub(super) async fn run(self) -> Result<ScanResult, StoreError> {
        let quorum = self.set.quorum();
        let heard = self.pages(true, self.range.takes_digests()).await?;
        let stopped =
            |(_, page): &(usize, ScanPage)| page.next.is_some() && !page.skipped.is_empty();
        let has_skipped_many = heard.pages.iter().any(stopped);
        if heard.are_unanimous() && !shows_skipped_name(&heard.pages) {
            return Ok(ScanResult { has_skipped_many, ..self.judge_unanimous(heard.pages).await? });
        }
        let mut pages = self.merge(heard).await?;
        let longest = pages.rest.iter().map(vec::IntoIter::len).max();
        let mut entries = Vec::with_capacity(longest.unwrap_or(0));
        let mut said = Vec::with_capacity(pages.asked.len());
        while let Some(key) = pages.next_key(&self, &mut said)? {
            let is_complete = said.iter().all(|(_, view)| !view.more);
            let judged = match judge_plain(quorum, &said).filter(|_| is_complete) {
                Some(Judgement::Found(candidate)) => Some(candidate),
                Some(_) => None,
                None => {
                    let answers = self.answers(mem::take(&mut said));
                    self.conclude(&key, None, judge_front(quorum, &answers)).await?
                }
            };
            entries.extend(judged.map(|candidate| (key, candidate)));
        }
        debug_assert!(entries.is_sorted_by(|(one, _), (next, _)| one.name < next.name));
        let next = pages.end.map(|end| end.name);
        Ok(ScanResult { entries, next, has_skipped_many, unread: pages.unread })
    }

    /// As [`Self::run`], for the case that all pages show the same keys as the first.
    async fn judge_unanimous(
        &self,
        mut pages: Vec<(usize, ScanPage)>,
    ) -> Result<ScanResult, StoreError> {
        let quorum = self.set.quorum();
        let ScanRange { space, scope, .. } = self.range;
        let unread = self.range.take_unread(&mut pages[..1]);
        let end = common_end(&pages[..1]);
        let mut keys = mem::take(&mut pages[0].1.keys);
        let mut entries = Vec::with_capacity(keys.len());
        let mut said: Vec<(u8, &KeyView)> = Vec::with_capacity(pages.len());
        for ScannedKey { name, view } in &mut keys {
            let view = &*view;
            if end.as_ref().is_some_and(|end| !end.is_behind_start_of(name)) {
                break;
            }
            let key = RegisterKey { space, bucket: scope.id, name: mem::take(name) };
            let order = self.set.drives.order(&key)?;
            said.clear();
            said.extend(pages.iter().map(|(slot, _)| (shard_in(&order, *slot), view)));
            let judged = match judge_plain(quorum, &said).filter(|_| !view.more) {
                Some(Judgement::Found(candidate)) => Some(candidate),
                Some(_) => None,
                None => {
                    let views = said.iter().map(|(shard, _)| (*shard, view.clone())).collect();
                    self.conclude(&key, None, judge_front(quorum, &self.answers(views))).await?
                }
            };
            entries.extend(judged.map(|candidate| (key, candidate)));
        }
        Ok(ScanResult { entries, next: end.map(|end| end.name), has_skipped_many: false, unread })
    }

    /// Merges pages of at least R drives, after reading the skipped names that another page shows.
    pub(super) async fn merged_pages(&self) -> Result<PageMerge, StoreError> {
        self.merge(self.pages(true, false).await?).await
    }

    async fn merge(&self, heard: HeardPages) -> Result<PageMerge, StoreError> {
        let mut pages = heard.into_full();
        let unread = self.range.take_unread(&mut pages);
        if !self.read_skipped(&mut pages).await {
            return self.pages_with_tombstones().await;
        }
        Ok(PageMerge { unread, ..PageMerge::of(pages) })
    }

    /// Pages of at least R drives that leave no tombstone out.
    pub(super) async fn pages_with_tombstones(&self) -> Result<PageMerge, StoreError> {
        Ok(PageMerge::of(self.pages(false, false).await?.into_full()))
    }

    /// As [`Self::pages_with_tombstones`], with the pages of all other drives that reply in time.
    pub(super) async fn pages_of_all_drives(&self) -> Result<PageMerge, StoreError> {
        let drives = &self.set.drives;
        let mut pages = self.pages(false, false).await?.into_full();
        let mut others = preference::for_page(drives);
        others.retain(|other| {
            !drives.health.is_down(*other) && pages.iter().all(|(slot, _)| slot != other)
        });
        let request = |slot| (slot, self.range.request(drives, false, false));
        let mut calls = Calls::default();
        drives.send_slots(others.into_iter().map(request).collect(), &mut calls);
        let wait = drives.deadline(Wait::Liveness);
        while let Some((_, results)) = calls.next_within(wait).await {
            for (slot, result) in results {
                if let Ok(DriveReply::Page(page)) = result
                    && self.range.fits(&page, false, false)
                {
                    pages.push((slot.into(), *page));
                }
            }
        }
        Ok(PageMerge::of(pages))
    }

    /// Finds the names that one page shows and another page may have skipped. Reads each of them
    /// from the drive that may have skipped it, and adds the registers to that drive's page.
    /// Returns false if a drive does not reply, in which case the pages cannot be evaluated.
    async fn read_skipped(&self, pages: &mut [(usize, ScanPage)]) -> bool {
        let end = common_end(pages);
        let mut wanted = BTreeSet::new();
        for (at, (slot, page)) in pages.iter().enumerate() {
            if page.skipped.is_empty() {
                continue;
            }
            let names = pages.iter().flat_map(|(_, other)| &other.keys).map(|key| &key.name);
            let covered =
                names.filter(|name| end.as_ref().is_none_or(|end| end.is_behind_start_of(name)));
            let skipped = covered.filter(|name| has_skipped(page, name));
            wanted.extend(skipped.map(|name| (at, *slot, name.clone())));
        }
        if wanted.is_empty() {
            return true;
        }
        let reads = stream::iter(wanted)
            .map(|(at, slot, name)| async move { (at, self.read_one(slot, name).await) });
        let found: Vec<_> = cork::gathered(reads.buffer_unordered(READS_AT_ONCE).collect()).await;
        for (at, key) in found {
            let Some(key) = key else { return false };
            let keys = &mut pages[at].1.keys;
            match keys.binary_search_by(|shown| shown.name.cmp(&key.name)) {
                Ok(place) if self.range.versions_from.is_some() => {
                    keys[place].view.registers.extend(key.view.registers);
                }
                Ok(place) => keys[place] = key,
                Err(place) => keys.insert(place, key),
            }
        }
        true
    }

    /// Reads one name from one drive; `None` if the drive does not reply or does not count.
    async fn read_one(&self, slot: usize, name: Bytes) -> Option<ScannedKey> {
        let ScanRange { scope, space, versions_from, .. } = self.range;
        // Only tombstones of `null` are skipped.
        let extent = versions_from.map_or(KeyExtent::Front, |_| KeyExtent::Only(VersionId::NULL));
        let drives = &self.set.drives;
        let key = RegisterKey { space, bucket: scope.id, name: name.clone() };
        let read = Read { scope: drives.scope(scope), key, extent, inline: false, known: None };
        match drives.ask_slots(vec![(slot, DriveRequest::Read(read))]).await.pop()? {
            (_, Ok(DriveReply::View { view, .. })) if view.counts => {
                Some(ScannedKey { name, view })
            }
            _ => None,
        }
    }

    /// Fetches pages until at least R counting drives cover every name. If drives are late, it
    /// queries one spare for each missing page and no more, because a page costs a drive up to a
    /// thousand keys.
    ///
    /// With `digests`, the first drive and the spares send their keys. The others send digests, and
    /// are queried for their keys only if the digests differ.
    async fn pages(&self, skip_deleted: bool, digests: bool) -> Result<HeardPages, StoreError> {
        assert!(self.range.limit > 0, "a scan's limit is at least 1");
        let drives = &self.set.drives;
        let mut order = preference::for_page(drives);
        if let OpenEntryPolicy::Frozen(frozen) = &self.range.open {
            order.retain(|slot| frozen.slots.has(*slot as u8));
        }
        let need = usize::from(drives.quorum.read());
        let mut spares = order.split_off(order.len().min(need));
        let request =
            |slot: usize, digest| (slot, self.range.request(drives, skip_deleted, digest));
        let in_full = |slot: usize| request(slot, false);
        let mut by_digest: Vec<usize> = order.iter().skip(1).copied().filter(|_| digests).collect();
        let mut calls = Calls::default();
        let asked = order.into_iter().map(|slot| request(slot, by_digest.contains(&slot)));
        drives.send_slots(asked.collect(), &mut calls);
        let mut heard = HeardPages::default();
        let have = |heard: &HeardPages| fewest(&heard.pages) + heard.unmatched.len();
        let mut failures = Vec::new();
        loop {
            let replies = match spares[..] {
                [] => calls.next().await,
                _ => calls.next_within(drives.deadline(Wait::Spare(ReplyKind::Page))).await,
            };
            let Some((_, results)) = replies else {
                if spares.is_empty() {
                    break;
                }
                let missing = need.saturating_sub(have(&heard)).clamp(1, spares.len());
                drives.send_slots(spares.drain(..missing).map(in_full).collect(), &mut calls);
                continue;
            };
            for (slot, result) in results {
                let slot = usize::from(slot);
                let digest = by_digest.contains(&slot);
                match result {
                    Ok(DriveReply::Page(page)) if self.range.fits(&page, skip_deleted, digest) => {
                        heard.add(slot, *page);
                    }
                    Ok(_) => failures.push((slot, "unexpected reply".to_owned())),
                    Err(error) => {
                        check_scope(&error)?;
                        failures.push((slot, describe(&error)));
                    }
                }
            }
            let differing = heard.compare();
            if fewest(&heard.pages) >= need {
                return Ok(heard);
            }
            by_digest.retain(|slot| !differing.contains(slot));
            drives.send_slots(differing.into_iter().map(in_full).collect(), &mut calls);
        }
        let hidden = heard.pages.iter().filter(|(_, page)| !page.gaps.is_empty());
        failures.extend(hidden.map(|(slot, _)| (*slot, HIDDEN.to_owned())));
        Err(drives.below_quorum(drives.quorum.read(), have(&heard) as u8, &failures))
    }

    /// Converts the views of a key to one [`Answer`] for each drive of the set, by shard index.
    pub(super) fn answers(&self, views: Vec<(u8, KeyView)>) -> Vec<Answer> {
        let mut answers = vec![Answer::None; usize::from(self.set.drives.n())];
        for (shard, view) in views {
            answers[usize::from(shard)] = Answer::View(view);
        }
        answers
    }

    /// Returns a version of a key, or its latest one; `None` if it is deleted. The result comes
    /// from the pages' `judgement` if that is conclusive, and otherwise from a read of the key.
    pub(super) async fn conclude(
        &self,
        key: &RegisterKey,
        version: Option<VersionId>,
        judgement: Judgement,
    ) -> Result<Option<Candidate>, StoreError> {
        let (drives, range) = (&self.set.drives, &self.range);
        let shown = match judgement {
            Judgement::Found(candidate)
                if candidate.verdict == Verdict::Settled && !candidate.is_thin(drives.quorum) =>
            {
                Some(candidate)
            }
            Judgement::Found(candidate)
                if matches!(range.open, OpenEntryPolicy::Leave | OpenEntryPolicy::Peek) =>
            {
                Some(candidate)
            }
            Judgement::Absent => None,
            Judgement::Found(_) | Judgement::Unknown { .. } => self.read_key(key, version).await?,
        };
        let gone =
            |c: &Candidate| c.verdict == Verdict::Settled && c.entry.kind == EntryKind::Tombstone;
        Ok(shown.filter(|candidate| !gone(candidate)))
    }

    /// A version of a key, or its latest one, as a GET would find it.
    pub(super) async fn read_key(
        &self,
        key: &RegisterKey,
        version: Option<VersionId>,
    ) -> Result<Option<Candidate>, StoreError> {
        let route = self.set.drives.route(key)?;
        let route = match &self.range.open {
            OpenEntryPolicy::Frozen(frozen) => route.of_completion(frozen),
            _ => route,
        };
        let query = ReadQuery { scope: self.range.scope, route, version, inline: false };
        Ok(self.set.read_for_client(&query, false, None).await?.map(|found| found.candidate))
    }
}

/// Evaluates the latest version from the fronts in pages. Unlike the reply to a read, a page may
/// end a front before it reaches a live version.
fn judge_front(quorum: Quorum, answers: &[Answer]) -> Judgement {
    let ends_early = |answer: &Answer| {
        let Answer::View(view) = answer else { return false };
        let last = view.registers.last();
        view.more && !last.is_some_and(|(version, held)| KeyExtent::Front.ends_at(*version, held))
    };
    if answers.iter().any(ends_early) {
        return Judgement::Unknown { have: 0, need: quorum.read() };
    }
    judge_latest(Basis::Reads, quorum, answers)
}

impl ScanRange {
    /// A scan of the fronts of at most `limit` keys from `start` up to, not including, `end`.
    pub(crate) fn new(
        scope: BucketStamp,
        space: Keyspace,
        start: Bytes,
        end: Option<Bytes>,
        limit: usize,
        open: OpenEntryPolicy,
    ) -> Self {
        let limit = limit.max(1);
        Self { scope, space, start, versions_from: None, end, limit, open, rollup: None }
    }

    /// Lets drives skip common prefixes. The caller must handle the unread ranges of the result.
    pub(crate) fn with_rollup(self, rollup: Option<Rollup>) -> Self {
        Self { rollup, ..self }
    }

    fn take_unread(&self, pages: &mut [(usize, ScanPage)]) -> Vec<UnreadRange> {
        let kind = ListingKind::of(self.space, self.versions_from);
        self.rollup.as_ref().map_or_else(Vec::new, |rollup| take_unread(rollup, kind, pages))
    }

    /// Whether this is a long page of a client's listing.
    const fn takes_digests(&self) -> bool {
        matches!(
            (self.space, &self.open),
            (Keyspace::Object, OpenEntryPolicy::Resolve | OpenEntryPolicy::ResolveSkippingMarkers)
        ) && self.limit >= DIGEST_KEYS_MIN
    }

    fn request(&self, drives: &SetDrives, skip_deleted: bool, digest: bool) -> DriveRequest {
        DriveRequest::Scan(Scan {
            scope: drives.scope(self.scope),
            space: self.space,
            start: self.start.clone(),
            end: self.end.clone(),
            limit: self.limit as u32,
            metadata: !matches!((self.space, &self.open), (Keyspace::Feed, OpenEntryPolicy::Leave)),
            skip_deleted,
            skip_markers: skip_deleted
                && matches!(self.open, OpenEntryPolicy::ResolveSkippingMarkers),
            versions_from: self.versions_from,
            digest,
            rollup: self.rollup.clone().filter(|_| skip_deleted).map(Box::new),
        })
    }

    /// Checks that a page is sorted, matches the request and makes progress. The merge relies on
    /// that.
    fn fits(&self, page: &ScanPage, skip_deleted: bool, digest: bool) -> bool {
        page.keys.is_sorted_by(|one, next| one.name < next.name)
            && (digest || page.digest.is_none())
            && page.skipped.is_sorted_by(|one, next| one.first <= next.first)
            && (skip_deleted || page.skipped.is_empty())
            && page.next.as_ref().is_none_or(|next| {
                (next, page.next_version) > (&self.start, self.versions_from.unwrap_or_default())
            })
    }
}

/// Whether a page may have left out a tombstone of this name.
fn has_skipped(page: &ScanPage, name: &Bytes) -> bool {
    let begun = page.skipped.partition_point(|range| range.first <= *name);
    page.skipped[..begun].last().is_some_and(|range| range.holds(name))
}

/// Whether any page may have left out a tombstone of a name that the first one shows.
fn shows_skipped_name(pages: &[(usize, ScanPage)]) -> bool {
    let mut skipping = pages.iter().filter(|(_, page)| !page.skipped.is_empty());
    skipping.any(|(_, page)| pages[0].1.keys.iter().any(|key| has_skipped(page, &key.name)))
}

/// The first position that some page does not cover. A truncated page ends at the position that it
/// names, or else after its last key.
fn common_end(pages: &[(usize, ScanPage)]) -> Option<ScanPosition> {
    let end = |(_, page): &(usize, ScanPage)| match &page.next {
        Some(next) => Some(ScanPosition { name: next.clone(), version: page.next_version }),
        // A truncated page with neither an end nor a key would cover nothing. Drives never send
        // one.
        None => page
            .keys
            .last()
            .map(|key| ScanPosition { name: name_after(&key.name), version: VersionId::NULL }),
    };
    pages.iter().filter(|(_, page)| page.more).filter_map(end).min()
}

/// The first byte string after all that begin with `prefix`; `None` if there is none.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let keep = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix[..=keep].to_vec();
    end[keep] += 1;
    Some(end)
}

/// The number of counting drives that cover the least covered name. That number falls only where a
/// gap begins, so only the first name of each gap is checked.
fn fewest(pages: &[(usize, ScanPage)]) -> usize {
    let counting = || pages.iter().map(|(_, page)| page).filter(|page| page.counts);
    let gaps = || pages.iter().flat_map(|(_, page)| &page.gaps);
    let shows = |page: &&ScanPage, name: &Bytes| !page.gaps.iter().any(|gap| gap.holds(name));
    let at = |name: &Bytes| counting().filter(|page| shows(page, name)).count();
    gaps().map(|gap| at(&gap.first)).chain([counting().count()]).min().unwrap_or(0)
}

impl PageMerge {
    /// The merge stops at the earliest page end, because later names are not known for every drive.
    fn of(pages: Vec<(usize, ScanPage)>) -> Self {
        let end = common_end(&pages);
        let split = |(slot, page): (usize, ScanPage)| {
            (CoveringDrive { slot, counts: page.counts, gaps: page.gaps }, page.keys.into_iter())
        };
        let (asked, rest) = pages.into_iter().map(split).unzip();
        Self { asked, rest, first: None, end, unread: Vec::new() }
    }

    /// Makes the merge begin with `start`, the name at which the pages start, whether a page shows
    /// that name or not.
    pub(super) fn include(&mut self, start: Bytes) {
        self.first = Some(start);
    }

    /// Returns the next key, and fills `said` with each drive's view of it, by shard index.
    pub(super) fn next_key(
        &mut self,
        scanning: &Scanning<'_>,
        said: &mut Vec<(u8, KeyView)>,
    ) -> Result<Option<RegisterKey>, StoreError> {
        let heads = self.rest.iter().filter_map(|page| page.as_slice().first());
        let name = self.first.take().or_else(|| heads.map(|key| &key.name).min().cloned());
        let is_covered =
            |name: &Bytes| self.end.as_ref().is_none_or(|end| end.is_behind_start_of(name));
        let Some(name) = name.filter(is_covered) else { return Ok(None) };
        let ScanRange { space, scope, .. } = scanning.range;
        let key = RegisterKey { space, bucket: scope.id, name };
        let order = scanning.set.drives.order(&key)?;
        said.clear();
        for (CoveringDrive { slot, counts, gaps }, page) in self.asked.iter().zip(&mut self.rest) {
            let shows = page.as_slice().first().is_some_and(|shown| shown.name == key.name);
            // If a page covers the name and does not show it, its drive holds nothing for the name.
            // Within a gap, the drive counts as silent instead.
            let view = if shows {
                page.next().map(|shown| shown.view)
            } else {
                let is_silent = gaps.iter().any(|gap| gap.holds(&key.name));
                (!is_silent).then(|| KeyView { counts: *counts, ..KeyView::default() })
            };
            said.extend(view.map(|view| (shard_in(&order, *slot), view)));
        }
        Ok(Some(key))
    }
}
