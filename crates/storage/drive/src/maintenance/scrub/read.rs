//! The scrub's reads of shards and runs. They run on an I/O thread, and read from the medium.

use std::collections::VecDeque;

use holdfast_drive_api::{
    DriveError,
    scrub::{SEEK_BYTES, ShardCount},
};
use holdfast_types::{ErrorClass, Geometry, OperationId, limits};

use crate::{
    lsm::runs::Run,
    maintenance::job::TurnToken,
    value::{LocationRecord, ShardLocation},
    volume::read::{Medium, ShardReader},
};

use super::ScrubStep;

/// The size of one read.
const READ_BYTES: u64 = 1 << 20;

/// The number of retries, one a second, of a read that fails without showing corruption. After the
/// last retry, the data counts as missed.
pub(super) const TRIES_MAX: u32 = 60;

/// The shards of one step.
pub(crate) struct ScrubQueue {
    /// The shards can be read once this batch is durable.
    pub batch: u64,
    pub items: VecDeque<Item>,
    /// The next block to read of the first shard.
    pub block: u64,
    /// The number of consecutive reads of the first shard that failed without showing corruption.
    pub tries: u32,
    pub taken: ShardCount,
    pub read: ShardCount,
}

/// A shard to be read.
pub(crate) struct Item {
    pub operation: OperationId,
    pub len: u64,
    pub reader: ShardReader,
}

impl Item {
    /// Reads and verifies some blocks, starting at block `from`. Returns their number, and whether
    /// the extent headers are intact. The headers are checked only when `from` is 0.
    fn read(&mut self, from: u64) -> Result<(u64, bool), DriveError> {
        let mut is_headed = true;
        if from == 0 {
            let (header, all_right) = self.reader.headers()?;
            if let Some(header) = header {
                self.reader.geometry = plain(self.len, header.geometry.block_bytes);
            }
            is_headed = all_right;
        }
        let geometry = self.reader.geometry;
        let count = (READ_BYTES / u64::from(geometry.block_bytes)).max(1);
        let count = count.min(geometry.stripe_count() - from);
        self.reader.read_from(Medium::Device, from, count)?;
        Ok((count, is_headed))
    }
}

/// Reads shards until the budget is spent. The rest of a shard is skipped after a corrupt block.
pub(crate) fn read_shards(
    begun: u64,
    budget: u64,
    mut queue: Box<ScrubQueue>,
    token: TurnToken,
) -> ScrubStep {
    assert!(budget > 0, "a scrub step needs a budget to make progress");
    let mut cost = 0;
    let mut corrupt = Vec::new();
    while let Some(item) = queue.items.front_mut().filter(|_| cost < budget) {
        let read = item.read(queue.block);
        let geometry = item.reader.geometry;
        let bytes =
            read.as_ref().map_or(READ_BYTES, |(count, _)| count * u64::from(geometry.block_bytes));
        let unread = item.len.saturating_sub(queue.block * u64::from(geometry.block_bytes));
        cost += bytes.min(unread) + if queue.block == 0 { SEEK_BYTES } else { 0 };
        match read {
            Ok((count, is_headed)) => {
                // A shard with corrupt headers is reported too, so that `verification` rewrites
                // them.
                corrupt.extend((!is_headed).then_some(item.operation));
                (queue.block, queue.tries) = (queue.block + count, 0);
                if queue.block < geometry.stripe_count() {
                    continue;
                }
                queue.read.add(ShardCount::one(item.len));
            }
            Err(error) if error.class() == ErrorClass::Damaged => {
                corrupt.push(item.operation);
                queue.read.add(ShardCount::one(item.len));
            }
            Err(_) if queue.tries < TRIES_MAX => {
                queue.tries += 1;
                break;
            }
            Err(error) => {
                tracing::warn!(%error, "the scrub skipped a shard that it cannot read");
            }
        }
        (queue.block, queue.tries) = (0, 0);
        queue.items.pop_front();
    }
    ScrubStep::Shards { begun, cost, queue, corrupt, token }
}

/// Verifies a run's blocks, starting at block `at`. After the last one, it verifies the run's block
/// index, Bloom filter and footer.
pub(crate) fn read_run(
    begun: u64,
    budget: u64,
    mut at: usize,
    run: &Run,
    token: TurnToken,
) -> ScrubStep {
    let (mut bytes, mut met, mut end) = (0, Vec::new(), None);
    while bytes < budget {
        if at < run.block_count() {
            let found = run.verify_blocks(at);
            for error in found.failed {
                tracing::warn!(%error, run = run.meta().id.0, "the scrub cannot read a run");
            }
            met.extend(found.corrupt);
            (at, bytes) = (found.next, bytes + found.bytes);
            continue;
        }
        match run.verify_frame() {
            Ok(Some(len)) => bytes += len,
            corrupt => {
                tracing::error!(
                    run = run.meta().id.0, rotten = ?corrupt, "a run's frame is corrupt"
                );
                run.note_corrupt_frame();
            }
        }
        end = Some(run.meta().bytes);
        break;
    }
    ScrubStep::Run { begun, at, bytes, met, end, token }
}

/// A geometry whose shard has `len` bytes in blocks of `block_bytes`. That is enough to verify the
/// shard, whose real geometry is in a register that the scrub does not know.
pub(crate) const fn plain(len: u64, block_bytes: u32) -> Geometry {
    let size = len - len.div_ceil(block_bytes as u64) * CHECKSUM;
    Geometry { data_shards: 1, total_shards: 1, block_bytes, size }
}

const CHECKSUM: u64 = holdfast_types::geometry::CHECKSUM_BYTES as u64;

/// The block size to assume for a shard, unless an extent header gives the real one.
pub(crate) fn block_guess(record: &LocationRecord) -> u32 {
    let inline = matches!(record.location, ShardLocation::Inline { .. });
    // An inline shard is always a single block.
    let len = u32::try_from(record.location.len()).unwrap_or(u32::MAX);
    if inline { len.max(limits::BLOCK_BYTES) } else { limits::BLOCK_BYTES }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The geometry from `plain` has the same shard length and stripe count as the real one.
    #[test]
    fn a_plain_shape_is_as_long() {
        for size in [1_u64, 100, 128 << 10, (128 << 10) - 16, 3 << 20, (700 << 20) + 5] {
            for k in [1, 2, 5, 12] {
                let shape = Geometry::new(k, 16, size);
                let plain = plain(shape.shard_len(), shape.block_bytes);
                assert_eq!(plain.shard_len(), shape.shard_len());
                assert_eq!(plain.stripe_count(), shape.stripe_count());
            }
        }
    }
}
