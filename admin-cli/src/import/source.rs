//! The server that is imported from. Nothing here can send it anything but GET and HEAD.

use std::{collections::BTreeMap, ops::Range};

use bytes::Bytes;
use holdfast_sigv4::sign::sha256_hex;
use holdfast_types::VersionId;
use http::{HeaderMap, Method, Response, header};
use hyper::body::Incoming;
use md5::{Digest as _, Md5};
use time::{OffsetDateTime, format_description::well_known::Rfc2822};

use super::{
    details::{SourceDetails, parse_micros, parse_tags, url_decoded},
    xml::XmlElement,
};
use crate::client::pool::{CallBody, CallError, PooledClient, S3Call, ServerRole, retrying};

/// The owner of everything in MinIO. It identifies MinIO behind a proxy that sets `Server`.
const MINIO_OWNER: &str = "02d6176db174dc93cb1b899f7c6078f08654445fe8cf1b6ce98d8855f66bdbf4";

/// Where a listing continues: a key and a version ID, or a continuation token and nothing.
pub(super) type PageMarker = (String, String);

/// A version or delete marker as the source lists it.
#[derive(Debug, Clone, Default)]
pub(super) struct SourceVersion {
    pub(super) key: String,
    /// Its ID at the source.
    pub(super) source_id: String,
    /// Its ID in Holdfast.
    pub(super) id: VersionId,
    pub(super) modified_micros: u64,
    /// Whether that time is from a HEAD response, which has whole seconds.
    pub(super) has_whole_seconds: bool,
    pub(super) is_delete_marker: bool,
    pub(super) size: u64,
    /// Without quotes.
    pub(super) etag: String,
    pub(super) storage_class: String,
    /// Only MinIO lists them.
    pub(super) listed: Option<SourceDetails>,
}

impl SourceVersion {
    pub(super) fn keeps_its_id(&self) -> bool {
        !is_derived(self.id) || self.source_id == self.id.to_string()
    }
}

pub(super) struct ImportSource {
    http: PooledClient,
    pub(super) is_minio: bool,
}

impl ImportSource {
    /// Makes the first request, without retries. Returns the names of all buckets, too, or those
    /// that are `named` if the key may not list them.
    pub(super) async fn connect(
        http: PooledClient,
        named: &[String],
    ) -> Result<(Self, Vec<String>), CallError> {
        let call = S3Call::new(Method::GET, "/");
        let (head, body) = match http.send(&call, CallBody::Whole(Bytes::new())).await {
            Err(error) if error.has_code("AccessDenied") && !named.is_empty() => {
                return Ok((Self { http, is_minio: false }, named.to_vec()));
            }
            response => response?.into_parts(),
        };
        let list = expect_root(&http.read_whole(body).await?, "ListAllMyBucketsResult")?;
        let is_minio = header_text(&head.headers, "server").starts_with("MinIO")
            || list.child("Owner").is_some_and(|owner| owner.text_of("ID") == MINIO_OWNER);
        let names = list.items("Buckets").iter().map(|bucket| bucket.text_of("Name").to_owned());
        Ok((Self { http, is_minio }, names.collect()))
    }

    /// The body of a GET.
    pub(super) async fn get(
        &self,
        path: &str,
        query: &[(&'static str, &str)],
    ) -> Result<Bytes, CallError> {
        let call = S3Call::new(Method::GET, path);
        let call = query.iter().fold(call, |call, (name, value)| call.query(name, *value));
        self.http.fetch(&call, Bytes::new()).await
    }

    pub(super) async fn bucket<'a>(&'a self, name: &'a str) -> Result<SourceBucket<'a>, CallError> {
        let versioning = match self.get(&format!("/{name}"), &[("versioning", "")]).await {
            Ok(xml) => XmlElement::parse(&xml)?,
            Err(error) if error.status_from(ServerRole::Source) == Some(501) => {
                XmlElement::default()
            }
            Err(error) => return Err(error),
        };
        Ok(SourceBucket { server: self, name, versioning })
    }
}

pub(super) struct SourceBucket<'a> {
    pub(super) server: &'a ImportSource,
    pub(super) name: &'a str,
    /// Its `VersioningConfiguration`.
    pub(super) versioning: XmlElement,
}

impl SourceBucket<'_> {
    /// Some servers have no requests for versions, so these are used only where they are needed.
    fn has_versions(&self) -> bool {
        !self.versioning.text_of("Status").is_empty()
    }

