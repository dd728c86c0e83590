//! [`MoveSubject`]: what is moved between pools, which is a bucket or the registry. A bucket's keys
//! are placed by maps. The registry is in one set, whose index takes the place of a map.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_placement::MapId;
use holdfast_register::bucket::{KeyRange, Ownership};
use holdfast_types::{
    BucketId, BucketPhase, BucketStamp, Keyspace, OperationId, RegisterKey, SetIndex,
};

use crate::set::{Set, registry::PINNED_PREFIX, scan::ScanPosition, sets::RegistryHome};

use super::Moves;

/// A bucket's keyspaces, in the order in which they are compared. Uploads come first, because a
/// part is copied only if its upload still accepts parts. Parts come last, because copying an
/// object leaves part registers that have to be removed.
pub(super) const BUCKET_SPACES: [Keyspace; 3] =
    [Keyspace::Upload, Keyspace::Object, Keyspace::Part];

/// A bucket, or the registry.
#[derive(Clone)]
pub(super) enum MoveSubject {
    Bucket { name: String, id: BucketId },
    Registry,
}

/// What a subject's record says.
#[derive(Clone)]
pub(super) struct SubjectRecord {
    pub(super) stamp: BucketStamp,
    pub(super) ownership: Ownership,
}

impl MoveSubject {
    /// The bucket's name; empty for the registry.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Bucket { name, .. } => name,
            Self::Registry => "",
        }
    }

    pub(super) const fn is_bucket(&self) -> bool {
        matches!(self, Self::Bucket { .. })
    }

    pub(super) const fn spaces(&self) -> &'static [Keyspace] {
        match self {
            Self::Bucket { .. } => &BUCKET_SPACES,
            Self::Registry => &[Keyspace::Bucket, Keyspace::Document],
        }
    }

    /// Reads the subject's record. Returns `None` for a bucket that is gone or still being created.
    /// If the registry has finished moving, this also copies its record to its new set.
    pub(super) async fn read(&self, moves: &Moves) -> Result<Option<SubjectRecord>, StoreError> {
        let Self::Bucket { name, id } = self else {
            let home = moves.sets.find_registry().await?;
            if home.ownership.window().is_none() && home.record_at != home.set() {
                moves.sets.forward_registry(&home).await?;
            }
            return Ok(Some(SubjectRecord { stamp: home.stamp(), ownership: home.ownership }));
        };
        loop {
            let record = moves.buckets.record(name).await?;
            let Some(record) = record.filter(|it| it.stamp().id == *id) else { return Ok(None) };
            if record.phase() == BucketPhase::Live {
                return Ok(Some(SubjectRecord {
                    stamp: record.stamp(),
                    ownership: record.ownership(),
                }));
            }
            let settled = moves.buckets.settled(name).await?;
            if settled.is_some_and(|settled| settled.stamp.phase == BucketPhase::Creating) {
                return Ok(None);
            }
        }
    }

    /// Stores `next` in the subject's record, unless the record has changed since `seen`.
    pub(super) async fn change(
        &self,
        moves: &Moves,
        seen: &SubjectRecord,
        next: Ownership,
    ) -> Result<(), StoreError> {
        if let Self::Bucket { name, .. } = self {
            return moves.buckets.change_ownership(name, seen.stamp, &next).await;
        }
        let ownership = seen.ownership.clone();
        let source = ownership.window().map_or_else(|| ownership.map_of(b""), |it| it.from);
        let record_at = SetIndex(source as u16);
        let seen = RegistryHome { record_at, epoch: seen.stamp.epoch.0, ownership };
        moves.sets.change_registry(&seen, next).await
    }

    /// The first keys that have to move, and their map. `cursors` has the key at which to begin for
    /// each map, or `None` to skip that map.
    pub(super) fn next_range(
        &self,
        ownership: &Ownership,
        goal: u32,
        cursors: &BTreeMap<u32, Option<Bytes>>,
    ) -> Option<(KeyRange, u32)> {
        let first_of = |map| {
            let start = cursors.get(&map).map_or(Some(Bytes::new()), Clone::clone)?;
            let range = ownership.ranges_of(map, &KeyRange { start, end: None }).next()?;
            Some((range, map))
        };
        match self {
            Self::Bucket { .. } => {
                // INV-MOVE-6: a key moves only to a map with a higher number.
                let firsts = ownership.maps().filter(|map| *map < goal).filter_map(first_of);
                firsts.min_by_key(|(range, _)| range.start.clone())
            }
            Self::Registry => first_of(ownership.map_of(b"")).filter(|(_, set)| *set != goal),
        }
    }

    /// Whether two maps place every key in the same set.
    pub(super) fn places_alike(&self, moves: &Moves, one: u32, other: u32) -> bool {
        let weights = |map| moves.sets.layout().weights(MapId(map));
        self.is_bucket() && weights(one) == weights(other)
    }

    /// The sets in which these maps place the subject's keys.
    pub(super) fn sets_in<'m>(
        &self,
        moves: &'m Moves,
        maps: &[u32],
    ) -> Result<Vec<&'m Set>, StoreError> {
        match self {
            Self::Bucket { .. } => Ok(moves.buckets.sets_in(maps.iter().copied())),
            Self::Registry => maps.iter().map(|set| moves.sets.at(SetIndex(*set as u16))).collect(),
        }
    }

    /// The set in which `map` places the registers of `space` whose [`RegisterKey::placing_name`]
    /// is `name`. `None` for the documents that never leave their set.
    pub(super) fn set_in(
        &self,
        moves: &Moves,
        map: u32,
        (space, name): (Keyspace, &[u8]),
    ) -> Option<SetIndex> {
        match self {
            Self::Bucket { id, .. } => Some(moves.buckets.set_in(map, *id, name).index()),
            Self::Registry if space == Keyspace::Document && name.starts_with(PINNED_PREFIX) => {
                None
            }
            Self::Registry => Some(SetIndex(map as u16)),
        }
    }
}

/// Where the registers of a range of object keys begin and end in a keyspace.
pub(super) fn bounds_in(space: Keyspace, range: &KeyRange) -> (ScanPosition, Option<Bytes>) {
    let position = |key: &Bytes| match space {
        Keyspace::Upload | Keyspace::Part => RegisterKey::upload_name(key, OperationId::NIL),
        Keyspace::Object | Keyspace::Bucket | Keyspace::Document | Keyspace::Feed => key.clone(),
    };
    let start = ScanPosition { name: position(&range.start), ..ScanPosition::default() };
    (start, range.end.as_ref().map(position))
}
