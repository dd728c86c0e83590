//! Parses the rows of the source's listings, and maps their version IDs to Holdfast's. It does no
//! I/O.

use std::rc::Rc;

use holdfast_remote::s3::{ListedPage, XmlElement};
use holdfast_sigv4::sign::sha256_hex;
use holdfast_types::VersionId;

use super::{
    details::{SourceDetails, parse_micros, parse_tags, url_decoded},
    local::VersionInFiles,
    omission::SourceOmission,
};

/// A version or delete marker as the source lists it.
#[derive(Debug, Clone, Default)]
pub(super) struct SourceVersion {
    pub(super) key: String,
    /// Its ID at the source.
    pub(super) source_id: String,
    /// Its ID in Holdfast.
    pub(super) id: VersionId,
    pub(super) modified_micros: u64,
    /// Whether `modified_micros` is from a HEAD response, which has only whole seconds.
    pub(super) has_whole_seconds: bool,
    pub(super) is_delete_marker: bool,
    /// `IsLatest` from the listing. It is true if the source omits that field.
    pub(super) is_latest: bool,
    pub(super) size: u64,
    /// Its ETag, without quotes.
    pub(super) etag: String,
    pub(super) storage_class: String,
    /// Whether its row in the listing lacks a valid time or size.
    pub(super) is_malformed: bool,
    /// The details from the listing. Only MinIO and local sources list them.
    pub(super) listed: Option<SourceDetails>,
    pub(super) local: Option<Rc<VersionInFiles>>,
    /// Set if this row is not a version, but reports something that is missing or uncertain in a
    /// local source.
    pub(super) unread: Option<SourceOmission>,
}

pub(super) fn read_page(list: &XmlElement, is_minio: bool) -> ListedPage<SourceVersion> {
    let is_encoded = list.text_of("EncodingType") == "url";
    let key = |text: &str| if is_encoded { url_decoded(text) } else { text.to_owned() };
    let mut versions = Vec::new();
    for row in &list.children {
        let is_delete_marker = match row.name.as_str() {
            "Contents" | "Version" => false,
            "DeleteMarker" => true,
            _ => continue,
        };
        let metadata = row.child("UserMetadata").filter(|_| is_minio && !is_delete_marker);
        let listed = metadata.map(|metadata| {
            let pairs = metadata.children.iter().map(|pair| (&*pair.name, pair.text.clone()));
            let mut listed = SourceDetails::of_pairs(pairs);
            listed.details.tags = parse_tags(row.text_of("UserTags"));
            listed
        });
        let size = if is_delete_marker { "0" } else { row.text_of("Size") };
        let etag = if is_delete_marker { "" } else { row.text_of("ETag") };
        let (source_id, id) = ids_of(row.text_of("VersionId"));
        let modified_micros = parse_micros(row.text_of("LastModified"));
        let size: Option<u64> = size.parse().ok();
        versions.push(SourceVersion {
            key: key(row.text_of("Key")),
            source_id,
            id,
            modified_micros: modified_micros.unwrap_or(0),
            has_whole_seconds: false,
            is_delete_marker,
            is_latest: !row.text_of("IsLatest").eq_ignore_ascii_case("false"),
            size: size.unwrap_or(0),
            is_malformed: modified_micros.is_none() || size.is_none(),
            etag: etag.trim_matches('"').to_owned(),
            storage_class: row.text_of("StorageClass").to_owned(),
            listed,
            ..SourceVersion::default()
        });
    }
    let next = (list.text_of("IsTruncated") == "true").then(|| match list.name.as_str() {
        "ListBucketResult" => (list.text_of("NextContinuationToken").to_owned(), String::new()),
        _ => (key(list.text_of("NextKeyMarker")), list.text_of("NextVersionIdMarker").to_owned()),
    });
    (versions, next)
}

