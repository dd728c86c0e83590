//! What is asked of a key, and what all drives of its set say of it.

use std::sync::Arc;

use holdfast_drive_api::{DriveError, DriveReply, DriveRequest, Read};
use holdfast_engine_api::StoreError;
use holdfast_register::{
    Answer, Basis, Judgement, KeyExtent, KeyView, Refusal, Target, judge, judge_latest,
};
use holdfast_types::{BucketStamp, VersionId};

use super::{SetDrives, messages::Calls, placement::Route};

/// What is asked of a key.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    pub(crate) scope: BucketStamp,
    pub(crate) route: Route,
    /// The latest when `None`.
    pub(crate) version: Option<VersionId>,
    /// Whether shards that ride in the drives' logs are wanted along.
    pub(crate) inline: bool,
}

impl Question {
    /// The question as one drive is asked it.
    pub(crate) fn request(&self, drives: &SetDrives) -> DriveRequest {
        DriveRequest::Read(Read {
            scope: drives.scope(self.scope),
            key: self.route.key.clone(),
            extent: self.version.map_or(KeyExtent::Front, KeyExtent::Only),
            inline: self.inline,
            known: None,
        })
    }

    /// The register that it is about.
    pub(crate) fn target(&self) -> Target {
        self.version.map_or(Target::Latest, Target::Version)
    }

    /// What each drive that answers shows, by shard. All of them are waited for.
    pub(crate) async fn views(
        &self,
        drives: &Arc<SetDrives>,
    ) -> Result<Vec<(u8, KeyView)>, StoreError> {
        let mut calls = Calls::default();
        let all = (0..drives.n()).map(|shard| (shard, self.request(drives)));
        drives.send(&self.route, 0, all.collect(), &mut calls);
        let mut views = Vec::new();
        for (shard, result) in calls.all().await {
            match result {
                Ok(DriveReply::View { view, .. }) => views.push((shard, view)),
                Ok(_) => {}
                Err(error) => check_scope(&error)?,
            }
        }
        Ok(views)
    }

    /// What all drives together say of the key, or of one version of it; nothing is resolved. Of a version it
    /// is told when it is gone, too; of a key that is the same as nothing.
    pub(crate) async fn judged(&self, drives: &Arc<SetDrives>) -> Result<Judgement, StoreError> {
        let mut answers = vec![Answer::None; usize::from(drives.n())];
        for (shard, view) in self.views(drives).await? {
            answers[usize::from(shard)] = Answer::View(view);
        }
        Ok(match self.target() {
            Target::Latest => judge_latest(Basis::Reads, drives.quorum, &answers),
            Target::Version(version) => judge(Basis::Reads, drives.quorum, &answers, version),
        })
    }
}

/// Fails when the drive says that the caller's view of the bucket, or of the set, is old: the request starts again.
pub(crate) fn check_scope(error: &DriveError) -> Result<(), StoreError> {
    match error {
        DriveError::Refused {
            refusal: Refusal::BucketOutdated { current } | Refusal::BucketNotLive { current },
            ..
        } => Err(StoreError::BucketChanged { current: *current }),
        DriveError::Refused { refusal: Refusal::SetOutdated { current }, .. } => {
            Err(StoreError::SetChanged { current: *current })
        }
        _ => Ok(()),
    }
}
