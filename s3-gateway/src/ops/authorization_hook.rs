//! The authorization hook of an S3 request.
//!
//! The store calls the hook before it acts on a bucket, and again whenever it finds newer bucket
//! settings (INV-BUCKET-5). The hook checks the caller's permissions, and that the bucket accepts
//! this writer, encryption and ACL.

use std::sync::Arc;

use holdfast_engine_api::{
    StoreError,
    events::{EventNote, ObjectChange},
    meta::ObjectMeta,
    replication::check_sse_c,
    settings::{AuthorizationHook, BucketSettings},
};
use holdfast_macros::dyn_async;
use holdfast_types::OperationId;

use crate::{
    headers::minio_extensions,
    hub_bucket::HUB,
    identity::{RequestAuthorizer, asks::RequiredAction},
    ops::{events::RequestEvents, grants::NamedAcl, leading_slash, viewed, write_gate},
    sse,
};

/// The actions that can set an ACL on an object or on an existing bucket.
const ACTIONS_THAT_SET_ACLS: [&str; 5] = [
    "s3:PutObject",
    "s3:PutObjectAcl",
    "s3:PutObjectVersionAcl",
    "s3:PutBucketAcl",
    "s3:ReplicateObject",
];

/// The authorization hook of one request.
pub(crate) struct RequestAuthorizationHook {
    pub(crate) authority: Arc<RequestAuthorizer>,
    pub(crate) decided: Option<PreauthorizedActions>,
    pub(crate) events: RequestEvents,
}

/// Actions that a handler has authorized itself, in addition to those in
/// `RequestAuthorizer::asked`: the keys of a bulk delete, or a bypass of governance mode.
pub(crate) struct PreauthorizedActions {
    /// The ID of the bucket settings under which they were authorized.
    pub(crate) settings: OperationId,
    /// The actions that were allowed.
    pub(crate) allowed: Vec<RequiredAction>,
}

#[dyn_async]
impl AuthorizationHook for RequestAuthorizationHook {
    async fn check(&self, bucket: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError> {
        if let Some(request) = &self.events.request {
            leading_slash::check_unchanged(request, bucket, settings)?;
        }
        self.authority.check(bucket, settings).await?;
        let allowed = self.decided.as_ref().map_or(&[][..], |decided| &decided.allowed);
        write_gate::check(&self.authority, allowed, bucket, settings)?;
        if let Some(view) = self.authority.view_of(bucket) {
            Box::pin(viewed::check_change(&self.authority, view)).await?;
        }
        if settings.get(HUB).is_some() || self.authority.authorizer.is_kept_for_root(bucket) {
            Box::pin(viewed::mark_bucket(&self.authority, bucket, settings)).await?;
        }
        if let Some(decided) = &self.decided {
            return decided.check(&self.authority, settings).await;
        }
        let mut asked = self.authority.asked.iter();
        if !asked.any(|asked| asked.bucket == bucket) {
            let message = format!("the request was not authorized for bucket {bucket}");
            return Err(StoreError::AccessDenied { message });
        }
        self.check_default_encryption(bucket, settings)?;
        self.check_customer_key(bucket, settings)?;
        self.check_request_acl(bucket, settings)
    }

    async fn check_source(
        &self,
        bucket: &str,
        key: &[u8],
        found: &ObjectMeta,
    ) -> Result<(), StoreError> {
        self.authority.check_source(bucket, key, found).await
    }

    fn is_forced_delete(&self) -> bool {
        let facts = &self.authority.facts;
        minio_extensions::is_forced(&facts.headers)
            && matches!(facts.routed_operation(), "DeleteObject" | "DeleteBucket")
    }

    fn event_note(
        &self,
        _: &str,
        settings: &Arc<BucketSettings>,
        key: &[u8],
        change: ObjectChange,
    ) -> Option<EventNote> {
        self.events.note(&self.authority, settings, key, change)
    }
}

impl RequestAuthorizationHook {
    /// Fails when an object with SSE-C would have to be replicated.
    fn check_customer_key(
        &self,
        bucket: &str,
        settings: &BucketSettings,
    ) -> Result<(), StoreError> {
        let RequestAuthorizer { asked, facts, .. } = &*self.authority;
        let written = asked.first().filter(|it| it.action == "s3:PutObject" && it.bucket == bucket);
        match written.filter(|_| facts.headers.contains_key(sse::OF_OBJECT.key)) {
            Some(written) => check_sse_c(settings, written.key.as_bytes()),
            None => Ok(()),
        }
    }

    /// Fails if the body's encryption was chosen from the bucket's default encryption, and that
    /// default has changed since.
    fn check_default_encryption(
        &self,
        bucket: &str,
        settings: &BucketSettings,
    ) -> Result<(), StoreError> {
        let RequestAuthorizer { asked, default_encryption, .. } = &*self.authority;
        let is_target = asked.first().is_some_and(|asked| asked.bucket == bucket);
        let used = default_encryption.lock();
        let used = used.as_ref().filter(|_| is_target);
        if used.is_some_and(|used| used.as_deref() != settings.get(sse::SETTING)) {
            return Err(StoreError::DefaultEncryptionChanged);
        }
        Ok(())
    }

    /// Fails when the bucket does not accept the ACL in the request's headers.
    fn check_request_acl(&self, bucket: &str, settings: &BucketSettings) -> Result<(), StoreError> {
        let RequestAuthorizer { authorizer, asked, facts, .. } = &*self.authority;
        let gives = asked.first().is_some_and(|asked| {
            asked.bucket == bucket && ACTIONS_THAT_SET_ACLS.contains(&asked.action)
        });
        // The other site of a primary and standby pair is exempt, because a standby must also store
        // ACLs that were set before the bucket began to block them.
        if !gives || self.authority.caller.is_site() {
            return Ok(());
        }
        let rules = authorizer.rules.of(settings);
        match NamedAcl::of_headers(&facts.headers, &authorizer.owner_of(bucket, &rules))? {
            Some(named) => named.check(&rules, self.authority.block(&rules)),
            None => Ok(()),
        }
    }
}

impl PreauthorizedActions {
    /// Authorizes all actions again if the bucket's settings have changed.
    async fn check(
        &self,
        authority: &RequestAuthorizer,
        settings: &BucketSettings,
    ) -> Result<(), StoreError> {
        if settings.id == self.settings {
            return Ok(());
        }
        for asked in &self.allowed {
            if !authority.may(asked, settings).await? {
                let message = format!("{} on {}", asked.action, asked.resource());
                return Err(StoreError::AccessDenied { message });
            }
        }
        Ok(())
    }
}
