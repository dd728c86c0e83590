//! The interface between the gateway and the admin APIs. The gateway authenticates and admits
//! requests below `/_admin/`, `/minio/admin/` and `/minio/kms/`, and passes them to an
//! [`Administration`].
//!
//! | module | holds |
//! |---|---|
//! | [`error`] | the errors of admin requests |
//! | `permissions` | [`Permissions`], what the sender of a request may do |
//! | `reach` | [`UserReach`], the buckets and prefixes in which the sender can work |
//! | [`bucket_documents`] | bucket settings as the documents of their S3 operations |
//! | [`settings_editor`] | validating such documents without storing them |

pub mod bucket_documents;
pub mod error;
mod permissions;
mod reach;
pub mod settings_editor;

use std::{borrow::Cow, sync::atomic::AtomicBool};

use bytes::Bytes;
use futures::{StreamExt as _, stream::BoxStream};
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use http::{HeaderMap, Method, Response};
use http_body::Frame;
use http_body_util::StreamBody;

pub use self::permissions::{AdminDecision, Permissions};
pub use self::reach::UserReach;
use self::{bucket_documents::BucketDocuments, error::AdminResult};
use crate::{
    body::{memory_budget::HeldBytes, request_body::RequestBody},
    ops::Operations,
    query,
};

/// Serves the admin APIs.
#[dyn_async]
pub trait Administration: Send + Sync + 'static {
    /// Authorizes a request and carries it out.
    async fn handle(
        &self,
        request: &AdminRequest<'_>,
        body: AdminRequestBody,
    ) -> AdminResult<Response<AdminBody>>;

    /// Merges the streams of [`holdfast_services::events::Notifier::listen`] from all nodes; `None`
    /// if there is no way to reach other nodes.
    async fn events_of_all_nodes(&self, bucket: &str) -> Option<BoxStream<'static, Bytes>>;
}

/// An admin request whose signature was verified. It has not been authorized yet.
pub struct AdminRequest<'r> {
    /// The method.
    pub method: &'r Method,
    /// The whole path, decoded.
    pub path: &'r str,
    /// The decoded names and values of the query.
    pub query: &'r [(Cow<'r, str>, Cow<'r, str>)],
    /// The headers.
    pub headers: &'r HeaderMap,
    /// The host and port as the client named them.
    pub host: &'r str,
    /// The access key that signed the request.
    pub signer: &'r str,
    /// The signature, in a form that is the same for every replay of the request.
    pub signature: &'r str,
    /// Whether the request comes from this process. It then has no signature and no host.
    pub is_local: bool,
    /// Whether the request has passed the check that it is not a replay.
    pub is_replay_checked: AtomicBool,
    /// What the sender may do.
    pub permissions: Permissions,
    pub(crate) operations: &'r Operations,
}

impl AdminRequest<'_> {
    /// A query parameter.
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<&str> {
        query::value(self.query, name)
    }

    /// A query parameter; empty if it is missing.
    #[must_use]
    pub fn value(&self, name: &str) -> &str {
        self.parameter(name).unwrap_or_default()
    }

    /// A query parameter that must be present.
    ///
    /// # Errors
    /// When it is missing.
    pub fn required(&self, name: &str) -> AdminResult<&str> {
        self.parameter(name).ok_or_else(|| {
            error::invalid("InvalidArgument", format!("query parameter {name} is missing"))
        })
    }

    /// Whether a query parameter is `true`.
    #[must_use]
    pub fn is_true(&self, name: &str) -> bool {
        self.value(name) == "true"
    }

    /// The bucket and the name of the call, if this is one of MinIO's `/BUCKET?replication-...`.
    #[must_use]
    pub fn bucket_call(&self) -> Option<(&str, &'static str)> {
        let bucket = self.path.strip_prefix('/').filter(|rest| !rest.contains('/'))?;
        Some((bucket, replication_call(self.query)?))
    }

    /// The settings of buckets, read and written with the sender's S3 permissions.
    #[must_use]
    pub fn bucket_documents(&self) -> BucketDocuments<'_> {
        BucketDocuments { operations: self.operations, permissions: &self.permissions }
    }
}

/// Returns the name of the `mc replicate` call, if the query of a bucket request has one. The
/// [`Administration`] serves these calls although their path is a bucket's.
pub(crate) fn replication_call(query: &[query::Pair<'_>]) -> Option<&'static str> {
    let calls = ["replication-metrics", "replication-reset", "replication-reset-status"];
    calls.into_iter().find(|call| query::value(query, call).is_some())
}

/// The unread body of an admin request, and the memory that the request holds until it is dropped.
pub struct AdminRequestBody {
    pub(crate) incoming: RequestBody,
    pub(crate) held: HeldBytes,
}

impl AdminRequestBody {
    /// Reads and verifies the body, and reserves `copies` times its length in memory. Returns
    /// `None` if it is longer than `bytes_max`.
    ///
    /// # Errors
    /// When the body cannot be received, fails verification, or does not fit the memory budget.
    pub async fn collect(
        &mut self,
        bytes_max: usize,
        copies: usize,
    ) -> Result<Option<Bytes>, StoreError> {
        self.held.collect(&mut self.incoming, bytes_max, copies).await
    }

    /// Reserves memory for the unpacked content of the body.
    ///
    /// # Errors
    /// When the node has no memory for it.
    pub fn hold_unpacked(&mut self, bytes: usize) -> Result<(), StoreError> {
        self.held.grow_capped(bytes)
    }
}

/// The body of an admin response.
pub struct AdminBody(pub(crate) s3s::Body);

impl AdminBody {
    /// No body.
    #[must_use]
    pub fn empty() -> Self {
        Self(s3s::Body::empty())
    }

    /// A body that is complete.
    #[must_use]
    pub fn whole(bytes: impl Into<Bytes>) -> Self {
        Self(bytes.into().into())
    }

    /// A body whose pieces are sent as they arrive.
    #[must_use]
    pub fn streamed(pieces: BoxStream<'static, Bytes>) -> Self {
        let frames = pieces.map(|piece| Ok::<_, s3s::StdError>(Frame::data(piece)));
        Self(s3s::Body::http_body_unsync(StreamBody::new(frames)))
    }
}
