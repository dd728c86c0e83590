//! The entry points for `testbed/fuzz`. Release builds do not have them.

use holdfast_engine_api::bucket_lock::BucketLock;
use holdfast_remote::s3::{XmlElement, read_part};
use http::HeaderMap;

use super::{headers, minio_attributes, minio_default, reused_keys};

/// Parses a destination's response as the sender does, and returns whether it has a retention or
/// a part.
///
/// # Panics
/// If a retention has a date that cannot be sent back.
#[must_use]
pub fn parse_for_sender(found: &HeaderMap, xml: &XmlElement) -> bool {
    let _ = headers::is_later(found, 0);
    let _ = reused_keys::hides_copy(found);
    let _ = minio_attributes::has_tags(found, "a=b");
    let default = BucketLock { default_retention: minio_default::parse(xml) };
    let retention = minio_attributes::lock_in(found).retention.or(default.default_for(1 << 51));
    if let Some(retention) = retention {
        assert!(humantime::parse_rfc3339(&minio_attributes::date(retention.until_micros)).is_ok());
    }
    read_part(xml).is_some() || retention.is_some()
}
