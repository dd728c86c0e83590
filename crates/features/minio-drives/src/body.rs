//! Reads the bytes of a version one block at a time: verified, reconstructed and decompressed.

use std::{
    collections::VecDeque,
    fs::{self, File},
    io::{self, Cursor, Read},
    ops::Range,
    os::unix::fs::FileExt as _,
    path::PathBuf,
    sync::Arc,
};

use highway::{HighwayHash as _, HighwayHasher, Key};
use reed_solomon_erasure::galois_8::ReedSolomon;

use crate::{
    MinioError,
    s2::S2Reader,
    xl_meta::{METADATA_FILE, XlCoding, XlPart, format_id},
};

/// The key of every block's HighwayHash-256. It is the same in all deployments.
const HASH_KEY: [u64; 4] =
    [0xcd8a_238e_fa34_e74b, 0x5285_96bb_e683_3e26, 0x1444_9fa3_5d93_0f04, 0xa036_de22_139d_e097];
const HASH_BYTES: usize = 32;

const CHUNK_BYTES: u64 = 1 << 20;

/// Where one drive has its shard of a version.
#[derive(Debug)]
pub(crate) struct ShardFile {
    /// The key's directory.
    pub(crate) directory: PathBuf,
    pub(crate) index: usize,
    pub(crate) inline_offset: Option<u64>,
}

/// What the *spare* shards, which a read does not need, say about a version, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MinioParity {
    /// Every block has a spare shard, and all of them confirm the data.
    Agrees,
    /// Some block has no intact spare shard.
    Missing,
    /// Shards with valid checksums contradict each other.
    Differs,
}

#[derive(Debug)]
pub(crate) struct ShardFiles {
    pub(crate) coding: XlCoding,
    /// Data shards first, because they need no reconstruction.
    shards: Vec<ShardFile>,
}

impl ShardFiles {
    /// Checks that enough shard files exist, so that a listing can already report a version that
    /// has too few.
    pub(crate) fn find(coding: XlCoding, mut shards: Vec<ShardFile>) -> Result<Self, MinioError> {
        shards.sort_by_key(|shard| shard.index);
        let files = Self { coding, shards };
        for part in files.coding.parts.iter().filter(|part| part.stored_bytes > 0) {
            files.gather(part, |path, _| fs::metadata(path).map(drop))?;
        }
        Ok(files)
    }

    /// Calls `read` with the file and offset of one shard after another, until enough have
    /// succeeded. The results are by shard index.
    fn gather<T: Clone>(
        &self,
        part: &XlPart,
        read: impl Fn(&PathBuf, u64) -> io::Result<T>,
    ) -> Result<Vec<Option<T>>, MinioError> {
        let XlCoding { data_shards, parity_shards, .. } = self.coding;
        let mut results = vec![None; data_shards + parity_shards];
        let mut failures = vec![format!("too few intact shards, of which it needs {data_shards}")];
        for shard in &self.shards {
            let (path, offset) = self.locate(shard, part);
            match read(&path, offset) {
                Ok(result) => results[shard.index] = Some(result),
                Err(error) => failures.push(format!("{}: {error}", path.display())),
            }
            if results.iter().flatten().count() == data_shards {
                return Ok(results);
            }
        }
        Err(MinioError::Unreadable(failures.join("; ")))
    }

    /// The file with a shard of a part, and the shard's offset in it.
    fn locate(&self, shard: &ShardFile, part: &XlPart) -> (PathBuf, u64) {
        let part_file = format!("{}/part.{}", format_id(self.coding.data_dir), part.number);
        let part_path = shard.directory.join(part_file);
        // Prefer the part file, because `xl.meta` can still contain the old inline shard after the
        // `null` version was overwritten.
        match shard.inline_offset.filter(|_| !part_path.exists()) {
            Some(offset) => (shard.directory.join(METADATA_FILE), offset),
            None => (part_path, 0),
        }
    }

    pub(crate) fn check_parity(&self) -> MinioParity {
        let XlCoding { data_shards, parity_shards, block_bytes, .. } = self.coding;
        let Ok(code) = ReedSolomon::new(data_shards, parity_shards) else {
            return MinioParity::Missing;
        };
        let mut worst = MinioParity::Agrees;
        for part in &self.coding.parts {
            for block in 0..part.stored_bytes.div_ceil(block_bytes) {
                worst = worst.max(self.check_block(&code, part, block));
            }
        }
        worst
    }

    fn check_block(&self, code: &ReedSolomon, part: &XlPart, block: u64) -> MinioParity {
        let XlCoding { data_shards, parity_shards, block_bytes, .. } = self.coding;
        let offset = block * (HASH_BYTES as u64 + block_bytes.div_ceil(data_shards as u64));
        let length = (part.stored_bytes - block * block_bytes).min(block_bytes) as usize;
        let mut shards: Vec<Option<Vec<u8>>> = vec![None; data_shards + parity_shards];
        for shard in &self.shards {
            let (path, start) = self.locate(shard, part);
            let read =
                |file: File| read_verified(&file, start + offset, length.div_ceil(data_shards));
            shards[shard.index] = File::open(path).and_then(read).ok();
        }
        if shards.iter().flatten().count() <= data_shards || code.reconstruct(&mut shards).is_err()
        {
            return MinioParity::Missing;
        }
        let shards: Vec<Vec<u8>> = shards.into_iter().flatten().collect();
        match code.verify(&shards) {
            Ok(true) => MinioParity::Agrees,
            _ => MinioParity::Differs,
        }
    }
}

