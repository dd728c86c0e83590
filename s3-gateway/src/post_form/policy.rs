//! Parses and enforces a form's policy (S3 API, "POST policy"). Every condition must hold, and
//! every field must have a condition, except for those in [`FREE`] and [`FREE_GROUPS`].

use std::{fmt, ops::RangeInclusive};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use holdfast_types::limits::PART_BYTES_MAX;
use s3s::S3Result;
use serde::Deserialize;
use serde_json::Value;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use crate::{
    error::{denied, invalid},
    post_form::fields::Fields,
};

/// The allowed file sizes, which a policy can only narrow. S3: "up to 5 GB".
pub(super) const SIZES: RangeInclusive<u64> = 0..=PART_BYTES_MAX;

/// Fields that need no condition: the policy itself, its signature, and the access key of Signature
/// Version 2.
const FREE: [&str; 4] = ["awsaccesskeyid", "policy", "signature", "x-amz-signature"];

/// Prefixes of fields that need no condition: ignored fields, and checksums, which can only cause
/// the file to be refused.
const FREE_GROUPS: [&str; 2] = ["x-ignore-", "x-amz-checksum-"];

/// A parsed policy. Anyone who has the signed form can use it until it expires.
#[derive(Debug)]
pub(super) struct FormPolicy {
    /// The time at which the policy expires, in seconds since 1970.
    expires: i64,
    conditions: Vec<FormCondition>,
    /// The allowed file sizes in bytes.
    pub(super) sizes: RangeInclusive<u64>,
}

#[derive(Debug)]
struct FormCondition {
    operator: FormOperator,
    /// The name of the form field that the condition tests, in lower case.
    field: String,
    value: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum FormOperator {
    Eq,
    StartsWith,
}

/// One element of a policy's `conditions`.
enum FormRule {
    Field(FormCondition),
    Sizes(RangeInclusive<u64>),
}

/// A policy's JSON. Unknown members are refused, because they may be meant as restrictions.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FormPolicyDocument {
    expiration: String,
    conditions: Vec<Value>,
}

impl FormPolicy {
    /// Reads a policy from the form's field.
    pub(super) fn read(encoded: &str) -> S3Result<Self> {
        Self::parse(encoded)
            .map_err(|flaw| invalid("InvalidPolicyDocument", format!("Invalid Policy: {flaw}")))
    }

    fn parse(encoded: &str) -> Result<Self, String> {
        let json = BASE64_STANDARD.decode(encoded).map_err(|_| "it is not in base64")?;
        let json = String::from_utf8(json).map_err(|_| "it is not UTF-8")?;
        let document: FormPolicyDocument = serde_json::from_str(&without_escaped_dollars(&json))
            .map_err(|error| format!("Invalid JSON. {error}"))?;
        let expiration = &document.expiration;
        let expires = OffsetDateTime::parse(expiration, &Rfc3339).ok();
        // RFC 3339 allows a space between the date and the time, but S3 does not.
        let expires = expires.filter(|_| expiration.as_bytes().get(10) == Some(&b'T'));
        let expires =
            expires.ok_or_else(|| format!("Invalid 'expiration' value: '{expiration}'"))?;
        let (mut conditions, mut sizes) = (Vec::new(), SIZES);
        for rule in &document.conditions {
            match FormRule::read(rule)? {
                FormRule::Field(condition) => conditions.push(condition),
                FormRule::Sizes(more) => {
                    sizes = *more.start().max(sizes.start())..=*more.end().min(sizes.end());
                }
            }
        }
        Ok(Self { expires: expires.unix_timestamp(), conditions, sizes })
    }

    /// Checks that the policy allows these fields at `now`, in seconds since 1970. Conditions on
    /// the bucket are compared with `bucket`, to which the form was sent, and not with the form's
    /// own `bucket` field.
    pub(super) fn check(&self, fields: &Fields, bucket: &str, now: i64) -> S3Result<()> {
        let refused = |why: String| {
            Err(denied("AccessDenied", Some(&format!("Invalid according to Policy: {why}")), &[]))
        };
        if self.expires <= now {
            return refused("Policy expired.".to_owned());
        }
        let value = |field: &str| match field {
            "bucket" => bucket,
            // A missing field counts as empty, because S3's clients may omit a field that has a
            // condition.
            _ => fields.get(field).unwrap_or_default(),
        };
        let failed =
            self.conditions.iter().find(|condition| !condition.holds(value(&condition.field)));
        if let Some(condition) = failed {
            return refused(format!("Policy Condition failed: {condition}"));
        }
        let mut names = fields.iter().map(|(name, _)| name).chain(["bucket"]);
        match names.find(|name| !self.covers(name)) {
            Some(name) => refused(format!("Extra input fields: {name}")),
            None => Ok(()),
        }
    }

