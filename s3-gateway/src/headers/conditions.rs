//! Parses the conditional headers of a request, as the client sent them.
//!
//! ETags come alone or in lists (RFC 9110, 13.1.1 and 13.1.2). As in S3, their quotes are optional.
//! Dates have three formats (5.6.7), and a read ignores a condition with an invalid date (13.1.3,
//! 13.1.4).

use std::time::UNIX_EPOCH;

use holdfast_engine_api::{
    api::{Conditions, EtagCondition},
    meta::ObjectMeta,
};
use http::HeaderValue;
use s3s::S3Result;

use crate::{error::invalid, headers::original_headers::OriginalHeaders};

const MICROS: u64 = 1_000_000;

/// The conditions of a read.
pub(crate) fn of_read(original: &OriginalHeaders<'_>) -> S3Result<Conditions> {
    four(original, ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since"])
}

/// The conditions on a copy's source.
pub(crate) fn of_source(original: &OriginalHeaders<'_>) -> S3Result<Conditions> {
    four(
        original,
        [
            "x-amz-copy-source-if-match",
            "x-amz-copy-source-if-none-match",
            "x-amz-copy-source-if-modified-since",
            "x-amz-copy-source-if-unmodified-since",
        ],
    )
}

fn four(original: &OriginalHeaders<'_>, names: [&str; 4]) -> S3Result<Conditions> {
    let [matches, none_match, modified, unmodified] = names;
    Ok(Conditions {
        if_match: tags(original, matches)?,
        if_none_match: tags(original, none_match)?,
        if_modified_since: date(original, modified),
        if_unmodified_since: date(original, unmodified),
    })
}

/// The conditions of a write on the object that it replaces.
pub(crate) fn of_write(original: &OriginalHeaders<'_>) -> S3Result<Conditions> {
    Ok(Conditions {
        if_match: tags(original, "if-match")?,
        if_none_match: tags(original, "if-none-match")?,
        ..Conditions::default()
    })
}

/// The value of `If-Range`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Validator {
    Tag(String),
    /// Seconds since the epoch, the precision of HTTP dates.
    Date(u64),
}

impl Validator {
    /// Whether the validator matches this object. A weak ETag never matches, and a date must match
    /// to the second.
    pub(crate) fn holds(&self, meta: &ObjectMeta) -> bool {
        match self {
            Self::Tag(tag) => *tag == meta.etag,
            Self::Date(seconds) => *seconds == meta.modified_micros / MICROS,
        }
    }
}

/// Parses `If-Range`; `None` if the range is unconditional.
pub(crate) fn if_range(original: &OriginalHeaders<'_>) -> Option<Validator> {
    let value = original.get("if-range").filter(|value| !value.is_empty())?;
    Some(match parsed_date(value) {
        Some(micros) => Validator::Date(micros / MICROS),
        None => {
            Validator::Tag(value.to_str().unwrap_or_default().trim().trim_matches('"').to_owned())
        }
    })
}

fn tags(original: &OriginalHeaders<'_>, name: &str) -> S3Result<Option<EtagCondition>> {
    let Some(value) = original.get(name).filter(|value| !value.is_empty()) else { return Ok(None) };
    let condition = value.to_str().ok().and_then(parsed_tags);
    condition.map(Some).ok_or_else(|| {
        let message = format!("header {name} must be * or a list of ETags");
        invalid("InvalidArgument", message)
    })
}

fn parsed_tags(text: &str) -> Option<EtagCondition> {
    if text.trim() == "*" {
        return Some(EtagCondition::Any);
    }
    let (mut rest, mut tags) = (text, Vec::new());
    loop {
        rest = rest.trim_start_matches([' ', '\t', ',']);
        if rest.is_empty() {
            return (!tags.is_empty()).then_some(EtagCondition::Tags(tags));
        }
        // S3's ETags are strong, but proxies that compress responses mark them as weak.
        let tag = rest.strip_prefix("W/").unwrap_or(rest);
        let (tag, behind) = match tag.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => tag.split_at(tag.find(',').unwrap_or(tag.len())),
        };
        let behind = behind.trim_start_matches([' ', '\t']);
        if tag.trim() == "*" || !(behind.is_empty() || behind.starts_with(',')) {
            return None;
        }
        tags.push(tag.trim().to_owned());
        rest = behind;
    }
}

/// The date in the header `name`, in microseconds since 1970; `None` if it is missing or invalid.
fn date(original: &OriginalHeaders<'_>, name: &str) -> Option<u64> {
    original.get(name).and_then(parsed_date)
}

fn parsed_date(value: &HeaderValue) -> Option<u64> {
    let time = httpdate::parse_http_date(value.to_str().ok()?).ok()?;
    let micros = time.duration_since(UNIX_EPOCH).ok()?.as_micros();
    u64::try_from(micros).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// ETags are parsed alone and in lists. `None` in the table means that the text is refused.
    #[test]
    fn tags_alone_and_in_lists() {
        let rows: [(&str, Option<&[&str]>); 10] = [
            ("\"a\"", Some(&["a"])),
            ("a-2", Some(&["a-2"])),
            ("W/\"a\"", Some(&["a"])),
            ("\"a\", \"b\",W/\"c\"", Some(&["a", "b", "c"])),
            ("\"a,b\"", Some(&["a,b"])),
            ("a , b", Some(&["a", "b"])),
            (",\"a\",", Some(&["a"])),
            ("\"a\" \"b\"", None),
            ("\"a\", *", None),
            ("\"a", None),
        ];
        for (text, expected) in rows {
            let expected = expected.map(|tags| {
                EtagCondition::Tags(tags.iter().map(|tag| (*tag).to_owned()).collect())
            });
            assert_eq!(parsed_tags(text), expected, "{text}");
        }
        assert_eq!(parsed_tags(" * "), Some(EtagCondition::Any));
    }

    /// The three formats of RFC 9110's example give the same date, and other text gives none.
    #[test]
    fn dates_in_three_forms() {
        let of = |text| parsed_date(&HeaderValue::from_static(text));
        for text in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
        ] {
            assert_eq!(of(text), Some(784_111_777_000_000), "{text}");
        }
        assert_eq!(of("soon"), None);
    }
}
