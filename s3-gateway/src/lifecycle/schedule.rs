//! What is due by a bucket's lifecycle rules. Pure.

use std::{cell::OnceCell, collections::HashMap, time::Duration};

use holdfast_engine::{api::ListedObject, meta::ObjectMeta};
use s3s::{S3Result, dto::*};

use crate::{ops::object_metadata, xml::document};

/// When an object goes.
#[derive(Debug, Clone, Copy)]
enum Age {
    Days(u32),
    /// From a moment on, whatever its age; microseconds since 1970.
    From(u64),
}

/// An enabled rule, as far as there is anything that it can delete.
#[derive(Debug)]
struct ExpiryRule {
    id: String,
    prefix: String,
    tags: Vec<(String, String)>,
    /// Only objects above and below these sizes.
    above: Option<u64>,
    below: Option<u64>,
    objects: Option<Age>,
    /// Days after which an upload that was not completed goes.
    uploads: Option<u32>,
}

/// The enabled rules of a bucket.
#[derive(Debug)]
pub(super) struct Schedule {
    rules: Vec<ExpiryRule>,
    day_micros: u64,
}

/// What rules ask of an object.
pub(super) struct ObjectFacts<'a> {
    key: &'a [u8],
    size: u64,
    modified_micros: u64,
    headers: Option<&'a HashMap<String, String>>,
    /// Read from the headers when the first rule asks for them: a thousand rules may.
    tags: OnceCell<Vec<(String, String)>>,
}

impl<'a> ObjectFacts<'a> {
    pub(super) fn listed(object: &'a ListedObject) -> Self {
        let headers = object.attributes.as_ref().map(|attributes| &attributes.headers);
        Self::new(&object.key, object.meta.size, object.meta.modified_micros, headers)
    }

    pub(super) fn of(key: &'a [u8], meta: &'a ObjectMeta) -> Self {
        Self::new(key, meta.size, meta.modified_micros, Some(&meta.headers))
    }

    const fn new(
        key: &'a [u8],
        size: u64,
        modified_micros: u64,
        headers: Option<&'a HashMap<String, String>>,
    ) -> Self {
        Self { key, size, modified_micros, headers, tags: OnceCell::new() }
    }

    fn tags(&self) -> &[(String, String)] {
        self.tags.get_or_init(|| self.headers.map(object_metadata::tags_of).unwrap_or_default())
    }
}

impl Schedule {
    /// Reads the rules as they are kept.
    ///
    /// # Errors
    /// When they say anything that is not known here: a newer release may have written them, and an unknown condition would keep
    /// what the others delete.
    pub(super) fn read(text: &str, day: Duration) -> S3Result<Self> {
        let configuration: BucketLifecycleConfiguration = document::read(text.as_bytes())?;
        let enabled = |rule: &LifecycleRule| rule.status.as_str() == ExpirationStatus::ENABLED;
        let rules = configuration.rules.into_iter().filter(enabled).map(ExpiryRule::from).collect();
        let day_micros = u64::try_from(day.as_micros()).unwrap_or(u64::MAX).max(1);
        Ok(Self { rules, day_micros })
    }

    /// The prefixes below which objects may be due. None lies below another.
    pub(super) fn prefixes_of_objects(&self) -> Vec<&str> {
        self.prefixes(|rule| rule.objects.is_some())
    }

    /// The same for uploads.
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

    /// Whether an object's tags must be known.
    pub(super) fn asks_for_tags(&self) -> bool {
        self.rules.iter().any(|rule| rule.objects.is_some() && !rule.tags.is_empty())
    }

    pub(super) fn is_due(&self, object: &ObjectFacts<'_>, now: u64) -> bool {
        self.end_of(object).is_some_and(|(moment, _)| now >= moment)
    }

    /// The first moment at which an object is due, and the id of the rule that says so.
    pub(super) fn end_of(&self, object: &ObjectFacts<'_>) -> Option<(u64, &str)> {
        let moment = |age| match age {
            Age::Days(days) => self.midnight_after(object.modified_micros, days),
            Age::From(moment) => moment,
        };
        let ends = self.rules.iter().filter(|rule| rule.objects.is_some() && rule.is_for(object));
        let ends = ends.filter_map(|rule| Some((moment(rule.objects?), rule.id.as_str())));
        ends.min_by_key(|(moment, _)| *moment)
    }

    pub(super) fn is_upload_due(&self, key: &[u8], created_micros: u64, now: u64) -> bool {
        self.end_of_upload(key, created_micros).is_some_and(|(moment, _)| now >= moment)
    }

    /// The first moment at which an incomplete upload is aborted, and the id of the rule.
    pub(super) fn end_of_upload(&self, key: &[u8], created_micros: u64) -> Option<(u64, &str)> {
        let rules = self.rules.iter().filter(|rule| key.starts_with(rule.prefix.as_bytes()));
        let ends = rules.filter_map(|rule| {
            Some((self.midnight_after(created_micros, rule.uploads?), rule.id.as_str()))
        });
        ends.min_by_key(|(moment, _)| *moment)
    }

    /// S3 adds the days, and rounds up to the next midnight UTC.
    fn midnight_after(&self, micros: u64, days: u32) -> u64 {
        let over = u64::from(days).saturating_mul(self.day_micros).saturating_add(micros);
        over.div_ceil(self.day_micros).saturating_mul(self.day_micros)
    }
}

