//! [`ShardCopy`]: copies a shard into free blocks, in short steps.
//!
//! Every block is verified before it is written. The copy is then synced, and read back from the
//! device before the old location may be freed (INV-VOL-4). A crash between steps leaves the copy's
//! blocks free (INV-VOL-2).

use holdfast_drive_api::{DriveError, UploadHandle};
use holdfast_types::ErrorClass;

use crate::volume::{
    read::{HeldLocation, Medium, ShardReader, unread},
    upload::{UploadPort, VolumeUpload},
};

/// Bytes read at once.
pub(super) const COPY_BYTES: usize = 1 << 20;

/// A copy in progress. Dropping it before it is fully written frees its blocks.
pub(crate) struct ShardCopy {
    port: UploadPort,
    len: u64,
    phase: Phase,
}

enum Phase {
    /// The bytes before `at` are written.
    Writing { source: ShardReader, upload: Box<VolumeUpload>, at: u64 },
    /// The shard's blocks before `block` were read back.
    Verifying { copy: ShardReader, handle: UploadHandle, block: u64 },
}

/// The result of a step.
pub(crate) enum CopyProgress {
    Unfinished(Box<ShardCopy>),
    Finished(UploadHandle),
}

impl ShardCopy {
    pub fn new(port: UploadPort, source: ShardReader, len: u64, upload: VolumeUpload) -> Self {
        Self { port, len, phase: Phase::Writing { source, upload: Box::new(upload), at: 0 } }
    }

    /// Bytes that are not written yet.
    pub(crate) const fn unwritten_bytes(&self) -> u64 {
        match &self.phase {
            Phase::Writing { at, .. } => self.len - *at,
            Phase::Verifying { .. } => 0,
        }
    }

    /// Writes up to `bytes_max` bytes of the copy, with blocking I/O. Once the whole copy is
    /// written, each step reads about `bytes_max` bytes of it back.
    ///
    /// # Errors
    /// `Damaged` if the original is corrupt. The copy's blocks are free after any error.
    pub fn step(self, bytes_max: u64) -> Result<CopyProgress, DriveError> {
        let Self { port, len, phase } = self;
        let (copy, handle, block) = match phase {
            Phase::Verifying { copy, handle, block } => (copy, handle, block),
            Phase::Writing { source, mut upload, at } => {
                let end = len.min(at + bytes_max);
                write(&source, &mut upload, at, end)?;
                if end < len {
                    let phase = Phase::Writing { source, upload, at: end };
                    return Ok(CopyProgress::Unfinished(Box::new(Self { port, len, phase })));
                }
                let handle = upload.finish()?;
                let Some(uploaded) = port.find(handle) else {
                    return Ok(CopyProgress::Finished(handle));
                };
                let location =
                    HeldLocation::hold_extents(port.volumes(), uploaded.len, uploaded.extents);
                (source.elsewhere(location), handle, 0)
            }
        };
        match read_back(&copy, block, bytes_max) {
            Ok(block) if block == copy.block_count() => Ok(CopyProgress::Finished(handle)),
            Ok(block) => {
                let phase = Phase::Verifying { copy, handle, block };
                Ok(CopyProgress::Unfinished(Box::new(Self { port, len, phase })))
            }
            Err(cause) => {
                port.discard(handle);
                // The original is intact, so this is not `Damaged`.
                let message = format!("move shard: the copy cannot be read back: {cause}");
                Err(DriveError::failed(copy.drive, ErrorClass::Unavailable, message))
            }
        }
    }
}

fn write(
    source: &ShardReader,
    upload: &mut VolumeUpload,
    start: u64,
    end: u64,
) -> Result<(), DriveError> {
    for at in (start..end).step_by(COPY_BYTES) {
        let mut bytes = vec![0; (end - at).min(COPY_BYTES as u64) as usize];
        source.read_raw(at, &mut bytes).map_err(|error| unread(source.drive, &error))?;
        upload.write(&bytes)?;
    }
    Ok(())
}

/// Verifies about `bytes_max` bytes from block `first` on. Once the last block is verified, it also
/// verifies the extent headers. Returns the number of the next block.
fn read_back(copy: &ShardReader, first: u64, bytes_max: u64) -> Result<u64, String> {
    let block_bytes = u64::from(copy.geometry.block_bytes.max(1));
    let end = copy.block_count().min(first + bytes_max.div_ceil(block_bytes));
    let at_once = (COPY_BYTES as u64 / block_bytes).max(1);
    for block in (first..end).step_by(at_once as usize) {
        let count = at_once.min(end - block);
        copy.read_from(Medium::Device, block, count).map_err(|error| error.to_string())?;
    }
    if end < copy.block_count() {
        return Ok(end);
    }
    match copy.headers().map_err(|error| error.to_string())? {
        (Some(_), true) => Ok(end),
        _ => Err("its extents do not begin with its headers".to_owned()),
    }
}
