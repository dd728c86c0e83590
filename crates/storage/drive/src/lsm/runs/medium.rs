//! Verifies a run by reading it from the medium, bypassing all caches. The scrub does this. A new
//! run is also verified before anything that it replaces is deleted (INV-RUN-2).
//!
//! A block's *separator* is the lower bound of its keys. A run's *frame* is its separators, its
//! Bloom filter and its footer. Only a drive that is alone in its set stores second *copies* of the
//! separators and of some blocks (see `spare`).

use crate::device::{DiskError, DiskErrorKind, bad_sectors::tried};

use super::{
    CorruptBlockRange, Run, RunError,
    format::{FOOTER_BYTES, Footer, RunPart},
    section::read_section,
    separators::BlockAt,
};

/// The result of verifying consecutive blocks.
#[derive(Debug, Default)]
pub struct VerifiedBlocks {
    /// The number of the first block after them.
    pub next: usize,
    /// The total length of the intact blocks.
    pub bytes: u64,
    /// The key ranges of the corrupt blocks.
    pub corrupt: Vec<CorruptBlockRange>,
    /// The errors of the blocks that could not be read.
    pub failed: Vec<DiskError>,
}

impl Run {
    /// Verifies as many blocks from number `from` on as fit into one read. The result is empty if
    /// `from` is past the last block.
    #[must_use]
    pub(crate) fn verify_blocks(&self, from: usize) -> VerifiedBlocks {
        let mut found = VerifiedBlocks { next: from, ..VerifiedBlocks::default() };
        let Some(body) = &self.body else { return found };
        let (mut places, mut len) = (Vec::new(), 0);
        for at in
            (from..body.separators.blocks()).map_while(|number| body.separators.block_at(number))
        {
            if len > 0 && len + at.len as usize > self.env.sizes.io_bytes {
                break;
            }
            len += at.len as usize;
            places.push(at);
        }
        let Some(first) = places.first() else { return found };
        let mut bytes = vec![0; len];
        let read = body.file.read_medium(first.offset, &mut bytes);
        let tried = read.map_or(0, |()| tried(first.offset, &bytes).0);
        let start = first.offset;
        for at in places {
            let within = (at.offset - start) as usize;
            let end = within + at.len as usize;
            let block = &mut bytes[within..end];
            // Blocks that the long read did not reach are read singly, so an error affects no
            // others.
            let read = if end <= tried { Ok(()) } else { body.file.read_medium(at.offset, block) };
            self.judge(&mut found, at, block, read);
        }
        found
    }

    fn judge(
        &self,
        found: &mut VerifiedBlocks,
        at: BlockAt,
        block: &[u8],
        read: Result<(), DiskError>,
    ) {
        let number = found.next;
        found.next += 1;
        match read {
            Err(error) if error.kind != DiskErrorKind::Short => found.failed.push(error),
            Ok(()) if self.seal.open(RunPart::Block(number as u64), block).is_some() => {
                found.bytes += u64::from(at.len);
            }
            _ => match self.recover_block(number) {
                Ok(Some(_)) => found.bytes += u64::from(at.len),
                Ok(None) => found.corrupt.push(self.range_of(number)),
                Err(error) => found.failed.push(error),
            },
        }
    }

    /// Verifies the frame, and the second copies of separators and blocks, on the medium. Returns
    /// their length if all are intact, and otherwise `None`. An open run keeps working either way,
    /// from its frame in memory.
    ///
    /// # Errors
    /// When the device fails.
    pub(crate) fn verify_frame(&self) -> Result<Option<u64>, DiskError> {
        let Some(body) = &self.body else { return Ok(None) };
        // If the footer was rejected when the run was opened, its offsets may point anywhere.
        if self.has_corrupt_frame() {
            return Ok(None);
        }
        let frame = self.meta.bytes.saturating_sub(body.separators.end());
        let mut bytes = [0; FOOTER_BYTES];
        match body.file.read_medium(self.meta.bytes.saturating_sub(FOOTER_BYTES as u64), &mut bytes)
        {
            Err(error) if error.kind == DiskErrorKind::Short => return Ok(None),
            other => other?,
        }
        let Ok(footer) = Footer::from_bytes(&bytes, self.seal) else { return Ok(None) };
        for (place, span) in
            [(RunPart::Separators, footer.separators), (RunPart::Filter, footer.filter)]
        {
            let piece = self.env.sizes.io_bytes;
            if !read_section(&*body.file, (self.seal, place), span, piece, |_| true)? {
                return Ok(None);
            }
        }
        Ok(self.verify_spare()?.then_some(frame))
    }

