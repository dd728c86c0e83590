//! The planner and the schedule against S3's rules, written out naively over whole histories.

use std::time::Duration;

use holdfast_engine_api::{
    api::{ListedObject, ObjectAttributes},
    attributes::Tags,
    meta::ListedMeta,
};

use super::{super::schedule::EarliestDue, *};

const DAY: u64 = 1000;
const PREFIXES: [&str; 4] = ["", "a", "a/b", "b"];
const KEYS: [&str; 5] = ["a", "a/a", "a/b/c", "a/c", "c"];
const TAGS: [&str; 2] = ["x", "y"];

/// A linear congruential generator, so that a failing seed repeats.
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % limit
    }

    /// One time in `odds`, a number from 1 to `most`.
    fn maybe(&mut self, odds: u64, most: u64) -> Option<u64> {
        (self.below(odds) == 0).then(|| 1 + self.below(most))
    }

    fn tags(&mut self, odds: u64) -> Vec<&'static str> {
        TAGS.into_iter().filter(|_| self.below(odds) == 0).collect()
    }
}

#[derive(Debug)]
struct NaiveRule {
    prefix: &'static str,
    tags: Vec<&'static str>,
    above: Option<u64>,
    below: Option<u64>,
    days: Option<u64>,
    all_versions: bool,
    lone_markers: bool,
    noncurrent_days: Option<u64>,
    kept: Option<u64>,
    deleted_days: Option<u64>,
}

impl NaiveRule {
    fn random(dice: &mut Dice) -> Self {
        let days = dice.maybe(2, 9);
        Self {
            prefix: PREFIXES[dice.below(4) as usize],
            tags: dice.tags(4),
            above: dice.maybe(4, 5),
            below: dice.maybe(4, 5),
            days,
            all_versions: days.is_some() && dice.below(4) == 0,
            lone_markers: days.is_none() && dice.below(3) == 0,
            noncurrent_days: dice.maybe(2, 9),
            kept: dice.maybe(3, 3),
            deleted_days: dice.maybe(6, 9),
        }
    }

    fn xml(&self) -> String {
        let element = |name: &str, content: String| match content.is_empty() {
            true => content,
            false => format!("<{name}>{content}</{name}>"),
        };
        let number =
            |name, value: Option<u64>| element(name, value.iter().map(u64::to_string).collect());
        let flag = |name, is_set: bool| element(name, if is_set { "true" } else { "" }.to_owned());
        let tag = |key: &&str| format!("<Tag><Key>{key}</Key><Value>1</Value></Tag>");
        let filter = [
            format!("<Prefix>{}</Prefix>", self.prefix),
            self.tags.iter().map(tag).collect(),
            number("ObjectSizeGreaterThan", self.above),
            number("ObjectSizeLessThan", self.below),
        ];
        let expiration = [
            number("Days", self.days),
            flag("ExpiredObjectAllVersions", self.all_versions),
            flag("ExpiredObjectDeleteMarker", self.lone_markers),
        ];
        let noncurrent = [
            number("NoncurrentDays", self.noncurrent_days),
            number("NewerNoncurrentVersions", self.kept),
        ];
        let parts = [
            element("Filter", element("And", filter.concat())),
            element("Expiration", expiration.concat()),
            element("NoncurrentVersionExpiration", noncurrent.concat()),
            element("DelMarkerExpiration", number("Days", self.deleted_days)),
        ];
        format!("<Rule><Status>Enabled</Status>{}</Rule>", parts.concat())
    }

    fn has_prefix(&self, version: &ListedVersion) -> bool {
        version.object.key.starts_with(self.prefix.as_bytes())
    }

    fn matches(&self, version: &ListedVersion) -> bool {
        if version.is_delete_marker {
            let is_plain = self.tags.is_empty() && self.above.is_none() && self.below.is_none();
            return self.has_prefix(version) && is_plain;
        }
        let tags = &version.object.attributes.as_ref().expect("they are listed").tags;
        let sizes = self.above.map_or(0, |size| size + 1)..self.below.unwrap_or(u64::MAX);
        self.has_prefix(version)
            && sizes.contains(&version.object.meta.size)
            && self.tags.iter().all(|tag| tags.contains_key(*tag))
    }
}

