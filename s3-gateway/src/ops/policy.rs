//! Policies of buckets, and whether a bucket is public.

use holdfast_engine::StoreError;
use holdfast_iam::{Dialect, Policy, PolicyKind};
use http::{HeaderMap, HeaderValue, header};
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::invalid,
    identity::rules::{BucketRules, names},
    ops::Gateway,
};

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutBucketPolicyInput>,
) -> S3Result<S3Response<PutBucketPolicyOutput>> {
    // Only the import of an archive sets a dialect.
    let dialect = request.extensions.get::<Dialect>().copied().unwrap_or_default();
    let input = request.input;
    let policy = Policy::parse_as(dialect, &input.policy, PolicyKind::Bucket(&input.bucket));
    let policy = policy.map_err(|error| invalid("MalformedPolicy", error.to_string()))?;
    let is_public = policy.is_public();
    let check = |rules: &BucketRules| match is_public && gateway.authority.block(rules).block_policy
    {
        true => Err(StoreError::AccessDenied {
            message: "the policy is public, and public policies are blocked".to_owned(),
        }),
        false => Ok(()),
    };
    gateway.set(&input.bucket, names::POLICY, Some(policy.to_stored()), &check).await?;
    Ok(S3Response::new(PutBucketPolicyOutput {}))
}

/// The policy as it was written.
pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetBucketPolicyInput>,
) -> S3Result<S3Response<GetBucketPolicyOutput>> {
    let bucket = &request.input.bucket;
    let stored = gateway.setting(bucket, names::POLICY, "NoSuchBucketPolicy").await?;
    let policy = Policy::stored(&stored).map_or(stored, |policy| policy.text().to_owned());
    let json = HeaderValue::from_static("application/json");
    let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, json)]);
    Ok(S3Response::with_headers(GetBucketPolicyOutput { policy: Some(policy) }, headers))
}

/// By the policy or by the access control list, when that counts. A bucket without either is not public, and no error as at AWS:
/// ceph/s3-tests (`test_get_bucket_policy_status`).
pub(crate) async fn status(
    gateway: &Gateway,
    request: S3Request<GetBucketPolicyStatusInput>,
) -> S3Result<S3Response<GetBucketPolicyStatusOutput>> {
    let rules = gateway.rules(&request.input.bucket).await?;
    let lists_count = !rules.is_owner_enforced && !gateway.authority.block(&rules).ignore_acls;
    let is_public = rules.is_policy_public || (lists_count && rules.acl.is_public());
    let policy_status = Some(PolicyStatus { is_public: Some(is_public) });
    Ok(S3Response::new(GetBucketPolicyStatusOutput { policy_status }))
}
