//! Open files of a [`SimDisk`].

use std::{ops::Range, sync::Arc};

use bytes::Bytes;

use crate::device::{
    BLOCK, BLOCK_U64, DiskError, DiskErrorKind, DiskFile,
    bad_sectors::{RawFile, Sectors},
    traffic::Traffic,
};

use super::{
    SimDisk, SimState,
    media::{Inode, is_unreadable},
};

/// One open file of a [`SimDisk`].
pub(crate) struct SimFile {
    pub disk: SimDisk,
    pub inode: u64,
    pub path: String,
    pub _open: Arc<()>,
}

impl SimFile {
    fn gone(&self, call: &'static str) -> DiskError {
        DiskError::new(DiskErrorKind::Failed, call, &self.path, "stale handle")
    }

    /// Allocates the blocks of a write. Returns how many of them were holes.
    fn allocate(&self, state: &mut SimState, blocks: Range<u64>) -> Result<u64, DiskError> {
        let inode = state.inodes.get(&self.inode).ok_or_else(|| self.gone("write"))?;
        let holes: Vec<u64> = inode.holes.range(blocks.clone()).copied().collect();
        let added = blocks.end.saturating_sub(inode.len.div_ceil(BLOCK_U64));
        let grows = (added + holes.len() as u64) * BLOCK_U64;
        if grows > 0 && state.used() + grows > state.capacity {
            state.refusals += 1;
            let message = "no space left on device";
            return Err(DiskError::new(DiskErrorKind::Full, "write", &self.path, message));
        }
        let inode = state.inodes.get_mut(&self.inode).ok_or_else(|| self.gone("write"))?;
        for block in &holes {
            inode.holes.remove(block);
        }
        Ok(holes.len() as u64)
    }
}

/// The blocks that a range of bytes touches.
const fn blocks_of(offset: u64, len: u64) -> Range<u64> {
    offset / BLOCK_U64..(offset + len).div_ceil(BLOCK_U64)
}

impl RawFile for SimFile {
    fn path(&self) -> &str {
        &self.path
    }

    fn sectors(&self) -> &Sectors {
        &self.disk.shared.sectors
    }

    fn traffic(&self) -> &Traffic {
        &self.disk.shared.traffic
    }

    fn is_device_readable(&self) -> bool {
        !self.disk.shared.state.lock().refuses_reads
    }
}

impl DiskFile for SimFile {
    fn len(&self) -> Result<u64, DiskError> {
        let state = self.disk.enter("stat", &self.path)?;
        state.check_inode("stat", &self.path, self.inode)?;
        state.inodes.get(&self.inode).map(|inode| inode.len).ok_or_else(|| self.gone("stat"))
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        let mut state = self.disk.enter("read", &self.path)?;
        state.reads += 1;
        let inode = state.inodes.get(&self.inode).ok_or_else(|| self.gone("read"))?;
        if offset + buf.len() as u64 > inode.len {
            let message = "end of file";
            return Err(DiskError::new(DiskErrorKind::Short, "read", &self.path, message));
        }
        let refused =
            || DiskError::new(DiskErrorKind::Unreadable, "read", &self.path, "bad sector");
        if state.refuses_reads {
            return Err(refused());
        }
        let mut at = offset;
        let mut rest = buf;
        while !rest.is_empty() {
            let (block, within) = (at / BLOCK_U64, (at % BLOCK_U64) as usize);
            let step = rest.len().min(BLOCK - within);
            let (head, tail) = rest.split_at_mut(step);
            match inode.seen.get(&block) {
                Some(bytes) if is_unreadable(bytes) => return Err(refused()),
                Some(bytes) => head.copy_from_slice(&bytes[within..within + step]),
                None => head.fill(0),
            }
            at += step as u64;
            rest = tail;
        }
        Ok(())
    }

    fn read_new(&self, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        let mut bytes = vec![0; len];
        self.read_at(offset, &mut bytes)?;
        Ok(bytes)
    }

