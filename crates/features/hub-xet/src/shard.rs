//! Shards. A shard consists of records of 48 bytes, and numbers are little-endian.
//!
//! ```text
//! shard: | header | file ... | end | xorb ... | end | footer, only from the hub
//! file:  | head | term ... | a record for each term, with flag 31 | SHA-256, with flag 30
//! xorb:  | head | chunk ...
//! head:  | hash (32) | flags (4) | number of terms or chunks (4) | xorb's length (4) | unused (4)
//! term:  | xorb's hash (32) | flags (4) | length (4) | first chunk (4) | end chunk (4)
//! chunk: | hash (32) | offset (4) | length (4) | unused (8)
//! end:   | a head whose hash is all ones
//! ```

use std::{collections::BTreeSet, ops::Range};

use bytes::{Buf as _, BufMut as _};

use crate::chunk::{XetChunk, ends, parse_hash, print_hash};

/// The size of a record.
pub const RECORD_BYTES: usize = 48;

const HASH_BYTES: usize = 32;
const HAS_VERIFICATION: u32 = 1 << 31;
const HAS_SHA256: u32 = 1 << 30;
const END: [u8; HASH_BYTES] = [0xff; HASH_BYTES];
const FILES_MAX: usize = 100_000;

const MAGIC: &[u8; HASH_BYTES] =
    b"HFRepoMetaData\0\x55\x69\x67\x45\x6a\x7b\x81\x57\x83\xa5\xbd\xd9\x5c\xcd\xd1\x4a\xa9";
const HEADER_VERSION: u64 = 2;
const FOOTER_VERSION: u64 = 1;
const FOOTER_BYTES: u64 = 200;

/// What a client says about its transfer.
pub struct XetShard {
    /// The files.
    pub files: Vec<XetFile>,
    /// The names of the xorbs that it has sent.
    pub xorbs: BTreeSet<String>,
}

/// One file of a shard.
pub struct XetFile {
    /// The SHA-256 that the client claims.
    pub sha256: String,
    /// The runs of chunks that make up the file.
    pub terms: Vec<ShardTerm>,
}

/// A run of chunks of one xorb.
pub struct ShardTerm {
    /// The xorb's name.
    pub xorb: String,
    /// The numbers of the chunks.
    pub chunks: Range<usize>,
    length: u32,
}

/// Writes the shard that tells a client which chunks it need not send.
pub struct ShardWriter(Vec<u8>);

impl ShardTerm {
    /// The term's bytes in a xorb whose chunks end at `ends`; `None` if it does not fit them.
    #[must_use]
    pub fn locate(&self, ends: &[u32]) -> Option<Range<u64>> {
        let end = *ends.get(self.chunks.clone())?.last()?;
        let start = ends[..self.chunks.start].last().copied().unwrap_or(0);
        (end.checked_sub(start)? == self.length).then(|| start.into()..end.into())
    }
}

/// Reads a client's shard.
///
/// # Errors
/// What is wrong with its files.
pub fn parse(shard: &[u8]) -> Result<XetShard, &'static str> {
    let mut records = shard.as_chunks::<RECORD_BYTES>().0.iter().skip(1);
    let mut next = || records.next().map(|it| it.split_at(HASH_BYTES)).ok_or("it is cut off");
    let mut files = Vec::new();
    loop {
        let (hash, mut head) = next()?;
        if hash == END {
            break;
        }
        let flags = head.get_u32_le();
        let count = head.get_u32_le();
        if flags & HAS_SHA256 == 0 || files.len() == FILES_MAX {
            return Err("a file has no SHA-256, or there are more than 100,000");
        }
        let mut terms = Vec::new();
        for _ in 0..count {
            let (xorb, mut fields) = next()?;
            let [_, length, first, end] = std::array::from_fn(|_| fields.get_u32_le());
            let chunks = first as usize..end as usize;
            terms.push(ShardTerm { xorb: print_hash(xorb), length, chunks });
        }
        for _ in (0..count).take_while(|_| flags & HAS_VERIFICATION != 0) {
            next()?;
        }
        files.push(XetFile { sha256: print_hash(next()?.0), terms });
    }
    let mut xorbs = BTreeSet::new();
    while let Some((hash, head)) = records.next().map(|it| it.split_at(HASH_BYTES))
        && hash != END
        && xorbs.len() < FILES_MAX
    {
        xorbs.insert(print_hash(hash));
        if let Some(last) = (&head[4..]).get_u32_le().checked_sub(1) {
            records.nth(last as usize);
        }
    }
    Ok(XetShard { files, xorbs })
}

impl Default for ShardWriter {
    fn default() -> Self {
        let mut bytes = MAGIC.to_vec();
        bytes.put_u64_le(HEADER_VERSION);
        bytes.put_u64_le(FOOTER_BYTES);
        let mut writer = Self(bytes);
        writer.put_record(&END, [0; 4]);
        writer
    }
}

impl ShardWriter {
    const XORBS_START: usize = 2 * RECORD_BYTES;

    /// The size of the xorbs that were added.
    #[must_use]
    pub const fn added_bytes(&self) -> usize {
        self.0.len() - Self::XORBS_START
    }

    /// Adds a xorb, unless it is empty or `name` is not 64 hexadecimal digits. A client that finds
    /// a chunk in several xorbs uses the last.
    pub fn add_xorb(&mut self, name: &str, chunks: &[XetChunk]) {
        let ends = ends(chunks);
        let Some((hash, length)) = parse_hash(name).zip(ends.last()) else { return };
        self.put_record(&hash, [0, chunks.len() as u32, *length, 0]);
        for (chunk, end) in chunks.iter().zip(ends) {
            self.put_record(&chunk.hash, [end - chunk.length, chunk.length, 0, 0]);
        }
    }

    /// The whole shard. It has no lookup tables, which clients build themselves, and no expiry.
    #[must_use]
    pub fn finish(mut self) -> Vec<u8> {
        self.put_record(&END, [0; 4]);
        let end = self.0.len() as u64;
        let sections = [RECORD_BYTES as u64, Self::XORBS_START as u64];
        let tables = [end, 0, end, 0, end, 0];
        let key_and_times = [0, 0, 0, 0, 0, u64::MAX];
        let words = [&[FOOTER_VERSION][..], &sections, &tables, &key_and_times, &[0; 9], &[end]];
        for word in words.concat() {
            self.0.put_u64_le(word);
        }
        self.0
    }

    fn put_record(&mut self, hash: &[u8; HASH_BYTES], fields: [u32; 4]) {
        self.0.put_slice(hash);
        for field in fields {
            self.0.put_u32_le(field);
        }
    }
}
