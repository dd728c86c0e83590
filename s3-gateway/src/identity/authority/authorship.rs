//! The permissions that come from having started an upload or written an object.
//!
//! The *initiator* of a multipart upload may list its parts and abort it, unless a policy denies
//! that (S3 user guide, "Multipart upload API and permissions").
//!
//! A *guest* is a user who can write only through the bucket's policy or ACL. Guests own the
//! objects that they write and may read them (S3 user guide, "Controlling ownership of objects"). A
//! user whose own policy allows the write is not a guest, and gains no read access by writing.

use holdfast_engine_api::{StoreError, meta::INITIATOR, settings::BucketSettings};

use super::RequestAuthorizer;
use crate::{identity::asks::RequiredAction, query};

/// The actions that the initiator of an upload may perform.
const ACTIONS: [&str; 2] = ["s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"];

/// The *lasting name* under which objects and uploads record a user. It begins with the user's
/// creation time, because a later user may get the same name.
pub(super) fn unique_user_name(name: &str, made_micros: u64) -> String {
    format!("{made_micros} {name}")
}

/// Extracts the user name from a lasting name.
pub(crate) fn name_of(lasting: &str) -> &str {
    lasting.split_once(' ').map_or(lasting, |(_, name)| name)
}

impl RequestAuthorizer {
    /// The lasting name of the sender; `None` if [`Self::user`] returns `None`.
    pub(crate) async fn initiator(&self) -> Result<Option<String>, StoreError> {
        let Some(name) = self.user().await? else { return Ok(None) };
        let directory = self.authorizer.users.directory().await?;
        let made = directory.user(&name).map_or(0, |user| user.created_micros);
        Ok(Some(unique_user_name(&name, made)))
    }

    /// The lasting name of the sender of a new object, if the sender is a guest and the bucket is
    /// not set to `BucketOwnerEnforced`.
    pub(crate) async fn writer(&self) -> Result<Option<String>, StoreError> {
        let (Some(sender), Some(asked)) = (self.initiator().await?, self.asked.first()) else {
            return Ok(None);
        };
        let store = &self.authorizer.store;
        let mut settings = store.known_settings(&asked.bucket).await?;
        let mut verdict = self.authorize_cached(asked, &settings).await?;
        if !verdict.is_allowed() {
            // The bucket may have granted access a moment ago.
            settings = store.newest_settings(&asked.bucket).await?;
            verdict = self.authorize_cached(asked, &settings).await?;
        }
        let is_owners = self.authorizer.rules.of(&settings).is_owner_enforced;
        Ok(Some(sender).filter(|_| verdict.is_by_bucket() && !is_owners))
    }

    /// Whether `asked` is one of [`ACTIONS`], on an upload that the sender started.
    pub(super) async fn is_initiator(
        &self,
        asked: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<bool, StoreError> {
        if !ACTIONS.contains(&asked.action) {
            return Ok(false);
        }
        let query = query::pairs(self.facts.uri.query().unwrap_or_default());
        let upload = query::value(&query, "uploadId").and_then(|id| id.parse().ok());
        let (Some(sender), Some(upload)) = (self.initiator().await?, upload) else {
            return Ok(false);
        };
        let found = self.authorizer.store.upload(&asked.bucket, asked.key.as_bytes(), upload).await;
        match found {
            Ok(found) => Ok(found.attributes.headers.get(INITIATOR) == Some(&sender)),
            Err(StoreError::NoSuchUpload) => {
                // Clients retry an abort whose response was lost, so a caller who may start uploads
                // gets `NoSuchUpload` instead of `AccessDenied`.
                let begin = RequiredAction::new("s3:PutObject", &asked.bucket, &asked.key);
                match self.decide(&begin, settings, None).await?.is_allowed() {
                    true => Err(StoreError::NoSuchUpload),
                    false => Ok(false),
                }
            }
            Err(error) => Err(error),
        }
    }
}
