//! What the cache knows of an object from an earlier response, and the response that Holdfast's 304
//! stands for.
//!
//! The cache never adds `If-None-Match`. MinIO's releases of 2023 answer it with 304 before they
//! check the caller's permissions, even for an anonymous caller, and no store's 304 has the headers
//! that can change under an ETag. A store without content IDs therefore gets the request as it is,
//! and the cache drops the body that it does not need.

use std::ops::Range;

use holdfast_remote::s3::CONTENT_ID_HEADER;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};

use crate::{
    content::{NamedContent, content_range},
    request::{CacheableGet, ForwardedRequest},
};

/// The content ID, and the headers that a 304 may lack. They change only with that ID.
const KEPT_HEADERS: [&str; 3] = [CONTENT_ID_HEADER, "accept-ranges", "content-type"];

pub(crate) struct KnownObject {
    pub(crate) content: NamedContent,
    headers: HeaderMap,
    /// The length of the object's parts, if the response was one of them.
    part_bytes: Option<u64>,
}

impl KnownObject {
    pub(crate) fn new(content: NamedContent, response: &HeaderMap) -> Self {
        // The values are copied, because they would keep the connection's whole buffer in memory.
        let copy = |name| {
            let value = HeaderValue::from_bytes(response.get(name)?.as_bytes()).ok()?;
            Some((HeaderName::from_static(name), value))
        };
        let headers = KEPT_HEADERS.into_iter().filter_map(copy).collect();
        Self { content, headers, part_bytes: None }
    }

    /// Notes that the response to `get` has carried `range`.
    pub(crate) fn with_range(self, get: &CacheableGet, range: &Range<u64>) -> Self {
        let part_bytes = get.part_number().map(|number| match number.get() - 1 {
            0 => range.end,
            earlier_parts => range.start / earlier_parts,
        });
        Self { part_bytes, ..self }
    }

    /// The bytes that `get` will probably receive.
    pub(crate) fn expected_range(&self, get: &CacheableGet) -> Option<Range<u64>> {
        get.select(self.content.size, self.part_bytes)
    }

    pub(crate) fn header_bytes(&self) -> usize {
        self.headers.values().map(HeaderValue::len).sum()
    }

    pub(crate) fn content_id(&self) -> Option<&HeaderValue> {
        self.headers.get(CONTENT_ID_HEADER)
    }

    /// The request that gives 304 if the object is still this one; `None` without a content ID,
    /// or if the request's own one is signed.
    pub(crate) fn conditional(&self, request: &ForwardedRequest) -> Option<ForwardedRequest> {
        let id = self.content_id().filter(|_| !request.signs(CONTENT_ID_HEADER))?.clone();
        let mut request = request.clone();
        request.headers.insert(CONTENT_ID_HEADER, id);
        Some(request)
    }

    /// The head and the range of the response that a 304 with these headers stands for. `None` if
    /// the 304 does not name this content.
    pub(crate) fn confirm(
        &self,
        get: &CacheableGet,
        fresh: &HeaderMap,
    ) -> Option<(Response<()>, Range<u64>)> {
        if fresh.get(CONTENT_ID_HEADER)? != self.content_id()? {
            return None;
        }
        let mut head = Response::new(());
        let mut range = 0..self.content.size;
        // The hub ignores some ranges.
        if fresh.contains_key(header::CONTENT_RANGE) {
            (range, _) = content_range(fresh).filter(|(_, size)| *size == self.content.size)?;
            *head.status_mut() = StatusCode::PARTIAL_CONTENT;
        } else if get.part_number().is_some() {
            return None;
        }
        let headers = head.headers_mut();
        headers.clone_from(&self.headers);
        headers.extend(fresh.clone());
        headers.insert(header::CONTENT_LENGTH, (range.end - range.start).into());
        Some((head, range))
    }
}
