//! Validates new lifecycle rules as S3 does.

use std::collections::BTreeSet;

use s3s::{S3Result, dto::*};

use super::configuration::{WrittenExpiration, WrittenRule};
use crate::error::invalid;

/// S3: "up to 1,000 rules".
const RULES_MAX: usize = 1000;

/// S3's limit for the length of a rule's ID.
const ID_CHARACTERS_MAX: usize = 255;

const DAY_SECONDS: i64 = 24 * 60 * 60;

/// Validates new rules, and assigns an ID to each rule that has none.
///
/// # Errors
/// S3's error for the first problem.
pub(crate) fn check(rules: &mut [WrittenRule]) -> S3Result<()> {
    if rules.is_empty() || rules.len() > RULES_MAX {
        return malformed(format!("a lifecycle configuration must have 1 to {RULES_MAX} rules"));
    }
    let mut ids = BTreeSet::new();
    for id in rules.iter().filter_map(id_of) {
        if id.chars().count() > ID_CHARACTERS_MAX {
            let message =
                format!("ID length should not exceed allowed limit of {ID_CHARACTERS_MAX}");
            return Err(invalid("InvalidArgument", message));
        }
        if !ids.insert(id.to_owned()) {
            let message = "Rule ID must be unique. Found same ID for more than one rule";
            return Err(invalid("InvalidArgument", message));
        }
    }
    let mut free = (1..).map(|at| format!("rule-{at}")).filter(|id| !ids.contains(id));
    for rule in rules {
        check_rule(rule)?;
        if id_of(rule).is_none() {
            rule.id = free.next();
        }
    }
    Ok(())
}

fn id_of(rule: &WrittenRule) -> Option<&str> {
    rule.id.as_deref().filter(|id| !id.is_empty())
}

fn check_rule(rule: &WrittenRule) -> S3Result<()> {
    let status = rule.status.as_deref().unwrap_or_default();
    if ![ExpirationStatus::ENABLED, ExpirationStatus::DISABLED].contains(&status) {
        return malformed("a rule's Status must be Enabled or Disabled");
    }
    let narrowed = match (&rule.filter, &rule.prefix) {
        (Some(filter), None) => check_filter(filter)?,
        (None, _) => None,
        (Some(_), Some(_)) => return malformed("a rule cannot have both a Filter and a Prefix"),
    };
    let has_transition = check_transitions(rule)?;
    let WrittenRule { expiration, noncurrent, deleted, uploads, .. } = rule;
    let deletes = expiration.is_some() || noncurrent.is_some() || deleted.is_some();
    if !(deletes || has_transition || uploads.is_some()) {
        let message = "At least one action needs to be specified in a rule";
        return Err(invalid("InvalidRequest", message));
    }
    expiration.as_ref().map_or(Ok(()), check_expiration)?;
    noncurrent.as_ref().map_or(Ok(()), check_noncurrent)?;
    // Uploads and delete markers have neither tags nor a size.
    let check_unfiltered = |days: Option<i32>, element: &str, action: &str| match narrowed {
        Some(condition) => {
            Err(invalid("InvalidRequest", format!("{action} cannot be specified with {condition}")))
        }
        None => positive(days.unwrap_or_default(), element, action),
    };
    if let Some(uploads) = uploads {
        let days = uploads.days_after_initiation;
        check_unfiltered(days, "DaysAfterInitiation", "AbortIncompleteMultipartUpload")?;
    }
    deleted.as_ref().map_or(Ok(()), |it| check_unfiltered(it.days, "Days", "DelMarkerExpiration"))
}

/// Validates a filter. If it selects by tags or size, returns the name of that condition for error
/// messages.
fn check_filter(filter: &LifecycleRuleFilter) -> S3Result<Option<&'static str>> {
    let LifecycleRuleFilter { and, object_size_greater_than, object_size_less_than, prefix, tag } =
        filter;
    let has_others = object_size_greater_than.is_some()
        || object_size_less_than.is_some()
        || prefix.is_some()
        || tag.is_some();
    // Several conditions without an `And` are accepted and all apply, as in Ceph.
    if and.is_some() && has_others {
        return malformed("a Filter with an And must have all its conditions inside the And");
    }
    // An empty `And` may come from a template that was not filled in, and would select every
    // object.
    if and.as_ref().is_some_and(|and| *and == LifecycleRuleAndOperator::default()) {
        return malformed("an And must contain conditions");
    }
    let and = and.clone().unwrap_or_default();
    let tags = and.tags.unwrap_or_default();
    if tags.iter().map(|tag| &tag.key).collect::<BTreeSet<_>>().len() < tags.len() {
        return Err(invalid("InvalidRequest", "Duplicate Tag Keys are not allowed."));
    }
    let has_tags = tag.is_some() || !tags.is_empty();
    let sizes = [object_size_greater_than, object_size_less_than];
    let has_sizes = sizes.into_iter().any(Option::is_some)
        || and.object_size_greater_than.or(and.object_size_less_than).is_some();
    Ok(has_tags.then_some("Tags").or(has_sizes.then_some("Object Size")))
}

