//! Scanning a keyspace of one set: the ordered entries of R drives that count, merged and judged key
//! by key.
//!
//! Drives leave settled tombstones out, and name the ranges in which they did. A name that no page
//! shows is gone. A name that one page shows and another may have left out is read from that other
//! drive before it is judged (INV-LIST-3).

use std::{collections::BTreeSet, mem, vec};

use bytes::Bytes;
use futures::{StreamExt, stream};
use holdfast_drive_api::{DriveReply, DriveRequest, Gap, Read, Scan, ScanPage, ScannedKey};
use holdfast_register::{
    Answer, Basis, Candidate, Judgement, KeyView, Verdict, judge_latest, judge_plain,
};
use holdfast_types::{BucketStamp, EntryKind, Keyspace, RegisterKey};

use crate::{
    drives::{
        HIDDEN, SetDrives, cork, describe,
        health::{AnswerKind, Wait},
        messages::Calls,
        placement::{FrozenUpload, shard_in},
        preference,
        question::{Question, check_scope},
    },
    error::StoreError,
};

use super::{Set, draft::ScanResult};

/// Skipped names that are read at once: their requests share messages.
const READS_AT_ONCE: usize = 256;

/// What a scan does about entries that are open by the word of the drives that showed them.
#[derive(Clone, Debug)]
pub(crate) enum OpenOnes {
    /// They are resolved.
    Resolve,
    /// They are resolved by the completion that has frozen them, and only drives that are frozen are
    /// heard.
    Frozen(FrozenUpload),
    /// They are returned as they are, open tombstones included.
    Leave,
}

/// What is scanned.
#[derive(Clone, Debug)]
pub(super) struct ScanRange {
    pub(super) scope: BucketStamp,
    pub(super) space: Keyspace,
    pub(super) start: Bytes,
    pub(super) end: Option<Bytes>,
    pub(super) limit: usize,
    pub(super) open: OpenOnes,
}

/// One page being scanned.
pub(super) struct Scanning<'a> {
    pub(super) set: &'a Set,
    pub(super) range: ScanRange,
}

/// A drive whose page came: what it says of names that its page covers and does not show.
struct CoveringDrive {
    slot: usize,
    counts: bool,
    gaps: Vec<Gap>,
}

/// Pages of several drives being merged, each in the order of its names.
struct PageMerge {
    rest: Vec<vec::IntoIter<ScannedKey>>,
    /// Nothing from this name on is known of every drive; `None` when the range is exhausted.
    end: Option<Bytes>,
}

