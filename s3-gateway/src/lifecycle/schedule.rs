//! Decides which versions and uploads are due under a bucket's lifecycle rules, without I/O.
//!
//! To *expire* a current version is to do what a DELETE without a version ID does. To *remove* a
//! version is to delete it permanently. To *purge* a key is to remove all its versions, which only
//! MinIO's extensions do. To *move* a version is to carry out a transition to a tier.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::api::ListedVersion;
use holdfast_services::tiers::TRANSITION_BYTES_MIN;
use holdfast_types::BucketUsage;
use s3s::{S3Result, dto::ExpirationStatus};

use super::{
    configuration::{LifecycleRules, WrittenRule},
    index::RuleIndex,
    rule::{Age, ExpiryRule, VersionFacts},
};
use crate::xml::document;

/// The enabled rules of a bucket.
#[derive(Debug)]
pub(super) struct Schedule {
    rules: Vec<ExpiryRule>,
    index: RuleIndex,
    day_micros: u64,
}

/// The position of a version among the versions of its key.
#[derive(Debug, Clone, Copy)]
pub(super) struct VersionPosition<'a> {
    pub(super) current: VersionFacts<'a>,
    /// The number of newer versions, delete markers included; 0 for the current version.
    pub(super) newer: usize,
    /// How many of the newer versions count for `NewerNoncurrentVersions`. A *stacked* marker is a
    /// delete marker directly on top of another. It does not count, because MinIO would not have
    /// created it. If this version is itself a stacked marker, all newer versions count, so that
    /// repeated deletes do not accumulate markers.
    pub(super) counted: usize,
    /// When the next newer version was created.
    pub(super) successor_micros: u64,
    pub(super) is_oldest: bool,
}

/// Facts about the next newer and next older version, taken from a listing. The deletion of a
/// version uses them if it does not read those two versions again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Neighbours {
    pub(super) successor_micros: u64,
    pub(super) is_oldest: bool,
}

/// A transition that a rule has for a version.
pub(super) struct RuleTransition<'s> {
    pub(super) due_micros: u64,
    pub(super) rule: &'s ExpiryRule,
    pub(super) tier: &'s str,
    pub(super) is_for_noncurrent: bool,
}

/// Whether a version has a body on the drives that is large enough for a tier.
pub(super) fn can_move(version: &ListedVersion) -> bool {
    let meta = &version.object.meta;
    !version.is_delete_marker && meta.size >= TRANSITION_BYTES_MIN && meta.remote.is_none()
}

/// Finds a time before which none of the versions in a listing can be due.
pub(super) struct EarliestDue {
    pub(super) micros: u64,
    /// The last key, and the earliest creation time of its versions so far.
    last: Option<(Bytes, u64)>,
}

impl EarliestDue {
    /// Starts with the result for the keys before the listing.
    pub(super) const fn new(micros: u64) -> Self {
        Self { micros, last: None }
    }

    /// Takes the next page.
    pub(super) fn add(&mut self, schedule: &Schedule, page: &[ListedVersion]) {
        for version in page {
            let facts = VersionFacts::listed(version);
            let key = &version.object.key;
            let newer = self.last.take().filter(|(last, _)| last == key).map(|(_, micros)| micros);
            self.micros = self.micros.min(schedule.earliest_due(&facts, newer));
            if can_move(version) {
                let moves = schedule.transitions(&facts, newer).map(|it| it.due_micros);
                self.micros = moves.fold(self.micros, u64::min);
            }
            self.last = Some((key.clone(), newer.unwrap_or(u64::MAX).min(facts.modified_micros)));
        }
    }
}

impl Schedule {
    /// Reads the rules as they are stored.
    ///
    /// # Errors
    /// When they are malformed or contain an unknown element. A newer release may have written
    /// them, and an unknown condition might protect objects that the known conditions select.
    pub(super) fn read(text: &str, day: Duration) -> S3Result<Self> {
        let LifecycleRules(rules) = document::read(text.as_bytes())?;
        let enabled =
            |rule: &WrittenRule| rule.status.as_deref() == Some(ExpirationStatus::ENABLED);
        let rules: Vec<_> = rules.into_iter().filter(enabled).map(ExpiryRule::from).collect();
        let day_micros = u64::try_from(day.as_micros()).unwrap_or(u64::MAX).max(1);
        Ok(Self { index: RuleIndex::new(&rules), rules, day_micros })
    }

