//! The gateway's implementations of s3s's hooks for access checks, secrets and bucket names.
//! Signatures have already been verified when s3s calls these hooks
//! ([`crate::request::authentication`]).

use std::sync::Arc;

use holdfast_engine_api::settings::BucketSettings;
use s3s::{
    S3Result,
    access::{S3Access, S3AccessContext},
    auth::{S3Auth, SecretKey},
    s3_error,
    validation::NameValidation,
};

use crate::{
    activity,
    context::{RequestInfo, Resource, is_bucket_name},
    error::{self, denied},
    identity::{
        Caller, RequestAuthorizer, asks,
        authority::Authorizer,
        facts::RequestFacts,
        rules::names,
        site::access::{admit, wait_for_revision},
    },
    ops,
    query::pairs,
    request::{allow_list, unserved},
    xml::bucket_tags::NewBucketTags,
};

/// The operations that a `prefix` narrows. Signature Version 2 does not sign it, so the holder of a
/// presigned URL could remove it.
const LISTINGS: [&str; 5] =
    ["ListBuckets", "ListMultipartUploads", "ListObjectVersions", "ListObjects", "ListObjectsV2"];

/// Determines the actions that a routed request needs, and stores its [`RequestAuthorizer`] in the
/// request's extensions. The store consults the authorizer for every bucket that the request uses.
/// CreateBucket is authorized here, because its bucket does not exist yet.
pub(crate) struct AccessCheck {
    pub(crate) authorizer: Arc<Authorizer>,
}

#[async_trait::async_trait]
impl S3Access for AccessCheck {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        let served = ops::served(context.s3_op().name());
        let operation = served.map_or(activity::NOT_IMPLEMENTED, |(name, _)| name);
        let request = context.extensions_mut().get::<Arc<RequestInfo>>().cloned();
        let request = request.ok_or_else(|| denied("AccessDenied", None, &[]))?;
        let resource = request.resource.get().unwrap_or(&Resource::Service);
        request.activity.set_operation_and_bucket(operation, resource.bucket());
        let (_, action) = served.ok_or_else(|| unserved::refused(context.s3_op().name()))?;
        allow_list::check(context)?;
        let caller = context.extensions_mut().get::<Caller>().cloned().unwrap_or_default();
        let facts = context.extensions_mut().get::<Arc<RequestFacts>>().cloned();
        let facts = facts.ok_or_else(|| denied("AccessDenied", None, &[]))?;
        facts.set_operation(operation);
        if facts.is_presigned_by_version_2() && LISTINGS.contains(&operation) {
            let message = "Signature Version 2 does not sign the prefix of a listing; presign it \
                           with Version 4, in boto3 with signature_version = s3v4";
            return Err(error::invalid("InvalidRequest", message));
        }
        admit(&self.authorizer.users, &caller, context.method()).await.map_err(error::s3_error)?;
        if let Some(bucket) = resource.bucket().filter(|_| caller.is_site()) {
            let waiting = wait_for_revision(&*self.authorizer.store, bucket, &facts.headers);
            Box::pin(waiting).await.map_err(error::s3_error)?;
        }
        let query = pairs(context.uri().query().unwrap_or_default());
        let mut asked = match operation {
            // The operation authorizes each key separately.
            "DeleteObjects" => Vec::new(),
            _ => asks::of(action, resource, &query, context.headers()),
        };
        if context.extensions_mut().get::<NewBucketTags>().is_some() {
            let bucket = resource.bucket().unwrap_or_default();
            asked.push(asks::RequiredAction::new("s3:PutBucketTagging", bucket, ""));
        }
        let (authorizer, witness) = (self.authorizer.clone(), request.activity.witness());
        let sets_acl = asked.iter().any(asks::RequiredAction::sets_object_acl);
        if sets_acl && asked[0].action == "s3:PutObject" {
            // This authorizer is not kept, because it caches decisions, and the handler may still
            // add facts about a multipart upload.
            let trial = RequestAuthorizer::new(
                authorizer.clone(),
                caller.clone(),
                asked,
                facts.clone(),
                request.activity.witness(),
            );
            asked = Box::pin(trial.without_ignored_acl()).await;
        }
        let authority = Arc::new(RequestAuthorizer::new(authorizer, caller, asked, facts, witness));
        if operation == "CreateBucket" {
            check_new_bucket(&authority).await?;
        }
        context.extensions_mut().insert(authority);
        Ok(())
    }
}

/// Authorizes CreateBucket. The new bucket has no settings yet, so it is evaluated as a bucket that
/// its creator owns.
pub(crate) async fn check_new_bucket(authority: &RequestAuthorizer) -> S3Result<()> {
    let maker = authority.user().await.map_err(error::s3_error)?;
    let texts = maker.map(|user| (names::OWNER.to_owned(), user)).into_iter().collect();
    let settings = BucketSettings { texts, ..BucketSettings::default() };
    for asked in &authority.asked {
        authority.judge(asked, &settings).await.map_err(error::s3_error)?;
    }
    Ok(())
}

/// A provider of secret keys that knows no key. s3s never sees a signature, but calls
/// [`AccessCheck`] only if a provider is configured.
pub(crate) struct NoSecrets;

#[async_trait::async_trait]
impl S3Auth for NoSecrets {
    async fn get_secret_key(&self, _: &str) -> S3Result<SecretKey> {
        Err(s3_error!(InvalidAccessKeyId))
    }
}

/// S3's rules for bucket names.
pub(crate) struct BucketNames;

impl NameValidation for BucketNames {
    fn validate_bucket_name(&self, name: &str) -> bool {
        is_bucket_name(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: every operation that is served has an action that policies can name. Method: look up
    /// the action of each operation in the table of actions.
    #[test]
    fn every_operation_has_an_action() {
        for (operation, action) in ops::all_served() {
            assert!(holdfast_iam::actions::find(action).is_some(), "{operation}: {action}");
        }
    }
}
