//! [`ReadQuery`]: the parameters of a read of one key, and a way to send that read to all drives.

use std::sync::Arc;

use holdfast_drive_api::{DriveError, DriveReply, DriveRequest, Read};
use holdfast_engine_api::StoreError;
use holdfast_register::{
    Answer, Basis, Judgement, KeyExtent, KeyView, Refusal, Target, judge, judge_latest,
};
use holdfast_types::{BucketStamp, VersionId};

use super::{SetDrives, messages::Calls, placement::Route};

/// The parameters of a read of one key.
#[derive(Clone, Debug)]
pub(crate) struct ReadQuery {
    pub(crate) scope: BucketStamp,
    pub(crate) route: Route,
    /// The version to read, or `None` for the latest.
    pub(crate) version: Option<VersionId>,
    /// Whether the replies should include inline shards.
    pub(crate) inline: bool,
}

impl ReadQuery {
    /// The Read request for one drive.
    pub(crate) fn request(&self, drives: &SetDrives) -> DriveRequest {
        DriveRequest::Read(Read {
            scope: drives.scope(self.scope),
            key: self.route.key.clone(),
            extent: self.version.map_or(KeyExtent::Front, KeyExtent::Only),
            inline: self.inline,
            known: None,
        })
    }

    /// The register to read.
    pub(crate) fn target(&self) -> Target {
        self.version.map_or(Target::Latest, Target::Version)
    }

    /// Queries all drives and waits for all of them. Returns what each drive that replies holds of
    /// the key, by shard.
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

    /// Evaluates the replies of all drives, and resolves nothing. For a given version, the result
    /// may be a tombstone. For the latest version, a deleted key counts as absent.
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

/// Fails if the drive refused the caller's bucket stamp or set epoch. The caller then retries the
/// whole request.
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
