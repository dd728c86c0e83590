//! Turns a listing of versions into the deletions that are due, without I/O.
//!
//! The listing arrives page by page, and a key may have any number of versions. The planner
//! therefore holds only the current version and the last one seen.
//!
//! The write that deletes a noncurrent version reads the key's versions again, newest first. An
//! *anchor* shortens that read. The anchor is a newer version of the same key that is not being
//! deleted. If it still exists, the version to delete cannot have been current since the listing.
//! The write therefore skips the versions between the anchor and the version to delete.

use bytes::Bytes;
use holdfast_engine_api::api::ListedVersion;
use holdfast_types::VersionId;

use super::{
    rule::VersionFacts,
    schedule::{Neighbours, Schedule, VersionPosition},
};

/// A deletion that was due when its key was listed. The write that carries it out decides again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DueDeletion {
    pub(super) key: Bytes,
    /// The version to delete permanently; `None` to expire the current version.
    pub(super) version: Option<VersionId>,
    /// The anchor, and what the listing showed of the version's neighbours. A write that has an
    /// anchor does not read the neighbours again.
    pub(super) anchor: Option<(VersionId, Neighbours)>,
    pub(super) rule: String,
}

/// Finds the due deletions in one listing.
pub(super) struct ExpiryPlanner<'s> {
    schedule: &'s Schedule,
    now: u64,
    kept_max: usize,
    key: Option<KeyProgress>,
    due: Vec<DueDeletion>,
}

/// The key whose versions are being listed.
struct KeyProgress {
    current: ListedVersion,
    /// The last noncurrent version seen. The decision about this version waits until the next row
    /// of the listing shows whether it is the key's oldest.
    last: Option<ListedVersion>,
    /// The number of versions newer than `last`.
    newer: usize,
    /// When the version directly newer than `last` was created.
    successor_micros: u64,
    /// The number of versions newer than `last`, not counting delete markers that are directly on
    /// top of another marker.
    counted: usize,
    /// The number of versions so far that are not deleted, including the current one.
    kept: usize,
    /// Like `kept`, with consecutive delete markers counted once.
    kept_counted: usize,
    /// Whether the last version that was kept is a delete marker.
    is_marker_kept_last: bool,
    /// The anchor for the next deletion. It moves to each kept version in turn, until enough kept
    /// versions are newer than it to satisfy every rule's `NewerNoncurrentVersions`. The write
    /// reads down to the anchor, and so sees enough versions to check that condition.
    anchor: Option<VersionId>,
}

impl KeyProgress {
    /// Records that a noncurrent version stays.
    fn keep(&mut self, version: &ListedVersion, kept_max: usize) {
        let counts = !(version.is_delete_marker && self.is_marker_kept_last);
        let above = if counts { self.kept_counted } else { self.kept };
        if above <= kept_max || self.anchor.is_none() {
            self.anchor = unless_null(version);
        }
        self.kept += 1;
        self.kept_counted += usize::from(counts);
        self.is_marker_kept_last = version.is_delete_marker;
    }
}

/// The version's ID, unless it is `null`. The `null` version cannot be an anchor or have one,
/// because writing it again changes its position among the versions.
fn unless_null(version: &ListedVersion) -> Option<VersionId> {
    Some(version.object.version).filter(|version| !version.is_null())
}

impl<'s> ExpiryPlanner<'s> {
    pub(super) fn new(schedule: &'s Schedule, now: u64) -> Self {
        Self { schedule, now, kept_max: schedule.kept_max(), key: None, due: Vec::new() }
    }

    /// Takes the next page. The deletions of one key must be carried out in the order returned.
    pub(super) fn plan(&mut self, page: Vec<ListedVersion>, is_last: bool) -> Vec<DueDeletion> {
        for version in page {
            match self.key.take() {
                Some(mut key) if key.current.object.key == version.object.key => {
                    let successor = key.last.as_ref().unwrap_or(&key.current);
                    let is_stacked = successor.is_delete_marker && version.is_delete_marker;
                    self.decide_last(&mut key, Some(&version));
                    key.counted += usize::from(!is_stacked);
                    key.last = Some(version);
                    self.key = Some(key);
                }
                ended => {
                    self.end_key(ended);
                    self.key = Some(KeyProgress {
                        successor_micros: version.object.meta.modified_micros,
                        anchor: unless_null(&version),
                        is_marker_kept_last: version.is_delete_marker,
                        current: version,
                        last: None,
                        newer: 1,
                        counted: 0,
                        kept: 1,
                        kept_counted: 1,
                    });
                }
            }
        }
        let ended = self.key.take_if(|_| is_last);
        self.end_key(ended);
        std::mem::take(&mut self.due)
    }

    fn decide_last(&mut self, key: &mut KeyProgress, older: Option<&ListedVersion>) {
        let Some(last) = key.last.take() else { return };
        let is_oldest = older.is_none();
        let is_stacked = last.is_delete_marker && older.is_some_and(|it| it.is_delete_marker);
        let place = VersionPosition {
            current: VersionFacts::listed(&key.current),
            newer: key.newer,
            counted: if is_stacked { key.newer } else { key.counted },
            successor_micros: key.successor_micros,
            is_oldest,
        };
        let rule = self.schedule.removing_rule(&VersionFacts::listed(&last), &place, self.now);
        let neighbours = Neighbours { successor_micros: key.successor_micros, is_oldest };
        key.newer += 1;
        key.successor_micros = last.object.meta.modified_micros;
        let Some(rule) = rule else {
            key.keep(&last, self.kept_max);
            return;
        };
        let anchor = unless_null(&last).and(key.anchor).map(|anchor| (anchor, neighbours));
        let version = Some(last.object.version);
        self.due.push(DueDeletion { key: last.object.key, version, anchor, rule: rule.to_owned() });
    }

    /// Plans the remaining deletions of a key whose versions have all been listed. The current
    /// version comes last, because it can be removed only when the others are gone.
    fn end_key(&mut self, key: Option<KeyProgress>) {
        let Some(mut key) = key else { return };
        self.decide_last(&mut key, None);
        let current = VersionFacts::listed(&key.current);
        let is_oldest = key.kept == 1;
        let place =
            VersionPosition { current, newer: 0, counted: 0, successor_micros: 0, is_oldest };
        let object = &key.current.object;
        let removal = self.schedule.removing_rule(&current, &place, self.now);
        let removal = removal.map(|rule| (Some(object.version), rule));
        let due =
            removal.or_else(|| Some((None, self.schedule.expiring_rule(&current, self.now)?)));
        let key = object.key.clone();
        self.due.extend(due.map(|(version, rule)| DueDeletion {
            key,
            version,
            anchor: None,
            rule: rule.to_owned(),
        }));
    }
}

#[cfg(test)]
mod tests;
