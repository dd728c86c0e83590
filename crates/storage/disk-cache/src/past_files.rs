//! Remembers the files that were read before and are not cached, so that their next read does not
//! count as a first one. Otherwise a slow cyclic read of more data than fits would evict each file
//! before its turn comes again, and never have a hit.
//!
//! The memory is a Bloom filter. A false positive only delays caching until the second read.

use crate::layout::CacheFileId;

/// Limits a generation to 64 MiB, which a cache of 16 TiB reaches.
const WORDS_MAX: usize = 1 << 23;

pub(crate) struct PastFiles {
    /// The current generation, and the one before it.
    generations: [Vec<u64>; 2],
    began_micros: u64,
}

impl PastFiles {
    /// With one word for each file that the cache can have, the filter holds about twenty times the
    /// cache's size in large objects before one lookup in a hundred is a false positive.
    pub(crate) fn new(files_max: usize, now_micros: u64) -> Self {
        let words = || vec![0; files_max.min(WORDS_MAX)];
        Self { generations: [words(), words()], began_micros: now_micros }
    }

    pub(crate) fn insert(&mut self, id: CacheFileId) {
        let (word, bits) = self.place(id);
        self.generations[0][word] |= bits;
    }

    pub(crate) fn contains(&self, id: CacheFileId) -> bool {
        let (word, bits) = self.place(id);
        self.generations.iter().any(|words| words[word] & bits == bits)
    }

    /// Starts a new generation once the current one is `life_micros` old, and forgets the older.
    pub(crate) fn age(&mut self, now_micros: u64, life_micros: u64) {
        if now_micros.saturating_sub(self.began_micros) >= life_micros {
            self.generations.swap(0, 1);
            self.generations[0] = vec![0; self.generations[1].len()];
            self.began_micros = now_micros;
        }
    }

    /// A file's word, and four bits in it. An ID is a hash already.
    fn place(&self, id: CacheFileId) -> (usize, u64) {
        let bits = (0..4).fold(0, |bits, number| bits | 1 << ((id.0 >> (6 * number)) % 64));
        ((id.0 >> 24) as usize % self.generations[0].len(), bits)
    }
}