/// An iterator over the chunks of a range of a version. It ends after an error.
#[derive(Default)]
pub struct MinioBody {
    parts: VecDeque<PartSlice>,
}

struct PartSlice {
    reader: Box<dyn Read + Send>,
    /// The number of bytes that the reader returns before the range starts.
    skip_bytes: u64,
    left_bytes: u64,
}

impl MinioBody {
    pub(crate) fn new(files: &Arc<ShardFiles>, range: Range<u64>) -> Self {
        let mut parts = VecDeque::new();
        let mut start = 0;
        for part in &files.coding.parts {
            let within = |offset: u64| offset.saturating_sub(start).min(part.plain_bytes);
            let slice = within(range.start)..within(range.end);
            if !slice.is_empty() {
                parts.push_back(PartSlice::new(files, *part, slice));
            }
            start += part.plain_bytes;
        }
        Self { parts }
    }

    /// One part, without decompression.
    pub(crate) fn as_stored(files: &Arc<ShardFiles>, part: XlPart) -> Self {
        let block = Cursor::default();
        let stored = StoredPart { files: files.clone(), part, next_block: 0, block, code: None };
        let slice =
            PartSlice { reader: Box::new(stored), skip_bytes: 0, left_bytes: part.stored_bytes };
        Self { parts: [slice].into() }
    }
}

impl Iterator for MinioBody {
    type Item = Result<Vec<u8>, MinioError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut part = self.parts.pop_front()?;
        let chunk = part.read_chunk();
        if chunk.is_err() {
            self.parts.clear();
        } else if part.left_bytes > 0 {
            self.parts.push_front(part);
        }
        Some(chunk.map_err(|error| MinioError::Unreadable(format!("its data is corrupt: {error}"))))
    }
}

impl PartSlice {
    fn new(files: &Arc<ShardFiles>, part: XlPart, range: Range<u64>) -> Self {
        let XlCoding { is_compressed, block_bytes, .. } = files.coding;
        // Each compressed part is one stream, which can only be read from its start.
        let next_block = if is_compressed { 0 } else { range.start / block_bytes };
        let block = Cursor::default();
        let stored = StoredPart { files: files.clone(), part, next_block, block, code: None };
        let reader: Box<dyn Read + Send> =
            if is_compressed { Box::new(S2Reader::new(stored)) } else { Box::new(stored) };
        let skip_bytes = range.start - next_block * block_bytes;
        Self { reader, skip_bytes, left_bytes: range.end - range.start }
    }

    fn read_chunk(&mut self) -> io::Result<Vec<u8>> {
        let skip_bytes = std::mem::take(&mut self.skip_bytes);
        io::copy(&mut self.reader.by_ref().take(skip_bytes), &mut io::sink())?;
        let mut chunk = vec![0; self.left_bytes.min(CHUNK_BYTES) as usize];
        self.reader.read_exact(&mut chunk)?;
        self.left_bytes -= chunk.len() as u64;
        Ok(chunk)
    }
}

/// The bytes of a part as they were before erasure coding.
struct StoredPart {
    files: Arc<ShardFiles>,
    part: XlPart,
    next_block: u64,
    block: Cursor<Vec<u8>>,
    /// Built when the first data shard is missing.
    code: Option<ReedSolomon>,
}

impl Read for StoredPart {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let block_bytes = self.files.coding.block_bytes;
        let left_bytes = self.part.stored_bytes.saturating_sub(self.next_block * block_bytes);
        if self.block.position() == self.block.get_ref().len() as u64 && left_bytes > 0 {
            self.block = Cursor::new(self.read_block(left_bytes.min(block_bytes) as usize)?);
            self.next_block += 1;
        }
        self.block.read(buffer)
    }
}

impl StoredPart {
    fn read_block(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let XlCoding { data_shards, parity_shards, block_bytes, .. } = self.files.coding;
        let stride = HASH_BYTES as u64 + block_bytes.div_ceil(data_shards as u64);
        let offset = self.next_block * stride;
        let shards = self.files.gather(&self.part, |path, start| {
            read_verified(&File::open(path)?, start + offset, length.div_ceil(data_shards))
        });
        let mut shards = shards.map_err(io::Error::other)?;
        if shards[..data_shards].contains(&None) {
            let code = match self.code.take() {
                Some(code) => code,
                None => ReedSolomon::new(data_shards, parity_shards).map_err(io::Error::other)?,
            };
            self.code.insert(code).reconstruct_data(&mut shards).map_err(io::Error::other)?;
        }
        let mut block = Vec::from_iter(shards.into_iter().take(data_shards).flatten()).concat();
        block.truncate(length);
        Ok(block)
    }
}

fn read_verified(file: &File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut hash = [0; HASH_BYTES];
    let mut shard = vec![0; length];
    file.read_exact_at(&mut hash, offset)?;
    file.read_exact_at(&mut shard, offset + HASH_BYTES as u64)?;
    let actual = HighwayHasher::new(Key(HASH_KEY)).hash256(&shard).map(u64::to_le_bytes);
    if actual.as_flattened() != hash {
        return Err(io::Error::other("checksum mismatch"));
    }
    Ok(shard)
}
