//! The user metadata by which a mirror's object names its original.
//!
//! The value is the original's order in 16 hex digits, a dash, and a digest of its size, ETag,
//! headers and user metadata. Tags are left out, because they change without a new copy.
//! These fields follow, each after a dash, unless a release before 0.3 wrote the copy:
//!
//! | index | holds |
//! |---|---|
//! | 2 | a hash of the source: its cluster and the name of its bucket |
//! | 3, 4 | a hash of the key, and one of the size |
//! | 5 | a hash of the body's MD5, if that is known |
//! | 6 | `s` for SSE-S3, `k` for SSE-KMS, or `p` for plain |

use std::collections::BTreeMap;

use holdfast_engine_api::{
    api::Sse,
    attributes::ObjectAttributes,
    meta::Mode,
    replication::{LocalVersion, VersionChange},
    settings::BucketSettings,
};
use holdfast_services::destinations::RemoteDestination;
use holdfast_sigv4::sign::sha256_hex;
use holdfast_types::{HybridTime, limits::CLOCK_SKEW_MICROS_MAX};
use http::{HeaderMap, header::CONTENT_LENGTH};

pub(crate) const SOURCE_HEADER: &str = "x-amz-meta-holdfast-source";

/// The bucket setting with the ID of the cluster that first mirrored the bucket. A standby gets it
/// too, and so can continue the mirror.
pub(crate) const MIRROR_CLUSTER: &str = "mirror-cluster";

/// The length of the digest. It is short, because [`SOURCE_HEADER`] counts against the mirror's
/// limit for user metadata.
const DIGEST_DIGITS: usize = 24;
const HASH_DIGITS: usize = 8;

/// Where an object at a mirror came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CopyOrigin {
    /// A copy of the source's object with this order and the same key.
    Own(HybridTime),
    /// A copy of an object with this order. A release before 0.3 wrote it, so it names no source
    /// or key.
    Unnamed(HybridTime),
    /// Another bucket or cluster.
    OtherSource,
    /// A client of the mirror wrote it, or copied it from another key.
    Client,
}

impl CopyOrigin {
    /// The original's order; `None` if the object is known not to be a copy of this key and bucket.
    pub(crate) const fn order(self) -> Option<HybridTime> {
        match self {
            Self::Own(order) | Self::Unnamed(order) => Some(order),
            Self::OtherSource | Self::Client => None,
        }
    }

    /// As [`Self::order`], but `None` for an order in the future. Such an order comes from a wrong
    /// clock, and must not keep later changes out.
    pub(crate) fn plausible_order(self, now_micros: u64) -> Option<HybridTime> {
        self.order().filter(|order| order.micros() <= now_micros + CLOCK_SKEW_MICROS_MAX)
    }
}

/// Whether a copy with this order is later than `change`, which must then leave it alone.
pub(crate) fn is_later_copy(order: HybridTime, change: &VersionChange) -> bool {
    order > change.expired_order.unwrap_or(change.order)
}

/// The identity of a source bucket, as it is recorded in the metadata of its mirror's objects.
pub(crate) struct MirrorSource {
    hash: String,
    taken_over_micros: u64,
}

impl MirrorSource {
    /// `settings` is `None` if the bucket was deleted.
    pub(crate) fn new(
        own_cluster: &str,
        destination: &RemoteDestination,
        settings: Option<&BucketSettings>,
    ) -> Self {
        let cluster = settings.and_then(|it| it.get(MIRROR_CLUSTER)).unwrap_or(own_cluster);
        Self {
            hash: short_hash(format!("{cluster}/{}", destination.bucket)),
            taken_over_micros: destination.taken_over_micros,
        }
    }

