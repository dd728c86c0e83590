//! What differs for callers whose policies follow MinIO's rules. They do not need two permissions
//! that AWS requires, if such policies allow the request itself and no policy with AWS's rules
//! denies them.

use holdfast_engine_api::{StoreError, settings::BucketSettings};
use holdfast_iam::Effect;

use super::RequestAuthorizer;
use crate::identity::{asks::RequiredAction, verdict::AccessVerdict};

impl RequestAuthorizer {
    /// Whether a caller who may not list the bucket still learns that the object of `read` does not
    /// exist. Applications ask with HEAD whether a name is free, and fail on 403.
    pub(super) async fn reveals_absence(
        &self,
        read: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<bool, StoreError> {
        let list = RequiredAction::list(&read.bucket, &read.key);
        self.is_waived(read, &list, settings).await
    }

    /// The request's actions, without `s3:PutObjectAcl` if it is an upload that lacks only this
    /// permission, in a bucket that ignores ACLs. The object is then stored as private
    /// ([`Self::may_store_acl`]), so it stays private if the bucket ever honours ACLs again.
    pub(crate) async fn without_ignored_acl(self) -> Vec<RequiredAction> {
        // An error is left to the request's own authorization.
        let is_ignored = self.is_acl_ignored().await.unwrap_or(false);
        let mut asked = self.asked;
        asked.retain(|asked| !(is_ignored && asked.sets_object_acl()));
        asked
    }

    /// Whether the request is authorized for a public ACL on its new object.
    pub(crate) fn may_store_acl(&self) -> bool {
        self.asked.iter().any(RequiredAction::sets_object_acl)
    }

    async fn is_acl_ignored(&self) -> Result<bool, StoreError> {
        let acl = self.asked.iter().find(|asked| asked.sets_object_acl());
        let (Some(upload), Some(acl)) = (self.asked.first(), acl) else { return Ok(false) };
        let ignores_acls =
            |settings: &BucketSettings| self.block(&self.authorizer.rules.of(settings)).ignore_acls;
        let store = &self.authorizer.store;
        let mut settings = store.known_settings(&upload.bucket).await?;
        if !self.is_waived(upload, acl, &settings).await? {
            return Ok(false);
        }
        if !ignores_acls(&settings) {
            // The bucket may have begun to ignore ACLs a moment ago.
            settings = store.newest_settings(&upload.bucket).await?;
        }
        Ok(ignores_acls(&settings))
    }

    /// Whether the caller lacks `further`, and does not need it for `main`.
    async fn is_waived(
        &self,
        main: &RequiredAction,
        further: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<bool, StoreError> {
        let main = self.authorize_cached(main, settings).await?;
        if !(main.is_allowed() && main.is_by_minio_rules) {
            return Ok(false);
        }
        let AccessVerdict { effect, is_by_minio_rules, .. } =
            self.authorize_cached(further, settings).await?;
        Ok(effect == Effect::Unmentioned || (effect == Effect::Denied && is_by_minio_rules))
    }
}
