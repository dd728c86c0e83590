//! Reads and verifies stored shards, both inline ones and those in volumes. The methods that read
//! are blocking and belong on I/O threads, except for those whose names begin with `try_`.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::{DriveError, Excerpt};
use holdfast_erasure::{Salt, open_block, seal_owned};
use holdfast_types::{DriveId, ErrorClass, Geometry, RegisterKey, geometry::CHECKSUM_BYTES};

use crate::{
    device::{AlignedBuf, BLOCK, BLOCK_U64, DiskError, DiskFile},
    value::{Extent, ShardLocation},
    volume::{VolumeSet, extent::ExtentHeader},
};

/// The most bytes that are read at once while a whole shard is verified. If a block is longer than
/// this, one block is read at a time.
const VERIFY_BYTES: u32 = 1 << 20;

/// Reads blocks of one shard. The shard's space is not reused while the reader lives.
pub struct ShardReader {
    pub(crate) drive: DriveId,
    pub(crate) salt: Salt,
    pub(crate) geometry: Geometry,
    pub(crate) source: HeldLocation,
}

/// Where bytes are read from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Medium {
    /// The page cache, which reads from the device on a miss.
    Cache,
    /// The device itself, where the system allows it.
    Device,
}

impl Medium {
    pub(crate) fn fill(
        self,
        file: &dyn DiskFile,
        offset: u64,
        buf: &mut [u8],
    ) -> Result<(), DiskError> {
        match self {
            Self::Cache => file.read_at(offset, buf),
            Self::Device => file.read_medium(offset, buf),
        }
    }
}

/// A shard's location, held against reuse. Extents are released by dropping the [`ShardReader`]
/// that owns this value, not by dropping the value itself.
pub(crate) enum HeldLocation {
    /// In a segment of the log; `file` keeps that segment from being reused.
    Inline { file: Arc<dyn DiskFile>, offset: u64, len: u64 },
    /// In volumes.
    Extents { volumes: Arc<VolumeSet>, extents: Vec<Extent>, len: u64 },
}

impl HeldLocation {
    /// Holds the extents of a location; `None` if it is not in volumes.
    pub(crate) fn hold(volumes: &Arc<VolumeSet>, location: &ShardLocation) -> Option<Self> {
        let ShardLocation::Extents { len, extents } = location else { return None };
        Some(Self::hold_extents(volumes, *len, extents.clone()))
    }

    /// Holds extents with a shard of `len` bytes.
    pub(crate) fn hold_extents(volumes: &Arc<VolumeSet>, len: u64, extents: Vec<Extent>) -> Self {
        volumes.hold(&extents);
        Self::Extents { volumes: volumes.clone(), extents, len }
    }

    fn len(&self) -> u64 {
        match self {
            Self::Inline { len, .. } | Self::Extents { len, .. } => *len,
        }
    }

    /// Fills `buf` from `offset` of the shard.
    fn read(&self, medium: Medium, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        match self {
            Self::Inline { file, offset: at, .. } => medium.fill(&**file, at + offset, buf),
            Self::Extents { volumes, extents, .. } => {
                read_extents(volumes, extents, medium, offset, buf)
            }
        }
    }

    /// The `len` bytes from `offset` of the shard.
    fn read_new(&self, medium: Medium, offset: u64, len: usize) -> Result<Bytes, DiskError> {
        if let Self::Extents { volumes, extents, .. } = self
            && let Some((extent, at)) = sole_extent(extents, offset, len as u64)
        {
            let file = volumes.file(extent.volume)?;
            return match medium {
                Medium::Cache => file.read_new(at, len).map(Bytes::from),
                Medium::Device => file.read_medium_new(at, len),
            };
        }
        let mut bytes = vec![0; len];
        self.read(medium, offset, &mut bytes)?;
        Ok(bytes.into())
    }

    /// Reads the header of each extent from the device, with `None` for a corrupt one. An inline
    /// shard has no headers.
    fn headers(&self) -> Result<Vec<Option<ExtentHeader>>, DiskError> {
        let Self::Extents { volumes, extents, .. } = self else { return Ok(Vec::new()) };
        let header = |extent: &Extent| {
            let mut block = vec![0; BLOCK];
            let file = volumes.file(extent.volume);
            let at = u64::from(extent.block) * BLOCK_U64;
            match file.and_then(|file| file.read_medium(at, &mut block)) {
                Err(error) if !error.means_corruption() => Err(error),
                read => Ok(read.ok().and_then(|()| ExtentHeader::decode(&block).ok())),
            }
        };
        extents.iter().map(header).collect()
    }

    /// Overwrites the header of one extent.
    fn write_header(&self, number: usize, header: &ExtentHeader) -> Result<(), DiskError> {
        let Self::Extents { volumes, extents, .. } = self else { return Ok(()) };
        let Some(extent) = extents.get(number) else { return Ok(()) };
        let mut block = AlignedBuf::zeroed(BLOCK);
        header.write_to(&mut block);
        volumes.file(extent.volume)?.write_at(u64::from(extent.block) * BLOCK_U64, &block)
    }
}

