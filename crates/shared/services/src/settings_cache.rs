//! A cache of parsed bucket settings, so that they are not parsed for every request.

use std::{collections::HashMap, sync::Arc};

use holdfast_engine_api::settings::BucketSettings;
use holdfast_types::OperationId;
use parking_lot::RwLock;

/// The cache is cleared when it is full with this many entries.
const BUCKETS_MAX: usize = 4096;

/// Parsed settings, keyed by the ID of the change that produced them.
#[derive(Debug, Default)]
pub struct SettingsCache<T>(RwLock<HashMap<OperationId, Arc<T>>>);

impl<T> SettingsCache<T> {
    /// Returns the cached value for `settings`, or else calls `read` and caches its result.
    /// Settings with a nil ID are never cached.
    pub fn of(&self, settings: &BucketSettings, read: impl FnOnce() -> T) -> Arc<T> {
        if let Some(known) = self.0.read().get(&settings.id) {
            return known.clone();
        }
        let meaning = Arc::new(read());
        if settings.id == OperationId::NIL {
            return meaning;
        }
        let mut known = self.0.write();
        if known.len() >= BUCKETS_MAX {
            known.clear();
        }
        known.insert(settings.id, meaning.clone());
        meaning
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Settings are parsed once for each change ID, and every time if they have none. The cache is
    /// cleared when it would exceed `BUCKETS_MAX` entries.
    #[test]
    fn each_change_is_read_once() {
        let (cache, mut reads) = (SettingsCache::default(), 0);
        let mut of = |id: u128| {
            let settings = BucketSettings { id: OperationId(id), ..BucketSettings::default() };
            *cache.of(&settings, || {
                reads += 1;
                reads
            })
        };
        assert_eq!([of(1), of(1), of(2), of(1)], [1, 1, 2, 1]);
        assert_eq!([of(0), of(0)], [3, 4], "who has no change may have any settings");
        let all = BUCKETS_MAX as u128 + 3;
        for id in 3..=all {
            of(id);
        }
        assert!(of(1) > 4 && of(all) < of(1), "one was forgotten, the other not");
    }
}