    /// The fields that follow [`source_value`].
    pub(crate) fn suffix(&self, key: &[u8], state: &LocalVersion, md5: Option<String>) -> String {
        let size = short_hash(state.meta.size.to_string());
        let md5 = md5.map(short_hash).unwrap_or_default();
        let mode = match state.meta.envelope() {
            Some(envelope) if envelope.mode() == Mode::Kms => 'k',
            Some(_) => 's',
            None => 'p',
        };
        format!("-{}-{}-{size}-{md5}-{mode}", self.hash, short_hash(key))
    }

    /// Reads the response to a HEAD of the copy of `key`.
    pub(crate) fn origin(&self, headers: &HeaderMap, key: &[u8]) -> CopyOrigin {
        let Some(order) = recorded_order(headers) else { return CopyOrigin::Client };
        let Some(source) = field(headers, 2) else { return CopyOrigin::Unnamed(order) };
        if source != self.hash && order.micros() >= self.taken_over_micros {
            CopyOrigin::OtherSource
        } else if field(headers, 3).is_some_and(|found| found == short_hash(key)) {
            CopyOrigin::Own(order)
        } else {
            CopyOrigin::Client
        }
    }
}

pub(crate) fn source_value(state: &LocalVersion, attributes: &ObjectAttributes) -> String {
    format!("{:016x}-{}", state.order.0, digest(state.meta.size, &state.meta.etag, attributes))
}

/// Whether the size or MD5 that a mirror reports is not the one that was sent.
pub(crate) fn is_altered(headers: &HeaderMap, size: Option<u64>, md5: Option<&str>) -> bool {
    let differs = |index: usize, found: &str| {
        field(headers, index).is_some_and(|sent| !sent.is_empty() && sent != short_hash(found))
    };
    size.is_some_and(|size| differs(4, &size.to_string()))
        || md5.is_some_and(|md5| differs(5, &md5.to_ascii_lowercase()))
}

/// Whether [`is_altered`] can check an MD5.
pub(crate) fn records_md5(headers: &HeaderMap) -> bool {
    field(headers, 5).is_some_and(|hash| !hash.is_empty())
}

/// The original's encryption mode, with the default key.
pub(crate) fn recorded_encryption(headers: &HeaderMap) -> Option<Sse> {
    match field(headers, 6)? {
        "s" => Some(Sse::S3),
        "k" => Some(Sse::Kms { key_id: None, context: String::new() }),
        _ => None,
    }
}

/// The original's order, from the response to a HEAD.
pub(crate) fn recorded_order(headers: &HeaderMap) -> Option<HybridTime> {
    u64::from_str_radix(field(headers, 0)?, 16).ok().map(HybridTime)
}

/// Whether the response to a HEAD shows a copy of this object.
pub(crate) fn is_copy_of(
    headers: &HeaderMap,
    size: u64,
    etag: &str,
    attributes: &ObjectAttributes,
) -> bool {
    headers.get(CONTENT_LENGTH).is_none_or(|length| *length == size.to_string())
        && field(headers, 1).is_some_and(|found| found == digest(size, etag, attributes))
}

/// Whether the response to a HEAD shows a directory marker on a server that keeps neither metadata
/// nor tags for those, as SeaweedFS does.
pub(crate) fn is_bare_directory(headers: &HeaderMap, key: &[u8], size: u64) -> bool {
    key.ends_with(b"/") && size == 0 && field(headers, 1).is_none()
}

fn field(headers: &HeaderMap, index: usize) -> Option<&str> {
    headers.get(SOURCE_HEADER)?.to_str().ok()?.split('-').nth(index)
}

fn short_hash(value: impl AsRef<[u8]>) -> String {
    sha256_hex(value.as_ref())[..HASH_DIGITS].to_owned()
}

fn digest(size: u64, etag: &str, attributes: &ObjectAttributes) -> String {
    let sorted = [&attributes.headers, &attributes.user].map(BTreeMap::from_iter);
    let text = serde_json::json!([size, etag, sorted]).to_string();
    sha256_hex(text.as_bytes())[..DIGEST_DIGITS].to_owned()
}
