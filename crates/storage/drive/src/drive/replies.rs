//! [`Replies`]: the replies that a drive has decided but not sent yet. Sending does not need the
//! drive's state, so it happens after the drive's lock is released. It includes reading and
//! verifying inline shards, building the pages of scans, and waking the callers.
//!
//! A reply is fixed when it is decided, together with the log batch that it has to wait for
//! (INV-DRIVE-GATE). From then on, the space of its shards is not reused until they have been read.

use std::sync::Arc;

use holdfast_drive_api::DriveReply;

use crate::{
    log::commits::{CommitWaiters, Completion},
    requests::{
        scan::ScanReply,
        view::{ReadJob, ViewReply},
    },
    state::decision::BasisBatch,
};

/// The content of a reply.
pub(super) enum ReplyBody {
    Whole(DriveReply),
    /// The reply to a Read or a Prepare, whose inline shards may still have to be read.
    View(ViewReply),
    Scan(Box<ScanReply>),
}

/// One decided request.
pub(super) struct DecidedReply {
    pub body: ReplyBody,
    pub basis: BasisBatch,
    pub done: Completion,
    /// The span of the request.
    pub span: tracing::Span,
}

impl DecidedReply {
    /// Sends the reply as soon as its batch is durable. Returns a job if the reply has to wait for
    /// a read from the device.
    pub(super) fn send(self, commits: &Arc<CommitWaiters>) -> Option<ReadJob> {
        let Self { body, basis, done, span } = self;
        let _within = span.enter();
        let result = match body {
            ReplyBody::View(view) => return view.send(commits, basis, done),
            ReplyBody::Scan(scan) => scan.build(),
            ReplyBody::Whole(reply) => Ok(reply),
        };
        commits.answer(basis.batch(), done, result);
        None
    }
}

/// Replies of one drive, in the order of their decisions.
pub(crate) struct Replies {
    /// Set by the drive if there are any replies.
    pub(super) commits: Option<Arc<CommitWaiters>>,
    pub(super) replies: Vec<DecidedReply>,
}

impl Replies {
    /// An empty list with room for `count` replies.
    pub(crate) fn with_capacity(count: usize) -> Self {
        Self { commits: None, replies: Vec::with_capacity(count) }
    }

    /// Sends them, and returns jobs for those that have to wait for the device.
    pub(crate) fn send(self) -> Vec<ReadJob> {
        let Some(commits) = self.commits else { return Vec::new() };
        self.replies.into_iter().filter_map(|reply| reply.send(&commits)).collect()
    }
}
