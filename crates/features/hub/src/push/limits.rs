//! The limits of pushes. docs/hub.md states them.

use std::time::Duration;

/// The largest file. A node holds a ten-thousandth of it in memory, as one part.
pub(super) const FILE_BYTES_MAX: u64 = 500_000_000_000;

/// The largest commit or Xet shard. It fits a thousand files of `INLINE_BYTES_MAX` in Base64.
pub(super) const DOCUMENT_BYTES_MAX: usize = 96 << 20;

/// The largest of the other JSON bodies.
pub(super) const JSON_BYTES_MAX: usize = 2 << 20;

/// The largest new text file that clients are told to send inside the commit.
pub(super) const INLINE_BYTES_MAX: u64 = 64 << 10;

/// The most files in one request that prepares a commit. Clients send 256.
pub(super) const BATCH_FILES_MAX: usize = 1_000;

/// The content of one xorb, or of one part of Git LFS.
pub(super) const PIECE_BYTES_MAX: u64 = 64 << 20;

/// The most URLs of parts in one response. They are enough for 3 TB.
pub(super) const BATCH_PARTS_MAX: u64 = 50_000;

/// The longest message that a commit keeps.
pub(super) const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// The size of all paths of a commit, with which its list still fits in a node's cache.
pub(super) const PATHS_BYTES_MAX: usize = 16 << 20;

/// The longest time for sending a commit or a shard, whose memory other pushes may wait for.
pub(super) const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(300);

/// The longest pause within a request's body.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