impl Scanning<'_> {
    pub(super) async fn run(self) -> Result<ScanResult, StoreError> {
        let (drives, range) = (&self.set.drives, &self.range);
        assert!(range.limit > 0, "a page has room for a name");
        let mut pages = self.pages(true).await?;
        if !self.read_skipped(&mut pages).await {
            pages = self.pages(false).await?;
        }
        let asked = |(slot, page): &(usize, ScanPage)| CoveringDrive {
            slot: *slot,
            counts: page.counts,
            gaps: page.gaps.clone(),
        };
        let asked: Vec<CoveringDrive> = pages.iter().map(asked).collect();
        let mut pages = PageMerge::of(pages);
        let longest = pages.rest.iter().map(vec::IntoIter::len).max();
        let mut entries = Vec::with_capacity(longest.unwrap_or(0));
        let mut shown = Vec::with_capacity(asked.len());
        let mut said = Vec::with_capacity(asked.len());
        while let Some(name) = pages.next_name(&mut shown) {
            let key = RegisterKey { space: range.space, bucket: range.scope.id, name };
            let order = drives.order(&key)?;
            said.clear();
            said.extend(views(&key, &order, &asked, &mut shown));
            let judged = match judge_plain(drives.quorum, &said) {
                Some(Judgement::Found(candidate)) => Some(candidate),
                Some(_) => None,
                None => self.judge(&key, mem::take(&mut said)).await?,
            };
            entries.extend(judged.map(|candidate| (key, candidate)));
        }
        debug_assert!(entries.is_sorted_by(|(one, _), (next, _)| one.name < next.name));
        Ok(ScanResult { entries, next: pages.end })
    }

    /// Adds to each page what its drive holds of the names that it skipped and some page shows.
    /// False when a drive does not answer: the pages cannot be judged then.
    async fn read_skipped(&self, pages: &mut [(usize, ScanPage)]) -> bool {
        let end = common_end(pages);
        let mut wanted = BTreeSet::new();
        for (at, (slot, page)) in pages.iter().enumerate() {
            if page.skipped.is_empty() {
                continue;
            }
            let names = pages.iter().flat_map(|(_, other)| &other.keys).map(|key| &key.name);
            let covered = names.filter(|name| end.as_ref().is_none_or(|end| *name < end));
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
                Ok(place) => keys[place] = key,
                Err(place) => keys.insert(place, key),
            }
        }
        true
    }

    /// What one drive holds of a name; `None` when it does not answer.
    async fn read_one(&self, slot: usize, name: Bytes) -> Option<ScannedKey> {
        let ScanRange { scope, space, .. } = self.range;
        let drives = &self.set.drives;
        let key = RegisterKey { space, bucket: scope.id, name: name.clone() };
        let read = Read { scope: drives.scope(scope), key, version: None, inline: false };
        match drives.ask_slots(vec![(slot, DriveRequest::Read(read))]).await.pop()? {
            (_, Ok(DriveReply::View { view, .. })) if view.counts => {
                Some(ScannedKey { name, view })
            }
            _ => None,
        }
    }

    /// Pages of at least R drives that count, for every name. Nobody waits for one that is late while
    /// others can be asked: as many as are late, for a page costs its drive a thousand keys.
    async fn pages(&self, skip_deleted: bool) -> Result<Vec<(usize, ScanPage)>, StoreError> {
        let drives = &self.set.drives;
        let mut order = preference::for_page(drives);
        if let OpenOnes::Frozen(frozen) = &self.range.open {
            order.retain(|slot| frozen.slots.has(*slot as u8));
        }
        let need = usize::from(drives.quorum.read());
        let mut spares = order.split_off(order.len().min(need));
        let request = |slot: usize| (slot, self.range.request(drives, skip_deleted));
        let mut calls = Calls::default();
        drives.send_slots(order.into_iter().map(request).collect(), &mut calls);
        let mut pages = Vec::new();
        let mut failures = Vec::new();
        loop {
            let heard = match spares[..] {
                [] => calls.next().await,
                _ => calls.next_within(drives.deadline(Wait::Spare(AnswerKind::Page))).await,
            };
            let Some((_, results)) = heard else {
                if spares.is_empty() {
                    break;
                }
                let missing = need.saturating_sub(fewest(&pages)).clamp(1, spares.len());
                drives.send_slots(spares.drain(..missing).map(request).collect(), &mut calls);
                continue;
            };
            for (slot, result) in results {
                let slot = usize::from(slot);
                match result {
                    Ok(DriveReply::Page(page)) if self.range.fits(&page, skip_deleted) => {
                        pages.push((slot, page));
                    }
                    Ok(_) => failures.push((slot, "unexpected reply".to_owned())),
                    Err(error) => {
                        check_scope(&error)?;
                        failures.push((slot, describe(&error)));
                    }
                }
            }
            if fewest(&pages) >= need {
                return Ok(pages);
            }
        }
        let hidden = pages.iter().filter(|(_, page)| !page.gaps.is_empty());
        failures.extend(hidden.map(|(slot, _)| (*slot, HIDDEN.to_owned())));
        Err(drives.below_quorum(drives.quorum.read(), fewest(&pages) as u8, &failures))
    }

    /// The key's latest version by what the pages showed, or by asking anew when that is not enough.
    async fn judge(
        &self,
        key: &RegisterKey,
        views: Vec<(u8, KeyView)>,
    ) -> Result<Option<Candidate>, StoreError> {
        let (drives, range) = (&self.set.drives, &self.range);
        let route = drives.route(key)?;
        let mut answers = vec![Answer::None; usize::from(drives.n())];
        for (shard, view) in views {
            answers[usize::from(shard)] = Answer::View(view);
        }
        let shown = match judge_latest(Basis::Reads, drives.quorum, &answers) {
            Judgement::Found(candidate) if candidate.verdict == Verdict::Open => {
                let route = match &range.open {
                    OpenOnes::Leave => return Ok(Some(candidate)),
                    OpenOnes::Resolve => route,
                    OpenOnes::Frozen(frozen) => route.of_completion(frozen),
                };
                let scope = range.scope;
                let question = Question { scope, route, version: None, inline: false };
                self.set.look(&question).await?.map(|found| found.candidate)
            }
            Judgement::Found(candidate) => Some(candidate),
            Judgement::Absent => None,
            Judgement::Unknown { have, need } => return Err(drives.below_quorum(need, have, &[])),
        };
        let gone =
            |c: &Candidate| c.verdict == Verdict::Settled && c.entry.kind == EntryKind::Tombstone;
        Ok(shown.filter(|candidate| !gone(candidate)))
    }
}