    /// The same rules with only their transitions.
    pub(super) fn without_deletions(mut self) -> Self {
        self.rules.iter_mut().for_each(ExpiryRule::drop_deletions);
        Self { index: RuleIndex::new(&self.rules), ..self }
    }

    pub(super) fn has_transitions(&self) -> bool {
        self.rules.iter().any(|it| it.transition.is_some() || it.noncurrent_transition.is_some())
    }

    /// Drops the transitions to tiers that are not `open`, and returns the names of those tiers.
    pub(super) fn keep_tiers(&mut self, is_open: &dyn Fn(&str) -> bool) -> BTreeSet<String> {
        let mut dropped = BTreeSet::new();
        for rule in &mut self.rules {
            dropped.extend(rule.transition.take_if(|it| !is_open(&it.1)).map(|it| it.1));
            dropped.extend(rule.noncurrent_transition.take_if(|it| !is_open(&it.1)).map(|it| it.1));
        }
        dropped
    }

    /// The transitions for a version's key and size, whatever its tags and position are. Those for
    /// noncurrent versions are included if it is known when the version's successor was created.
    pub(super) fn transitions<'s>(
        &'s self,
        version: &VersionFacts<'_>,
        successor_micros: Option<u64>,
    ) -> impl Iterator<Item = RuleTransition<'s>> {
        let VersionFacts { key, size, modified_micros, .. } = *version;
        let rules =
            self.rules.iter().filter(move |it| it.selects_key(key) && it.selects_size(size));
        rules.flat_map(move |rule| {
            let current = rule.transition.as_ref().map(|(age, tier)| RuleTransition {
                due_micros: self.move_time(*age, modified_micros),
                rule,
                tier,
                is_for_noncurrent: false,
            });
            let noncurrent = rule.noncurrent_transition.as_ref().zip(successor_micros);
            let noncurrent = noncurrent.map(|((age, tier), since)| {
                let days = Age::Days(age.days.unwrap_or(0));
                let due_micros = self.move_time(days, since.max(modified_micros));
                RuleTransition { due_micros, rule, tier, is_for_noncurrent: true }
            });
            current.into_iter().chain(noncurrent)
        })
    }

    /// As in MinIO, a transition after 0 days is due at once.
    fn move_time(&self, age: Age, since: u64) -> u64 {
        match age {
            Age::Days(0) => since,
            Age::Days(days) => self.midnight_after(since, days),
            Age::From(moment) => moment,
        }
    }

    /// The key prefixes below which versions may be due. No returned prefix starts with another.
    pub(super) fn prefixes_of_objects(&self, is_versioned: bool) -> Vec<&str> {
        self.prefixes(|rule| rule.acts_on_objects(is_versioned))
    }

    /// Like [`Self::prefixes_of_objects`], for uploads.
    pub(super) fn prefixes_of_uploads(&self) -> Vec<&str> {
        self.prefixes(|rule| rule.uploads.is_some())
    }

    fn prefixes(&self, acts: impl Fn(&ExpiryRule) -> bool) -> Vec<&str> {
        let acting = self.rules.iter().filter(|rule| acts(rule));
        let mut prefixes: Vec<&str> = acting.map(|rule| rule.prefix.as_str()).collect();
        prefixes.sort_unstable();
        let mut kept: Vec<&str> = Vec::new();
        for prefix in prefixes {
            if !kept.last().is_some_and(|last| prefix.starts_with(last)) {
                kept.push(prefix);
            }
        }
        kept
    }

    /// Whether the tags of versions must be known.
    pub(super) fn asks_for_tags(&self) -> bool {
        self.rules.iter().any(|rule| !rule.tags.is_empty())
    }

    /// The largest number of noncurrent versions that a rule keeps.
    pub(super) fn kept_max(&self) -> usize {
        self.rules.iter().filter_map(|rule| Some(rule.noncurrent?.kept)).max().unwrap_or(0)
    }

    /// The first moment at which a current version expires, and the ID of the rule that expires it.
    pub(super) fn end_of(&self, current: &VersionFacts<'_>) -> Option<(u64, &str)> {
        let mut first: Option<(u64, usize)> = None;
        self.index.candidates(current, &mut |at| {
            let end = self.end_by(&self.rules[at], current).map(|moment| (moment, at));
            first = first.into_iter().chain(end).min();
        });
        first.map(|(moment, at)| (moment, self.rules[at].id.as_str()))
    }

    /// The rule that expires a current version at `now`, as a DELETE without a version ID would.
    /// Returns `None` if the current version is already a delete marker.
    pub(super) fn expiring_rule(&self, current: &VersionFacts<'_>, now: u64) -> Option<&str> {
        let end = self.end_of(current).filter(|(moment, _)| !current.is_marker && now >= *moment);
        end.map(|(_, rule)| rule)
    }

    /// The rule that deletes all versions of a key with this current version at `now`.
    pub(super) fn purging_rule(&self, current: &VersionFacts<'_>, now: u64) -> Option<&str> {
        self.find(|rule| {
            let end = match current.is_marker {
                true => rule.deleted.map(|days| self.midnight_after(current.modified_micros, days)),
                false => self.end_by(rule, current).filter(|_| rule.all_versions),
            };
            end.is_some_and(|moment| now >= moment) && rule.selects(current)
        })
    }

    /// The rule that deletes a version permanently at `now`.
    pub(super) fn removing_rule(
        &self,
        version: &VersionFacts<'_>,
        place: &VersionPosition<'_>,
        now: u64,
    ) -> Option<&str> {
        if place.newer == 0 && !place.is_oldest {
            // An older version would become current.
            return None;
        }
        let is_due = |rule: &ExpiryRule| match place.newer {
            0 => {
                let is_old = self.end_by(rule, version).is_some_and(|moment| now >= moment);
                version.is_marker && (rule.lone_markers || is_old)
            }
            _ => rule.noncurrent.is_some_and(|age| {
                let since = place.successor_micros.max(version.modified_micros);
                (age.kept == 0 || place.counted > age.kept)
                    && age.days.is_none_or(|days| now >= self.midnight_after(since, days))
            }),
        };
        // A delete marker that is the oldest version hides nothing, so only the rule's prefix must
        // match. A filter by tag or size never selects a marker, so the marker would otherwise stay
        // forever after the rule has deleted the versions under it.
        let selects = |rule: &ExpiryRule| match version.is_marker && place.is_oldest {
            true => rule.selects_key(version.key),
            false => rule.selects(version),
        };
        let own = self.find(|rule| selects(rule) && is_due(rule));
        own.or_else(|| self.purging_rule(&place.current, now))
    }

    /// Like [`Self::removing_rule`], for `versions[at]`. The slice starts at the newest version,
    /// and includes the next older version after `at` if there is one. If `listed` is given, the
    /// slice has only some of the newer versions, and `listed` describes the neighbours.
    pub(super) fn removing_rule_among(
        &self,
        versions: &[VersionFacts<'_>],
        at: usize,
        listed: Option<Neighbours>,
        now: u64,
    ) -> Option<&str> {
        let version = versions.get(at)?;
        let Neighbours { successor_micros, is_oldest } = listed.unwrap_or(Neighbours {
            successor_micros: versions[at.saturating_sub(1)].modified_micros,
            is_oldest: at + 1 == versions.len(),
        });
        let is_stacked = |at: usize| {
            versions[at].is_marker && versions.get(at + 1).is_some_and(|older| older.is_marker)
        };
        // With `listed`, the slice does not show whether a marker is stacked, so it is treated as
        // stacked. That may delete the marker early, which loses no data.
        let counted = match is_stacked(at) || (version.is_marker && listed.is_some()) {
            true => at,
            false => (0..at).filter(|newer| !is_stacked(*newer)).count(),
        };
        let place = VersionPosition {
            current: versions[0],
            newer: at,
            counted,
            successor_micros,
            is_oldest,
        };
        self.removing_rule(version, &place, now)
    }

    /// Whether a version is old enough for a rule to have deleted it permanently, whatever its tags
    /// and the other versions of its key were.
    pub(super) fn may_have_removed(&self, version: &VersionFacts<'_>, now: u64) -> bool {
        let is_older = |days| now >= self.midnight_after(version.modified_micros, days);
        self.rules.iter().filter(|rule| rule.selects_key(version.key)).any(|rule| {
            let has_ended = self.end_by(rule, version).is_some_and(|moment| now >= moment);
            let has_size = version.is_marker || rule.selects_size(version.size);
            (has_size && rule.noncurrent.is_some_and(|age| age.days.is_none_or(is_older)))
                || rule.deleted.is_some_and(is_older)
                || (has_ended && (rule.all_versions || version.is_marker))
                || (version.is_marker && rule.lone_markers)
        })
    }

    /// A time before which a version cannot be due, whatever clients do. It depends only on what
    /// never changes, and not on tags, locks, or the version's position among those of its key.
    /// `oldest_newer_micros` is the earliest creation time of the key's newer versions.
    fn earliest_due(&self, version: &VersionFacts<'_>, oldest_newer_micros: Option<u64>) -> u64 {
        let modified = version.modified_micros;
        let selects = |rule: &&ExpiryRule| {
            rule.selects_key(version.key) && (version.is_marker || rule.selects_size(version.size))
        };
        let times = self.rules.iter().filter(selects).flat_map(|rule| {
            let noncurrent = rule.noncurrent.zip(oldest_newer_micros).map(|(age, since)| {
                age.days.map_or(0, |days| self.midnight_after(since.max(modified), days))
            });
            let purge = rule.deleted.filter(|_| version.is_marker);
            [
                self.end_by(rule, version),
                noncurrent,
                purge.map(|days| self.midnight_after(modified, days)),
                (version.is_marker && rule.lone_markers).then_some(0),
            ]
        });
        times.flatten().min().unwrap_or(u64::MAX)
    }

    /// A time before which no write after `since` makes a version due, except by the actions of
    /// [`Self::may_delete_at_any_age`]. This includes the version that the write makes noncurrent.
    pub(super) fn earliest_due_after(&self, since: u64, is_versioned: bool) -> u64 {
        let after = |days| self.midnight_after(since, days);
        let times = self.rules.iter().flat_map(|rule| {
            let current = rule.current.map(|age| match age {
                Age::Days(days) => after(days),
                Age::From(moment) => moment,
            });
            let days = [rule.noncurrent.and_then(|age| age.days), rule.deleted];
            let [noncurrent, purge] = days.map(|days| days.filter(|_| is_versioned).map(after));
            let moves = rule.transition.as_ref().map(|(age, _)| self.move_time(*age, since));
            let of_old = rule.noncurrent_transition.as_ref().filter(|_| is_versioned);
            let moves_old =
                of_old.map(|it| self.move_time(Age::Days(it.0.days.unwrap_or(0)), since));
            [current, noncurrent, purge, moves, moves_old]
        });
        times.flatten().min().unwrap_or(u64::MAX)
    }

    /// Whether an action without a number of days may apply to a bucket with this usage. `None`
    /// stands for an unknown usage.
    pub(super) fn may_delete_at_any_age(&self, usage: Option<&BucketUsage>) -> bool {
        let has_markers = usage.is_none_or(|it| it.delete_markers > 0);
        let has_history = has_markers || usage.is_some_and(|it| it.versions != it.objects);
        self.rules.iter().any(|rule| {
            (has_markers && rule.lone_markers)
                || (has_history && rule.noncurrent.is_some_and(|age| age.days.is_none()))
        })
    }

    /// The first moment at which an incomplete upload is aborted, and the ID of the rule that
    /// aborts it.
    pub(super) fn end_of_upload(&self, key: &[u8], created_micros: u64) -> Option<(u64, &str)> {
        let ends = self.rules.iter().filter(|rule| rule.selects_key(key)).filter_map(|rule| {
            Some((self.midnight_after(created_micros, rule.uploads?), rule.id.as_str()))
        });
        ends.min_by_key(|(moment, _)| *moment)
    }

    fn find(&self, applies: impl Fn(&ExpiryRule) -> bool) -> Option<&str> {
        self.rules.iter().find(|rule| applies(rule)).map(|rule| rule.id.as_str())
    }

    /// When a rule's `Expiration` is due for a version. The rule's filter is not checked.
    fn end_by(&self, rule: &ExpiryRule, version: &VersionFacts<'_>) -> Option<u64> {
        Some(match rule.current? {
            Age::Days(days) => self.midnight_after(version.modified_micros, days),
            Age::From(moment) => moment,
        })
    }

    /// S3 adds the days, and rounds up to the next midnight UTC.
    fn midnight_after(&self, micros: u64, days: u32) -> u64 {
        let over = u64::from(days).saturating_mul(self.day_micros).saturating_add(micros);
        over.div_ceil(self.day_micros).saturating_mul(self.day_micros)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::attributes::Tags;

    use super::*;

    const HOUR: u64 = 3_600_000_000;
    const DAY: u64 = 24 * HOUR;

    fn schedule(rules: &str) -> Schedule {
        let xml = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        Schedule::read(&xml, Duration::from_micros(DAY)).expect("rules")
    }

    fn rule(filter: &str, action: &str) -> String {
        format!("<Rule><Filter>{filter}</Filter><Status>Enabled</Status>{action}</Rule>")
    }

    const fn object(key: &str, modified_micros: u64) -> VersionFacts<'_> {
        VersionFacts { key: key.as_bytes(), size: 1, modified_micros, tags: None, is_marker: false }
    }

    fn is_due(rules: &Schedule, object: &VersionFacts<'_>, now: u64) -> bool {
        rules.expiring_rule(object, now).is_some()
    }

    const THREE_DAYS: &str = "<Expiration><Days>3</Days></Expiration>";

    /// An object expires exactly when S3 says that it does. The cases are S3's own example, the
    /// largest number of days, a date, and a disabled rule.
    #[test]
    fn days_end_at_midnight() {
        let rules = schedule(&rule("", THREE_DAYS));
        // The object is created at 10:30 on day 100, so it expires at midnight after day 103.
        let object = object("k", 100 * DAY + 10 * HOUR + HOUR / 2);
        assert!(!is_due(&rules, &object, 104 * DAY - 1) && is_due(&rules, &object, 104 * DAY));
        assert_eq!(rules.end_of(&object), Some((104 * DAY, "")));
        let long = schedule(&rule("", "<Expiration><Days>2147483647</Days></Expiration>"));
        assert!(!is_due(&long, &object, u64::MAX - 1));
        let dated =
            schedule(&rule("", "<Expiration><Date>1970-04-11T00:00:00Z</Date></Expiration>"));
        assert!(!is_due(&dated, &object, 100 * DAY - 1) && is_due(&dated, &object, 100 * DAY));
        let off = rule("", THREE_DAYS).replace("Enabled", "Disabled");
        assert!(!is_due(&schedule(&off), &object, 999 * DAY));
    }

    /// A rule deletes only the objects that its filter selects. Each condition is tested alone and
    /// combined, with objects that meet it and objects that narrowly miss it.
    #[test]
    fn filters_keep_what_they_do_not_name() {
        let tagged = Tags::from([("a".into(), "1".into()), ("b".into(), "2".into())]);
        let and = "<And><Prefix>t/</Prefix><Tag><Key>a</Key><Value>1</Value></Tag>\
            <Tag><Key>b</Key><Value>2</Value></Tag>\
            <ObjectSizeGreaterThan>10</ObjectSizeGreaterThan>\
            <ObjectSizeLessThan>20</ObjectSizeLessThan></And>";
        let tag = "<Tag><Key>a</Key><Value>1</Value></Tag>";
        for (filter, key, size, is_tagged, expected) in [
            ("<Prefix>t/</Prefix>", "t/1", 1, false, true),
            ("<Prefix>t/</Prefix>", "t", 1, false, false),
            (tag, "k", 1, true, true),
            (tag, "k", 1, false, false),
            ("<Tag><Key>a</Key><Value>2</Value></Tag>", "k", 1, true, false),
            ("<ObjectSizeGreaterThan>10</ObjectSizeGreaterThan>", "k", 10, false, false),
            ("<ObjectSizeGreaterThan>10</ObjectSizeGreaterThan>", "k", 11, false, true),
            ("<ObjectSizeLessThan>10</ObjectSizeLessThan>", "k", 10, false, false),
            ("<ObjectSizeLessThan>10</ObjectSizeLessThan>", "k", 9, false, true),
            ("<Prefix>t/</Prefix><Tag><Key>a</Key><Value>1</Value></Tag>", "t/1", 1, true, true),
            ("<Prefix>t/</Prefix><Tag><Key>a</Key><Value>1</Value></Tag>", "t/1", 1, false, false),
            (and, "t/1", 11, true, true),
            (and, "u/1", 11, true, false),
            (and, "t/1", 11, false, false),
            (and, "t/1", 20, true, false),
        ] {
            let rules = schedule(&rule(filter, THREE_DAYS));
            let object =
                VersionFacts { size, tags: is_tagged.then_some(&tagged), ..object(key, 0) };
            let case = format!("{filter} {key} {size} {is_tagged}");
            assert_eq!(is_due(&rules, &object, 9 * DAY), expected, "{case}");
            assert_eq!(rules.rules[0].selects(&object), expected, "{case}");
            assert_eq!(rules.asks_for_tags(), filter.contains("Tag"));
        }
    }

    /// The work for `x-amz-expiration` does not grow with the number of rules. The test counts how
    /// many of 1,000 similar rules a lookup visits.
    #[test]
    fn a_lookup_visits_few_of_a_thousand_rules() {
        let filters: [(fn(u32) -> String, u64); 4] = [
            (|n| format!("<Prefix>{n}/</Prefix>"), 500),
            (|n| format!("<Tag><Key>a</Key><Value>{n}</Value></Tag>"), 500),
            (|n| format!("<ObjectSizeLessThan>{n}</ObjectSizeLessThan>"), 701),
            (|_| String::new(), 1),
        ];
        let tags = Tags::from([("a".into(), "500".into())]);
        let object = VersionFacts { size: 700, tags: Some(&tags), ..object("500/k", 0) };
        for (filter, days) in filters {
            let nth = |n| rule(&filter(n), &format!("<Expiration><Days>{n}</Days></Expiration>"));
            let rules = schedule(&(1..=1000).map(nth).collect::<String>());
            let mut visited = 0;
            rules.index.candidates(&object, &mut |_| visited += 1);
            assert_eq!((visited, rules.end_of(&object)), (1, Some((days * DAY, ""))));
        }
    }

    /// Only rules for uploads abort uploads, and each part of the bucket is listed only once, even
    /// if the rules' prefixes are nested.
    #[test]
    fn uploads_have_rules_of_their_own() {
        let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation>\
            </AbortIncompleteMultipartUpload>";
        let markers = "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>\
            </Expiration>";
        let rules = schedule(
            &[
                rule("<Prefix>b/c</Prefix>", THREE_DAYS),
                rule("<Prefix>b</Prefix>", THREE_DAYS),
                rule("<Prefix>a</Prefix>", THREE_DAYS),
                rule("<Prefix>m</Prefix>", markers),
                rule("<Prefix>u/</Prefix>", abort),
            ]
            .concat(),
        );
        assert_eq!(rules.prefixes_of_objects(false), ["a", "b"]);
        assert_eq!(rules.prefixes_of_objects(true), ["a", "b", "m"]);
        assert_eq!(rules.prefixes_of_uploads(), ["u/"]);
        assert_eq!(rules.end_of_upload(b"u/1", 1), Some((3 * DAY, "")));
        assert_eq!(rules.end_of_upload(b"a/1", 1), None);
        assert!(!is_due(&rules, &object("u/1", 0), 99 * DAY));
    }
}
