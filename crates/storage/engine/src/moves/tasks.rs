//! [`CopyTask`]: a share of a window's copying, stored as a document that any node can take.
//!
//! A *window* is the range of keys that is being moved, and the *mover* is the node that offers its
//! tasks. A *receipt* reports one verified copy.
//!
//! ```text
//! offered --take--> taken --finish--> finished, with receipts --the mover collects it--> removed
//! ```
//!
//! Each step is a conditional write, and a task is never offered twice, so at most one node ever
//! works on it (INV-MOVE-8). The documents' names are reused by the bucket's next window.

use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_engine_api::{StoreError, documents::DocumentFormat};
use holdfast_types::RegisterKey;
use prost::Message;

use crate::{drives::cork, set::task_documents};

use super::Moves;

pub(crate) const TASKS: DocumentFormat<CopyTask> = DocumentFormat::protobuf("move/task/");
const TASK_PREFIX: &str = TASKS.name;

/// The stored document. Never reuse a field number.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct CopyTask {
    #[prost(string, tag = "1")]
    pub(super) bucket: String,
    #[prost(uint32, tag = "2")]
    pub(super) index: u32,
    /// The task is valid while the bucket's window names this mover ID.
    #[prost(bytes = "vec", tag = "3")]
    pub(super) mover: Vec<u8>,
    /// The epoch that the mover has installed on the drives.
    #[prost(uint64, tag = "4")]
    pub(super) epoch: u64,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) first_key: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    pub(super) last_key: Bytes,
    /// Objects of several parts with more bytes than this are left to tasks with `parts`.
    #[prost(uint64, tag = "7")]
    pub(super) split_bytes: u64,
    /// If set, the task is to copy only these parts of `first_key`.
    #[prost(message, optional, tag = "8")]
    pub(super) parts: Option<PartSpan>,
    /// The lease ID of the node that has taken it.
    #[prost(uint64, optional, tag = "9")]
    pub(super) worker: Option<u64>,
    /// The verified copies, once it is finished.
    #[prost(bytes = "bytes", optional, tag = "10")]
    pub(super) receipts: Option<Bytes>,
}

/// Some parts of a version, by their indexes in its entry.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct PartSpan {
    #[prost(string, tag = "1")]
    pub(super) version: String,
    #[prost(uint32, tag = "2")]
    pub(super) start: u32,
    #[prost(uint32, tag = "3")]
    pub(super) end: u32,
}

impl CopyTask {
    /// Stores the task, replacing any task that an earlier window left under the same name.
    pub(super) async fn offer(&self, moves: &Moves) -> Result<bool, StoreError> {
        self.write(moves, Some(self), |stored| stored.is_none_or(|it| it.mover != self.mover)).await
    }

    /// Stores `next` if the stored document still equals `self`. Returns whether `next` was stored.
    pub(super) async fn replace(&self, moves: &Moves, next: &Self) -> Result<bool, StoreError> {
        self.write(moves, Some(next), |stored| stored == Some(self)).await
    }

    /// Removes the task in any state.
    pub(super) async fn remove(&self, moves: &Moves) -> Result<bool, StoreError> {
        self.write(moves, None, |stored| stored.is_some_and(|it| it.mover == self.mover)).await
    }

    async fn write(
        &self,
        moves: &Moves,
        next: Option<&Self>,
        replaces: impl Fn(Option<&Self>) -> bool + Send + Sync,
    ) -> Result<bool, StoreError> {
        let decide = task_documents::replace_if(TASKS, moves.sets.draw_operation(), next, replaces);
        let name = format!("{TASK_PREFIX}{}/{:04}", self.bucket, self.index);
        Box::pin(moves.sets.update_registry(&RegisterKey::document(&name), decide)).await
    }
}

/// The tasks of a bucket, or of all buckets.
pub(super) async fn list(moves: &Moves, bucket: Option<&str>) -> Result<Vec<CopyTask>, StoreError> {
    let prefix = bucket.map_or_else(|| TASK_PREFIX.to_owned(), |it| format!("{TASK_PREFIX}{it}/"));
    moves.sets.with_registry(|set, stamp| task_documents::list(TASKS, set, stamp, &prefix)).await
}

/// Removes the tasks of a bucket, or of all buckets.
pub(super) async fn remove_all(moves: &Moves, bucket: Option<&str>) -> Result<(), StoreError> {
    let tasks = list(moves, bucket).await?;
    let removals: Vec<_> = tasks.iter().map(|task| task.remove(moves)).collect();
    cork::gathered(try_join_all(removals)).await.map(drop)
}
