//! What finished uploads leave behind: registers of parts, and kept answers past their time. [`UploadSweep`] decides
//! what may go.

use std::{future::ready, ops::ControlFlow, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use holdfast_register::upload::{
    SweepCommand, SweepReply, UploadSweep, UploadTransition,
    sweep::{Swept, is_everywhere},
};
use holdfast_types::{BucketPhase, BucketStamp, Keyspace, NodeIndex, OperationId, VersionId};

use crate::{
    bucket::record::BucketRecord,
    drives::cork,
    error::{StoreError, damaged},
    set::{Set, draft::Draft, scan::OpenOnes},
    task,
};

use super::{
    Uploads,
    parts::{UploadAt, UploadParts},
    record::UploadState,
};

/// Parts asked after or freed at once.
const PARTS_AT_ONCE: usize = 64;

/// When a finished upload is looked at again, seconds after its completion; what is left then is found
/// by [`Uploads::clean_up`].
const LOOKS_SECONDS: [u64; 5] = [1, 5, 30, 120, 600];

/// How often some node of the cluster sweeps.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);

/// Registers looked at in one scan of a sweep.
const SWEEP_NAMES: usize = 1_000;

impl UploadParts<'_> {
    /// Frees a finished upload's parts in the background, as soon as the drives allow.
    pub(super) fn clean_up_soon(self) {
        let (set, at) = (self.set.clone(), self.at.clone());
        task::detach(async move {
            for seconds in LOOKS_SECONDS {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                match (UploadParts { set: &set, at: &at }).clean_up().await {
                    Ok(true) => return,
                    Ok(false) => {}
                    Err(error) => tracing::debug!(upload = %at.upload, %error, "sweep"),
                }
            }
        });
    }

    /// Frees the parts of an upload that is completed or gone, those that may go now. Whether nothing
    /// is left of them.
    ///
    /// # Errors
    /// [`StoreError`] when the set cannot answer.
    pub(crate) async fn clean_up(self) -> Result<bool, StoreError> {
        let Self { set, at } = self;
        let mut sweep = UploadSweep::new(set.drives.n());
        let swept = loop {
            let reply = match sweep.command() {
                SweepCommand::Read => {
                    let register = at.register();
                    let found = set.read(at.stamp, &register, Some(VersionId::NULL)).await?;
                    let state =
                        UploadState::of(found.as_ref()).map_err(|e| damaged(&register, &e))?;
                    SweepReply::Phase(state.map(|state| state.status.phase()))
                }
                SweepCommand::List => SweepReply::Numbers(self.numbers().await?),
                SweepCommand::AskObject => {
                    SweepReply::Object(set.judged_by_all(at.stamp, &at.object()).await?)
                }
                SweepCommand::AskParts(named) => {
                    SweepReply::Numbers(self.held_everywhere(named).await)
                }
                SweepCommand::Free(numbers) => {
                    self.free(numbers).await;
                    SweepReply::Freed
                }
            };
            match sweep.on_reply(reply) {
                ControlFlow::Continue(next) => sweep = next,
                ControlFlow::Break(swept) => break swept,
            }
        };
        match swept {
            Swept::Clean => Ok(true),
            Swept::Kept => Ok(false),
            Swept::Undecided => {
                let message = "cannot free the parts: the object is being written".to_owned();
                Err(StoreError::Unknown { message })
            }
            Swept::Unheard { have, need } => Err(set.drives.below_quorum(need, have, &[])),
        }
    }

    /// Of these parts those of which every drive holds the shard that this operation wrote.
    async fn held_everywhere(self, named: Vec<(u16, OperationId)>) -> Vec<u16> {
        let Self { set, at } = self;
        let held = |(number, operation)| async move {
            let judged = set.judged_by_all(at.stamp, &at.part(number)).await.ok()?;
            is_everywhere(set.drives.n(), &judged, operation).then_some(number)
        };
        let held = stream::iter(named).map(held).buffer_unordered(PARTS_AT_ONCE);
        cork::gathered(held.filter_map(ready).collect()).await
    }

    /// Gives the registers of parts back; their bytes go with the last entry that names them. What
    /// fails is found by the next sweep.
    pub(crate) async fn free(self, numbers: Vec<u16>) {
        let at = self.at;
        let free = |number| self.free_part(number);
        let freeing = stream::iter(numbers).map(free).buffer_unordered(PARTS_AT_ONCE);
        let failed = freeing.filter(|outcome| ready(outcome.is_err()));
        let failed = cork::gathered(failed.count()).await;
        if failed > 0 {
            tracing::info!(upload = %at.upload, failed, "parts of a finished upload are left over");
        }
    }

    async fn free_part(self, number: u16) -> Result<(), StoreError> {
        let Self { set, at } = self;
        let draft = Draft::tombstone(OperationId::draw(set.drives.random.as_ref()));
        // The upload is over: its phase allows changes to nobody else.
        let route = set.drives.route(&at.part(number))?.unguarded();
        set.write_on(at.stamp, &route, VersionId::NULL, draft).await.map(|_| ())
    }
}

