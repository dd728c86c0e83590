//! The GET of `holdfastd cache`, which names the bytes that it has.
//!
//! If they are the object's current bytes, the response is a 304 with all the headers of the GET.
//! `If-None-Match` is not enough for that: its 304 has only the ETag and the date, two objects can
//! be made to have the same MD5, and some stores send it before they check permissions.

use holdfast_engine_api::api::{GetObject, ObjectInfo};
use http::{HeaderMap, HeaderValue};
use sha2::{Digest as _, Sha256};

/// In a request, the ID of the cached bytes or `none`. In the response, that of the object.
pub const CONTENT_ID_HEADER: &str = "x-holdfast-content-id";

/// A cache's request for one object.
pub(crate) struct CachedCopy {
    id: HeaderValue,
    /// The hash of the bucket and the key.
    name: Sha256,
}

impl CachedCopy {
    /// `None` unless a cache has sent the request.
    pub(crate) fn of(headers: &HeaderMap, get: &GetObject) -> Option<Self> {
        let id = headers.get(CONTENT_ID_HEADER)?.clone();
        let name = Sha256::digest([get.bucket.as_bytes(), b"/", &get.key].concat());
        Some(Self { id, name: Sha256::new_with_prefix(name) })
    }

    /// Whether the cache has any bytes for this request.
    pub(crate) fn exists(&self) -> bool {
        self.id != "none"
    }

    pub(crate) fn is_current(&self, object: &ObjectInfo) -> bool {
        self.id == self.id_of(object)
    }

    /// An ID that changes whenever the object is written.
    pub(crate) fn id_of(&self, object: &ObjectInfo) -> HeaderValue {
        let ObjectInfo { version, meta } = object;
        let fields = format!("{version} {} {} {}", meta.modified_micros, meta.size, meta.etag);
        let hash = self.name.clone().chain_update(fields).finalize();
        hex::encode(hash).try_into().expect("hex digits are a valid value")
    }
}
