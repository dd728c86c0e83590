//! Clients say whose a bucket should be, so that they do nothing in one that another has made under its name (S3 user guide,
//! "Verifying bucket ownership").

use holdfast_engine_api::{StoreError, settings::BucketSettings};

use super::{Authority, Authorizer};
use crate::identity::asks::{self, AskedAction};

/// Fails when the client expects another owner of a bucket, as that which the request is about or as the source of its copy.
pub(super) fn check(
    authority: &Authority,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    let Authority { authorizer, asked, facts, .. } = authority;
    let is_target = asked.first().is_none_or(|asked| asked.bucket == bucket);
    let is_source = || asks::copied(&facts.headers).is_some_and(|source| source.bucket == bucket);
    let expected = [
        facts.headers.get("x-amz-expected-bucket-owner").filter(|_| is_target),
        facts.headers.get("x-amz-source-expected-bucket-owner").filter(|_| is_source()),
    ];
    let mut expected = expected.into_iter().flatten();
    if expected.all(|name| is_owner(authorizer, name.as_bytes(), settings)) {
        return Ok(());
    }
    let why = "the bucket owner does not match the expected owner";
    let refused = asked.iter().find(|asked| asked.bucket == bucket).cloned();
    // A bulk delete asks for each key by itself.
    let bulk = || AskedAction::new("s3:DeleteObject", bucket, "");
    authority.tell(&refused.unwrap_or_else(bulk), false, &why);
    // Who it is stays unsaid.
    Err(authority.refusal(why))
}

/// Root is known by two names: that of lists, and his access key, which is his account for policies and STS.
fn is_owner(authorizer: &Authorizer, name: &[u8], settings: &BucketSettings) -> bool {
    let rules = authorizer.rules.of(settings);
    let is_account = rules.owner.is_empty() && name == authorizer.users.root().as_bytes();
    is_account || name == authorizer.owner_of(&rules).as_bytes()
}