impl ExpiryRule {
    fn is_for(&self, object: &ObjectFacts<'_>) -> bool {
        let has_tags = || self.tags.iter().all(|wanted| object.tags().contains(wanted));
        object.key.starts_with(self.prefix.as_bytes())
            && self.above.is_none_or(|size| object.size > size)
            && self.below.is_none_or(|size| object.size < size)
            && (self.tags.is_empty() || has_tags())
    }
}

impl From<LifecycleRule> for ExpiryRule {
    fn from(rule: LifecycleRule) -> Self {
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
        // A size below nothing is no bound from below, and keeps everything from above.
        let size = |bytes: Option<i64>| bytes.map(|bytes| u64::try_from(bytes).unwrap_or_default());
        let days = |days: i32| u32::try_from(days).unwrap_or(u32::MAX);
        let uploads = rule.abort_incomplete_multipart_upload;
        Self {
            id: text(rule.id),
            prefix: text(rule.prefix.or(prefix).or(and.prefix)),
            tags: tags.map(|tag| (text(tag.key), text(tag.value))).collect(),
            above: size(object_size_greater_than.or(and.object_size_greater_than)),
            below: size(object_size_less_than.or(and.object_size_less_than)),
            objects: rule.expiration.and_then(|expiration| {
                match (expiration.days, expiration.date) {
                    (Some(after), _) => Some(Age::Days(days(after))),
                    (None, Some(date)) => {
                        let moment = time::OffsetDateTime::from(date).unix_timestamp_nanos() / 1000;
                        Some(Age::From(u64::try_from(moment).unwrap_or_default()))
                    }
                    (None, None) => None,
                }
            }),
            uploads: uploads.and_then(|uploads| uploads.days_after_initiation).map(days),
        }
    }
}

#[cfg(test)]
mod tests {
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

    const THREE_DAYS: &str = "<Expiration><Days>3</Days></Expiration>";

    /// Goal: nothing goes before S3 says that it does, and everything then. Method: S3's own example, days to the end of time, a date.
    #[test]
    fn days_end_at_midnight() {
        let at =
            |key: &'static [u8], modified_micros| ObjectFacts::new(key, 1, modified_micros, None);
        let rules = schedule(&rule("", THREE_DAYS));
        // Made at half past ten, kept for three days: gone at the midnight after.
        let object = at(b"k", 100 * DAY + 10 * HOUR + HOUR / 2);
        assert!(!rules.is_due(&object, 104 * DAY - 1) && rules.is_due(&object, 104 * DAY));
        assert_eq!(rules.end_of(&object), Some((104 * DAY, "")));
        let long = schedule(&rule("", "<Expiration><Days>2147483647</Days></Expiration>"));
        assert!(!long.is_due(&object, u64::MAX - 1));
        let dated =
            schedule(&rule("", "<Expiration><Date>1970-04-11T00:00:00Z</Date></Expiration>"));
        assert!(!dated.is_due(&object, 100 * DAY - 1) && dated.is_due(&object, 100 * DAY));
        let off = rule("", THREE_DAYS).replace("Enabled", "Disabled");
        assert!(!schedule(&off).is_due(&object, 999 * DAY));
    }

    /// Goal: a rule deletes what its filter names and nothing else. Method: each condition, alone and together, with objects that meet
    /// it and that just do not.
    #[test]
    fn filters_keep_what_they_do_not_name() {
        let tagged = HashMap::from([(object_metadata::TAGGING.to_owned(), "a=1&b=2".to_owned())]);
        let and = "<And><Prefix>t/</Prefix><Tag><Key>a</Key><Value>1</Value></Tag><Tag><Key>b</Key><Value>2</Value></Tag>\
            <ObjectSizeGreaterThan>10</ObjectSizeGreaterThan><ObjectSizeLessThan>20</ObjectSizeLessThan></And>";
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
            let headers = is_tagged.then_some(&tagged);
            let object = ObjectFacts::new(key.as_bytes(), size, 0, headers);
            assert_eq!(
                rules.is_due(&object, 9 * DAY),
                expected,
                "{filter} {key} {size} {is_tagged}"
            );
            assert_eq!(rules.asks_for_tags(), filter.contains("Tag"));
        }
    }

    /// Goal: uploads go by rules for uploads alone, and the parts of the bucket are each looked at once. Method: rules below each
    /// other, of both kinds.
    #[test]
    fn uploads_have_rules_of_their_own() {
        let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
        let rules = schedule(
            &[
                rule("<Prefix>b/c</Prefix>", THREE_DAYS),
                rule("<Prefix>b</Prefix>", THREE_DAYS),
                rule("<Prefix>a</Prefix>", THREE_DAYS),
                rule("<Prefix>u/</Prefix>", abort),
            ]
            .concat(),
        );
        assert_eq!(rules.prefixes_of_objects(), ["a", "b"]);
        assert_eq!(rules.prefixes_of_uploads(), ["u/"]);
        assert!(
            rules.is_upload_due(b"u/1", 1, 3 * DAY) && !rules.is_upload_due(b"u/1", 1, 3 * DAY - 1)
        );
        assert!(!rules.is_upload_due(b"a/1", 1, 99 * DAY));
        let object = ObjectFacts::new(b"u/1", 1, 0, None);
        assert!(!rules.is_due(&object, 99 * DAY));
    }
}
