//! The worker that checks stale tags again, and deletes what interrupted fetches have left.
//!
//! A tag is *stale* while it fails to follow the upstream hub. A *fetch* downloads one file from
//! that hub.

use std::{sync::Arc, time::Duration};

use holdfast_hub_format::FetchState;
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;

use super::{
    calls::OwnerCall,
    lookup,
    state::{HubNode, StaleTag},
    tags,
};
use crate::response::{HubError, HubResult};

/// One round every five minutes.
const ROUNDS_PER_DAY: u32 = 288;

/// An interrupted fetch can be continued for an hour after its last part.
const UPLOAD_LIVES_PER_DAY: u32 = 24;

pub(crate) struct FetchCleanup(pub(crate) Arc<HubNode>);

#[dyn_async]
impl Worker for FetchCleanup {
    fn name(&self) -> &'static str {
        "hub-cleanup"
    }

    fn pause(&self) -> Duration {
        (self.0.config.day / ROUNDS_PER_DAY).max(Duration::from_secs(1))
    }

    fn may_wait(&self) -> bool {
        true
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        for tag in tags::drop_settled_tags(&self.0).await {
            self.retry(tag).await;
        }
        let cleaning = async {
            // A standby's objects are deleted only through the primary.
            if self.0.check_writable().await.is_ok() {
                self.abort_idle_uploads().await?;
            }
            Ok(())
        };
        cleaning.await.map_err(|error: HubError| {
            WorkerError::Failed(format!("cannot clean up the hub's fetches: {error}"))
        })
    }
}

impl FetchCleanup {
    /// Checks a stale tag again, and records any new failure for that tag. If this node cannot
    /// reach upstream, it calls the other nodes, and the tag is no longer stale once one succeeds.
    async fn retry(&self, tag: StaleTag) {
        let hub = &self.0;
        let StaleTag { repository, name, .. } = tag;
        if lookup::update(hub, &repository, &name).await.is_err_and(|error| error.is_offline) {
            let call =
                OwnerCall::Revision { repository: repository.clone(), revision: name.clone() };
            for node in hub.config.peers.connected() {
                if hub.call_node(&node, &call, false).await.is_ok() {
                    tags::note_tag(hub, &repository, &name, None);
                    return;
                }
            }
        }
    }

    async fn abort_idle_uploads(&self) -> HubResult<()> {
        let bucket = &self.0.bucket;
        let life_micros = (self.0.config.day / UPLOAD_LIVES_PER_DAY).as_micros() as u64;
        let mut uploads = bucket.open_uploads("").await?;
        let oldest = bucket.clock.wall_micros().saturating_sub(life_micros);
        uploads.retain(|it| it.created_micros < oldest);
        if uploads.is_empty() {
            return Ok(());
        }
        let status = self.0.status().await?;
        for upload in uploads.into_iter().filter(|_| status.silent_nodes.is_empty()) {
            let key = String::from_utf8_lossy(&upload.key);
            // The status also lists a fetch that has just failed, and its client may be about to
            // retry.
            let is_wanted = status.fetches.iter().any(|it| {
                it.state != FetchState::Stored
                    && (it.key == key || key.ends_with(&format!("{}/{}", it.commit, it.path)))
            });
            if is_wanted {
                continue;
            }
            let parts = bucket.parts_of(&key, upload.upload).await?;
            if parts.iter().all(|part| part.modified_micros < oldest) {
                let aborted = bucket.abort_upload(&key, &upload.upload.to_string()).await;
                aborted.map_err(HubError::unavailable)?;
            }
        }
        Ok(())
    }
}
