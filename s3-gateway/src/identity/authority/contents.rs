//! Direct reads of the model hub's *contents*, the objects that store files under their hashes.
//!
//! Policies name files by their paths. A user who reads a content must also be allowed to
//! read one of the paths that have it. Finding those takes all commits of the repository, so it is
//! done only for a caller whose policies tell the repository's keys apart.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use holdfast_engine_api::{StoreError, settings::BucketSettings};
use holdfast_iam::{Effect, PermissionQuery, Policies};

use super::RequestAuthorizer;
use crate::{
    identity::{
        asks::RequiredAction,
        verdict::{AccessVerdict, DecisionReason},
    },
    view::BucketView,
};

/// Whether a request reads a content under policies that may refuse its paths.
#[derive(Default)]
pub(super) struct HashReadCheck(AtomicBool);

impl HashReadCheck {
    /// Must be called with all policies that decide an action.
    pub(super) fn note_policies(
        &self,
        authority: &RequestAuthorizer,
        asked: &RequiredAction,
        query: &PermissionQuery<'_>,
        policies: &Policies<'_>,
    ) {
        let Some((_, directory)) = content_read(authority, asked) else { return };
        let prefix = RequiredAction::new(asked.action, &asked.bucket, &directory).resource();
        if policies.divide_reads(query, &prefix, &authority.facts.budget) {
            self.0.store(true, Relaxed);
        }
    }

    pub(super) fn is_needed(&self) -> bool {
        self.0.load(Relaxed)
    }

    /// Refuses the read of a content if the caller may read none of its paths.
    pub(super) async fn refusal(
        authority: &RequestAuthorizer,
        asked: &RequiredAction,
        settings: &BucketSettings,
    ) -> Result<Option<AccessVerdict>, StoreError> {
        let Some((view, _)) = content_read(authority, asked) else { return Ok(None) };
        let Some(keys) = view.keys_of_content(&asked.key).await? else { return Ok(None) };
        let found = authority.look(asked).await?.unwrap_or_default();
        for key in keys {
            let read = RequiredAction::new("s3:GetObject", &asked.bucket, &key);
            let verdict =
                authority.authorize_cached_with_object(&read, settings, Some(&found)).await?;
            if verdict.is_allowed() {
                return Ok(None);
            }
            tokio::task::yield_now().await;
        }
        let why = "reading a file by its hash also needs s3:GetObject for its path in a commit";
        Ok(Some(AccessVerdict::new(Effect::Denied, DecisionReason::Text(why.to_owned()))))
    }
}

/// The view and the repository's directory, if the action gives a content's bytes to another user
/// than root. Writers look for contents with HEAD.
fn content_read<'a>(
    authority: &'a RequestAuthorizer,
    asked: &RequiredAction,
) -> Option<(&'a dyn BucketView, String)> {
    let is_head = authority.facts.routed_operation() == "HeadObject";
    if !asked.reads_object() || is_head || authority.caller.is_root() {
        return None;
    }
    let view = authority.view_of(&asked.bucket)?;
    Some((view, view.directory_of_content(&asked.key)?))
}