    fn covers(&self, field: &str) -> bool {
        FREE.contains(&field)
            || FREE_GROUPS.iter().any(|group| field.starts_with(group))
            || self.conditions.iter().any(|condition| condition.field == field)
    }
}

impl FormCondition {
    fn holds(&self, value: &str) -> bool {
        match self.operator {
            FormOperator::Eq => value == self.value,
            // S3: "Content-Type values for a starts-with condition that include commas are
            // interpreted as lists."
            FormOperator::StartsWith if self.field == "content-type" => {
                value.split(',').all(|one| one.trim_start().starts_with(&self.value))
            }
            FormOperator::StartsWith => value.starts_with(&self.value),
        }
    }
}

impl fmt::Display for FormCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operator = if self.operator == FormOperator::Eq { "eq" } else { "starts-with" };
        write!(f, "[\"{operator}\", \"${}\", \"{}\"]", self.field, self.value)
    }
}

impl FormRule {
    fn read(rule: &Value) -> Result<Self, String> {
        let text = |value: &Value| {
            value.as_str().map(str::to_owned).ok_or_else(|| format!("{value} must be a string"))
        };
        if let Value::Object(fields) = rule {
            let mut fields = fields.iter();
            let (Some((name, value)), None) = (fields.next(), fields.next()) else {
                return Err("Invalid Simple-Condition: Simple-Conditions must have exactly one property specified.".to_owned());
            };
            let (operator, field) = (FormOperator::Eq, name.to_ascii_lowercase());
            return Ok(Self::Field(FormCondition { operator, field, value: text(value)? }));
        }
        let Some([operator, one, other]) = rule.as_array().map(Vec::as_slice) else {
            return Err(format!("{rule} is not a valid condition: it must have three elements"));
        };
        let operator = match text(operator)?.to_ascii_lowercase().as_str() {
            "eq" => FormOperator::Eq,
            "starts-with" => FormOperator::StartsWith,
            "content-length-range" => {
                let sizes = size(one).zip(size(other)).filter(|(min, max)| min <= max);
                let (min, max) =
                    sizes.ok_or_else(|| format!("{rule} is not a valid size range"))?;
                return Ok(Self::Sizes(min..=max));
            }
            _ => return Err(format!("{rule} has an unknown operator")),
        };
        let field = text(one)?.to_ascii_lowercase();
        let field = field
            .strip_prefix('$')
            .ok_or_else(|| format!("{rule} does not refer to a field: the $ is missing"))?;
        Ok(Self::Field(FormCondition { operator, field: field.to_owned(), value: text(other)? }))
    }
}