    fn read_medium(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        self.read_at(offset, buf)
    }

    fn read_medium_new(&self, offset: u64, len: usize) -> Result<Bytes, DiskError> {
        self.read_new(offset, len).map(Bytes::from)
    }

    fn try_read_new(&self, offset: u64, len: usize) -> Result<Option<Vec<u8>>, DiskError> {
        {
            let mut state = self.disk.shared.state.lock();
            if state.warm_reads == Some(0) || state.hung {
                return Ok(None);
            }
            state.warm_reads = state.warm_reads.map(|reads| reads - 1);
        }
        self.read_new(offset, len).map(Some)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let (mut state, fault) = self.disk.enter_change("write", &self.path)?;
        let holes = self.allocate(&mut state, blocks_of(offset, bytes.len() as u64))?;
        state.written_holes += holes;
        state.add_to_digest(&[&offset.to_le_bytes(), bytes]);
        let is_garbled = state.garbled.as_ref().is_some_and(|part| self.path.contains(part));
        let inode = state.inodes.get_mut(&self.inode).ok_or_else(|| self.gone("write"))?;
        if inode.needs_unreadable(offset, bytes.len() as u64) {
            return Err(DiskError::new(DiskErrorKind::Failed, "write", &self.path, "bad sector"));
        }
        inode.write(offset, bytes);
        // Corrupt the first byte, and one in every half block after it.
        for (at, byte) in bytes.iter().enumerate().step_by(BLOCK / 2).filter(|_| is_garbled) {
            inode.write(offset + at as u64, &[byte ^ 1]);
        }
        fault.map_or(Ok(()), Err)
    }

    fn write_pieces_at(&self, offset: u64, pieces: &[&[u8]]) -> Result<(), DiskError> {
        self.write_at(offset, &pieces.concat())
    }

    fn write_zeros(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        let (mut state, fault) = self.disk.enter_change("write zeros", &self.path)?;
        self.allocate(&mut state, blocks_of(offset, len))?;
        state.add_to_digest(&[&offset.to_le_bytes(), &len.to_le_bytes()]);
        let inode = state.inodes.get_mut(&self.inode).ok_or_else(|| self.gone("write zeros"))?;
        assert!(offset.is_multiple_of(BLOCK_U64) && len.is_multiple_of(BLOCK_U64));
        inode.clear(blocks_of(offset, len));
        inode.len = inode.len.max(offset + len);
        fault.map_or(Ok(()), Err)
    }

    fn preallocate(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        self.write_zeros(offset, len)
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<bool, DiskError> {
        let (mut state, fault) = self.disk.enter_change("punch hole", &self.path)?;
        if state.lacks_holes {
            return fault.map_or(Ok(false), Err);
        }
        state.add_to_digest(&[&offset.to_le_bytes(), &len.to_le_bytes()]);
        let inode = state.inodes.get_mut(&self.inode).ok_or_else(|| self.gone("punch hole"))?;
        assert!(offset + len <= inode.len, "a hole is within its file");
        inode.clear(blocks_of(offset, len));
        inode.holes.extend(blocks_of(offset, len));
        fault.map_or(Ok(true), Err)
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        let state = self.disk.enter("stat", &self.path)?;
        state.check_inode("stat", &self.path, self.inode)?;
        state.inodes.get(&self.inode).map(Inode::allocated_bytes).ok_or_else(|| self.gone("stat"))
    }

    fn sync(&self) -> Result<(), DiskError> {
        let (mut state, fault) = self.disk.enter_change("fdatasync", &self.path)?;
        if let Some(error) = fault {
            return Err(error);
        }
        if state.cuts_power_at_sync {
            state.off = true;
            let message = "power is off";
            return Err(DiskError::new(DiskErrorKind::Failed, "fdatasync", &self.path, message));
        }
        state.syncs += 1;
        let inode = state.inodes.get_mut(&self.inode).ok_or_else(|| self.gone("fdatasync"))?;
        inode.sync();
        Ok(())
    }
}