/// The extent that holds all of a range of the shard, and where in its volume that range begins.
fn sole_extent(extents: &[Extent], offset: u64, len: u64) -> Option<(&Extent, u64)> {
    let mut skip = offset;
    for extent in extents {
        let holds = u64::from(extent.blocks - 1) * BLOCK_U64;
        if skip < holds {
            let at = u64::from(extent.block + 1) * BLOCK_U64 + skip;
            return (skip + len <= holds).then_some((extent, at));
        }
        skip -= holds;
    }
    None
}

/// Reads across extents, skipping the header block at the start of each.
fn read_extents(
    volumes: &VolumeSet,
    extents: &[Extent],
    medium: Medium,
    offset: u64,
    buf: &mut [u8],
) -> Result<(), DiskError> {
    let mut skip = offset;
    let mut rest = buf;
    for extent in extents {
        if rest.is_empty() {
            break;
        }
        let holds = u64::from(extent.blocks - 1) * BLOCK_U64;
        if skip >= holds {
            skip -= holds;
            continue;
        }
        let step = (holds - skip).min(rest.len() as u64) as usize;
        let (head, tail) = rest.split_at_mut(step);
        let at = u64::from(extent.block + 1) * BLOCK_U64 + skip;
        medium.fill(&*volumes.file(extent.volume)?, at, head)?;
        skip = 0;
        rest = tail;
    }
    assert!(rest.is_empty(), "a shard's extents cover its whole length");
    Ok(())
}

impl ShardReader {
    /// The number of blocks in the shard.
    #[must_use]
    pub const fn block_count(&self) -> u64 {
        self.geometry.stripe_count()
    }

    /// The whole verified shard, if it is inline and can be read without waiting for the device.
    #[must_use]
    pub(crate) fn try_whole(&self) -> Option<Bytes> {
        let len = self.geometry.shard_len();
        if len > self.source.len() {
            return None;
        }
        let HeldLocation::Inline { file, offset, .. } = &self.source else { return None };
        let bytes = file.try_read_new(*offset, len as usize).ok()??;
        self.verify(0, self.block_count(), &bytes).is_ok().then(|| bytes.into())
    }

    /// Verifies the blocks `first..end`. `bytes` starts at block `first`.
    pub(crate) fn verify(&self, first: u64, end: u64, bytes: &[u8]) -> Result<(), DriveError> {
        let mut at = 0;
        for block in first..end {
            let len = self.geometry.block_len(block) as usize;
            open_block(&self.salt, block, &bytes[at..at + len])
                .map_err(|e| DriveError::failed(self.drive, e.class(), e.to_string()))?;
            at += len;
        }
        Ok(())
    }

    /// Reads the whole shard and verifies every block, with bounded memory.
    ///
    /// # Errors
    /// As [`Self::read`], for the first block that fails.
    pub(crate) fn verify_all(&self) -> Result<(), DriveError> {
        let step = (VERIFY_BYTES / self.geometry.block_bytes.max(1)).max(1);
        let mut first = 0;
        while first < self.block_count() {
            let count = u64::from(step).min(self.block_count() - first);
            self.read_from(Medium::Device, first, count)?;
            first += count;
        }
        Ok(())
    }

    /// A reader for a copy of the same shard at another location.
    pub(crate) const fn elsewhere(&self, source: HeldLocation) -> Self {
        Self { drive: self.drive, salt: self.salt, geometry: self.geometry, source }
    }

    /// Reads the shard's bytes without verifying them. `ShardCopy` uses this, because it verifies
    /// the bytes when it writes them.
    pub(crate) fn read_raw(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.source.read(Medium::Cache, offset, buf)
    }

    /// Reads the extent headers from the device. Returns the first header that is valid for this
    /// shard, and whether all headers are valid. An inline shard gives `(None, true)`.
    ///
    /// # Errors
    /// As [`Self::read`], except that corruption is not an error.
    pub(crate) fn headers(&self) -> Result<(Option<ExtentHeader>, bool), DriveError> {
        let (mut found, mut all_right) = (None, true);
        let headers = self.source.headers().map_err(|e| unread(self.drive, &e))?;
        for (number, header) in headers.into_iter().enumerate() {
            match header.filter(|header| self.owns(number, header)) {
                Some(header) => found = found.or(Some(header)),
                None => all_right = false,
            }
        }
        Ok((found, all_right))
    }

    /// Whether `header` is the correct one for this shard's extent `number`.
    fn owns(&self, number: usize, header: &ExtentHeader) -> bool {
        let Salt { operation, drive, shard } = self.salt;
        (header.operation, header.drive, header.shard) == (operation, drive, shard)
            && usize::try_from(header.ordinal) == Ok(number)
    }