    /// One page of versions, by key and newest first.
    pub(super) async fn page(
        &self,
        prefix: &str,
        marker: PageMarker,
    ) -> Result<(Vec<SourceVersion>, Option<PageMarker>), CallError> {
        let call = S3Call::new(Method::GET, &format!("/{}", self.name))
            .query("encoding-type", "url")
            .optional("prefix", prefix)
            .optional("metadata", if self.server.is_minio { "true" } else { "" });
        let (call, root) = if self.has_versions() {
            let call = call.query("versions", "").optional("key-marker", &marker.0);
            (call.optional("version-id-marker", &marker.1), "ListVersionsResult")
        } else {
            let call = call.query("list-type", "2");
            (call.optional("continuation-token", &marker.0), "ListBucketResult")
        };
        let list = expect_root(&self.server.http.fetch(&call, Bytes::new()).await?, root)?;
        let (versions, next) = read_page(&list, self.server.is_minio)?;
        if next.as_ref().is_some_and(|next| *next == marker || next.0.is_empty()) {
            return Err(CallError::Invalid("the source's listing does not advance".to_owned()));
        }
        Ok((versions, next))
    }

    fn call(&self, method: Method, key: &str, source_id: &str) -> S3Call {
        let call = S3Call::new(method, &format!("/{}/{key}", self.name));
        call.optional("versionId", if self.has_versions() { source_id } else { "" })
    }

    /// A request that fails with 412 if the version `null` was replaced since it was listed.
    fn call_for(&self, method: Method, version: &SourceVersion) -> S3Call {
        let call = self.call(method, &version.key, &version.source_id);
        match version.etag.as_str() {
            "" => call,
            etag => call.header("if-match", format!("\"{etag}\"")),
        }
    }

    async fn head(&self, call: &S3Call) -> Result<HeaderMap, CallError> {
        let send = async || self.server.http.send(call, CallBody::Whole(Bytes::new())).await;
        Ok(retrying(send).await?.into_parts().0.headers)
    }

    /// Starts to read a version, or a range of it. It is not retried.
    pub(super) async fn open(
        &self,
        version: &SourceVersion,
        range: &Range<u64>,
    ) -> Result<Response<Incoming>, CallError> {
        let mut call = self.call_for(Method::GET, version);
        let length = range.end - range.start;
        if length < version.size {
            call = call.header("range", format!("bytes={}-{}", range.start, range.end - 1));
        }
        let response = self.server.http.send(&call, CallBody::Whole(Bytes::new())).await?;
        match content_length(response.headers()).filter(|sent| *sent != length) {
            Some(sent) => Err(CallError::Invalid(format!(
                "the source sent {sent} bytes where its listing has {length}"
            ))),
            None => Ok(response),
        }
    }

    /// Reads a range of a version only for its MD5.
    pub(super) async fn digest(
        &self,
        version: &SourceVersion,
        range: &Range<u64>,
    ) -> Result<[u8; 16], CallError> {
        if range.is_empty() {
            return Ok(Md5::digest(b"").into());
        }
        retrying(async || digest_of(&self.server.http, self.open(version, range).await?).await)
            .await
    }

    /// The current details of a version, by a HEAD request.
    pub(super) async fn details(
        &self,
        version: &SourceVersion,
    ) -> Result<SourceDetails, CallError> {
        let headers = self.head(&self.call_for(Method::HEAD, version)).await?;
        let mut found = self.details_in(version, &headers).await?;
        // Not every server counts the tags in the response to a HEAD.
        if !self.server.is_minio && found.details.tags.is_empty() {
            found.details.tags = self.tags(version).await?;
        }
        Ok(found)
    }

