//! The import's parsers. Their files are included by path, which saves compiling `adminctl`.

#[allow(dead_code, reason = "the import uses the rest")]
#[path = "../../../../admin-cli/src/import/details.rs"]
mod details;
#[path = "../../../../admin-cli/src/import/documents.rs"]
mod documents;
#[path = "../../../../admin-cli/src/import/encoded_words.rs"]
mod encoded_words;
#[path = "../../../../admin-cli/src/import/order.rs"]
mod order;
#[allow(dead_code, reason = "the import uses the rest")]
#[path = "../../../../admin-cli/src/import/rows.rs"]
mod rows;

// A row has fields of these two types, which are always `None` in a server's listing.
mod local {
    pub(super) type VersionInFiles = ();
}
mod omission {
    pub(super) type SourceOmission = ();
}

use holdfast_remote::s3::XmlElement;
use holdfast_types::limits::USER_METADATA_BYTES_MAX;
use http::{HeaderMap, HeaderValue};

use self::details::SourceDetails;

/// A source's headers and tags become valid headers of an upload, with the same tags.
pub(super) fn parse_details(headers: &HeaderMap, tags: &str) -> bool {
    let mut source = SourceDetails::of_headers(headers);
    source.details.tags = details::parse_tags(tags);
    // Without a listing, encoded words are decoded only if the metadata is too long.
    let padding = "x-amz-meta-padding";
    source.details.headers.insert(padding.to_owned(), "a".repeat(USER_METADATA_BYTES_MAX));
    encoded_words::decode_metadata(&mut source.details, None);
    source.details.headers.remove(padding);
    for (name, value) in source.request_headers(None) {
        assert!(HeaderValue::from_str(&value).is_ok(), "{name}: {value:?}");
        assert!(name != "x-amz-tagging" || details::parse_tags(&value) == source.details.tags);
    }
    source.details.retention.is_some()
}

/// A version keeps its exact ID or gets a derived one. Sorting loses no row, and puts the latest
/// version first.
pub(super) fn parse_rows(xml: &[u8]) -> bool {
    let Ok(list) = XmlElement::parse(xml) else { return false };
    let (listed, next) = rows::read_page(&list, true);
    for row in &listed {
        assert!(row.id.to_string() == row.source_id || rows::is_derived(row.id), "{row:?}");
    }
    let sorted = order::newest_first(listed.clone());
    assert_eq!(sorted.len(), listed.len());
    assert_eq!(order::has_tied_marker(&sorted), order::has_tied_marker(&listed));
    assert!(!order::has_one_latest(&listed) || sorted[0].is_latest);
    next.is_some() && listed.iter().any(|row| !row.is_malformed)
}

/// Adapts a document as every kind of setting, and returns whether one kind recognized it. Nothing
/// is left for a second removal, and a notification rule keeps its target.
pub(super) fn parse_setting(xml: &[u8]) -> bool {
    let Ok(mut setting) = XmlElement::parse(xml) else { return false };
    let mut is_known = documents::has_grants(&setting);
    is_known |= documents::kms_key_in(&mut setting).is_some();
    for rule in &mut setting.children {
        documents::remove_empty_alternatives(rule);
        let target = documents::target_of(rule).map(str::to_owned);
        documents::remove_region(rule);
        assert_eq!(documents::target_of(rule), target.as_deref());
        is_known |= documents::arn_of(rule).starts_with("arn:minio:sqs::");
    }
    documents::remove_repeated_ids(&mut setting);
    let remove_transitions: fn(&mut XmlElement) -> bool =
        |rules| !documents::remove_transitions(rules, &|tier| tier != "WARM").is_empty();
    for remove in [remove_transitions, documents::remove_system_tags] {
        is_known |= remove(&mut setting);
        assert!(!remove(&mut setting));
    }
    !documents::meaning_of_xml(setting).is_empty() && is_known
}

/// A normalized policy compares as equal to the original.
pub(super) fn parse_policy(json: &[u8]) -> bool {
    let Ok(policy) = serde_json::from_slice(json) else { return false };
    let meaning = documents::meaning_of_json(&policy);
    assert_eq!(documents::meaning_of_json(&meaning), meaning);
    true
}