/// Parses a bound of `content-length-range`. It may be a string too, because some libraries write
/// numbers as strings.
fn size(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

/// Replaces `\$` with `$`. S3's policies use that escape, but it is not valid JSON.
fn without_escaped_dollars(json: &str) -> String {
    let (mut plain, mut is_escaped) = (String::with_capacity(json.len()), false);
    for character in json.chars() {
        if is_escaped && character == '$' {
            plain.pop();
        }
        plain.push(character);
        is_escaped = character == '\\' && !is_escaped;
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2030-01-01T00:00:00Z
    const ENDS: i64 = 1_893_456_000;

    fn read(json: &str) -> S3Result<FormPolicy> {
        FormPolicy::read(&BASE64_STANDARD.encode(json))
    }

    fn policy(conditions: &str) -> S3Result<FormPolicy> {
        read(&format!(r#"{{"expiration": "2030-01-01T00:00:00Z", "conditions": [{conditions}]}}"#))
    }

    /// Goal: a malformed policy is refused, not read as a weaker one. Method: one fault at a time,
    /// with the text that the error must contain.
    #[test]
    fn malformed_policies() {
        let dated =
            |expiration: &str| format!(r#"{{"expiration": "{expiration}", "conditions": []}}"#);
        for (json, flaw) in [
            ("", "Invalid JSON."),
            (r#"{"expiration": "2030-01-01T00:00:00Z"}"#, "conditions"),
            (r#"{"conditions": []}"#, "expiration"),
            (r#"{"expiration": "2030-01-01T00:00:00Z", "CONDITIONS": []}"#, "CONDITIONS"),
            (r#"{"EXPIRATION": "2030-01-01T00:00:00Z", "conditions": []}"#, "EXPIRATION"),
            (&dated("2030-01-01 00:00:00.5+00:00"), "2030-01-01 00:00:00.5+00:00"),
            (&dated("2030-13-01T00:00:00Z"), "Invalid 'expiration' value"),
        ] {
            let error = read(json).expect_err(json);
            assert_eq!(error.code().as_str(), "InvalidPolicyDocument");
            assert!(error.message().unwrap_or_default().contains(flaw), "{json}: {error:?}");
        }
        for conditions in [
            "{}",
            r#"{"acl": "private", "key": "k"}"#,
            r#"{"acl": 1}"#,
            r#""acl""#,
            r#"["eq", "$acl"]"#,
            r#"["eq", "acl", "private"]"#,
            r#"["ends-with", "$key", "k"]"#,
            r#"["starts-with", "$key", null]"#,
            r#"["content-length-range", 0]"#,
            r#"["content-length-range", -1, 0]"#,
            r#"["content-length-range", 2, 1]"#,
            r#"["content-length-range", 0, 1, 2]"#,
        ] {
            let error = policy(conditions).expect_err(conditions);
            assert_eq!(error.code().as_str(), "InvalidPolicyDocument", "{conditions}");
        }
        assert!(FormPolicy::read("{}").is_err(), "not in base64");
    }

    /// Goal: a form passes only if it fulfils all conditions and has no field without a condition.
    /// Method: one form, a policy that fits it, and policies that differ from that one in one
    /// condition.
    #[test]
    fn conditions_hold_or_the_form_is_refused() {
        let fields = Fields::from([
            ("key", "\\$user/a.png"),
            ("acl", "private"),
            ("content-type", "image/png, image/gif"),
            ("x-amz-meta-a", "b"),
            ("bucket", "other"),
            ("policy", "p"),
            ("signature", "s"),
            ("x-ignore-this", "1"),
            ("x-amz-checksum-crc32", "AAAAAA=="),
        ]);
        let fitting = r#"{"bUcKeT": "bkt"}, ["StArTs-WiTh", "$KeY", "\\\$user/"], ["eq", "$ACL", "private"],
                         ["starts-with", "$Content-Type", "image/"], {"x-amz-meta-a": "b"}, ["starts-with", "$x-amz-absent", ""]"#;
        let check = |conditions: &str, bucket: &str, now: i64| {
            let checked = policy(conditions).expect(conditions).check(&fields, bucket, now);
            checked.map_or_else(
                |error| {
                    assert_eq!(error.code().as_str(), "AccessDenied");
                    error.message().unwrap_or_default().replace("Invalid according to Policy: ", "")
                },
                |()| String::new(),
            )
        };
        assert_eq!(check(fitting, "bkt", ENDS - 1), "");
        assert_eq!(check(fitting, "bkt", ENDS), "Policy expired.");
        assert_eq!(
            check(fitting, "other", 0),
            r#"Policy Condition failed: ["eq", "$bucket", "bkt"]"#
        );
        for (from, to, refusal) in [
            (r#"{"bUcKeT": "bkt"},"#, "", "Extra input fields: bucket"),
            (r#"["eq", "$ACL", "private"],"#, "", "Extra input fields: acl"),
            (
                r#"["eq", "$ACL", "private"],"#,
                r#"["eq", "$ACL", "Private"],"#,
                r#"Policy Condition failed: ["eq", "$acl", "Private"]"#,
            ),
            ("user/", "User/", r#"Policy Condition failed: ["starts-with", "$key", "\$User/"]"#),
            (
                "image/",
                "image/p",
                r#"Policy Condition failed: ["starts-with", "$content-type", "image/p"]"#,
            ),
            (r#": "b"}"#, r#": ""}"#, r#"Policy Condition failed: ["eq", "$x-amz-meta-a", ""]"#),
            (
                r#"absent", """#,
                r#"absent", "a""#,
                r#"Policy Condition failed: ["starts-with", "$x-amz-absent", "a"]"#,
            ),
        ] {
            let changed = fitting.replace(from, to);
            assert_ne!(changed, fitting);
            assert_eq!(check(&changed, "bkt", 0), refusal);
        }
    }

    /// Goal: all size ranges of a policy apply, and none allows more than S3 does. Method: ranges
    /// written as numbers and as strings.
    #[test]
    fn ranges_of_sizes() {
        let of = |conditions: &str| policy(conditions).expect(conditions).sizes;
        assert_eq!(of(r#"{"acl": "private"}"#), 0..=PART_BYTES_MAX);
        assert_eq!(
            of(r#"["content-length-range", 1, 20], ["content-length-range", "0", "10"]"#),
            1..=10
        );
        assert_eq!(
            of(r#"["content-length-range", 5, 1e3]"#.replace("1e3", "99999999999999").as_str()),
            5..=PART_BYTES_MAX
        );
    }
}
