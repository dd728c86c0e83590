//! Whose uploads and objects are, beside the bucket's owner.
//!
//! Whoever began an upload may list its parts and abort it, unless something denies that (S3 user guide, "Multipart upload API
//! and permissions").
//!
//! Whom nothing but the bucket lets write, by its policy or its list, is a guest: he owns what he writes, and may read it (S3
//! user guide, "Controlling ownership of objects"). Whoever writes by a policy of his own reads by one.

use holdfast_engine_api::{StoreError, meta::INITIATOR, settings::BucketSettings};

use super::Authority;
use crate::{identity::asks::AskedAction, query};

/// What whoever began an upload may do.
const ACTIONS: [&str; 2] = ["s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"];

/// A user as objects and uploads keep him. Somebody else may come to have his name, so that the time when he was made stands
/// before it.
pub(super) fn lasting_name(name: &str, made_micros: u64) -> String {
    format!("{made_micros} {name}")
}

/// The name of somebody by his lasting one.
pub(crate) fn name_of(lasting: &str) -> &str {
    lasting.split_once(' ').map_or(lasting, |(_, name)| name)
}

impl Authority {
    /// The user who sends the request, by his lasting name; `None` for root and for strangers.
    pub(crate) async fn initiator(&self) -> Result<Option<String>, StoreError> {
        let Some(name) = self.user().await? else { return Ok(None) };
        let directory = self.authorizer.users.directory().await?;
        let made = directory.user(&name).map_or(0, |user| user.created_micros);
        Ok(Some(lasting_name(&name, made)))
    }

    /// The guest who sends this request for a new object, by his lasting name.
    pub(crate) async fn writer(&self) -> Result<Option<String>, StoreError> {
        let (Some(sender), Some(asked)) = (self.initiator().await?, self.asked.first()) else {
            return Ok(None);
        };
        let store = &self.authorizer.store;
        let mut settings = store.known_settings(&asked.bucket).await?;
        let mut verdict = self.glance(asked, &settings).await?;
        if !verdict.is_allowed() {
            // The bucket may have let him in a moment ago.
            settings = store.newest_settings(&asked.bucket).await?;
            verdict = self.glance(asked, &settings).await?;
        }
        let is_owners = self.authorizer.rules.of(&settings).is_owner_enforced;
        Ok(Some(sender).filter(|_| verdict.is_by_bucket() && !is_owners))
    }

    /// Whether the request is about an upload that its sender began, and asks for what he may do for that.
    pub(super) async fn is_initiator(
        &self,
        asked: &AskedAction,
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
                // Clients abort again when they did not hear that it was done.
                let begin = AskedAction::new("s3:PutObject", &asked.bucket, &asked.key);
                match self.decide(&begin, settings, None).await?.is_allowed() {
                    true => Err(StoreError::NoSuchUpload),
                    false => Ok(false),
                }
            }
            Err(error) => Err(error),
        }
    }
}
