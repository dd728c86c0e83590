//! Quotas that *evict*: they delete a bucket's oldest objects instead of refusing new ones.
//!
//! The engine delays writes while such a bucket is over its quota, and reports the bucket once it
//! is *crowded*, which means nearly full. The gateway's `lifecycle::eviction` deletes the objects.

use std::collections::BTreeMap;

use crate::{
    error::StoreError,
    settings::{IMPORTING, OBJECT_LOCK, QUOTA, REPLICA_WRITERS, REPLICATION, VERSIONING},
    shared_settings::SITE_SOURCE,
};

/// The name of the setting that makes a quota evict. Its text repeats that of [`QUOTA`], and it
/// has no effect once they differ. A release that does not know this setting, as at a promoted
/// standby, therefore cannot change the size at which objects are deleted.
pub const EVICTING_QUOTA: &str = "evicting-quota";

/// The name of the setting that marks a bucket of the model hub.
pub const HUB: &str = "hub";

/// The settings that rule out eviction, with their names for users.
const CONFLICTS: [(&str, &str); 6] = [
    (OBJECT_LOCK, "object lock"),
    (VERSIONING, "versioning"),
    (REPLICATION, "replication"),
    (REPLICA_WRITERS, "replication"),
    (IMPORTING, "an import"),
    (HUB, "the model hub"),
];

/// A quota that evicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EvictingQuota {
    /// Writes wait while the bucket is larger than this.
    pub bytes: u64,
}

/// The writes to a crowded bucket that have had to wait for eviction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DelayedWrites {
    /// All of them.
    pub count: u64,
    /// Those that have waited for a second or longer, or were refused.
    pub long_count: u64,
}

impl EvictingQuota {
    /// The quota in a bucket's settings, if it evicts.
    #[must_use]
    pub fn of(texts: &BTreeMap<String, String>) -> Option<Self> {
        let bytes = requested_bytes(texts)?;
        find_conflict(texts).is_none().then_some(Self { bytes })
    }

    /// Whether a bucket of this size must evict, which it does from 90 % of the quota.
    #[must_use]
    pub const fn is_crowded(self, used_bytes: u64) -> bool {
        used_bytes > self.bytes - self.bytes / 10
    }

    /// The size down to which a crowded bucket evicts: 80 % of the quota.
    #[must_use]
    pub const fn target_bytes(self) -> u64 {
        self.bytes - self.bytes / 5
    }
}

fn requested_bytes(texts: &BTreeMap<String, String>) -> Option<u64> {
    texts.get(EVICTING_QUOTA).filter(|text| texts.get(QUOTA) == Some(text))?.parse().ok()
}

fn find_conflict(texts: &BTreeMap<String, String>) -> Option<&'static str> {
    CONFLICTS.iter().find(|(name, _)| texts.contains_key(*name)).map(|(_, shown)| *shown)
}

/// Fails if a change brings eviction and a conflicting setting together. An older release can store
/// both. Such a bucket does not evict, and its other settings can still change and be copied to a
/// standby.
pub(crate) fn check_change(
    before: &BTreeMap<String, String>,
    after: &BTreeMap<String, String>,
) -> Result<(), StoreError> {
    let (Some(bytes), Some(conflict)) = (requested_bytes(after), find_conflict(after)) else {
        return Ok(());
    };
    let is_old = requested_bytes(before) == Some(bytes) && find_conflict(before).is_some();
    if is_old || before.get(SITE_SOURCE) != after.get(SITE_SOURCE) {
        return Ok(());
    }
    let fix = match EvictingQuota::of(before) {
        Some(_) => "first turn eviction off with `adminctl bucket quota set`, without --evict",
        None => "use another bucket, or a quota that does not evict",
    };
    let message = format!("a quota that evicts cannot be combined with {conflict}; {fix}");
    Err(StoreError::InvalidBucketState { message })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect()
    }

    #[test]
    fn conflicting_settings_are_refused_in_both_orders() {
        let evicting = texts(&[(QUOTA, "100"), (EVICTING_QUOTA, "100")]);
        assert_eq!(check_change(&BTreeMap::new(), &evicting), Ok(()));
        for (name, shown) in CONFLICTS {
            let both = texts(&[(QUOTA, "100"), (EVICTING_QUOTA, "100"), (name, "on")]);
            for before in [&evicting, &texts(&[(name, "on")])] {
                let error = check_change(before, &both).expect_err(name);
                assert!(error.to_string().contains(shown), "{error}");
            }
        }
    }

    /// An older release keeps the setting, but changes the others without regard to it.
    #[test]
    fn changes_by_an_older_release_turn_eviction_off() {
        let lowered = texts(&[(QUOTA, "10"), (EVICTING_QUOTA, "100")]);
        let mut versioned = texts(&[(QUOTA, "100"), (EVICTING_QUOTA, "100"), (VERSIONING, "on")]);
        assert_eq!([&lowered, &versioned].map(EvictingQuota::of), [None, None]);
        assert_eq!(check_change(&versioned, &versioned), Ok(()));
        versioned.insert(SITE_SOURCE.to_owned(), "1".to_owned());
        assert_eq!(check_change(&BTreeMap::new(), &versioned), Ok(()), "a standby stores both");
    }
}