    /// The details of a version, given the headers of a response about it.
    pub(super) async fn details_in(
        &self,
        version: &SourceVersion,
        headers: &HeaderMap,
    ) -> Result<SourceDetails, CallError> {
        let mut found = SourceDetails::of_headers(headers);
        let count: usize = header_text(headers, "x-amz-tagging-count").parse().unwrap_or(0);
        found.details.tags = match version.listed.as_ref().map(|listed| &listed.details.tags) {
            Some(tags) if tags.len() == count => tags.clone(),
            None if count == 0 => BTreeMap::new(),
            _ => self.tags(version).await?,
        };
        Ok(found)
    }

    async fn tags(&self, version: &SourceVersion) -> Result<BTreeMap<String, String>, CallError> {
        let call = self.call(Method::GET, &version.key, &version.source_id).query("tagging", "");
        let xml = match self.server.http.fetch(&call, Bytes::new()).await {
            Err(error) if error.status_from(ServerRole::Source) == Some(501) => {
                return Ok(BTreeMap::new());
            }
            xml => XmlElement::parse(&xml?)?,
        };
        let pair =
            |tag: &XmlElement| (tag.text_of("Key").to_owned(), tag.text_of("Value").to_owned());
        Ok(xml.items("TagSet").iter().map(pair).collect())
    }

    /// The size of a part; `None` if the source cannot report it.
    pub(super) async fn part_size(
        &self,
        version: &SourceVersion,
        number: usize,
    ) -> Result<Option<u64>, CallError> {
        let call = self.call_for(Method::HEAD, version).query("partNumber", number.to_string());
        match self.head(&call).await {
            Ok(headers) => Ok(content_length(&headers)),
            Err(error) if error.is_transient() => Err(error),
            Err(_) => Ok(None),
        }
    }

    /// Whether the source has a version although its listing lacked it.
    pub(super) async fn still_has(&self, key: &str, id: VersionId) -> Result<bool, CallError> {
        if is_derived(id) {
            // The source's own ID cannot be recovered, so the key is listed again.
            let mut marker = Some(PageMarker::default());
            while let Some(from) = marker {
                let (versions, next) = self.page(key, from).await?;
                if versions.iter().any(|version| version.key == key && version.id == id) {
                    return Ok(true);
                }
                marker = next.filter(|_| versions.iter().all(|version| version.key == key));
            }
            return Ok(false);
        }
        if !id.is_null() && !self.has_versions() {
            return Ok(false);
        }
        match self.head(&self.call(Method::HEAD, key, &id.to_string())).await {
            Ok(_) => Ok(true),
            Err(error) => match error.status_from(ServerRole::Source) {
                Some(404) => Ok(false),
                // It is a delete marker.
                Some(405) => Ok(true),
                _ => Err(error),
            },
        }
    }

    /// The current version of a key, found without a listing.
    pub(super) async fn current(&self, key: &str) -> Result<Option<SourceVersion>, CallError> {
        let headers = match self.head(&self.call(Method::HEAD, key, "")).await {
            Err(error) if error.status_from(ServerRole::Source) == Some(404) => return Ok(None),
            headers => headers?,
        };
        let modified = OffsetDateTime::parse(header_text(&headers, "last-modified"), &Rfc2822);
        let seconds = modified.ok().and_then(|time| u64::try_from(time.unix_timestamp()).ok());
        let (source_id, id) = ids_of(header_text(&headers, "x-amz-version-id"));
        Ok(Some(SourceVersion {
            key: key.to_owned(),
            source_id,
            id,
            modified_micros: seconds.ok_or_else(|| lacks("Last-Modified"))? * 1_000_000,
            has_whole_seconds: true,
            size: content_length(&headers).ok_or_else(|| lacks("Content-Length"))?,
            etag: header_text(&headers, "etag").trim_matches('"').to_owned(),
            ..SourceVersion::default()
        }))
    }
}

/// The MD5 of a response's body.
pub(super) async fn digest_of(
    http: &PooledClient,
    response: Response<Incoming>,
) -> Result<[u8; 16], CallError> {
    let mut body = response.into_body();
    let mut md5 = Md5::new();
    while let Some(chunk) = http.read_chunk(&mut body).await? {
        md5.update(&chunk);
    }
    Ok(md5.finalize().into())
}