    /// Verifies the whole run. A new run must pass this before anything that it replaces is
    /// deleted.
    ///
    /// # Errors
    /// [`RunError::Unsound`] if the run is corrupt or cannot be read.
    pub fn verify(&self) -> Result<(), RunError> {
        let mut block = 0;
        while block < self.block_count() {
            (block, _) = self.verify_next(block)?;
        }
        self.verify_end()
    }

    /// As [`Self::verify`], for some blocks from `block` on. Returns the number of the next block,
    /// and how many bytes were read.
    ///
    /// # Errors
    /// As [`Self::verify`].
    pub(crate) fn verify_next(&self, block: usize) -> Result<(usize, u64), RunError> {
        let found = self.verify_blocks(block);
        if let Some(error) = found.failed.first() {
            return Err(self.verification_error(&error.to_string()));
        }
        if found.corrupt.is_empty() {
            Ok((found.next, found.bytes))
        } else {
            Err(self.verification_error(CORRUPT))
        }
    }

    /// As [`Self::verify`], for everything after the blocks.
    ///
    /// # Errors
    /// As [`Self::verify`].
    pub(crate) fn verify_end(&self) -> Result<(), RunError> {
        if !self.is_readable() {
            return Err(self.verification_error("its footer is unreadable"));
        }
        match self.verify_frame() {
            Ok(Some(_)) => Ok(()),
            Ok(None) => Err(self.verification_error(CORRUPT)),
            Err(error) => Err(self.verification_error(&error.to_string())),
        }
    }

    /// Whether a block is stored twice.
    pub(super) fn has_spare(&self, number: usize) -> bool {
        let spare = self.body.as_ref().and_then(|body| body.spare.as_ref());
        spare.is_some_and(|spare| spare.blocks.contains(&number))
    }

    /// Reads a corrupt block from its copy, if the copy is intact, and then flags the run for a
    /// rewrite.
    pub(super) fn recover_block(&self, number: usize) -> Result<Option<Vec<u8>>, DiskError> {
        let block = self.read_spare(number)?;
        if block.is_some() && !self.has_corrupt_frame() {
            tracing::warn!(
                drive = %self.env.drive,
                run = self.meta.id.0,
                "a block of a sorted run is corrupt; using its second copy"
            );
            self.note_corrupt_frame();
        }
        Ok(block)
    }

    /// Whether all copies that the run has are intact on the medium.
    fn verify_spare(&self) -> Result<bool, DiskError> {
        let Some(body) = &self.body else { return Ok(true) };
        let Some(spare) = &body.spare else { return Ok(true) };
        for number in spare.blocks.clone() {
            if self.read_spare(number)?.is_none() {
                return Ok(false);
            }
        }
        let part = (self.seal, RunPart::Separators);
        read_section(&*body.file, part, spare.separators, self.env.sizes.io_bytes, |_| true)
    }

    /// The verified copy of a block, with its checksum.
    fn read_spare(&self, number: usize) -> Result<Option<Vec<u8>>, DiskError> {
        let Some(body) = self.body.as_ref().filter(|_| self.has_spare(number)) else {
            return Ok(None);
        };
        let Some((spare, at)) = body.spare.as_ref().zip(body.separators.block_at(number)) else {
            return Ok(None);
        };
        let mut bytes = vec![0; at.len as usize];
        match body.file.read_medium(spare.offset_of(at), &mut bytes) {
            Err(error) if error.kind == DiskErrorKind::Short => return Ok(None),
            other => other?,
        }
        Ok(self.seal.open(RunPart::Block(number as u64), &bytes).is_some().then_some(bytes))
    }

    fn verification_error(&self, cause: &str) -> RunError {
        RunError::Unsound { run: self.meta.id, cause: cause.to_owned() }
    }
}

const CORRUPT: &str = "the data on the device differs from what was written";