    /// Rewrites the headers that are not valid for this shard, and returns their number. Call it
    /// only after the shard was verified. The writes are not synced, because serving never depends
    /// on a header. If a crash loses such a write, the invalid header is found and rewritten again.
    ///
    /// # Errors
    /// When the device fails.
    pub(crate) fn restore_headers(&self, key: &RegisterKey) -> Result<usize, DiskError> {
        let wrong = |(number, header): (usize, Option<ExtentHeader>)| {
            let is_right = header.is_some_and(|header| self.owns(number, &header));
            (!is_right).then_some(number)
        };
        let wrong: Vec<usize> =
            self.source.headers()?.into_iter().enumerate().filter_map(wrong).collect();
        for number in &wrong {
            let Salt { operation, drive, shard } = self.salt;
            let (ordinal, geometry, key) = (*number as u32, self.geometry, key.clone());
            let header = ExtentHeader { operation, drive, shard, ordinal, geometry, key };
            self.source.write_header(*number, &header)?;
        }
        Ok(wrong.len())
    }

    /// Reads whole blocks with their checksums, each verified.
    ///
    /// # Errors
    /// `Damaged` if a block is corrupt or missing, `Unavailable` if it cannot be read for another
    /// reason, and `Invalid` if the shard has no such blocks.
    pub fn read(&self, first: u64, count: u64) -> Result<Bytes, DriveError> {
        self.read_from(Medium::Cache, first, count)
    }

    /// As [`Self::read`], from the given medium.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_from(&self, medium: Medium, first: u64, count: u64) -> Result<Bytes, DriveError> {
        let bytes = self.read_sealed(medium, first, count)?;
        self.verify(first, first + count, &bytes)?;
        Ok(bytes)
    }

    /// Reads whole blocks with their checksums, and leaves their verification to the caller.
    ///
    /// # Errors
    /// As [`Self::read`], except that a wrong checksum is not detected.
    pub fn read_sealed(&self, medium: Medium, first: u64, count: u64) -> Result<Bytes, DriveError> {
        let (offset, len) = self.locate(first, count)?;
        self.source.read_new(medium, offset, len).map_err(|e| unread(self.drive, &e))
    }

    /// As [`Self::read_sealed`], if the page cache has the blocks. Never waits for the device.
    pub(crate) fn try_read_sealed(&self, first: u64, count: u64) -> Option<Bytes> {
        let (offset, len) = self.locate(first, count).ok()?;
        let HeldLocation::Extents { volumes, extents, .. } = &self.source else { return None };
        let (extent, at) = sole_extent(extents, offset, len as u64)?;
        let file = volumes.file(extent.volume).ok()?;
        file.try_read_new(at, len).ok()?.map(Bytes::from)
    }

    /// Verifies a block, and returns the range `excerpt` of its payload with a checksum of that
    /// range. `None` if the block is corrupt, or if the excerpt is empty, is the whole payload, or
    /// extends beyond the payload.
    pub(crate) fn cut_excerpt(&self, block: u64, sealed: &[u8], excerpt: Excerpt) -> Option<Bytes> {
        let payload = open_block(&self.salt, block, sealed).ok()?;
        let is_proper = |part: &&[u8]| (1..payload.len()).contains(&part.len());
        let part = payload.get(excerpt.range()).filter(is_proper)?;
        let mut bytes = Vec::with_capacity(part.len() + CHECKSUM_BYTES as usize);
        bytes.extend_from_slice(part);
        Some(seal_owned(&self.salt, excerpt.checksum_number(&self.geometry, block), bytes))
    }

    /// The offset and length of blocks in the shard.
    fn locate(&self, first: u64, count: u64) -> Result<(u64, usize), DriveError> {
        let last = first.checked_add(count).and_then(|end| end.checked_sub(1));
        let Some(last) = last.filter(|last| count > 0 && *last < self.block_count()) else {
            let message = format!("read shard: no blocks {first}+{count}");
            return Err(DriveError::failed(self.drive, ErrorClass::Invalid, message));
        };
        let offset = self.geometry.block_offset(first);
        let end = self.geometry.block_offset(last) + u64::from(self.geometry.block_len(last));
        if end > self.source.len() {
            let message = format!("read shard: {end} bytes wanted, {} there", self.source.len());
            return Err(DriveError::failed(self.drive, ErrorClass::Damaged, message));
        }
        Ok((offset, (end - offset) as usize))
    }
}

/// Converts the error of a shard read. Only lost data counts as corruption. A lack of descriptors
/// or a failed device says nothing about the stored bytes (INV-DISK-2).
pub(crate) fn unread(drive: DriveId, error: &DiskError) -> DriveError {
    let class =
        if error.means_corruption() { ErrorClass::Damaged } else { ErrorClass::Unavailable };
    DriveError::failed(drive, class, error.to_string())
}

impl Drop for ShardReader {
    fn drop(&mut self) {
        match &self.source {
            HeldLocation::Extents { volumes, extents, .. } => volumes.unhold(extents),
            HeldLocation::Inline { .. } => {}
        }
    }
}
