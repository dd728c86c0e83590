//! Evaluates the preconditions of requests (S3 API, "Conditional requests").
//!
//! The order of evaluation is that of RFC 9110, section 13.2.2. Times are compared in whole
//! seconds, because HTTP dates are no more precise.

use std::{collections::HashMap, hash::BuildHasher};

use crate::{
    api::{Conditions, EtagCondition},
    error::StoreError,
    meta::ObjectMeta,
};

const SECOND_MICROS: u64 = 1_000_000;

/// The headers in which a multipart upload keeps the conditions that it was created with. Each
/// holds `*`, or one ETag on each line.
const UPLOAD_CONDITIONS: [&str; 2] = ["if-match", "if-none-match"];

/// The headers in which a new multipart upload keeps these conditions until its completion.
#[must_use]
pub fn to_upload_headers(conditions: &Conditions) -> Vec<(String, String)> {
    let values = [&conditions.if_match, &conditions.if_none_match];
    let header = |(name, value): (&str, &Option<EtagCondition>)| match value.as_ref()? {
        EtagCondition::Any => Some((name.to_owned(), "*".to_owned())),
        EtagCondition::Tags(tags) => Some((name.to_owned(), tags.join("\n"))),
    };
    UPLOAD_CONDITIONS.into_iter().zip(values).filter_map(header).collect()
}

/// Removes the conditions from the headers of an upload, and returns them.
pub fn take_upload_conditions<S: BuildHasher>(
    headers: &mut HashMap<String, String, S>,
) -> Conditions {
    let [if_match, if_none_match] = UPLOAD_CONDITIONS.map(|name| {
        headers.remove(name).map(|text| match text.as_str() {
            "*" => EtagCondition::Any,
            tags => EtagCondition::Tags(tags.lines().map(str::to_owned).collect()),
        })
    });
    Conditions { if_match, if_none_match, ..Conditions::default() }
}

/// Checks that a write may replace `current`, which is `None` if there is no object.
///
/// # Errors
/// [`StoreError::NoSuchKey`] for `If-Match` without an object, and
/// [`StoreError::PreconditionFailed`] if a condition is false.
pub fn check_write(
    conditions: &Conditions,
    current: Option<&ObjectMeta>,
) -> Result<(), StoreError> {
    let etag = current.map(|meta| meta.etag.as_str());
    if let Some(wanted) = &conditions.if_match {
        if current.is_none() {
            return Err(StoreError::NoSuchKey { delete_marker: None });
        }
        if !wanted.matches(etag) {
            return Err(failed("If-Match"));
        }
    }
    match &conditions.if_none_match {
        Some(unwanted) if unwanted.matches(etag) => Err(failed("If-None-Match")),
        _ => Ok(()),
    }
}

/// Checks that a read may return the object `meta`.
///
/// # Errors
/// [`StoreError::PreconditionFailed`], [`StoreError::NotModified`].
pub fn check_read(conditions: &Conditions, meta: &ObjectMeta) -> Result<(), StoreError> {
    let etag = Some(meta.etag.as_str());
    let modified = meta.modified_micros / SECOND_MICROS;
    let since = |micros: u64| micros / SECOND_MICROS;
    match (&conditions.if_match, conditions.if_unmodified_since) {
        (Some(wanted), _) if !wanted.matches(etag) => return Err(failed("If-Match")),
        (None, Some(date)) if modified > since(date) => return Err(failed("If-Unmodified-Since")),
        _ => {}
    }
    let unchanged = match (&conditions.if_none_match, conditions.if_modified_since) {
        (Some(unwanted), _) => unwanted.matches(etag),
        (None, Some(date)) => modified <= since(date),
        (None, None) => false,
    };
    if unchanged {
        let (etag, modified_micros) = (meta.etag.clone(), meta.modified_micros);
        return Err(StoreError::NotModified { etag, modified_micros });
    }
    Ok(())
}