impl ScanRange {
    fn request(&self, drives: &SetDrives, skip_deleted: bool) -> DriveRequest {
        DriveRequest::Scan(Scan {
            scope: drives.scope(self.scope),
            space: self.space,
            start: self.start.clone(),
            end: self.end.clone(),
            limit: self.limit as u32,
            metadata: true,
            skip_deleted,
        })
    }

    /// Whether a page is in order and makes progress, as drives send it: merging rests on that.
    fn fits(&self, page: &ScanPage, skip_deleted: bool) -> bool {
        page.keys.is_sorted_by(|one, next| one.name < next.name)
            && page.skipped.is_sorted_by(|one, next| one.first <= next.first)
            && (skip_deleted || page.skipped.is_empty())
            && page.next.as_ref().is_none_or(|next| *next > self.start)
    }
}

/// Whether a page may have left out a tombstone of this name.
fn has_skipped(page: &ScanPage, name: &Bytes) -> bool {
    let begun = page.skipped.partition_point(|range| range.first <= *name);
    page.skipped[..begun].last().is_some_and(|range| range.holds(name))
}

/// The first name that not every page covers. A page that has more covers names up to its last
/// one, or up to where it says.
fn common_end(pages: &[(usize, ScanPage)]) -> Option<Bytes> {
    // A page that says "more" and names no end would cover nothing; drives never send it.
    let behind_last = |page: &ScanPage| page.keys.last().map(|key| name_after(&key.name));
    let cut = pages.iter().filter(|(_, page)| page.more);
    cut.filter_map(|(_, page)| page.next.clone().or_else(|| behind_last(page))).min()
}

/// The first byte string behind everything that begins with `prefix`; `None` when there is none.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let keep = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix[..=keep].to_vec();
    end[keep] += 1;
    Some(end)
}

/// The start of the page behind `name`: the first name that follows it.
fn name_after(name: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(name.len() + 1);
    next.extend_from_slice(name);
    next.push(0);
    next.into()
}

/// The fewest drives that count and show what they hold, over all names: where a gap begins, and nowhere
/// else, their number falls.
fn fewest(pages: &[(usize, ScanPage)]) -> usize {
    let counting = || pages.iter().map(|(_, page)| page).filter(|page| page.counts);
    let gaps = || pages.iter().flat_map(|(_, page)| &page.gaps);
    let shows = |page: &&ScanPage, name: &Bytes| !page.gaps.iter().any(|gap| gap.holds(name));
    let at = |name: &Bytes| counting().filter(|page| shows(page, name)).count();
    gaps().map(|gap| at(&gap.first)).chain([counting().count()]).min().unwrap_or(0)
}

/// What was said of a key, by shard index. `shown` is what each page shows of it.
fn views<'a>(
    key: &'a RegisterKey,
    order: &'a [usize],
    asked: &'a [CoveringDrive],
    shown: &'a mut Vec<Option<KeyView>>,
) -> impl Iterator<Item = (u8, KeyView)> + 'a {
    asked.iter().zip(shown.drain(..)).filter_map(|(asked, view)| {
        let CoveringDrive { slot, counts, gaps } = asked;
        // A drive whose page covers the name and does not show it holds nothing; in a gap it is silent.
        let is_silent = || gaps.iter().any(|gap| gap.holds(&key.name));
        let nothing = || (!is_silent()).then(|| KeyView { counts: *counts, ..KeyView::default() });
        Some((shard_in(order, *slot), view.or_else(nothing)?))
    })
}

impl PageMerge {
    /// Nothing beyond the smallest page end is known of every drive, so nothing there is returned.
    fn of(pages: Vec<(usize, ScanPage)>) -> Self {
        let end = common_end(&pages);
        Self { rest: pages.into_iter().map(|(_, page)| page.keys.into_iter()).collect(), end }
    }

    /// The next name, and in `shown` what each page shows of it, in the order of the pages.
    fn next_name(&mut self, shown: &mut Vec<Option<KeyView>>) -> Option<Bytes> {
        let heads = self.rest.iter().filter_map(|page| page.as_slice().first());
        let name = heads.map(|key| &key.name).min()?.clone();
        if self.end.as_ref().is_some_and(|end| name >= *end) {
            return None;
        }
        let of_page = |page: &mut vec::IntoIter<ScannedKey>| {
            let shows = page.as_slice().first().is_some_and(|key| key.name == name);
            if shows { page.next().map(|key| key.view) } else { None }
        };
        shown.clear();
        shown.extend(self.rest.iter_mut().map(of_page));
        Some(name)
    }
}
