//! [`RunWriter`]: writes a run from items in key order.
//!
//! A block's *separator* is the lower bound of its keys. A *section* is the list of separators or
//! the Bloom filter.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use holdfast_types::{Ballot, Lsn, codec::Writer};

use crate::{
    device::{Access, BLOCK_U64, DiskFile},
    lsm::checkpoint::VALUE_BYTES_MAX,
};

use super::{
    RUNS_DIRECTORY, RunContent, RunEnv, RunError, RunId, RunItem, RunMeta,
    filter::FilterBuilder,
    format::{
        BLOCK_BYTES_TARGET_MAX, Footer, KEY_BYTES_MAX, PartChecksum, RunPart, RunSalt, push_item,
    },
    section::SectionSpan,
    separators::{Separators, SeparatorsWriter, separator_key},
    spare::SpareCopy,
};

/// A run that is being written. If it is dropped unfinished, it leaves a file that no manifest
/// refers to, which [`super::sweep`] removes.
pub struct RunWriter {
    env: Arc<RunEnv>,
    file: Arc<dyn DiskFile>,
    seal: RunSalt,
    filter: FilterBuilder,
    separators: SeparatorsWriter,
    block: Writer,
    block_highest: Ballot,
    /// The separator of the current block.
    separator: Vec<u8>,
    buffer: Vec<u8>,
    /// The bytes that have been written to the file.
    written: u64,
    /// How many of those are durable.
    synced: u64,
    meta: RunMeta,
}

impl RunWriter {
    /// Begins run `id`, which will have at most about `items_max` items.
    ///
    /// # Errors
    /// [`RunError::Disk`] if the device fails or the file already exists.
    pub fn create(env: Arc<RunEnv>, id: RunId, items_max: u64) -> Result<Self, RunError> {
        env.disk.create_dir(RUNS_DIRECTORY)?;
        let file = env.disk.create(&id.path(), Access::Cached)?;
        let meta = RunMeta {
            id,
            items: 0,
            removals: 0,
            bytes: 0,
            lsn_min: Lsn(u64::MAX),
            lsn_max: Lsn(0),
            first: Bytes::new(),
            last: Bytes::new(),
            highest: Ballot::ZERO,
        };
        Ok(Self {
            file,
            seal: RunSalt { drive: env.drive, run: id },
            filter: match env.sizes.has_spares {
                true => FilterBuilder::precise_for_keys(items_max),
                false => FilterBuilder::for_keys(items_max),
            },
            separators: SeparatorsWriter::default(),
            block: Writer::new(),
            block_highest: Ballot::ZERO,
            separator: Vec::new(),
            buffer: Vec::with_capacity(env.sizes.io_bytes + 2 * env.sizes.block_bytes),
            written: 0,
            synced: 0,
            meta,
            env,
        })
    }

    /// Adds an item. Keys must be strictly ascending.
    ///
    /// # Errors
    /// [`RunError::Unwritable`] if they are not, or an item is too long; [`RunError::Disk`].
    pub fn add(&mut self, item: &RunItem) -> Result<(), RunError> {
        if self.meta.items > 0 && item.key <= self.meta.last {
            return Err(RunError::Unwritable { what: "keys do not rise" });
        }
        if item.key.len() > KEY_BYTES_MAX {
            return Err(RunError::Unwritable { what: "a key is too long" });
        }
        match &item.content {
            RunContent::Removed => self.meta.removals += 1,
            RunContent::Value { highest, bytes } => {
                if bytes.len() > VALUE_BYTES_MAX {
                    return Err(RunError::Unwritable { what: "a value is too long" });
                }
                self.block_highest = self.block_highest.max(*highest);
            }
        }
        if self.meta.items == 0 {
            self.meta.first = item.key.clone();
        }
        if self.block.is_empty() {
            // The first block's separator is the run's first key, unshortened.
            let is_first = self.meta.items == 0;
            let separator = || separator_key(&self.meta.last, &item.key);
            self.separator = if is_first { item.key.to_vec() } else { separator() };
            push_item(&mut self.block, &[], item);
        } else {
            push_item(&mut self.block, &self.meta.last, item);
        }
        self.filter.add(&item.key);
        self.meta.items += 1;
        self.meta.lsn_min = self.meta.lsn_min.min(item.lsn);
        self.meta.lsn_max = self.meta.lsn_max.max(item.lsn);
        self.meta.last = item.key.clone();
        let is_full = self.block.len() >= self.env.sizes.block_bytes.min(BLOCK_BYTES_TARGET_MAX);
        if is_full { self.end_block() } else { Ok(()) }
    }

    /// Items so far.
    #[must_use]
    pub const fn items(&self) -> u64 {
        self.meta.items
    }