/// As [`check_read`], for the source of a copy. S3 never responds to a copy with Not Modified.
///
/// # Errors
/// [`StoreError::PreconditionFailed`].
pub fn check_copy_source(conditions: &Conditions, meta: &ObjectMeta) -> Result<(), StoreError> {
    check_read(conditions, meta).map_err(as_copy_source)
}

/// Converts an error from reading the source of a copy: Not Modified becomes a failed precondition.
#[must_use]
pub fn as_copy_source(error: StoreError) -> StoreError {
    match error {
        StoreError::NotModified { .. } => failed("x-amz-copy-source-if-none-match"),
        error => error,
    }
}

const fn failed(condition: &'static str) -> StoreError {
    StoreError::PreconditionFailed { condition }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::EtagCondition;

    fn tags(tags: &[&str]) -> Option<EtagCondition> {
        Some(EtagCondition::Tags(tags.iter().map(|tag| (*tag).to_owned()).collect()))
    }

    fn object() -> ObjectMeta {
        let modified_micros = 100 * SECOND_MICROS + 5;
        ObjectMeta { etag: "e".to_owned(), modified_micros, ..ObjectMeta::default() }
    }

    /// Conditional writes have the same results as in S3 (ceph/s3-tests
    /// `test_put_object_if_match`).
    #[test]
    fn the_table_of_conditional_writes() {
        let object = object();
        let gone = Err(StoreError::NoSuchKey { delete_marker: None });
        let rows = [
            (Some(EtagCondition::Any), None, Ok(()), gone.clone()),
            (tags(&["e", "f"]), None, Ok(()), gone.clone()),
            (tags(&["f"]), None, Err(failed("If-Match")), gone),
            (None, Some(EtagCondition::Any), Err(failed("If-None-Match")), Ok(())),
            (None, tags(&["e"]), Err(failed("If-None-Match")), Ok(())),
            (None, tags(&["f"]), Ok(()), Ok(())),
        ];
        for (if_match, if_none_match, there, absent) in rows {
            let conditions = Conditions { if_match, if_none_match, ..Conditions::default() };
            assert_eq!(check_write(&conditions, Some(&object)), there, "{conditions:?}");
            assert_eq!(check_write(&conditions, None), absent, "{conditions:?}");
        }
    }

    /// The conditions of reads are evaluated in the order of RFC 9110, in which an ETag takes
    /// precedence over a date.
    #[test]
    fn the_table_of_conditional_reads() {
        let object = object();
        let at = |seconds: u64| Some(seconds * SECOND_MICROS);
        let not_modified = Err(StoreError::NotModified {
            etag: "e".to_owned(),
            modified_micros: object.modified_micros,
        });
        let rows = [
            (Conditions { if_match: tags(&["f"]), ..Default::default() }, Err(failed("If-Match"))),
            (
                Conditions {
                    if_match: tags(&["e"]),
                    if_unmodified_since: at(1),
                    ..Default::default()
                },
                Ok(()),
            ),
            (
                Conditions { if_unmodified_since: at(99), ..Default::default() },
                Err(failed("If-Unmodified-Since")),
            ),
            (Conditions { if_unmodified_since: at(100), ..Default::default() }, Ok(())),
            (
                Conditions { if_none_match: tags(&["e"]), ..Default::default() },
                not_modified.clone(),
            ),
            (
                Conditions {
                    if_none_match: tags(&["f"]),
                    if_modified_since: at(200),
                    ..Default::default()
                },
                Ok(()),
            ),
            (Conditions { if_modified_since: at(100), ..Default::default() }, not_modified),
            (Conditions { if_modified_since: at(99), ..Default::default() }, Ok(())),
        ];
        for (conditions, expected) in rows {
            assert_eq!(check_read(&conditions, &object), expected, "{conditions:?}");
            let copy = check_copy_source(&conditions, &object);
            assert_eq!(copy.is_ok(), expected.is_ok());
            assert!(!matches!(copy, Err(StoreError::NotModified { .. })));
        }
    }
}
