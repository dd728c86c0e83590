//! What lifecycle rules would delete, so that a comparison of two buckets can allow for it.

use std::{collections::BTreeSet, time::Duration};

use holdfast_engine_api::{api::ListedVersion, settings::BucketSettings};
use holdfast_types::VersionId;

use super::{planner::ExpiryPlanner, rule::VersionFacts, schedule::Schedule};
use crate::identity::rules::names;

/// The lifecycle rules of a bucket, which may be on another server.
pub struct ExpiryForecast(Schedule);

impl ExpiryForecast {
    /// Reads S3's XML; `None` if it is malformed or has elements that Holdfast does not know.
    #[must_use]
    pub fn read(xml: &str, day: Duration) -> Option<Self> {
        Schedule::read(xml, day).ok().map(Self)
    }

    /// The rules of a bucket in this cluster.
    #[must_use]
    pub fn of(settings: &BucketSettings, day: Duration) -> Option<Self> {
        Self::read(settings.get(names::LIFECYCLE)?, day)
    }

    /// Whether a rule may ever delete a version of `key`.
    #[must_use]
    pub fn covers(&self, key: &str) -> bool {
        self.0.prefixes_of_objects(true).iter().any(|prefix| key.starts_with(prefix))
    }

    /// Whether a current object has expired at `now_micros`.
    #[must_use]
    pub fn has_expired(&self, current: &ListedVersion, now_micros: u64) -> bool {
        self.0.expiring_rule(&VersionFacts::listed(current), now_micros).is_some()
    }

    /// Whether the rules may have deleted a version with these properties by `now_micros`. `size`
    /// is `None` for a delete marker.
    #[must_use]
    pub fn may_have_removed(
        &self,
        key: &str,
        size: Option<u64>,
        modified_micros: u64,
        now_micros: u64,
    ) -> bool {
        let facts = VersionFacts {
            key: key.as_bytes(),
            size: size.unwrap_or(0),
            modified_micros,
            tags: None,
            is_marker: size.is_none(),
        };
        self.0.may_have_removed(&facts, now_micros)
    }

    /// Which of one key's versions, given newest first, a versioned bucket would have deleted
    /// permanently by `now_micros`.
    #[must_use]
    pub fn removed(&self, versions: &[ListedVersion], now_micros: u64) -> BTreeSet<VersionId> {
        let due = ExpiryPlanner::new(&self.0, now_micros).plan(versions.to_vec(), true);
        let mut removed: BTreeSet<_> = due.iter().filter_map(|due| due.version).collect();
        let current = versions.first().filter(|it| self.is_removed_after_expiry(it, now_micros));
        removed.extend(current.map(|current| current.object.version));
        let is_locked = |version: &ListedVersion| {
            let lock = version.object.attributes.as_ref().map(|it| it.lock).unwrap_or_default();
            lock.legal_hold == Some(true)
                || lock.retention.is_some_and(|it| it.until_micros > now_micros)
        };
        if versions.iter().any(is_locked) {
            // The current version stays too, because deleting it would make a locked version
            // current.
            for kept in versions.iter().filter(|it| it.is_latest || is_locked(it)) {
                removed.remove(&kept.object.version);
            }
        }
        removed
    }

    /// Whether a current version would have been deleted permanently. Expiration only adds a delete
    /// marker, so a rule for noncurrent versions must then be due as well.
    fn is_removed_after_expiry(&self, current: &ListedVersion, now_micros: u64) -> bool {
        let facts = VersionFacts::listed(current);
        let end = self.0.end_of(&facts).filter(|_| self.has_expired(current, now_micros));
        end.is_some_and(|(expiry, _)| {
            let modified_micros = expiry.max(facts.modified_micros);
            let marker = VersionFacts { is_marker: true, modified_micros, ..facts };
            self.0.removing_rule_among(&[marker, facts], 1, None, now_micros).is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::{api::ListedObject, attributes::ObjectAttributes, meta::ListedMeta};

    use super::*;

    #[test]
    fn a_version_is_gone_only_after_both_rules_and_without_a_lock() {
        let xml = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status>\
            <Expiration><Days>3</Days></Expiration><NoncurrentVersionExpiration>\
            <NoncurrentDays>2</NoncurrentDays></NoncurrentVersionExpiration>\
            </Rule></LifecycleConfiguration>";
        let rules = ExpiryForecast::read(xml, Duration::from_micros(1)).expect("rules");
        for (day, has_hold, gone) in [(4, false, 0), (5, false, 1), (5, true, 0)] {
            let mut attributes = ObjectAttributes::default();
            attributes.lock.legal_hold = Some(has_hold);
            let object = ListedObject {
                key: "k".into(),
                version: VersionId(1),
                meta: ListedMeta::default(),
                attributes: Some(attributes),
                envelope: None,
            };
            let version = ListedVersion { object, is_latest: true, is_delete_marker: false };
            assert_eq!(rules.removed(&[version], day).len(), gone, "day {day}");
        }
    }
}