fn check_expiration(expiration: &WrittenExpiration) -> S3Result<()> {
    let WrittenExpiration { date, days, markers, all_versions } = expiration;
    if all_versions.is_some() && days.is_none() {
        return Err(invalid("InvalidArgument", "ExpiredObjectAllVersions requires 'Days'"));
    }
    match (date, days, markers) {
        (None, Some(days), None) => positive(*days, "Days", "Expiration"),
        (Some(date), None, None) => check_date(date),
        (None, None, Some(_)) => Ok(()),
        _ => malformed(
            "an Expiration must have exactly one of Days, Date and ExpiredObjectDeleteMarker",
        ),
    }
}

/// Validates the transitions of a rule, and returns whether it has any. As in MinIO, omitted days
/// are 0, and 0 days may accompany a date.
fn check_transitions(rule: &WrittenRule) -> S3Result<bool> {
    let check = |name: &str, class: &Option<TransitionStorageClass>, numbers: [Option<i32>; 2]| {
        if class.as_ref().is_none_or(|class| class.as_str().is_empty()) {
            return malformed(format!("a {name} must have a tier's name as its StorageClass"));
        }
        if numbers.into_iter().flatten().any(i32::is_negative) {
            return Err(invalid("InvalidArgument", format!("a {name} has a negative number")));
        }
        Ok(())
    };
    for Transition { date, days, storage_class } in &rule.transitions {
        date.iter().try_for_each(check_date)?;
        if date.is_some() && days.is_some_and(|days| days != 0) {
            return malformed("a Transition cannot have both Days and a Date");
        }
        check("Transition", storage_class, [*days, None])?;
    }
    for action in &rule.noncurrent_transitions {
        let numbers = [action.noncurrent_days, action.newer_noncurrent_versions];
        check("NoncurrentVersionTransition", &action.storage_class, numbers)?;
    }
    match rule.transitions.len().max(rule.noncurrent_transitions.len()) {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(invalid(
            "InvalidRequest",
            "a version moves to only one tier, so a rule can have only one transition of each kind",
        )),
    }
}

fn check_date(date: &Timestamp) -> S3Result<()> {
    match time::OffsetDateTime::from(date.clone()).unix_timestamp() % DAY_SECONDS {
        0 => Ok(()),
        _ => Err(invalid("InvalidArgument", "'Date' must be at midnight GMT")),
    }
}

fn check_noncurrent(action: &NoncurrentVersionExpiration) -> S3Result<()> {
    const NAME: &str = "NoncurrentVersionExpiration";
    match (action.noncurrent_days, action.newer_noncurrent_versions) {
        (None, None) => malformed(format!("a {NAME} must have NoncurrentDays")),
        (Some(days), None | Some(0..)) => positive(days, "NoncurrentDays", NAME),
        // MinIO allows omitting the days, to keep a number of versions whatever their age.
        (_, Some(kept)) => positive(kept, "NewerNoncurrentVersions", NAME),
    }
}

fn positive(days: i32, element: &str, action: &str) -> S3Result<()> {
    if days > 0 {
        return Ok(());
    }
    let message = format!("'{element}' for {action} action must be a positive integer");
    Err(invalid("InvalidArgument", message))
}

