//! Private repositories of the model hub.
//!
//! While a repository's *marker* exists, policies and ACLs open the repository only to callers who
//! may write it, or who have [`READ_PRIVATE`]. Both are evaluated for the marker's key. A marker
//! that cannot be read fails the request.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_engine_api::{StoreError, api::GetObject, settings::BucketSettings};
use http::HeaderValue;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::RequestAuthorizer;
use crate::{
    activity::judgement::DecisionRecorder, hub_bucket::private_marker,
    identity::asks::RequiredAction, query,
};

const READ_PRIVATE: &str = "s3:ReadPrivateModel";

/// The actions that policies alone decide. They reveal nothing, and the marker depends on some.
const UNRESTRICTED: [&str; 5] = [
    "s3:PutObject",
    "s3:ReplicateObject",
    "s3:ReplicateDelete",
    "s3:AbortMultipartUpload",
    READ_PRIVATE,
];

const LISTINGS: [&str; 3] =
    ["s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads"];

/// For each marker that a request has met, whether it shuts the caller out.
#[derive(Default)]
pub(super) struct KnownMarkers(Mutex<BTreeMap<String, Arc<OnceCell<bool>>>>);

/// One request's access to private repositories.
#[derive(Clone, Copy)]
pub(crate) struct PrivacyCheck<'a>(pub(crate) &'a RequestAuthorizer);

impl PrivacyCheck<'_> {
    /// Why a private repository refuses an action, if it does.
    pub(super) async fn refusal(
        self,
        asked: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<Option<&'static str>, StoreError> {
        if UNRESTRICTED.contains(&asked.action) || self.is_never_shut_out() {
            return Ok(None);
        }
        let marker = if LISTINGS.contains(&asked.action) {
            let query = query::pairs(self.0.facts.uri.query().unwrap_or_default());
            let prefix = asked.prefix.as_deref().or(query::value(&query, "prefix"));
            private_marker(prefix.unwrap_or_default())
        } else {
            private_marker(&asked.key)
        };
        let Some(marker) = marker else { return Ok(None) };
        if asked.key == marker && asked.changes_object() {
            let write = RequiredAction::new("s3:PutObject", &asked.bucket, &marker);
            // A refusal by `decide` waits for the newest users.
            let may_write = self.may_write(&asked.bucket, &marker, settings).await?
                || self.0.decide(&write, settings, None).await?.is_allowed()
                || self.may_write(&asked.bucket, &marker, settings).await?;
            let why = "changing whether a repository is private also needs s3:PutObject";
            return Ok((!may_write).then_some(why));
        }
        let why = "the repository is private, which needs s3:ReadPrivateModel or s3:PutObject";
        Ok(self.is_shut_out(&asked.bucket, &marker, settings).await?.then_some(why))
    }

    /// Whether the caller is root, or the other site of a primary and standby pair.
    pub(crate) fn is_never_shut_out(self) -> bool {
        self.0.caller.is_root() || self.0.caller.is_site()
    }

    /// Whether `marker` exists, and the caller lacks the permissions that it requires.
    pub(crate) async fn is_shut_out(
        self,
        bucket: &str,
        marker: &str,
        settings: &BucketSettings,
    ) -> Result<bool, StoreError> {
        let known = self.0.markers.0.lock().entry(marker.to_owned()).or_default().clone();
        let decide = || async {
            let key = marker.to_owned().into();
            let get = GetObject { bucket: bucket.to_owned(), key, ..GetObject::default() };
            match self.0.authorizer.store.head_object(get).await {
                Err(StoreError::NoSuchKey { .. } | StoreError::NoSuchBucket { .. }) => {
                    return Ok(false);
                }
                Err(error) => return Err(error),
                Ok(_) => {}
            }
            let read = RequiredAction::new(READ_PRIVATE, bucket, marker);
            // A refusal by `decide` waits for the newest users. Writers are spared that wait, and
            // the second check covers those who have just become one.
            let is_admitted = self.may_write(bucket, marker, settings).await?
                || self.0.decide(&read, settings, None).await?.is_allowed()
                || self.may_write(bucket, marker, settings).await?;
            Ok(!is_admitted)
        };
        known.get_or_try_init(decide).await.copied()
    }

    /// Whether the caller could store the marker, by the cached users. A policy may allow that only
    /// with a header that names an encryption, which a read does not have.
    async fn may_write(
        self,
        bucket: &str,
        marker: &str,
        settings: &BucketSettings,
    ) -> Result<bool, StoreError> {
        let attempts = [
            ("s3:PutObject", ""),
            ("s3:PutObject", "AES256"),
            ("s3:PutObject", "aws:kms"),
            ("s3:ReplicateObject", ""),
        ];
        for (action, encryption) in attempts {
            let mut headers = self.0.facts.headers.clone();
            if !encryption.is_empty() {
                let mode = HeaderValue::from_static(encryption);
                headers.insert("x-amz-server-side-encryption", mode);
            }
            let writer = RequestAuthorizer::new(
                self.0.authorizer.clone(),
                self.0.caller.clone(),
                Vec::new(),
                Arc::new(self.0.facts.with_headers(headers)),
                DecisionRecorder::default(),
            );
            let write = RequiredAction::new(action, bucket, marker);
            if writer.authorize_cached_with_object(&write, settings, None).await?.is_allowed() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