/// The version and variant bits of a UUID that is derived from another ID: version 5, name-based.
const DERIVED_BITS: u128 = 0x5 << 76 | 0b10 << 62;
const DERIVED_MASK: u128 = 0xf << 76 | 0b11 << 62;

/// A version's ID at the source and in Holdfast. An ID that is not a UUID, as on AWS, is replaced
/// by its hash, which is the same in every pass.
pub(super) fn ids_of(source_id: &str) -> (String, VersionId) {
    let source_id = if source_id.is_empty() { "null" } else { source_id };
    let kept = source_id.parse().ok().filter(|id: &VersionId| id.to_string() == source_id);
    let id = kept.unwrap_or_else(|| {
        let hash = u128::from_str_radix(&sha256_hex(source_id.as_bytes())[..32], 16);
        VersionId(hash.expect("a hash is in hexadecimal") & !DERIVED_MASK | DERIVED_BITS)
    });
    (source_id.to_owned(), id)
}

pub(super) const fn is_derived(id: VersionId) -> bool {
    id.0 & DERIVED_MASK == DERIVED_BITS
}

#[cfg(test)]
mod tests {
    use holdfast_remote::s3::expect_root;
    use holdfast_types::mutant::{Mutants, rounds};

    use super::*;

    const PAGE: &str = "<ListVersionsResult><NextKeyMarker>a+b%5Bminio_cache%5D</NextKeyMarker>\
        <NextVersionIdMarker>null</NextVersionIdMarker><IsTruncated>true</IsTruncated>\
        <Version><Key>a+b%2Bc</Key><LastModified>1970-01-01T00:00:01.5Z</LastModified>\
        <ETag>&#34;e&#34;</ETag><Size>1</Size><UserMetadata><X-Amz-Meta-U>v</X-Amz-Meta-U>\
        </UserMetadata><UserTags>a=b&amp;d=</UserTags><VersionId>null</VersionId></Version>\
        <EncodingType>url</EncodingType></ListVersionsResult>";

    #[test]
    fn a_damaged_page_is_refused_or_can_be_written_again() {
        let mutants = Mutants::new(1);
        for _ in 0..rounds("import listing", 2_000) {
            let Ok(list) = XmlElement::parse(&mutants.next(&[PAGE.into()])) else { continue };
            let keys = |list: &XmlElement| {
                let versions = read_page(list, true).0;
                versions.into_iter().map(|version| version.key).collect::<Vec<_>>()
            };
            if let Ok(again) = XmlElement::parse(list.to_xml().as_bytes()) {
                assert_eq!(keys(&again), keys(&list));
            }
        }
    }

    #[test]
    fn uuids_are_kept_and_other_ids_are_hashed() {
        let uuid = "8ad9a33a-0360-450a-b04e-0e6ad025d570";
        assert_eq!(ids_of(uuid).1.to_string(), uuid);
        assert_eq!(ids_of(""), ("null".to_owned(), VersionId::NULL));
        // If the second ID were not hashed, it would be read as one of Holdfast's own IDs, with an
        // arbitrary time.
        for other in ["3sL4kqtJlcpXroDTDmJ+rmSpXd3dIbrH", "0123456789ab8cdebc00000000000042"] {
            let (_, id) = ids_of(other);
            assert!(is_derived(id) && id.is_foreign());
        }
    }

    #[test]
    fn a_page_of_minio_is_decoded() {
        let (versions, next) = read_page(&XmlElement::parse(PAGE.as_bytes()).unwrap(), true);
        assert_eq!(next, Some(("a b[minio_cache]".to_owned(), "null".to_owned())));
        let SourceVersion { key, etag, modified_micros, listed, .. } = &versions[0];
        assert_eq!((&**key, &**etag, *modified_micros), ("a b+c", "e", 1_500_000));
        let details = &listed.as_ref().unwrap().details;
        assert_eq!((&*details.headers["x-amz-meta-u"], details.tags.len()), ("v", 2));
        assert!(expect_root(b"<html></html>", "ListBucketResult").is_err());
    }
}
