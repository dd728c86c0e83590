//! The keys in a tier's bucket. All of them begin with the tier's *root*, which contains its ID, so
//! two tiers never share an object. `BUCKET` is an ID too, because a bucket can lose its name.
//!
//! ```text
//! PREFIX/holdfast-TIER/data/BUCKET/ID.data          a remote object
//! PREFIX/holdfast-TIER/data/BUCKET/ID.unused-TIME   its mark: since when no version uses it
//! PREFIX/holdfast-TIER/claims/NONCE                 a claim
//! ```

use holdfast_engine_api::remote_body::RemoteBody;
use holdfast_types::BucketId;

use crate::format::RemoteId;

const OBJECT: &str = "data";
const MARK: &str = "unused-";

/// The key of a version's remote object. `prefix` is that of the tier's settings.
#[must_use]
pub fn remote_key(prefix: &str, remote: &RemoteBody) -> String {
    TierRoot::new(prefix, remote.tier_id).object_of(remote)
}

/// The bucket in whose directory a version's remote object is.
pub(crate) fn bucket_of(remote: &RemoteBody) -> BucketId {
    remote.bucket_id[..].try_into().map_or(BucketId::NIL, BucketId::from_bytes)
}

#[derive(Clone)]
pub(crate) struct TierRoot(pub(crate) String);

/// A key in the directory of a bucket, after the ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RemoteKind {
    Object,
    /// With its time, in microseconds since the Unix epoch.
    Mark(u64),
}

impl TierRoot {
    pub(crate) fn new(prefix: &str, tier_id: u64) -> Self {
        Self(format!("{prefix}holdfast-{tier_id:016x}/"))
    }

    pub(crate) fn data(&self) -> String {
        format!("{}data/", self.0)
    }

    pub(crate) fn directory(&self, bucket: BucketId) -> String {
        format!("{}{bucket}/", self.data())
    }

    pub(crate) fn object(&self, bucket: BucketId, id: RemoteId) -> String {
        format!("{}{id}.{OBJECT}", self.directory(bucket))
    }

    pub(crate) fn object_of(&self, remote: &RemoteBody) -> String {
        self.object(bucket_of(remote), RemoteId::of(remote))
    }

    pub(crate) fn mark(&self, bucket: BucketId, id: RemoteId, micros: u64) -> String {
        format!("{}{id}.{MARK}{micros:016x}", self.directory(bucket))
    }

    pub(crate) fn claims(&self) -> String {
        format!("{}claims/", self.0)
    }
}

/// What the last component of a key names; `None` if no tier has written it.
pub(crate) fn parse_key(key: &str) -> Option<(RemoteId, RemoteKind)> {
    let (id, kind) = key.rsplit('/').next()?.split_once('.')?;
    let kind = match kind {
        OBJECT => RemoteKind::Object,
        _ => RemoteKind::Mark(u64::from_str_radix(kind.strip_prefix(MARK)?, 16).ok()?),
    };
    Some((RemoteId::parse(id)?, kind))
}