pub(super) fn header_text<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    header_text(headers, header::CONTENT_LENGTH.as_str()).parse().ok()
}

/// Anything else must not be taken for an empty list.
fn expect_root(xml: &[u8], name: &str) -> Result<XmlElement, CallError> {
    let root = XmlElement::parse(xml)?;
    if root.name == name {
        return Ok(root);
    }
    let message =
        format!("the source sent {} instead of {name}; use the URL of its S3 API", root.name);
    Err(CallError::Invalid(message))
}

fn lacks(what: &str) -> CallError {
    CallError::Invalid(format!("the source reports a version without a valid {what}"))
}

fn read_page(
    list: &XmlElement,
    is_minio: bool,
) -> Result<(Vec<SourceVersion>, Option<PageMarker>), CallError> {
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
        versions.push(SourceVersion {
            key: key(row.text_of("Key")),
            source_id,
            id,
            modified_micros: parse_micros(row.text_of("LastModified"))
                .ok_or_else(|| lacks("time"))?,
            has_whole_seconds: false,
            is_delete_marker,
            size: size.parse().map_err(|_| lacks("size"))?,
            etag: etag.trim_matches('"').to_owned(),
            storage_class: row.text_of("StorageClass").to_owned(),
            listed,
        });
    }
    let next = (list.text_of("IsTruncated") == "true").then(|| match list.name.as_str() {
        "ListBucketResult" => (list.text_of("NextContinuationToken").to_owned(), String::new()),
        _ => (key(list.text_of("NextKeyMarker")), list.text_of("NextVersionIdMarker").to_owned()),
    });
    Ok((versions, next))
}

/// The version and variant bits of the UUIDs that stand for other IDs: version 5, name-based.
const DERIVED_BITS: u128 = 0x5 << 76 | 0b10 << 62;
const DERIVED_MASK: u128 = 0xf << 76 | 0b11 << 62;

/// A version's ID at the source and in Holdfast. An ID that is not a UUID, as on AWS, is replaced
/// by its hash, which is the same in every pass.
fn ids_of(source_id: &str) -> (String, VersionId) {
    let source_id = if source_id.is_empty() { "null" } else { source_id };
    let kept = source_id.parse().ok().filter(|id: &VersionId| id.to_string() == source_id);
    let id = kept.unwrap_or_else(|| {
        let hash = u128::from_str_radix(&sha256_hex(source_id.as_bytes())[..32], 16);
        VersionId(hash.expect("a hash is in hexadecimal") & !DERIVED_MASK | DERIVED_BITS)
    });
    (source_id.to_owned(), id)
}

const fn is_derived(id: VersionId) -> bool {
    id.0 & DERIVED_MASK == DERIVED_BITS
}

#[cfg(test)]
mod tests {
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
                let versions = read_page(list, true).ok()?.0;
                Some(versions.into_iter().map(|version| version.key).collect::<Vec<_>>())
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
        // The second would be read as an ID of Holdfast with an arbitrary time.
        for other in ["3sL4kqtJlcpXroDTDmJ+rmSpXd3dIbrH", "0123456789ab8cdebc00000000000042"] {
            let (_, id) = ids_of(other);
            assert!(is_derived(id) && id.is_foreign());
        }
    }

    #[test]
    fn a_page_of_minio_is_decoded() {
        let (versions, next) =
            read_page(&XmlElement::parse(PAGE.as_bytes()).unwrap(), true).unwrap();
        assert_eq!(next, Some(("a b[minio_cache]".to_owned(), "null".to_owned())));
        let SourceVersion { key, etag, modified_micros, listed, .. } = &versions[0];
        assert_eq!((&**key, &**etag, *modified_micros), ("a b+c", "e", 1_500_000));
        let details = &listed.as_ref().unwrap().details;
        assert_eq!((&*details.headers["x-amz-meta-u"], details.tags.len()), ("v", 2));
        assert!(expect_root(b"<html></html>", "ListBucketResult").is_err());
    }
}