fn malformed<T>(message: impl Into<String>) -> S3Result<T> {
    Err(invalid("MalformedXML", message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{lifecycle::configuration::LifecycleRules, xml::document};

    fn checked(rules: &str) -> S3Result<Vec<WrittenRule>> {
        let xml = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
        let LifecycleRules(mut rules) = document::read(xml.as_bytes())?;
        check(&mut rules).map(|()| rules)
    }

    /// Rules that S3 refuses get S3's error code, above all rules that would delete more than
    /// intended. Each case introduces one fault into a valid rule.
    #[test]
    fn faults_are_refused() {
        let good = "<Rule><ID>a</ID><Filter><Prefix>tmp/</Prefix></Filter><Status>Enabled</Status>\
            <Expiration><Days>1</Days></Expiration></Rule>";
        assert!(checked(good).is_ok());
        let days = "<Days>1</Days>";
        let filter = "<Filter><Prefix>tmp/</Prefix></Filter>";
        assert!(checked(&good.replace(filter, "")).is_ok());
        let long = "i".repeat(256);
        let rows = [
            ("Enabled", "enabled", "MalformedXML"),
            (filter, "<Filter/><Prefix>tmp/</Prefix>", "MalformedXML"),
            (
                "<Prefix>tmp/</Prefix>",
                "<Prefix>tmp/</Prefix><And><Prefix>t</Prefix></And>",
                "MalformedXML",
            ),
            (filter, "<Filter><And/></Filter>", "MalformedXML"),
            (filter, "<Filter>tmp/</Filter>", "MalformedXML"),
            ("tmp/", "<![CDATA[tmp/]]>", "MalformedXML"),
            (days, "<Days>1,000</Days>", "MalformedXML"),
            (days, "<Days>1 year</Days>", "MalformedXML"),
            (days, "<Days>0</Days>", "InvalidArgument"),
            (days, "<Days>-1</Days>", "InvalidArgument"),
            (days, "<Date>2030-01-01T10:00:00Z</Date>", "InvalidArgument"),
            (days, "", "MalformedXML"),
            (days, "<Days>1</Days><Date>2030-01-01T00:00:00Z</Date>", "MalformedXML"),
            ("<Expiration><Days>1</Days></Expiration>", "", "InvalidRequest"),
            ("<ID>a</ID>", &format!("<ID>{long}</ID>"), "InvalidArgument"),
            (
                "<Expiration><Days>1</Days></Expiration>",
                "<Transition><Date>2030-01-01T10:00:00Z</Date></Transition>",
                "InvalidArgument",
            ),
            (days, "<Days>1</Days><Months>1</Months>", "NotImplemented"),
        ];
        for (what, instead, code) in rows {
            assert!(good.contains(what), "{what}");
            let error = checked(&good.replace(what, instead)).expect_err(instead);
            assert_eq!(error.code().as_str(), code, "{instead}: {error:?}");
        }
        let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>7</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
        let uploads = good.replace("<Expiration><Days>1</Days></Expiration>", abort);
        assert!(checked(&uploads).is_ok());
        for narrower in [
            "<Tag><Key>a</Key><Value>1</Value></Tag>",
            "<ObjectSizeLessThan>1</ObjectSizeLessThan>",
            "<And><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></And>",
        ] {
            let rule = uploads.replace("<Prefix>tmp/</Prefix>", narrower);
            assert_eq!(checked(&rule).expect_err(narrower).code().as_str(), "InvalidRequest");
        }
        assert!(checked(&format!("{good}{good}")).is_err(), "one id twice");
        assert!(checked("").is_err() && checked(&"<Rule/>".repeat(2)).is_err());
    }

    /// Actions for versions are validated, and `DelMarkerExpiration` is rejected with a filter that
    /// cannot select a delete marker.
    #[test]
    fn actions_for_versions_are_checked() {
        let noncurrent = |inner: &str| {
            format!("<NoncurrentVersionExpiration>{inner}</NoncurrentVersionExpiration>")
        };
        let kept = |count| format!("<NewerNoncurrentVersions>{count}</NewerNoncurrentVersions>");
        let deleted =
            |days| format!("<DelMarkerExpiration><Days>{days}</Days></DelMarkerExpiration>");
        let all = |days: &str| {
            format!(
                "<Expiration>{days}<ExpiredObjectAllVersions>true</ExpiredObjectAllVersions>\
                 </Expiration>"
            )
        };
        let days = "<NoncurrentDays>1</NoncurrentDays>";
        let tag = "<Tag><Key>a</Key><Value>1</Value></Tag>";
        let twice = format!("<And>{tag}{tag}</And>");
        let moves = |kind: &str, age: &str| {
            format!("<{kind}Transition>{age}<StorageClass>W</StorageClass></{kind}Transition>")
        };
        let date = "<Date>2030-01-01T00:00:00Z</Date>";
        for (filter, action, code) in [
            (tag, moves("", "") + &moves("NoncurrentVersion", &kept(2)), ""),
            ("", moves("", &format!("{date}<Days>0</Days>")), ""),
            ("", moves("", &format!("{date}<Days>1</Days>")), "MalformedXML"),
            ("", moves("", "").replace('W', ""), "MalformedXML"),
            ("", moves("", "<Days>-1</Days>"), "InvalidArgument"),
            ("", moves("NoncurrentVersion", &kept(-1)), "InvalidArgument"),
            ("", moves("", "").repeat(2), "InvalidRequest"),
            (tag, noncurrent(days), ""),
            ("", noncurrent(&kept(2)), ""),
            ("", noncurrent(""), "MalformedXML"),
            ("", noncurrent(&kept(0)), "InvalidArgument"),
            ("", noncurrent(&(kept(-1) + days)), "InvalidArgument"),
            (&twice, noncurrent(days), "InvalidRequest"),
            ("", deleted(1), ""),
            ("", deleted(0), "InvalidArgument"),
            ("", deleted(1) + &deleted(2), "MalformedXML"),
            (tag, deleted(1), "InvalidRequest"),
            (tag, all("<Days>1</Days>"), ""),
            ("", all(""), "InvalidArgument"),
        ] {
            let rule =
                format!("<Rule><Filter>{filter}</Filter><Status>Enabled</Status>{action}</Rule>");
            let error = checked(&rule).err().map(|error| error.code().as_str().to_owned());
            assert_eq!(error.unwrap_or_default(), code, "{rule}");
        }
    }

    /// Every rule gets a unique ID, even if another rule already has the first ID that would be
    /// generated.
    #[test]
    fn rules_have_ids() {
        let rule = |id: &str| {
            format!(
                "<Rule>{id}<Filter/><Status>Disabled</Status><AbortIncompleteMultipartUpload>\
                <DaysAfterInitiation>7</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule>"
            )
        };
        let rules = [rule(""), rule("<ID>rule-1</ID>"), rule("<ID></ID>")].concat();
        let ids = checked(&rules).expect("good rules").into_iter().map(|rule| rule.id.unwrap());
        assert_eq!(ids.collect::<Vec<_>>(), ["rule-2", "rule-1", "rule-3"]);
    }
}
