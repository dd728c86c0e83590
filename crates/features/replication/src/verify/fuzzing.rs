//! The entry points for `testbed/fuzz`. Release builds do not have them.

use std::time::Duration;

use holdfast_engine_api::attributes::ObjectAttributes;
use holdfast_remote::s3::XmlElement;
use holdfast_s3_gateway::lifecycle::ExpiryForecast;
use holdfast_services::destinations::RemoteDestination;
use holdfast_types::HybridTime;
use http::HeaderMap;

use super::{body_hash::BodyHash, headers, listing, pair};
use crate::mirror_state::{self, MirrorSource};

/// Parses the headers of a mirror's object, and returns whether they name an original.
///
/// # Panics
/// If the check of a body depends on the chunks in which it arrives.
#[must_use]
pub fn parse_copy_headers(found: &HeaderMap) -> bool {
    let size = headers::stored_size(found);
    let mut attributes = ObjectAttributes::default();
    attributes.user.insert("a".to_owned(), "b c".to_owned());
    let _ = headers::has_metadata(found, &attributes);
    let _ = mirror_state::is_copy_of(found, 3, headers::etag_of(found), &attributes);
    let _ = mirror_state::is_altered(found, size, headers::md5_of(found));
    let _ = mirror_state::recorded_encryption(found);
    let verify = |chunk_bytes| {
        let mut hash = BodyHash::new(found.clone(), size.map(|size| [size].into()));
        b"abc".chunks(chunk_bytes).for_each(|chunk| hash.update(chunk));
        hash.verify()
    };
    assert_eq!(verify(1), verify(3));
    let source = MirrorSource::new("a", &RemoteDestination::default(), None);
    source.origin(found, b"key").order().is_some()
}

/// Parses a destination's tags, lifecycle rules or listing, and returns whether it has any entry.
///
/// # Panics
/// If a listed key is empty, or a listed time overflows.
#[must_use]
pub fn parse_document(mut xml: XmlElement, remote_prefix: &str) -> bool {
    if xml.name == "LifecycleConfiguration" {
        xml.children.retain_mut(|rule| pair::strip_prefix(rule, remote_prefix));
        let rules = ExpiryForecast::read(&xml.to_xml(), Duration::from_secs(86_400));
        return rules.is_some_and(|rules| rules.covers("key"));
    }
    let (rows, _) = listing::read_page(&xml, remote_prefix).unwrap_or_default();
    for (key, version) in &rows {
        assert!(!key.is_empty());
        let _ = HybridTime::from_micros(version.modified_millis * 1000);
    }
    !(rows.is_empty() && headers::tags_in(&xml).is_empty())
}
