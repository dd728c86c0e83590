//! One enabled lifecycle rule, in the form that decisions use.

use holdfast_engine_api::{api::ListedVersion, attributes::Tags, meta::ObjectMeta};
use s3s::dto::{LifecycleRuleFilter, Timestamp, TransitionStorageClass};

use super::configuration::WrittenRule;

/// When the current version expires or moves.
#[derive(Debug, Clone, Copy)]
pub(super) enum Age {
    Days(u32),
    /// At this time, in microseconds since 1970, whatever the version's age.
    From(u64),
}

/// When a noncurrent version is deleted or moves. Both conditions must hold.
#[derive(Debug, Clone, Copy)]
pub(super) struct NoncurrentAge {
    /// Days since the next newer version was created. MinIO allows a rule to omit them.
    pub(super) days: Option<u32>,
    /// This many of the newest noncurrent versions are kept.
    pub(super) kept: usize,
}

/// An enabled rule: its filter and its actions.
#[derive(Debug)]
pub(super) struct ExpiryRule {
    pub(super) id: String,
    pub(super) prefix: String,
    pub(super) tags: Vec<(String, String)>,
    /// Exclusive lower and upper limits for the size of an object.
    pub(super) above: Option<u64>,
    pub(super) below: Option<u64>,
    pub(super) current: Option<Age>,
    /// Whether all versions are deleted when the current one expires.
    pub(super) all_versions: bool,
    /// Whether a delete marker is removed as soon as it is the only version.
    pub(super) lone_markers: bool,
    pub(super) noncurrent: Option<NoncurrentAge>,
    /// Days after which all versions under a current delete marker are deleted.
    pub(super) deleted: Option<u32>,
    /// Days after which an incomplete upload is aborted.
    pub(super) uploads: Option<u32>,
    /// When the current version moves, and to which tier.
    pub(super) transition: Option<(Age, String)>,
    pub(super) noncurrent_transition: Option<(NoncurrentAge, String)>,
}

/// The properties of a version that rules depend on.
#[derive(Debug, Clone, Copy)]
pub(super) struct VersionFacts<'a> {
    pub(super) key: &'a [u8],
    pub(super) size: u64,
    pub(super) modified_micros: u64,
    /// `None` if the tags are not known. A listing omits them if no rule filters by tag.
    pub(super) tags: Option<&'a Tags>,
    pub(super) is_marker: bool,
}

impl<'a> VersionFacts<'a> {
    pub(super) fn listed(version: &'a ListedVersion) -> Self {
        let object = &version.object;
        Self {
            key: &object.key,
            size: object.meta.size,
            modified_micros: object.meta.modified_micros,
            tags: object.attributes.as_ref().map(|attributes| &attributes.tags),
            is_marker: version.is_delete_marker,
        }
    }

    pub(super) const fn of(key: &'a [u8], meta: &'a ObjectMeta) -> Self {
        let ObjectMeta { size, modified_micros, .. } = *meta;
        Self { key, size, modified_micros, tags: Some(&meta.tags), is_marker: false }
    }
}

impl ExpiryRule {
    /// Whether the filter selects a version. A delete marker has neither tags nor a size.
    pub(super) fn selects(&self, version: &VersionFacts<'_>) -> bool {
        let has_tag = |(key, value): &(String, String)| {
            version.tags.is_some_and(|tags| tags.get(key) == Some(value))
        };
        let has_size = match version.is_marker {
            true => self.above.or(self.below).is_none(),
            false => self.selects_size(version.size),
        };
        self.selects_key(version.key) && has_size && self.tags.iter().all(has_tag)
    }

    pub(super) fn selects_key(&self, key: &[u8]) -> bool {
        key.starts_with(self.prefix.as_bytes())
    }

    pub(super) fn selects_size(&self, size: u64) -> bool {
        self.above.is_none_or(|above| size > above) && self.below.is_none_or(|below| size < below)
    }

    /// Whether the rule can delete or move any object or version in a bucket. `is_versioned` says
    /// whether the bucket has versioning.
    pub(super) const fn acts_on_objects(&self, is_versioned: bool) -> bool {
        let on_versions = self.lone_markers || self.noncurrent.is_some() || self.deleted.is_some();
        let on_versions = on_versions || self.noncurrent_transition.is_some();
        self.current.is_some() || self.transition.is_some() || (is_versioned && on_versions)
    }

    /// Leaves only the transitions.
    pub(super) const fn drop_deletions(&mut self) {
        self.current = None;
        self.lone_markers = false;
        self.noncurrent = None;
        self.deleted = None;
        self.uploads = None;
    }
}

impl From<WrittenRule> for ExpiryRule {
    fn from(rule: WrittenRule) -> Self {
        let LifecycleRuleFilter {
            and,
            object_size_greater_than,
            object_size_less_than,
            prefix,
            tag,
        } = rule.filter.unwrap_or_default();
        let and = and.unwrap_or_default();
        let tags = and.tags.unwrap_or_default().into_iter().chain(tag);
        let text = |text: Option<String>| text.unwrap_or_default();
        // A negative size becomes 0. As a lower limit it excludes only empty objects, and as an
        // upper limit it selects nothing.
        let size = |bytes: Option<i64>| bytes.map(|bytes| u64::try_from(bytes).unwrap_or_default());
        let expiration = rule.expiration.unwrap_or_default();
        let tier = |class: Option<TransitionStorageClass>| Some(class?.as_str().to_owned());
        let noncurrent_age = |days: Option<i32>, kept: Option<i32>| NoncurrentAge {
            days: days.map(count),
            kept: kept.map_or(0, count) as usize,
        };
        Self {
            id: text(rule.id),
            prefix: text(rule.prefix.or(prefix).or(and.prefix)),
            tags: tags.map(|tag| (text(tag.key), text(tag.value))).collect(),
            above: size(object_size_greater_than.or(and.object_size_greater_than)),
            below: size(object_size_less_than.or(and.object_size_less_than)),
            all_versions: expiration.all_versions == Some(true),
            lone_markers: expiration.markers == Some(true),
            current: expiration.days.map(days_of).or_else(|| expiration.date.map(date_of)),
            noncurrent: rule
                .noncurrent
                .map(|it| noncurrent_age(it.noncurrent_days, it.newer_noncurrent_versions)),
            transition: rule.transitions.into_iter().next().and_then(|it| {
                let age = it.date.map_or_else(|| days_of(it.days.unwrap_or(0)), date_of);
                Some((age, tier(it.storage_class)?))
            }),
            noncurrent_transition: rule.noncurrent_transitions.into_iter().next().and_then(|it| {
                let age = noncurrent_age(it.noncurrent_days, it.newer_noncurrent_versions);
                Some((age, tier(it.storage_class)?))
            }),
            deleted: rule.deleted.and_then(|action| action.days).map(count),
            uploads: rule.uploads.and_then(|action| action.days_after_initiation).map(count),
        }
    }
}

fn days_of(days: i32) -> Age {
    Age::Days(count(days))
}

fn date_of(date: Timestamp) -> Age {
    let moment = time::OffsetDateTime::from(date).unix_timestamp_nanos() / 1000;
    Age::From(u64::try_from(moment).unwrap_or_default())
}

/// Converts a rule's number of days or versions. A negative number becomes `u32::MAX`, so that the
/// rule deletes nothing.
fn count(number: i32) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}
