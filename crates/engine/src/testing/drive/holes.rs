//! Keys of a drive in memory that rot hides: it is silent about them, and lists say so, until they are filled again.

use bytes::Bytes;
use holdfast_drive_api::{
    DriveRequest, Filled, Gap, ListIndex, MemberRequest, RotRange, RotStanding, Scan,
};
use holdfast_types::{Ballot, Lsn, RegisterKey, SetEpoch};

/// A stretch of keys that is hidden: of one space and bucket, by whole keys.
#[derive(Clone, Debug)]
struct Hole {
    first: RegisterKey,
    end: RegisterKey,
    epoch: SetEpoch,
    is_open: bool,
}

impl Hole {
    fn holds(&self, key: &RegisterKey) -> bool {
        *key >= self.first && *key < self.end
    }
}

/// What rot hides of a drive.
#[derive(Debug, Default)]
pub(crate) struct Holes(Vec<Hole>);

impl Holes {
    /// Hides the keys from `first` up to, not including, `end`.
    pub(super) fn hide(&mut self, first: RegisterKey, end: RegisterKey, epoch: SetEpoch) {
        self.0.push(Hole { first, end, epoch, is_open: false });
    }

    /// Whether nothing is said of a key.
    pub(super) fn hide_key(&self, key: &RegisterKey) -> bool {
        self.0.iter().any(|hole| !hole.is_open && hole.holds(key))
    }

    /// Whether a key is hidden, or not filled yet: lists do not show it, and it counts as unknown.
    pub(super) fn hold(&self, key: &RegisterKey) -> bool {
        self.0.iter().any(|hole| hole.holds(key))
    }

    /// Whether a request is about a key that is hidden, or conditional on one.
    pub(super) fn hide_any_of(&self, request: &DriveRequest) -> bool {
        let (key, guard) = match request {
            DriveRequest::Member(MemberRequest::RepairPart(repair)) => (Some(&repair.key), None),
            DriveRequest::Accept(accept) => {
                (Some(&accept.key), accept.guard.as_ref().map(|guard| &guard.key))
            }
            other => (other.key(), None),
        };
        [key, guard].into_iter().flatten().any(|key| self.hide_key(key))
    }

    /// The ranges that rot hid and that are not filled.
    pub(super) fn ranges(&self) -> Vec<RotRange> {
        let standing = |hole: &Hole| match hole.is_open {
            true => RotStanding::Open(Lsn(1)),
            false => RotStanding::Hidden,
        };
        let range = |hole: &Hole| RotRange {
            start: hole.first.encode().into(),
            end: hole.end.encode().into(),
            upto: Lsn(0),
            highest: Ballot::ZERO,
            epoch: hole.epoch,
            standing: standing(hole),
        };
        self.0.iter().map(range).collect()
    }

    /// Opens what was hidden under an older epoch than `epoch`. Answers the first key of each stretch, and the first
    /// behind it.
    pub(super) fn open(&mut self, epoch: SetEpoch) -> Vec<(RegisterKey, RegisterKey)> {
        let hidden = self.0.iter_mut().filter(|hole| !hole.is_open && hole.epoch < epoch);
        let open = |hole: &mut Hole| {
            hole.is_open = true;
            (hole.first.clone(), hole.end.clone())
        };
        hidden.map(open).collect()
    }

    /// Open ranges that are named are whole again.
    pub(super) fn fill(&mut self, filled: &Filled) {
        let named = |hole: &Hole| {
            let start = hole.first.encode();
            filled.ranges.iter().any(|range| range.start == start)
        };
        self.0.retain(|hole| !(hole.is_open && named(hole)));
    }

    /// The gaps on the way of a scan.
    pub(super) fn gaps_of_scan(&self, scan: &Scan) -> Vec<Gap> {
        let bucket = scan.scope.bucket.id;
        let mine = |hole: &&Hole| hole.first.space == scan.space && hole.first.bucket == bucket;
        let gap = |hole: &Hole| Gap {
            first: hole.first.name.clone().max(scan.start.clone()),
            end: Some(hole.end.name.clone()),
        };
        real(self.0.iter().filter(mine).map(gap))
    }

    /// The gaps on the way of a listed index.
    pub(super) fn gaps_of_index(&self, list: &ListIndex) -> Vec<Gap> {
        let gap = |hole: &Hole| Gap {
            first: Bytes::from(hole.first.encode()).max(list.start.clone()),
            end: Some(hole.end.encode().into()),
        };
        real(self.0.iter().map(gap))
    }
}

/// Those that hold anything.
fn real(gaps: impl Iterator<Item = Gap>) -> Vec<Gap> {
    gaps.filter(|gap| gap.end.as_ref().is_some_and(|end| gap.first < *end)).collect()
}