impl Uploads {
    /// Cleans up after uploads, every node in its turn: each begins at another time, and once an hour is enough for all.
    pub(crate) fn start(self: &Arc<Self>, node: NodeIndex) {
        let nodes = self.sets.seams.nodes.len().max(1) as u32;
        let uploads = Arc::downgrade(self);
        task::detach(async move {
            tokio::time::sleep(SWEEP_EVERY * (u32::from(node.0) + 1)).await;
            loop {
                let Some(uploads) = uploads.upgrade() else { return };
                if let Err(error) = uploads.clean_up().await {
                    tracing::info!(%error, "cleanup of finished uploads is deferred");
                }
                drop(uploads);
                tokio::time::sleep(SWEEP_EVERY * nodes).await;
            }
        });
    }

    /// Frees what finished and aborted uploads of all buckets left behind, and forgets kept answers
    /// past their time.
    ///
    /// # Errors
    /// [`StoreError`] when a set cannot answer.
    pub(crate) async fn clean_up(&self) -> Result<(), StoreError> {
        let mut start = Some(Bytes::new());
        while let Some(from) = start {
            let (scope, space) = (BucketStamp::REGISTRY, Keyspace::Bucket);
            let page = self.sets.first().scan(scope, space, from, None, SWEEP_NAMES).await?;
            for (key, candidate) in page.entries {
                let record = BucketRecord::of(Some(&candidate)).map_err(|e| damaged(&key, &e))?;
                let live = record.filter(|record| record.phase() == BucketPhase::Live);
                if let Some(record) = live {
                    match self.clean_up_bucket(record.stamp()).await {
                        // It has other settings since the page was read: the next sweep finds it.
                        Err(StoreError::BucketChanged { .. }) => {}
                        swept => swept?,
                    }
                }
            }
            start = page.next;
        }
        Ok(())
    }

    async fn clean_up_bucket(&self, stamp: BucketStamp) -> Result<(), StoreError> {
        for set in self.sets.all() {
            for space in [Keyspace::Part, Keyspace::Upload] {
                let mut start = Some(Bytes::new());
                let mut last = None;
                while let Some(from) = start {
                    let names = (from, None);
                    let page =
                        set.scan_with(stamp, space, names, SWEEP_NAMES, OpenOnes::Leave).await?;
                    for (register, _) in page.entries {
                        let split = register.upload_parts().map_err(|e| damaged(&register, &e))?;
                        let at = UploadAt::new(stamp, &split.0, split.1);
                        if last != Some(at.upload) {
                            last = Some(at.upload);
                            self.clean_up_one(set, &at, space).await?;
                        }
                    }
                    start = page.next;
                }
            }
        }
        Ok(())
    }

    async fn clean_up_one(
        &self,
        set: &Set,
        at: &UploadAt,
        space: Keyspace,
    ) -> Result<(), StoreError> {
        if !(UploadParts { set, at }).clean_up().await? || space == Keyspace::Part {
            return Ok(());
        }
        self.change_status(at, UploadTransition::Forget, None).await.map(|_| ())
    }
}
