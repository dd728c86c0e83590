//! A bucket's versioning state, and the version IDs in responses.

use holdfast_engine_api::settings::{VERSIONING, Versioning};
use holdfast_types::VersionId;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::{invalid, not_implemented, s3_error},
    ops::Gateway,
};

pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetBucketVersioningInput>,
) -> S3Result<S3Response<GetBucketVersioningOutput>> {
    let settings = gateway.store.settings(&request.input.bucket).await.map_err(s3_error)?;
    let status = settings.versioning().status().map(BucketVersioningStatus::from_static);
    Ok(S3Response::new(GetBucketVersioningOutput { status, mfa_delete: None }))
}

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutBucketVersioningInput>,
) -> S3Result<S3Response<PutBucketVersioningOutput>> {
    let input = request.input;
    let VersioningConfiguration { mfa_delete, status } = input.versioning_configuration;
    match mfa_delete.as_ref().map(MFADelete::as_str) {
        None | Some(MFADelete::DISABLED) => {}
        Some(MFADelete::ENABLED) => return Err(not_implemented("MFA delete")),
        Some(_) => return Err(invalid("MalformedXML", "MfaDelete must be Enabled or Disabled")),
    }
    let Some(status) = status else {
        let message = "The Versioning element must be specified";
        return Err(invalid("IllegalVersioningConfigurationException", message));
    };
    let status = status.as_str();
    if ![BucketVersioningStatus::ENABLED, BucketVersioningStatus::SUSPENDED].contains(&status) {
        return Err(invalid("MalformedXML", "Status must be Enabled or Suspended"));
    }
    gateway.set(&input.bucket, VERSIONING, Some(status.to_owned()), &|_| Ok(())).await?;
    Ok(S3Response::new(PutBucketVersioningOutput::default()))
}

impl Gateway {
    /// Whether the bucket's newest settings have versioning enabled or suspended.
    pub(crate) async fn has_versions(&self, bucket: &str) -> S3Result<bool> {
        let settings = self.store.newest_settings(bucket).await.map_err(s3_error)?;
        Ok(settings.versioning() != Versioning::Unversioned)
    }

    /// The version ID for a response header; `None` for the `null` version in an unversioned
    /// bucket. The store has just handled the request, so this node's copy of the settings is up to
    /// date.
    pub(crate) async fn shown_version(&self, bucket: &str, version: VersionId) -> Option<String> {
        if version == VersionId::NULL {
            self.store.known_settings(bucket).await.ok()?.versioning().status()?;
        }
        Some(version.to_string())
    }

    /// Like [`Self::shown_version`], for the request's own object. The ID is always shown if the
    /// request named a version.
    pub(crate) async fn read_version(&self, version: VersionId) -> Option<String> {
        let asked = self.authority.asked.first()?;
        match asked.version {
            Some(_) => Some(version.to_string()),
            None => self.shown_version(&asked.bucket, version).await,
        }
    }
}
