//! The bodies that are in tiers. The caller reads them, because this crate has no network.

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta,
    remote_body::{RemoteBody, VersionName},
};
use holdfast_types::{BucketId, RegisterKey};

use crate::{
    buckets::BucketCatalog,
    drives::SourceDrives,
    error::{ExtractError, PieceSink},
    merge::PrefixRange,
    versions::SalvageVersions,
};

/// The consecutive pieces of a stored body, each verified, up to the first error.
pub type RemotePieces<'a> = Box<dyn Iterator<Item = Result<Bytes, String>> + 'a>;

/// Returns the readable copies of the cluster document with a name, the newest first.
pub type DocumentCopies<'a> = &'a dyn Fn(&str) -> Vec<Vec<u8>>;

/// The tiers, or copies of them. Errors say what failed, and what the operator can do.
pub trait SalvageTiers {
    /// Lets it read the tiers' settings from the drives, before any other call.
    fn prepare(&self, read_document: DocumentCopies<'_>);

    /// Opens a body.
    ///
    /// # Errors
    /// When its remote object cannot be found or reached.
    fn open(&self, remote: &RemoteBody) -> Result<RemotePieces<'_>, String>;

    /// The remote objects in the copies, whether or not the drives refer to them.
    fn files(&self) -> Box<dyn Iterator<Item = Result<TierFile, String>> + '_>;
}

/// What a remote object says about its version.
pub struct TierFile {
    /// The version's name.
    pub name: VersionName,
    /// The ID of its bucket.
    pub bucket_id: BucketId,
    /// Its record at the time of the transition.
    pub meta: ObjectMeta,
    /// The remote object itself.
    pub remote: RemoteBody,
}

impl TierFile {
    pub(crate) fn register(&self) -> RegisterKey {
        RegisterKey::object(self.bucket_id, self.name.key.clone())
    }

    /// Whether the drives have a version with this content, wherever its body is now.
    pub(crate) fn is_known(&self, drives: &SourceDrives, buckets: &BucketCatalog<'_>) -> bool {
        let range = PrefixRange::new(self.register().encode());
        SalvageVersions::new(drives, buckets, &range).any(|version| {
            ObjectMeta::from_bytes(&version.value.entry.metadata).is_ok_and(|meta| {
                meta.modified_micros == self.meta.modified_micros && meta.etag == self.meta.etag
            }) && version.is_object()
        })
    }
}

/// Passes the stored bytes of a body in a tier to `sink`.
pub(crate) fn read_remote(
    tiers: Option<&dyn SalvageTiers>,
    remote: &RemoteBody,
    sink: PieceSink<'_>,
) -> Result<(), ExtractError> {
    let failed = |why: String| ExtractError::InTier(format!("its body is in a tier: {why}"));
    let tiers = tiers.ok_or_else(|| failed("pass --fetch-tiers or --tier-copy".to_owned()))?;
    tiers.open(remote).map_err(failed)?.try_for_each(|piece| sink(&piece.map_err(failed)?))
}
