//! Reads the *details* (metadata, tags and lock) of a version at the source.
//!
//! GetObject and HeadObject omit the lock, without an error, if the access key may not read it. A
//! missing header therefore proves nothing, so this module also calls GetObjectRetention and
//! GetObjectLegalHold, which do report an error.

use bytes::Bytes;
use holdfast_remote::s3::{CallBody, CallError, ServerRole, XmlElement, retrying};
use http::{HeaderMap, Method};

use super::{
    details::{SourceDetails, parse_micros},
    encoded_words::decode_metadata,
    rows::SourceVersion,
    source::{SourceBucket, header_text},
    unknown::UnknownKind,
};

/// The error codes with which servers say that a version has no tags, retention or legal hold.
const NOT_SET_CODES: [&str; 7] = [
    "InvalidRequest",
    "NoSuchObjectLegalHold",
    "NoSuchObjectLockConfiguration",
    "NoSuchTagSet",
    "NoSuchTagSetError",
    "ObjectLockConfigurationNotFound",
    "ObjectLockConfigurationNotFoundError",
];

/// The response to a request for the tags, retention or legal hold of a version.
enum SubresourceReply {
    /// The document, which is empty if nothing is set.
    Document(XmlElement),
    NotImplemented,
    Unreadable,
}

impl SourceBucket<'_> {
    /// The current details of a version. If the source is a server, this sends a HEAD request, and
    /// may also request the tags and the lock.
    pub(super) async fn details(
        &self,
        version: &SourceVersion,
    ) -> Result<SourceDetails, CallError> {
        if let Some(version) = &version.local {
            return Ok(version.details());
        }
        let head = self.server.http()?.probe(&self.call_for(Method::HEAD, version), &[]).await?;
        let mut found = self.details_in(version, &head.headers).await?;
        // Not every server reports the number of tags in its response to a HEAD request.
        if !self.server.is_minio && found.details.tags.is_empty() && !found.has_unknown_tags {
            self.read_tags(version, 0, &mut found).await?;
        }
        Ok(found)
    }

    /// The details of a version, given the headers of a response about it.
    pub(super) async fn details_in(
        &self,
        version: &SourceVersion,
        headers: &HeaderMap,
    ) -> Result<SourceDetails, CallError> {
        if let Some(version) = &version.local {
            return Ok(version.details());
        }
        let mut found = SourceDetails::of_headers(headers);
        decode_metadata(&mut found.details, version.listed.as_ref().map(|it| &it.details));
        let count: usize = header_text(headers, "x-amz-tagging-count").parse().unwrap_or(0);
        match version.listed.as_ref().map(|listed| &listed.details.tags) {
            Some(tags) if tags.len() == count => found.details.tags.clone_from(tags),
            None if count == 0 => {}
            _ => self.read_tags(version, count, &mut found).await?,
        }
        let is_confirmed = self.server.shows_all_details
            && version.listed.as_ref().is_some_and(|listed| {
                listed.details.retention == found.details.retention
                    && listed.details.legal_hold == found.details.legal_hold
            });
        if self.may_have_locks && !is_confirmed {
            self.read_lock(version, &mut found).await?;
        }
        Ok(found)
    }

    /// `count` is the number of tags that the version's headers have announced.
    async fn read_tags(
        &self,
        version: &SourceVersion,
        count: usize,
        found: &mut SourceDetails,
    ) -> Result<(), CallError> {
        let pair =
            |tag: &XmlElement| (tag.text_of("Key").to_owned(), tag.text_of("Value").to_owned());
        let reply = self.subresource(version, "tagging", "Tagging").await?;
        if let SubresourceReply::Document(xml) = &reply {
            found.details.tags = xml.items("TagSet").iter().map(pair).collect();
            if count == 0 || !found.details.tags.is_empty() {
                return Ok(());
            }
        }
        found.has_unknown_tags = true;
        match reply {
            SubresourceReply::NotImplemented if count == 0 => Ok(()),
            _ => self.accept_unknown(UnknownKind::Tags),
        }
    }

    async fn read_lock(
        &self,
        version: &SourceVersion,
        found: &mut SourceDetails,
    ) -> Result<(), CallError> {
        if found.details.retention.is_none() {
            match self.subresource(version, "retention", "Retention").await? {
                SubresourceReply::Document(xml) if xml.text_of("Mode").is_empty() => {}
                SubresourceReply::Document(xml) => {
                    let mode = xml.text_of("Mode").to_uppercase();
                    let until = parse_micros(xml.text_of("RetainUntilDate"));
                    found.details.retention = until.map(|micros| (mode, micros / 1000));
                    found.has_unknown_lock = until.is_none();
                }
                _ => found.has_unknown_lock = true,
            }
        }
        if found.details.legal_hold.is_none() {
            match self.subresource(version, "legal-hold", "LegalHold").await? {
                SubresourceReply::Document(xml) => {
                    let is_on = xml.text_of("Status").eq_ignore_ascii_case("ON");
                    found.details.legal_hold = is_on.then_some(true);
                }
                _ => found.has_unknown_lock = true,
            }
        }
        if found.has_unknown_lock { self.accept_unknown(UnknownKind::Locks) } else { Ok(()) }
    }

    async fn subresource(
        &self,
        version: &SourceVersion,
        name: &'static str,
        root: &str,
    ) -> Result<SubresourceReply, CallError> {
        let http = self.server.http()?;
        let call = self.call(Method::GET, &version.key, &version.source_id).query(name, "");
        let not_set = || SubresourceReply::Document(XmlElement::default());
        let outcome = retrying(async || {
            let (head, body) = http.send(&call, CallBody::Whole(Bytes::new())).await?.into_parts();
            // A server that lacks the operation sends the object instead. On such a server, only
            // the object's headers can show tags and locks. They showed none, so none is set.
            let is_object = head.headers.contains_key("etag")
                && header_text(&head.headers, "content-length") == version.size.to_string();
            if is_object {
                return Ok(not_set());
            }
            let xml = XmlElement::parse(&http.read_whole(body).await?).ok();
            let xml = xml.filter(|xml| xml.name.contains(root));
            Ok(xml.map_or(SubresourceReply::Unreadable, SubresourceReply::Document))
        })
        .await;
        outcome.or_else(|error| match error.status_from(ServerRole::Source) {
            _ if NOT_SET_CODES.iter().any(|code| error.has_code(code)) => Ok(not_set()),
            Some(501) => Ok(SubresourceReply::NotImplemented),
            Some(400..=403 | 405) => Ok(SubresourceReply::Unreadable),
            _ => Err(error),
        })
    }
}
