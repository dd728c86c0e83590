//! Scans all versions of the objects of one set, by key and newest first. A page may end within a
//! key. A version's *rank* is its position among those of its key. Drives store the `null` version
//! first, so the scan derives its rank from its entry's order.

use bytes::Bytes;
use holdfast_drive_api::{ListingKind, Rollup};
use holdfast_engine_api::StoreError;
use holdfast_register::{
    Basis, Candidate, Judgement, KeyView, judge, judge::versions_held, judge_plain,
};
use holdfast_types::{BucketStamp, EntryKind, Keyspace, RegisterKey, VersionId};

use super::{
    Set,
    scan::{OpenEntryPolicy, ScanPosition, ScanRange, Scanning},
    unread::{UnreadRange, range_after},
};

/// A version or a delete marker.
pub(crate) struct ScannedVersion {
    pub(crate) key: RegisterKey,
    pub(crate) candidate: Candidate,
    /// Its position among the versions of its key. A version that only stands for its common
    /// prefix has the first position that the page covers.
    pub(crate) rank: VersionId,
    pub(crate) is_latest: bool,
    /// Whether the key is known to have no other version.
    pub(crate) is_alone: bool,
}

/// A page of versions of one set.
pub(crate) struct VersionScanResult {
    pub(crate) versions: Vec<ScannedVersion>,
    /// Where the next page starts; `None` when the range is exhausted.
    pub(crate) next: Option<ScanPosition>,
    /// The ranges that the page does not cover. Only a scan with a delimiter has any.
    pub(crate) unread: Vec<UnreadRange>,
}

/// The range of one key's ranks that a page covers.
#[derive(Clone, Copy)]
struct Ranks {
    from: VersionId,
    until: Option<VersionId>,
}

impl Ranks {
    fn contains(self, rank: VersionId) -> bool {
        rank >= self.from && self.until.is_none_or(|until| rank < until)
    }
}

/// The position of a version among those of its key.
pub(crate) const fn rank_of(candidate: &Candidate) -> VersionId {
    candidate.version.rank(candidate.entry.order)
}

impl Set {
    /// One page of versions from `start` up to, not including, the key `end`. With `rollup`,
    /// drives may skip common prefixes, and a key in one of them is returned with one version.
    ///
    /// # Errors
    /// [`StoreError::BelowQuorum`] if fewer than R counting drives reply.
    #[tracing::instrument(
        name = "set.scan",
        target = "holdfast_trace",
        skip_all,
        fields(set = %self.index())
    )]
    pub(crate) async fn scan_versions(
        &self,
        scope: BucketStamp,
        start: ScanPosition,
        end: Option<Bytes>,
        limit: usize,
        rollup: Option<Rollup>,
    ) -> Result<VersionScanResult, StoreError> {
        let range = ScanRange {
            scope,
            space: Keyspace::Object,
            start: start.name.clone(),
            versions_from: Some(start.version),
            end,
            limit: limit.max(1),
            open: OpenEntryPolicy::Resolve,
            rollup,
        };
        let scanning = Scanning { set: self, range };
        let mut pages = scanning.merged_pages().await?;
        if !start.version.is_null() {
            // The key's `null` may rank after `start`, even if no page shows another version of it.
            pages.include(start.name.clone());
        }
        let mut versions = Vec::new();
        let mut said = Vec::new();
        while let Some(key) = pages.next_key(&scanning, &mut said)? {
            let unread = range_after(&pages.unread, &key.name).map(|range| &range.start);
            let end = pages.end.iter().chain(unread).filter(|end| end.name == key.name).min();
            let from = if key.name == start.name { start.version } else { VersionId::NULL };
            let ranks = Ranks { from, until: end.map(|end| end.version) };
            scanning.add_versions(key, ranks, &mut said, &mut versions).await?;
        }
        Ok(VersionScanResult { versions, next: pages.end, unread: pages.unread })
    }
}

impl Scanning<'_> {
    /// Adds the versions of a key that have these ranks.
    async fn add_versions(
        &self,
        key: RegisterKey,
        ranks: Ranks,
        said: &mut Vec<(u8, KeyView)>,
        versions: &mut Vec<ScannedVersion>,
    ) -> Result<(), StoreError> {
        let mut live = match judge_plain(self.set.quorum(), said) {
            Some(Judgement::Found(candidate)) => vec![candidate],
            Some(_) => Vec::new(),
            None => self.judge_each(&key, ranks, std::mem::take(said)).await?,
        };
        let mut latest = None;
        if !ranks.from.is_null() {
            // The pages begin after `null`, and perhaps after the latest version, so read both.
            let read = |version| self.read_key(&key, version);
            let (null, newest) = futures::try_join!(read(Some(VersionId::NULL)), read(None))?;
            live.extend(null.filter(|null| null.entry.kind != EntryKind::Tombstone));
            latest = newest.map(|newest| newest.version);
        }
        live.sort_by_key(rank_of);
        if ranks.from.is_null() {
            latest = live.first().map(|first| first.version);
        }
        let is_alone = live.len() == 1 && ranks.from.is_null() && ranks.until.is_none();
        let rollup = self.range.rollup.as_ref();
        let prefix_end = rollup.and_then(|it| it.prefix_end(ListingKind::Versions, &key.name));
        if prefix_end.is_some() {
            // Any version proves the common prefix, also a `null` that ranks after the page's end.
            live.truncate(1);
        } else {
            live.retain(|candidate| ranks.contains(rank_of(candidate)));
        }
        versions.extend(live.into_iter().map(|candidate| {
            let is_latest = latest == Some(candidate.version);
            let rank = if prefix_end.is_some() { ranks.from } else { rank_of(&candidate) };
            ScannedVersion { key: key.clone(), candidate, rank, is_latest, is_alone }
        }));
        Ok(())
    }

    /// The value of each register that all pages cover, unless it is deleted.
    async fn judge_each(
        &self,
        key: &RegisterKey,
        ranks: Ranks,
        views: Vec<(u8, KeyView)>,
    ) -> Result<Vec<Candidate>, StoreError> {
        let answers = self.answers(views);
        let mut live = Vec::new();
        for version in versions_held(&answers).into_iter().filter(|v| ranks.contains(*v)) {
            let judgement = judge(Basis::Reads, self.set.quorum(), &answers, version);
            live.extend(self.conclude(key, Some(version), judgement).await?);
        }
        Ok(live)
    }
}
