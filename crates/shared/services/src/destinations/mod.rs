//! The destinations of replication (`docs/replication.md`). Only operators add them, and a bucket's
//! rules name them by ARN.

pub(crate) mod registry;

use std::collections::BTreeMap;

use holdfast_engine_api::replication::{SendObstacle, VersionChange};
use serde::{Deserialize, Serialize};

pub use self::registry::DestinationRegistry;

/// The kind of server at a destination, which determines the protocol.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DestinationKind {
    /// A versioned bucket of a Holdfast cluster.
    #[default]
    Holdfast,
    /// A versioned bucket of MinIO.
    Minio,
    /// A bucket of any S3 server, which gets the current state of each key.
    Mirror,
    /// A standby cluster, which gets all buckets.
    Site,
}

impl DestinationKind {
    /// The name in JSON and in tables.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Holdfast => "holdfast",
            Self::Minio => "minio",
            Self::Mirror => "mirror",
            Self::Site => "site",
        }
    }
}

/// A bucket or cluster that changes are sent to.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[allow(clippy::struct_excessive_bools, reason = "the options are independent of each other")]
pub struct RemoteDestination {
    /// Identifies the destination, and is never reused.
    pub id: String,
    /// The protocol.
    pub kind: DestinationKind,
    /// The source bucket; empty for a site.
    pub bucket: String,
    /// The ID of the source bucket, whose name may be reused; empty for a site.
    pub bucket_id: String,
    /// At least one URL of the form `http(s)://HOST[:PORT]`.
    pub endpoints: Vec<String>,
    /// The bucket that is written; empty for a site.
    pub remote_bucket: String,
    /// The prefix that a mirror adds to each key: empty, or a path that ends with a slash.
    pub remote_prefix: String,
    /// The access key at the destination.
    pub access_key: String,
    /// Its secret key; empty if that cannot be decrypted.
    pub secret_key: String,
    /// The region that requests are signed for.
    pub region: String,
    /// Whether the bucket is named in the host instead of the path.
    pub is_virtual_hosted: bool,
    /// The limit for the whole cluster, in bytes per second; 0 for none.
    pub bandwidth: u64,
    /// Whether a mirror deletes objects.
    pub deletes: bool,
    /// Whether the source accepts SSE-C writes without replicating them, instead of refusing them.
    pub excludes_sse_c: bool,
    /// Whether a mirror may store the copies of encrypted objects unencrypted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allows_unencrypted: bool,
    /// The ID of the remote cluster, if the destination is a Holdfast cluster.
    pub remote_cluster: String,
    /// The ID of the remote bucket, if the destination is a Holdfast cluster.
    pub remote_bucket_id: String,
    /// When it was added, in microseconds since the Unix epoch.
    pub created_micros: u64,
    /// When an operator took the mirror over, or 0. Copies that another source wrote there count as
    /// this source's own if their originals are older than this time.
    pub taken_over_micros: u64,
    /// The paths (`BUCKET/PREFIX`) that an operator has unblocked, each with the time of the
    /// command. If a write under such a path is older than the command and fails, deletes do not
    /// wait for it (INV-FEED-5).
    pub unblocked: BTreeMap<String, u64>,
    /// The paths that were unblocked since release 0.4. The recovery point may pass the writes
    /// under them. See [`Self::is_left_out`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub waived: BTreeMap<String, u64>,
    /// The paths under which lifecycle rules may delete older versions that are unsent
    /// (INV-FEED-6). The map has the same form as [`Self::unblocked`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub released: BTreeMap<String, u64>,
}

impl RemoteDestination {
    /// The ARN by which rules name it, in the form that `mc` expects.
    #[must_use]
    pub fn arn(&self) -> String {
        format!("arn:minio:replication::{}:{}", self.id, self.remote_bucket)
    }

    /// The name of a source's key or prefix at the destination.
    #[must_use]
    pub fn remote_key(&self, key: &str) -> String {
        [self.remote_prefix.as_str(), key].concat()
    }

    /// Whether `adminctl replicate unblock` covers this write.
    #[must_use]
    pub fn is_unblocked(&self, change: &VersionChange) -> bool {
        let path = format!("{}/{}", change.bucket, String::from_utf8_lossy(&change.key));
        let mut unblocked = self.unblocked.iter();
        !change.is_delete()
            && unblocked
                .any(|(start, micros)| path.starts_with(start) && change.order.micros() < *micros)
    }

    /// Whether the recovery point may advance past this write, because the write cannot be sent and
    /// an operator has accepted that.
    ///
    /// A prefix in [`Self::waived`] covers only the writes that were waiting when the operator
    /// unblocked it. A whole key covers all versions written before that command, even if a repair
    /// of the destination queues them again.
    #[must_use]
    pub fn is_left_out(&self, change: &VersionChange) -> bool {
        let path = format!("{}/{}", change.bucket, String::from_utf8_lossy(&change.key));
        let covers = |(start, micros): (&String, &u64)| {
            let since = if path == *start { change.order.micros() } else { change.time_micros };
            path.starts_with(start) && since < *micros
        };
        change.obstacle == SendObstacle::Unsendable
            && !change.is_delete()
            && self.waived.iter().any(covers)
    }

    /// Whether both are known to lead from the same bucket to the same remote bucket and prefix.
    #[must_use]
    pub fn has_same_buckets(&self, other: &Self) -> bool {
        self.bucket_id == other.bucket_id
            && self.remote_prefix == other.remote_prefix
            && self.has_same_remote_bucket(other)
    }

    /// Whether both are known to lead to the same remote bucket.
    #[must_use]
    pub fn has_same_remote_bucket(&self, other: &Self) -> bool {
        let id = &self.remote_bucket_id;
        let has_same_id = !id.is_empty() && *id == other.remote_bucket_id;
        self.kind != DestinationKind::Site
            && self.remote_bucket == other.remote_bucket
            && (has_same_id || self.endpoints.iter().any(|url| other.endpoints.contains(url)))
    }

    /// The first endpoint with the remote bucket and prefix, for messages.
    #[must_use]
    pub fn url(&self) -> String {
        let endpoint = self.endpoints.first().map_or("", String::as_str);
        let url = format!("{endpoint}/{}/{}", self.remote_bucket, self.remote_prefix);
        url.trim_end_matches('/').to_owned()
    }
}
