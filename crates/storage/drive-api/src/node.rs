//! [`Node`]: how drives are reached. One message carries the requests for all drives of a node, so
//! that a request costs one hop a node.
//!
//! Carriers: the local supervisor actor, the gRPC client, and the in-memory double of tests. Deadlines,
//! metrics and faults are added by wrapping; wrappers implement every method.
//!
//! One message, but not one fate: when a drive is late, its siblings' answers come without it.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, stream::BoxStream};
use holdfast_macros::dyn_async;
use holdfast_types::{DriveId, ErrorClass};

use crate::{DriveError, DriveRequest, DriveResult, ShardRead, UploadHandle, UploadTarget};

/// Blocks of one shard, in order.
pub type BlockStream = BoxStream<'static, Result<Blocks, DriveError>>;

/// Some blocks of a shard.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Blocks {
    /// Whole blocks with their checksums, or a part of one.
    pub bytes: Bytes,
    /// Whether all of them were verified in this process, while they were in the processor's cache
    /// ([`ShardRead::verify`](crate::ShardRead)). What came over a network never is.
    pub verified: bool,
}

impl Blocks {
    /// Blocks that nobody has looked at.
    #[must_use]
    pub const fn unseen(bytes: Bytes) -> Self {
        Self { bytes, verified: false }
    }
}

/// Some answers of a call, each with the place of its request in the batch.
pub type AnswerPart = Vec<(usize, DriveResult)>;

/// The answers of a call in the parts in which they come. It ends when every request has its one answer.
pub type Answers = BoxStream<'static, AnswerPart>;

/// An answer waits this long for those of other drives, or as long as it took itself: longer than drives
/// that are well differ, so that nearly every call is answered in one part.
pub const SIBLINGS_WAIT: Duration = Duration::from_millis(25);

/// The drives of one node.
#[dyn_async]
pub trait Node: Send + Sync + 'static {
    /// Where it is, for messages to people: `http://storage-node1:9000`.
    fn name(&self) -> &str;

    /// Grows whenever anything comes from the node, be it no answer: who is busy is heard of, who is paused or gone is not.
    /// `None`: it is this process.
    fn heard(&self) -> Option<u64>;

    /// Sends each drive its requests. Requests to one drive are taken in order; different drives work at
    /// the same time. The answers come together; when drives are late, those of the others come first (see
    /// [`SIBLINGS_WAIT`]). Nothing need be sent before the first part is waited for.
    ///
    /// Always answers every request: when the node cannot be reached, each by an error of class
    /// `Unavailable` or, if it may have been carried out, `TimedOut`. Never waits beyond `deadline`.
    fn ask(&self, deadline: Duration, batch: Vec<(DriveId, DriveRequest)>) -> Answers;

    /// As [`Self::ask`], for who needs all answers: one result a request, in the order of `batch`.
    async fn call(
        &self,
        deadline: Duration,
        batch: Vec<(DriveId, DriveRequest)>,
    ) -> Vec<DriveResult> {
        let silent = |(drive, _): &(DriveId, _)| Err(unanswered(*drive));
        let mut results: Vec<DriveResult> = batch.iter().map(silent).collect();
        let mut answers = self.ask(deadline, batch);
        while let Some(part) = answers.next().await {
            for (place, result) in part {
                results[place] = result;
            }
        }
        results
    }

    /// Opens one stream that carries the shards for several drives of the node.
    ///
    /// # Errors
    /// When the stream cannot be opened. A single drive that refuses shows in
    /// [`ShardUpload::finish`] and does not disturb the others.
    async fn upload(&self, targets: Vec<UploadTarget>) -> Result<Box<dyn ShardUpload>, DriveError>;

    /// Opens a stream of blocks of one shard, as they lie on the drive. Whoever reads them verifies those that are not
    /// [`Blocks::verified`] (INV-BLOCK-1), and tells the drive by [`Verify`](crate::Verify) of what is not right.
    /// A finished upload can be read before an entry names it.
    ///
    /// # Errors
    /// When the shard is not there or the drive does not serve; later errors come in the stream.
    async fn read_shard(&self, read: ShardRead) -> Result<BlockStream, DriveError>;
}

/// Shards on their way to the drives of one node. Dropped unfinished, it leaves nothing behind.
#[dyn_async]
pub trait ShardUpload: Send {
    /// Sends the next bytes of the shard of `targets[target]`, of any length. Waits when the
    /// node is behind (bounded memory).
    ///
    /// # Errors
    /// When the node is lost; all its targets are lost with it.
    async fn send(&mut self, target: usize, blocks: Bytes) -> Result<(), DriveError>;

    /// How many targets [`Self::send_joined`] takes at most. More than one saves messages.
    fn joined_targets_max(&self) -> usize {
        1
    }

    /// Sends the next block of each of `targets`. `blocks` holds them in that order, and all have
    /// the same length.
    ///
    /// This is only for blocks that this process has just encoded, with the salts of the targets.
    /// Its own drives write them without computing their checksums again.
    ///
    /// # Errors
    /// As [`Self::send`].
    async fn send_joined(
        &mut self,
        targets: Range<usize>,
        blocks: Bytes,
    ) -> Result<(), DriveError> {
        assert_eq!(targets.len(), 1, "blocks are joined only for an upload that asks for it");
        self.send(targets.start, blocks).await
    }

    /// Waits until the node ends the stream early, and returns the reason. A sender that is waiting
    /// for its client learns of a lost node this way. Safe to cancel.
    async fn closed(&mut self) -> DriveError {
        std::future::pending().await
    }

    /// Ends all shards; returns, for each target in order, the handle under which the shard is on
    /// stable media, or why it is not.
    async fn finish(self: Box<Self>) -> Vec<Result<UploadHandle, DriveError>>;
}

/// What is said for a drive that has not answered in time.
#[must_use]
pub fn unanswered(drive: DriveId) -> DriveError {
    let message = "no response within the deadline; the effect is unknown";
    DriveError::failed(drive, ErrorClass::TimedOut, message)
}
