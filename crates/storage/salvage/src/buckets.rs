//! The names of buckets, and the set that owns each key.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_engine::offline::OfflineBucket;
use holdfast_placement::{Layout, MapId};
use holdfast_types::{BucketId, BucketPhase, Keyspace, RegisterKey, SetIndex};

use crate::{
    drives::SourceDrives,
    merge::{MergedRegisters, PrefixRange},
};

/// A bucket whose record is lost is named with this prefix and its ID. No real bucket name has a
/// `+`.
const UNNAMED: &str = "unnamed+";

/// The buckets that the drives have records of.
pub(crate) struct BucketCatalog<'a> {
    /// The name and record of each bucket. If several buckets have had the same name, only one of
    /// them is listed, preferably one that is not deleted.
    pub named: BTreeMap<BucketId, (String, OfflineBucket)>,
    pub deleted: BTreeSet<BucketId>,
    /// The layout, or `None` if the bucket records may be outdated and so cannot locate keys.
    placement: Option<&'a Layout>,
}

impl<'a> BucketCatalog<'a> {
    pub fn read(drives: &'a SourceDrives) -> Self {
        let stamps = drives.all.iter().flat_map(|drive| drive.reader.buckets());
        let mut deleted: BTreeSet<_> =
            stamps.filter(|it| it.phase == BucketPhase::Deleted).map(|it| it.id).collect();
        let mut named = BTreeMap::new();
        let range = PrefixRange::new(vec![Keyspace::Bucket as u8]);
        for register in MergedRegisters::new(drives, &range) {
            // Tombstones are ignored, because they do not prove a deletion: a move of the registry
            // also leaves tombstones in its old set.
            let records = register.entries().filter_map(|(_, entry)| {
                Some((entry.ballot, OfflineBucket::from_bytes(&entry.metadata)?))
            });
            let mut records: Vec<_> = records.collect();
            let stamps = records.iter().map(|(_, record)| record.stamp);
            deleted.extend(stamps.filter(|it| it.phase == BucketPhase::Deleted).map(|it| it.id));
            records.sort_by_key(|(ballot, OfflineBucket { stamp, .. })| {
                (!deleted.contains(&stamp.id), stamp.phase != BucketPhase::Creating, *ballot)
            });
            if let Some((_, record)) = records.pop() {
                let name = String::from_utf8_lossy(&register.key.name).into_owned();
                named.insert(record.stamp.id, (name, record));
            }
        }
        let is_current = |it: &&Layout| drives.covers(it.registry, &range.start, &range.end);
        Self { named, deleted, placement: drives.layout.as_ref().filter(is_current) }
    }

    /// The name of a bucket, or one made from its ID.
    pub fn name(&self, id: BucketId) -> String {
        self.named.get(&id).map_or_else(|| format!("{UNNAMED}{id}"), |(name, _)| name.clone())
    }

    /// The inverse of [`Self::name`].
    pub fn find(&self, name: &str) -> Option<BucketId> {
        let known = self.named.iter().find(|(_, bucket)| bucket.0 == name).map(|(id, _)| *id);
        known.or_else(|| name.strip_prefix(UNNAMED)?.parse().ok())
    }

    /// The set in which the cluster would look for an object, if that is certain (INV-MOVE-1).
    pub fn owner(&self, key: &RegisterKey) -> Option<SetIndex> {
        let map = MapId(self.named.get(&key.bucket)?.1.ownership.map_of(&key.name));
        self.placement?.set_for_name(map, key.bucket, &key.name)
    }
}