    fn end_block(&mut self) -> Result<(), RunError> {
        let mut bytes = std::mem::take(&mut self.block).into_bytes();
        let number = self.separators.blocks();
        self.seal.seal(RunPart::Block(number), &mut bytes);
        let highest = std::mem::take(&mut self.block_highest);
        let len = u32::try_from(bytes.len()).expect("bounded by BLOCK_BYTES_MAX");
        self.separators.push(len, &self.separator, highest);
        self.meta.highest = self.meta.highest.max(highest);
        self.put(&bytes)
    }

    /// Appends bytes through the buffer, and syncs the file at intervals. The final sync of a large
    /// run is then short, and the log's syncs never queue behind gigabytes.
    fn put(&mut self, bytes: &[u8]) -> Result<(), RunError> {
        for piece in bytes.chunks(self.env.sizes.io_bytes) {
            self.buffer.extend_from_slice(piece);
            if self.buffer.len() < self.env.sizes.io_bytes {
                continue;
            }
            self.flush_buffer()?;
            if self.written - self.synced >= self.env.sizes.step_bytes {
                self.file.sync()?;
                self.synced = self.written;
            }
        }
        Ok(())
    }

    fn flush_buffer(&mut self) -> Result<(), RunError> {
        self.file.write_at(self.written, &self.buffer)?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Ends the run and makes it durable. If nothing was added, removes the file and returns
    /// `None`.
    ///
    /// 1. Write the remaining blocks, the separators, the filter, any second copies and the footer.
    ///    A crash leaves an unreferenced file.
    /// 2. Call fdatasync on the file.
    /// 3. Call fsync on the directory. A manifest may refer to the run once it has been read back.
    ///
    /// # Errors
    /// [`RunError::Disk`].
    pub fn finish(mut self) -> Result<Option<RunMeta>, RunError> {
        if self.meta.items == 0 {
            self.env.disk.remove(&self.meta.id.path())?;
            return Ok(None);
        }
        if !self.block.is_empty() {
            self.end_block()?;
        }
        let keys = std::mem::take(&mut self.separators);
        let last = self.meta.last.clone();
        let blocks = keys.blocks();
        let separators = self.section(RunPart::Separators, |run, sealing| {
            keys.write(&last, |piece| {
                sealing.update(piece);
                run.put(piece)
            })
        })?;
        if self.env.sizes.has_spares {
            // Start the filter in a new sector. The filter limits the keys that are lost with a
            // corrupt block, so one bad sector must not destroy both a block and the filter
            // (INV-FILL-3).
            let start = (separators.0 + separators.1).next_multiple_of(BLOCK_U64);
            self.buffer.resize((start - self.written) as usize, 0);
        }
        let filter = std::mem::replace(&mut self.filter, FilterBuilder::for_keys(0)).into_bytes();
        let filter = self.section(RunPart::Filter, |run, sealing| {
            sealing.update(&filter);
            run.put(&filter)
        })?;
        let footer = Footer {
            items: self.meta.items,
            removals: self.meta.removals,
            blocks,
            lsn_min: self.meta.lsn_min,
            lsn_max: self.meta.lsn_max,
            separators,
            filter,
            highest: self.meta.highest,
        };
        if self.env.sizes.has_spares {
            self.write_spares(&footer, keys.separators())?;
        }
        let footer = footer.to_bytes(self.seal);
        self.buffer.extend_from_slice(&footer);
        self.flush_buffer()?;
        self.file.sync()?;
        self.env.disk.sync_dir(RUNS_DIRECTORY)?;
        assert!(
            self.buffer.is_empty() && self.block.is_empty(),
            "all buffered items were written to the file"
        );
        self.meta.bytes = self.written;
        Ok(Some(self.meta))
    }

    fn write_spares(&mut self, footer: &Footer, separators: &Separators) -> Result<(), RunError> {
        let spare =
            SpareCopy::plan(footer, separators).expect("a file is far shorter than 2^64 bytes");
        self.buffer.resize((spare.separators.0 - self.written) as usize, 0);
        self.flush_buffer()?;
        self.repeat(footer.separators.0..footer.separators.0 + footer.separators.1)?;
        self.repeat(spare.originals)
    }

    /// Appends a copy of bytes that are in the file already.
    fn repeat(&mut self, mut offsets: Range<u64>) -> Result<(), RunError> {
        while !offsets.is_empty() {
            let len = (offsets.end - offsets.start).min(self.env.sizes.io_bytes as u64);
            let bytes = self.file.read_new(offsets.start, len as usize)?;
            self.put(&bytes)?;
            offsets.start += len;
        }
        Ok(())
    }

    /// Appends a section, which `fill` writes and checksums in pieces. Returns its span.
    fn section(
        &mut self,
        place: RunPart,
        fill: impl FnOnce(&mut Self, &mut PartChecksum) -> Result<(), RunError>,
    ) -> Result<SectionSpan, RunError> {
        let at = |run: &Self| run.written + run.buffer.len() as u64;
        let (offset, mut sealing) = (at(self), self.seal.begin(place));
        fill(self, &mut sealing)?;
        self.put(&sealing.checksum())?;
        Ok((offset, at(self) - offset))
    }
}
