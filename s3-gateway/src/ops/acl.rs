//! Get/PutBucketAcl and Get/PutObjectAcl, and the ACL of a new object.

use bytes::Bytes;
use holdfast_engine_api::api::{self, Revision};
use http::HeaderMap;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    convert::version,
    error::{invalid, s3_error},
    identity::rules::{Acl, BucketRules, names},
    ops::{
        Gateway,
        grants::{self, NamedAcl},
        object_metadata::ACL,
    },
};

pub(crate) async fn of_bucket(
    gateway: &Gateway,
    request: S3Request<GetBucketAclInput>,
) -> S3Result<S3Response<GetBucketAclOutput>> {
    let rules = gateway.rules(&request.input.bucket).await?;
    let owner = gateway.owner_by_rules(&request.input.bucket, &rules);
    let grants = Some(grants::of(effective_acl(&rules, rules.acl), &owner));
    Ok(S3Response::new(GetBucketAclOutput { grants, owner: Some(owner) }))
}

pub(crate) async fn of_object(
    gateway: &Gateway,
    request: S3Request<GetObjectAclInput>,
) -> S3Result<S3Response<GetObjectAclOutput>> {
    let input = request.input;
    let (version, key) = (version(input.version_id.as_deref())?, Bytes::from(input.key));
    let bucket = input.bucket.clone();
    let get = api::GetObject { bucket, key, version, ..Default::default() };
    let get = gateway.resolve(get).await.map_err(s3_error)?;
    let meta = gateway.store.head_object(get).await.map_err(s3_error)?.info.meta;
    let rules = gateway.known_rules(&input.bucket).await?;
    let owner = gateway.owner_by_rules(&input.bucket, &rules);
    let grants = Some(grants::of(effective_acl(&rules, meta.acl), &owner));
    Ok(S3Response::new(GetObjectAclOutput { grants, owner: Some(owner), request_charged: None }))
}

/// The ACL that is in effect. `BucketOwnerEnforced` disables ACLs, so every ACL then counts as
/// private.
fn effective_acl(rules: &BucketRules, acl: Acl) -> Acl {
    if rules.is_owner_enforced { Acl::Private } else { acl }
}

pub(crate) async fn put_on_bucket(
    gateway: &Gateway,
    request: S3Request<PutBucketAclInput>,
) -> S3Result<S3Response<PutBucketAclOutput>> {
    let input = request.input;
    let policy = input.access_control_policy;
    let (gateway, named) = asked_for(gateway, &input.bucket, &request.headers, policy).await?;
    let check = |rules: &BucketRules| named.check(rules, gateway.authority.block(rules));
    let text = named.acl.is_public().then(|| named.acl.name().to_owned());
    gateway.set(&input.bucket, names::ACL, text, &check).await?;
    Ok(S3Response::new(PutBucketAclOutput {}))
}

pub(crate) async fn put_on_object(
    gateway: &Gateway,
    request: S3Request<PutObjectAclInput>,
) -> S3Result<S3Response<PutObjectAclOutput>> {
    let input = request.input;
    let policy = input.access_control_policy;
    let (gateway, named) = asked_for(gateway, &input.bucket, &request.headers, policy).await?;
    let revision = Revision::Acl(named.acl);
    let (version, key) = (version(input.version_id.as_deref())?, Bytes::from(input.key));
    let revised = gateway.store.revise(&input.bucket, &key, version, revision).await;
    gateway.announce(&revised.map_err(s3_error)?).await;
    Ok(S3Response::new(PutObjectAclOutput::default()))
}

/// Parses the ACL in a request's headers or body. For an ACL in the body, the returned gateway
/// authorizes the request as if `x-amz-acl` had named it.
async fn asked_for(
    gateway: &Gateway,
    bucket: &str,
    headers: &HeaderMap,
    policy: Option<AccessControlPolicy>,
) -> S3Result<(Gateway, NamedAcl)> {
    let owner = gateway.owner_of(bucket).await?.id.unwrap_or_default();
    match (NamedAcl::of_headers(headers, &owner).map_err(s3_error)?, policy) {
        (Some(_), Some(_)) => {
            Err(invalid("UnexpectedContent", "This request does not support content"))
        }
        (Some(named), None) => Ok((gateway.clone(), named)),
        (None, Some(policy)) => {
            let named = NamedAcl::of_xml(&policy, &owner).map_err(s3_error)?;
            Ok((gateway.with_implied_headers(&[(ACL, named.name())]), named))
        }
        (None, None) => {
            let message = "Your request was missing a required header";
            Err(invalid("MissingSecurityHeader", message))
        }
    }
}

/// The ACL that a request's headers give a new object. [`super::authorization_hook`] checks later
/// whether the bucket accepts it. Only a public ACL differs from the default, and it is stored only
/// if the request is authorized for it.
pub(crate) async fn of_new(gateway: &Gateway, bucket: &str, headers: &HeaderMap) -> S3Result<Acl> {
    let is_asked = headers.keys().any(|name| {
        let name = name.as_str();
        name == ACL || name.starts_with("x-amz-grant-")
    });
    if !is_asked {
        return Ok(Acl::Private);
    }
    let owner = gateway.owner_of(bucket).await?.id.unwrap_or_default();
    let named = NamedAcl::of_headers(headers, &owner).map_err(s3_error)?;
    let named = named.filter(|_| gateway.authority.may_store_acl());
    Ok(named.map_or(Acl::Private, |named| named.acl))
}
