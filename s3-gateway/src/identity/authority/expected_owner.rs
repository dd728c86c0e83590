//! Checks the expected-bucket-owner headers, with which clients avoid using a bucket of the same
//! name that somebody else created (S3 user guide, "Verifying bucket ownership").

use holdfast_engine_api::{StoreError, settings::BucketSettings};

use super::{Authorizer, RequestAuthorizer};
use crate::identity::asks::{self, RequiredAction};

/// Fails if `bucket` is the request's target or copy source, and its owner is not the one that the
/// client expects.
pub(super) fn check(
    authority: &RequestAuthorizer,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    let RequestAuthorizer { authorizer, asked, facts, .. } = authority;
    let is_target = asked.first().is_none_or(|asked| asked.bucket == bucket);
    let is_source = || asks::copied(&facts.headers).is_some_and(|source| source.bucket == bucket);
    let expected = [
        facts.headers.get("x-amz-expected-bucket-owner").filter(|_| is_target),
        facts.headers.get("x-amz-source-expected-bucket-owner").filter(|_| is_source()),
    ];
    let mut expected = expected.into_iter().flatten();
    if expected.all(|name| is_owner(authorizer, name.as_bytes(), bucket, settings)) {
        return Ok(());
    }
    let why = "the bucket owner does not match the expected owner";
    let refused = asked.iter().find(|asked| asked.bucket == bucket).cloned();
    // A bulk delete has no `asked`, because its keys are authorized one by one.
    let bulk = || RequiredAction::new("s3:DeleteObject", bucket, "");
    authority.tell(&refused.unwrap_or_else(bulk), false, &why);
    // The error does not reveal the actual owner.
    Err(authority.refusal(why))
}

/// Whether `name` identifies the bucket's owner. Root has two names: its owner ID and its access
/// key. Policies and STS use the access key as root's account name.
fn is_owner(authorizer: &Authorizer, name: &[u8], bucket: &str, settings: &BucketSettings) -> bool {
    let rules = authorizer.rules.of(settings);
    let is_of_root = authorizer.owner_name(bucket, &rules).is_empty();
    let is_account = is_of_root && name == authorizer.users.root().as_bytes();
    is_account || name == authorizer.owner_of(bucket, &rules).as_bytes()
}
