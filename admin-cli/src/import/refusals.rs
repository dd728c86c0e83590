//! Finds what the destination would refuse, for `plan`. It changes nothing.

use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use holdfast_admin_api::routes;
use holdfast_remote::s3::{CallError, S3Call};
use holdfast_types::{
    limits::{CLOCK_SKEW_MICROS_MAX, KEY_BYTES_MAX, USER_METADATA_BYTES_MAX},
    view::VersionDetails,
};

use super::{
    destination::{DestinationBucket, parse_json},
    details::metadata_bytes,
    report::{FindingSubject, ImportReport},
    rows::SourceVersion,
};

/// S3's limits for the tags of an object.
const TAGS_MAX: usize = 10;
const TAG_KEY_CHARACTERS_MAX: usize = 128;
const TAG_VALUE_CHARACTERS_MAX: usize = 256;

/// Asks the destination to validate the bucket or, if `query` names a setting, that setting's
/// `document`.
pub(super) async fn check_at_destination(
    bucket: DestinationBucket<'_>,
    query: &[(&'static str, &str)],
    document: Bytes,
    report: &ImportReport,
) -> Result<(), CallError> {
    let (method, path) = routes::IMPORT_CHECK.address();
    let call = S3Call::new(method, &path);
    let call = query.iter().fold(call, |call, (name, value)| call.query(name, *value));
    match bucket.http.fetch(&call.query("bucket", bucket.name), document).await {
        Ok(json) => {
            parse_json::<Option<String>>(&json)?.map(CallError::Invalid).map_or(Ok(()), Err)
        }
        Err(error) if error.is_transient() || error.has_code("EntityTooLarge") => Err(error),
        Err(error) => {
            let message = format!("bucket names and settings were not checked, because {error}");
            report.warn(FindingSubject::default(), &message);
            Ok(())
        }
    }
}

/// Checks a version against the limits of a replica write.
pub(super) fn check_version(
    version: &SourceVersion,
    details: &VersionDetails,
) -> Result<(), CallError> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64;
    let fits = |text: &str, most| text.chars().count() <= most && !text.contains(char::is_control);
    let is_tag = |(key, value): (&String, &String)| {
        !key.is_empty()
            && fits(key, TAG_KEY_CHARACTERS_MAX)
            && fits(value, TAG_VALUE_CHARACTERS_MAX)
    };
    let problem = if version.key.len() > KEY_BYTES_MAX {
        format!("its key exceeds {KEY_BYTES_MAX} bytes; rename it at the source")
    } else if version.modified_micros > now + CLOCK_SKEW_MICROS_MAX {
        "its time is in the future; correct the source's clock, and upload it again".to_owned()
    } else if metadata_bytes(details) > USER_METADATA_BYTES_MAX {
        format!("its metadata exceeds {USER_METADATA_BYTES_MAX} bytes; shorten it at the source")
    } else if details.tags.len() > TAGS_MAX || !details.tags.iter().all(is_tag) {
        format!(
            "an object has at most {TAGS_MAX} tags, with up to {TAG_KEY_CHARACTERS_MAX} printable \
             characters in a key and {TAG_VALUE_CHARACTERS_MAX} in a value; change them at the \
             source"
        )
    } else {
        return Ok(());
    };
    Err(CallError::Invalid(problem))
}