/// Whether `days` had passed since a version was created by the last midnight.
fn is_older(version: &ListedVersion, days: Option<u64>, now: u64) -> bool {
    days.is_some_and(|days| version.object.meta.modified_micros + days * DAY <= now - now % DAY)
}

/// The deletions for one key's versions, which are given newest first.
fn naive(rules: &[NaiveRule], versions: &[ListedVersion], now: u64) -> Vec<Option<VersionId>> {
    let current = &versions[0];
    let is_purged = rules.iter().filter(|rule| rule.matches(current)).any(|rule| {
        match current.is_delete_marker {
            true => is_older(current, rule.deleted_days, now),
            false => rule.all_versions && is_older(current, rule.days, now),
        }
    });
    let mut due = Vec::new();
    for (at, version) in versions.iter().enumerate().skip(1) {
        let hides_nothing = version.is_delete_marker && at == versions.len() - 1;
        // MinIO's history of the key has one marker where this one has several in a row.
        let mut in_minio: Vec<_> = versions[..=at].iter().map(|it| it.is_delete_marker).collect();
        if !(version.is_delete_marker && versions.get(at + 1).is_some_and(|it| it.is_delete_marker))
        {
            in_minio.dedup_by(|one, other| *one && *other);
        }
        let newer_noncurrent = in_minio.len().saturating_sub(2) as u64;
        let deletes = |rule: &NaiveRule| {
            (rule.matches(version) || (hides_nothing && rule.has_prefix(version)))
                && (rule.noncurrent_days.is_some() || rule.kept.is_some())
                && newer_noncurrent >= rule.kept.unwrap_or(0)
                && (rule.noncurrent_days.is_none()
                    || is_older(&versions[at - 1], rule.noncurrent_days, now))
        };
        if is_purged || rules.iter().any(deletes) {
            due.push(Some(version.object.version));
        }
    }
    let is_alone = current.is_delete_marker && due.len() == versions.len() - 1;
    let cleans = |rule: &NaiveRule| {
        rule.has_prefix(current) && (rule.lone_markers || is_older(current, rule.days, now))
    };
    let expires = |rule: &NaiveRule| rule.matches(current) && is_older(current, rule.days, now);
    if is_purged || (is_alone && rules.iter().any(cleans)) {
        due.push(Some(current.object.version));
    } else if !current.is_delete_marker && rules.iter().any(expires) {
        due.push(None);
    }
    due
}

fn random_versions(dice: &mut Dice, key: &'static str, now: u64) -> Vec<ListedVersion> {
    let mut modified_micros = now;
    let count = 1 + dice.below(6);
    let version = |at| {
        // Half days, so that some versions are created exactly at midnight.
        modified_micros -= dice.below(12) * DAY / 2;
        let is_delete_marker = dice.below(3) == 0;
        let tags = dice.tags(2).into_iter().filter(|_| !is_delete_marker);
        let tags: Tags = tags.map(|key| (key.to_owned(), "1".to_owned())).collect();
        let size = if is_delete_marker { 0 } else { dice.below(7) };
        let object = ListedObject {
            envelope: None,
            key: Bytes::from_static(key.as_bytes()),
            version: VersionId(u128::from(at)),
            meta: ListedMeta { size, modified_micros, ..ListedMeta::default() },
            attributes: Some(ObjectAttributes { tags, ..ObjectAttributes::default() }),
        };
        ListedVersion { object, is_latest: at == 0, is_delete_marker }
    };
    (0..count).map(version).collect()
}

