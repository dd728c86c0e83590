//! The settings that keep a bucket from becoming public: S3's Block Public Access, and Object
//! Ownership, which can disable ACLs.

use std::collections::BTreeMap;

use holdfast_engine_api::StoreError;
use s3s::{S3Request, S3Response, S3Result, dto::*};

use crate::{
    error::{invalid, rejected, s3_error},
    identity::rules::{Acl, BucketRules, IgnoredAcls, PublicAccessBlock, names},
    ops::{Gateway, setting_version},
};

/// The ownership setting that disables ACLs.
pub(crate) const ENFORCED: &str = ObjectOwnership::BUCKET_OWNER_ENFORCED;

/// The settings that every new bucket starts with, however it is created.
#[must_use]
pub fn new_bucket_settings(ignored: IgnoredAcls) -> BTreeMap<String, String> {
    if ignored == IgnoredAcls::OnRequest {
        return BTreeMap::new();
    }
    let block = PublicAccessBlock { ignore_acls: true, ..PublicAccessBlock::default() };
    let text = serde_json::to_string(&block).expect("the setting serializes to JSON");
    BTreeMap::from([(names::PUBLIC_ACCESS_BLOCK.to_owned(), text)])
}

/// A request that omits `IgnorePublicAcls` keeps its value. Otherwise turning on another switch
/// would publish every object that was uploaded with a public ACL.
pub(crate) async fn put_block(
    gateway: &Gateway,
    request: S3Request<PutPublicAccessBlockInput>,
) -> S3Result<S3Response<PutPublicAccessBlockOutput>> {
    let input = request.input;
    let asked = input.public_access_block_configuration;
    let stored = gateway.rules(&input.bucket).await?.block;
    let block = PublicAccessBlock {
        block_acls: asked.block_public_acls.unwrap_or(false),
        ignore_acls: asked.ignore_public_acls.unwrap_or(stored.ignore_acls),
        block_policy: asked.block_public_policy.unwrap_or(false),
        restrict_buckets: asked.restrict_public_buckets.unwrap_or(false),
    };
    let text = serde_json::to_string(&block).expect("the setting serializes to JSON");
    gateway.set(&input.bucket, names::PUBLIC_ACCESS_BLOCK, Some(text), &|_| Ok(())).await?;
    Ok(S3Response::new(PutPublicAccessBlockOutput {}))
}

pub(crate) async fn get_block(
    gateway: &Gateway,
    request: S3Request<GetPublicAccessBlockInput>,
) -> S3Result<S3Response<GetPublicAccessBlockOutput>> {
    let (bucket, name) = (&request.input.bucket, names::PUBLIC_ACCESS_BLOCK);
    let text = gateway.setting(bucket, name, "NoSuchPublicAccessBlockConfiguration").await?;
    // An unreadable setting blocks all public access.
    let block: PublicAccessBlock = serde_json::from_str(&text).unwrap_or(PublicAccessBlock::ALL);
    let configuration = PublicAccessBlockConfiguration {
        block_public_acls: Some(block.block_acls),
        block_public_policy: Some(block.block_policy),
        ignore_public_acls: Some(block.ignore_acls),
        restrict_public_buckets: Some(block.restrict_buckets),
    };
    let public_access_block_configuration = Some(configuration);
    let output = GetPublicAccessBlockOutput { public_access_block_configuration };
    Ok(setting_version::response(output, Some(&text)))
}

pub(crate) async fn put_ownership(
    gateway: &Gateway,
    request: S3Request<PutBucketOwnershipControlsInput>,
) -> S3Result<S3Response<PutBucketOwnershipControlsOutput>> {
    let input = request.input;
    let [rule] = &input.ownership_controls.rules[..] else {
        return Err(invalid("MalformedXML", "ownership controls must have exactly one rule"));
    };
    let ownership = rule.object_ownership.as_str().to_owned();
    check_ownership(&ownership)?;
    let check = |rules: &BucketRules| check_acl_with_ownership(&ownership, rules.acl);
    let text = Some(ownership.clone());
    gateway.set(&input.bucket, names::OWNERSHIP, text, &check).await?;
    Ok(S3Response::new(PutBucketOwnershipControlsOutput {}))
}

pub(crate) async fn get_ownership(
    gateway: &Gateway,
    request: S3Request<GetBucketOwnershipControlsInput>,
) -> S3Result<S3Response<GetBucketOwnershipControlsOutput>> {
    let (bucket, name) = (&request.input.bucket, names::OWNERSHIP);
    let ownership = gateway.setting(bucket, name, "OwnershipControlsNotFoundError").await?;
    let rules = vec![OwnershipControlsRule { object_ownership: ownership.into() }];
    let ownership_controls = Some(OwnershipControls { rules });
    Ok(S3Response::new(GetBucketOwnershipControlsOutput { ownership_controls }))
}

/// Validates the ownership that CreateBucket requests, which must be compatible with the bucket's
/// ACL.
pub(crate) fn of_new_bucket(asked: Option<ObjectOwnership>, acl: Acl) -> S3Result<Option<String>> {
    let Some(ownership) = asked else { return Ok(None) };
    check_ownership(ownership.as_str())?;
    check_acl_with_ownership(ownership.as_str(), acl).map_err(s3_error)?;
    Ok(Some(ownership.as_str().to_owned()))
}

fn check_ownership(name: &str) -> S3Result<()> {
    let known = [ENFORCED, ObjectOwnership::BUCKET_OWNER_PREFERRED, ObjectOwnership::OBJECT_WRITER];
    if known.contains(&name) {
        return Ok(());
    }
    Err(invalid("InvalidArgument", format!("Invalid object ownership: {name}")))
}

/// Refuses to disable ACLs while the bucket's ACL grants access to others, because the owner might
/// believe that this ACL still applies.
fn check_acl_with_ownership(ownership: &str, acl: Acl) -> Result<(), StoreError> {
    match ownership == ENFORCED && acl.is_public() {
        true => Err(rejected("InvalidBucketAclWithObjectOwnership", "")),
        false => Ok(()),
    }
}
