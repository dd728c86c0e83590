//! Tickets, with which a cache proves that a GET of an object was allowed a moment ago
//! (docs/internals/peer-caches.md).
//!
//! A ticket is encrypted, because the key of the stored object may be hidden behind a view.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use holdfast_crypt::{Key, stream};
use holdfast_engine_api::api::ObjectInfo;
use holdfast_types::seam::Clock;
use http::HeaderValue;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// Seals and opens the tickets of one cluster.
pub struct TicketSeal {
    key: Key,
    clock: Arc<dyn Clock>,
    lifetime_seconds: u64,
}

/// What a ticket says.
#[derive(Clone, Serialize, Deserialize)]
pub struct ObjectTicket {
    /// The bucket.
    pub bucket: String,
    /// The key of the stored object.
    pub key: String,
    /// The number of its version.
    pub version: u128,
    /// Its `x-holdfast-content-id`.
    pub content_id: String,
    /// Its size in bytes.
    pub size: u64,
    /// When the ticket expires, in seconds since 1970.
    pub expires_at: u64,
}

/// Why a ticket is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum TicketError {
    /// It was changed, or sealed by another cluster.
    #[error("the ticket is not one of this cluster; get one with a GET of the object")]
    Invalid,
    /// Its time is over.
    #[error("the ticket has expired; get a new one with a GET of the object")]
    Expired,
}

impl TicketSeal {
    /// The ID of the cluster keeps two sites apart that have the same secret.
    #[must_use]
    pub fn new(secret: &[u8], cluster: &str, clock: Arc<dyn Clock>, lifetime_seconds: u64) -> Self {
        let key = Key::derive(secret, &format!("holdfast cache tickets 1 {cluster}"));
        Self { key, clock, lifetime_seconds }
    }

    /// The ticket for an object that the caller may read; `None` if the object is not shared.
    pub(crate) fn issue(
        &self,
        bucket: &str,
        key: &[u8],
        object: &ObjectInfo,
    ) -> Option<HeaderValue> {
        if object.meta.encryption.is_some() {
            return None;
        }
        let ticket = ObjectTicket {
            bucket: bucket.to_owned(),
            key: str::from_utf8(key).ok()?.to_owned(),
            version: object.version.0,
            content_id: content_id(bucket, key, object),
            size: object.meta.size,
            expires_at: self.now_seconds() + self.lifetime_seconds,
        };
        let json = serde_json::to_vec(&ticket).expect("the ticket serializes to JSON");
        URL_SAFE_NO_PAD.encode(stream::encrypt(&self.key, &[], &json)).try_into().ok()
    }

    /// Reads a ticket.
    ///
    /// # Errors
    /// If this cluster has not issued it, or it has expired.
    pub fn open(&self, text: &str) -> Result<ObjectTicket, TicketError> {
        let sealed = URL_SAFE_NO_PAD.decode(text).map_err(|_| TicketError::Invalid)?;
        let json = stream::decrypt(&self.key, &[], &sealed).map_err(|_| TicketError::Invalid)?;
        let ticket: ObjectTicket =
            serde_json::from_slice(&json).map_err(|_| TicketError::Invalid)?;
        if self.now_seconds() < ticket.expires_at { Ok(ticket) } else { Err(TicketError::Expired) }
    }

    fn now_seconds(&self) -> u64 {
        self.clock.wall_micros() / 1_000_000
    }
}

impl ObjectTicket {
    /// Whether `object`, which was read from the ticket's bucket and key, has the ticket's bytes.
    #[must_use]
    pub fn is_for(&self, object: &ObjectInfo) -> bool {
        object.meta.encryption.is_none()
            && content_id(&self.bucket, self.key.as_bytes(), object) == self.content_id
    }
}

/// An ID that changes with the object's bytes, and with its type, which a 304 does not repeat.
pub(crate) fn content_id(bucket: &str, key: &[u8], object: &ObjectInfo) -> String {
    let ObjectInfo { version, meta } = object;
    let fields = format!("{version} {} {} {}", meta.modified_micros, meta.size, meta.etag);
    let name = Sha256::digest([bucket.as_bytes(), b"/", key].concat());
    hex::encode(Sha256::new_with_prefix(name).chain_update(fields).finalize())
}

#[cfg(test)]
mod tests {
    use holdfast_engine_api::meta::ObjectMeta;
    use holdfast_types::{VersionId, seam::ManualClock};

    use super::*;

    #[test]
    fn a_ticket_opens_only_in_its_cluster_and_its_time() {
        let clock = Arc::new(ManualClock::at(0));
        let seal = |secret: &[u8], cluster| TicketSeal::new(secret, cluster, clock.clone(), 180);
        let object = ObjectInfo { version: VersionId::LAST, meta: ObjectMeta::default() };
        let ticket = seal(b"secret", "a").issue("models", b"key", &object).unwrap();
        let open = |secret, cluster| {
            seal(secret, cluster).open(ticket.to_str().unwrap()).map(|it| it.is_for(&object))
        };
        assert_eq!(open(b"other!", "a"), Err(TicketError::Invalid));
        assert_eq!(open(b"secret", "b"), Err(TicketError::Invalid));
        clock.advance_micros(179_000_000);
        assert_eq!(open(b"secret", "a"), Ok(true));
        clock.advance_micros(1_000_000);
        assert_eq!(open(b"secret", "a"), Err(TicketError::Expired));
    }
}