/// Goal: exactly what is due is planned, wherever pages end, and the decision under the write
/// agrees. Method: random rules and histories against `naive`.
#[test]
fn planner_agrees_with_a_naive_walk() {
    let mut deletions = [0; 2];
    for seed in 0..1500 {
        let mut dice = Dice(seed);
        let now = 100 * DAY + dice.below(2) * DAY / 2;
        let rules: Vec<_> = (0..=dice.below(4)).map(|_| NaiveRule::random(&mut dice)).collect();
        let xml: String = rules.iter().map(NaiveRule::xml).collect();
        let xml = format!("<LifecycleConfiguration>{xml}</LifecycleConfiguration>");
        let schedule = Schedule::read(&xml, Duration::from_micros(DAY)).expect("rules");
        let histories = KEYS.map(|key| random_versions(&mut dice, key, now));

        let mut planner = ExpiryPlanner::new(&schedule, now);
        let mut planned = Vec::new();
        for page in histories.concat().chunks(1 + dice.below(8) as usize) {
            planned.extend(planner.plan(page.to_vec(), false));
        }
        planned.extend(planner.plan(Vec::new(), true));

        for (key, versions) in KEYS.iter().zip(&histories) {
            let expected = naive(&rules, versions, now);
            let found = planned.iter().filter(|due| due.key == *key).map(|due| due.version);
            assert_eq!(found.collect::<Vec<_>>(), expected, "seed {seed}, {key}: {rules:?}");
            let facts: Vec<_> = versions.iter().map(VersionFacts::listed).collect();
            for (at, version) in versions.iter().enumerate() {
                let seen = &facts[..facts.len().min(at + 2)];
                let is_due = expected.contains(&Some(version.object.version));
                let may_go = at > 0 || versions.len() == 1;
                let rule = schedule.removing_rule_among(seen, at, None, now);
                assert_eq!(rule.is_some(), is_due && may_go, "seed {seed}, {key}, {at}");
            }
            expected.iter().for_each(|due| deletions[usize::from(due.is_some())] += 1);
        }
    }
    assert!(deletions.iter().all(|count| *count > 100), "too few were due: {deletions:?}");
}

/// Goal: nothing is due before the time that a scan remembers, whichever versions clients delete or
/// tag afterwards. Method: `naive` on random subsets of random histories, with new tags.
#[test]
fn nothing_is_due_before_the_earliest_due_time() {
    let mut skipped = 0;
    for seed in 0..3000 {
        let mut dice = Dice(seed);
        let rules: Vec<_> = (0..=dice.below(2)).map(|_| NaiveRule::random(&mut dice)).collect();
        let xml: String = rules.iter().map(NaiveRule::xml).collect();
        let xml = format!("<LifecycleConfiguration>{xml}</LifecycleConfiguration>");
        let schedule = Schedule::read(&xml, Duration::from_micros(DAY)).expect("rules");
        let versions = random_versions(&mut dice, "a/b/c", 100 * DAY);
        let mut earliest = EarliestDue::new(1000 * DAY);
        versions.chunks(2).for_each(|page| earliest.add(&schedule, page));
        let Some(before) = earliest.micros.checked_sub(1) else { continue };
        skipped += usize::from(earliest.micros < 1000 * DAY);
        for _ in 0..10 {
            let mut left = versions.clone();
            left.retain(|_| dice.below(3) > 0);
            for attributes in left.iter_mut().filter_map(|it| it.object.attributes.as_mut()) {
                attributes.tags = TAGS.iter().map(|tag| ((*tag).to_owned(), "1".into())).collect();
            }
            let is_kept = left.is_empty() || naive(&rules, &left, before).is_empty();
            assert!(is_kept, "seed {seed}: {rules:?}");
        }
    }
    assert!(skipped > 100, "too few had a due time: {skipped}");
}

/// Goal: the write that deletes a version reads only as many newer ones as the rule keeps, and
/// finds it due by those. Method: 50 versions, of which the newest or the third may be `null`.
#[test]
fn deletions_are_anchored_at_the_last_version_that_is_kept() {
    let xml = "<LifecycleConfiguration><Rule><Status>Enabled</Status><NoncurrentVersionExpiration>\
        <NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration></Rule>\
        </LifecycleConfiguration>";
    let schedule = Schedule::read(xml, Duration::from_micros(DAY)).expect("rules");
    let now = 100 * DAY;
    let mut template = random_versions(&mut Dice(1), "k", now).remove(0);
    template.is_delete_marker = false;
    for (null_at, expected) in [(0, Some(VersionId(12))), (2, None)] {
        let mut versions = vec![template.clone(); 50];
        for (at, version) in (0..).zip(&mut versions) {
            version.object.version = VersionId(if at == null_at { 0 } else { 10 + at });
        }
        let planned = ExpiryPlanner::new(&schedule, now).plan(versions, true);
        assert_eq!(planned.len(), 47);
        for due in planned {
            let (anchor, listed) = due.anchor.unzip();
            assert_eq!(anchor, expected);
            let shown = [VersionFacts::listed(&template); 4];
            assert!(schedule.removing_rule_among(&shown, 3, listed, now).is_some());
            assert!(schedule.removing_rule_among(&shown[1..], 2, listed, now).is_none());
        }
    }
}
