//! Put/GetBucketPolicy and GetBucketPolicyStatus.

use holdfast_engine_api::StoreError;
use holdfast_iam::{Dialect, Policy, PolicyKind};
use http::{HeaderValue, header};
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::invalid,
    identity::rules::{BucketRules, names},
    ops::{Gateway, setting_version},
};

/// The header that names a policy's *dialect*, the rules by which it is evaluated. In a response,
/// its value is `aws` or `minio`. In a request, its value is `aws`, or `keep` to use the dialect of
/// the policy that is replaced.
const RULES_HEADER: &str = "x-holdfast-policy-rules";

pub(crate) async fn put(
    gateway: &Gateway,
    request: S3Request<PutBucketPolicyInput>,
) -> S3Result<S3Response<PutBucketPolicyOutput>> {
    let input = &request.input;
    let policy = parse(&request, gateway.rules(&input.bucket).await?.policy.as_ref())?;
    let is_public = policy.is_public();
    let check = |rules: &BucketRules| match is_public && gateway.authority.block(rules).block_policy
    {
        true => Err(StoreError::AccessDenied {
            message: "the policy is public, and public policies are blocked".to_owned(),
        }),
        false => Ok(()),
    };
    let stored = policy.as_stored().write(gateway.store.level());
    gateway.set(&input.bucket, names::POLICY, Some(stored), &check).await?;
    Ok(S3Response::new(PutBucketPolicyOutput {}))
}

/// Parses the policy that replaces `previous`. It keeps the dialect, unless the request names
/// another.
fn parse(request: &S3Request<PutBucketPolicyInput>, previous: Option<&Policy>) -> S3Result<Policy> {
    let text = &request.input.policy;
    let kind = PolicyKind::Bucket(&request.input.bucket);
    // The extensions have a dialect if the policy comes from an archive.
    let imported = request.extensions.get::<Dialect>();
    let rules = request.headers.get(RULES_HEADER).map(HeaderValue::as_bytes);
    let parsed = match (imported, rules, previous) {
        (Some(dialect), ..) => Policy::parse_as(*dialect, text, kind),
        (_, None | Some(b"keep"), Some(previous)) => previous.edited(text, kind),
        (_, None | Some(b"keep" | b"aws"), _) => Policy::parse(text, kind),
        _ => return Err(invalid("InvalidArgument", format!("{RULES_HEADER} must be keep or aws"))),
    };
    let policy = parsed.map_err(|error| invalid("MalformedPolicy", error.to_string()))?;
    // Such a policy would be accepted, and would not restrict the users that it was written for.
    let is_misleading = policy.dialect() == Dialect::Minio
        && previous.is_some_and(|previous| policy.adds_rules_for_users(previous));
    if is_misleading && imported.is_none() && rules.is_none() {
        let message = format!(
            "the bucket's policy follows MinIO's rules, so the new Deny or principal would not \
             apply to users; for AWS's rules, delete the policy first or send the header \
             `{RULES_HEADER}: aws`, or send the value `keep` to keep MinIO's"
        );
        return Err(invalid("MalformedPolicy", message));
    }
    Ok(policy)
}

/// Returns the policy as it was written.
pub(crate) async fn get(
    gateway: &Gateway,
    request: S3Request<GetBucketPolicyInput>,
) -> S3Result<S3Response<GetBucketPolicyOutput>> {
    let bucket = &request.input.bucket;
    let stored = gateway.setting(bucket, names::POLICY, "NoSuchBucketPolicy").await?;
    let parsed = Policy::stored(&stored).ok();
    let policy = Some(parsed.as_ref().map_or(stored.as_str(), Policy::text).to_owned());
    let rules = match parsed.as_ref().map(Policy::dialect).unwrap_or_default() {
        Dialect::Aws => "aws",
        Dialect::Minio => "minio",
    };
    let mut response = setting_version::response(GetBucketPolicyOutput { policy }, Some(&stored));
    response.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers.insert(RULES_HEADER, HeaderValue::from_static(rules));
    Ok(response)
}

/// A bucket is public if its policy is, or if it has a public ACL that is in effect. AWS returns an
/// error for a bucket without a policy. This handler returns a normal response, because
/// ceph/s3-tests expect one (`test_get_bucket_policy_status`).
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
