//! Keeps pieces in the [`DiskCache`].
//!
//! The blocks of an object are one body there, with a single data shard. A fragment is a body of
//! its own, which serves later requests for the same range. Random ranges would store a block many
//! times over, so its fragments together take at most the space of a block.
//!
//! An object that the upstream encrypts is encrypted here too, with AES-256-GCM and a secret that
//! only this process has in its memory. A restarted cache therefore fetches such objects again.

use std::{cmp::Reverse, collections::HashMap, ops::Range, sync::Arc};

use bytes::Bytes;
use holdfast_disk_cache::{CachedBody, DiskCache, StripeBlocks};
use holdfast_types::fifo_cache::FifoCache;
use parking_lot::Mutex;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};

use crate::{
    content::{NamedContent, digest, piece_at},
    limits::BLOCK_BYTES,
    memory::CachedPiece,
    models::ModelFiles,
};

/// The least space that a fragment takes on the disk.
const FRAGMENT_BYTES_MIN: u64 = 4 << 10;

/// The memory of a block's list of fragments, without the ranges.
const FRAGMENT_LIST_BYTES: usize = 256;

/// A content that is not complete this long after the warmer has last touched it is forgotten.
const WARMING_MICROS_MAX: u64 = 3_600_000_000;

pub(crate) struct DiskBlocks {
    pub(crate) cache: Arc<DiskCache>,
    /// The objects that are plain files instead.
    pub(crate) files: Arc<ModelFiles>,
    secret: [u8; 32],
    /// The fragments that were offered to the disk, by content and start of their block.
    fragments: Mutex<FifoCache<(NamedContent, u64), Vec<Range<u64>>>>,
    /// The contents that the warmer has fetched or found, each with the wall time of that.
    warmed: Mutex<HashMap<NamedContent, u64>>,
}

impl DiskBlocks {
    /// `memory_bytes` limits the lists of fragments.
    pub(crate) fn new(cache: Arc<DiskCache>, secret: [u8; 32], memory_bytes: usize) -> Self {
        let files = ModelFiles::new(cache.clone(), secret);
        let fragments = Mutex::new(FifoCache::new(memory_bytes));
        Self { cache, files, secret, fragments, warmed: Mutex::default() }
    }

    /// Makes [`Self::whole`] know a content. The disk's index has only hashes of names.
    pub(crate) fn note_warmed(&self, content: NamedContent) {
        self.warmed.lock().insert(content, self.cache.wall_micros());
    }

    /// The plain files and the warmed contents that are complete, the most recently used first.
    pub(crate) fn whole(&self) -> Vec<NamedContent> {
        let now = self.cache.wall_micros();
        let mut whole = self.files.intact();
        self.warmed.lock().retain(|content, at| {
            let is_whole = self.cache.has_body(self.body(*content, &(0..content.size)));
            whole.extend(is_whole.then_some((*content, *at)));
            is_whole || now.abs_diff(*at) < WARMING_MICROS_MAX
        });
        whole.sort_by_key(|(_, at)| Reverse(*at));
        whole.into_iter().map(|(content, _)| content).collect()
    }

    /// Whether [`Self::read`] would probably succeed.
    pub(crate) fn may_have(&self, content: NamedContent, piece: &Range<u64>) -> bool {
        let block = content.block_at(piece.start);
        self.files.may_have(content)
            || [&block, piece]
                .iter()
                .any(|stored| self.cache.may_have(&self.locate(content, stored)))
    }

    /// The piece's whole block, or else the piece itself.
    pub(crate) async fn read(
        &self,
        content: NamedContent,
        piece: &Range<u64>,
    ) -> Option<CachedPiece> {
        self.read_run(content, piece).await.pop()
    }

    /// The whole blocks of as many of the first pieces of `run` as one read of the disk delivers,
    /// or else its first piece itself.
    pub(crate) async fn read_run(
        &self,
        content: NamedContent,
        run: &Range<u64>,
    ) -> Vec<CachedPiece> {
        let numbers = run.start / BLOCK_BYTES..run.end.div_ceil(BLOCK_BYTES);
        let blocks = numbers.clone().map(|number| content.block_at(number * BLOCK_BYTES));
        let plain = self.files.read(content, numbers.clone()).await;
        if !plain.is_empty() {
            let place = |(block, bytes): (Range<u64>, _)| CachedPiece { start: block.start, bytes };
            return blocks.zip(plain).map(place).collect();
        }
        let payloads = self.cache.read_run(self.body(content, &(0..content.size)), numbers).await;
        let piece = piece_at(run.start, run);
        if !payloads.is_empty() || content.is_block(&piece) {
            let open = |(block, payload)| self.open(content, &block, payload);
            return blocks.zip(payloads).map_while(open).collect();
        }
        let fragment = self.cache.read_run(self.body(content, &piece), 0..1).await;
        fragment.into_iter().filter_map(|payload| self.open(content, &piece, payload)).collect()
    }

    /// The inverse of [`Self::payload`].
    fn open(
        &self,
        content: NamedContent,
        piece: &Range<u64>,
        mut bytes: Bytes,
    ) -> Option<CachedPiece> {
        if content.is_encrypted {
            let mut buffer = bytes.to_vec();
            let opened = self.key(content).open_in_place(nonce(piece), Aad::empty(), &mut buffer);
            let length = opened.ok()?.len();
            bytes = Bytes::from(buffer).slice(..length);
        }
        Some(CachedPiece { start: piece.start, bytes })
    }

    /// Offers a piece to the disk, unless it is there. `wanted` is the range of the request.
    pub(crate) fn fill(&self, content: NamedContent, piece: &CachedPiece, wanted: &Range<u64>) {
        let range = piece.range();
        if self.may_have(content, &range) || !self.admit(content, &range) {
            return;
        }
        let wanted = stored_range(content, &span(content, &range), wanted);
        self.cache.fill(&self.locate(content, &range), &[self.payload(content, piece)], &wanted);
    }

    /// Whether a piece is a block, or fits beside the other fragments of its block.
    fn admit(&self, content: NamedContent, piece: &Range<u64>) -> bool {
        if content.is_block(piece) {
            return true;
        }
        let key = (content, content.block_at(piece.start).start);
        let fits = |others: &[Range<u64>]| {
            let all = others.iter().chain([piece]);
            let bytes: u64 = all.map(|it| (it.end - it.start).max(FRAGMENT_BYTES_MIN)).sum();
            bytes <= BLOCK_BYTES + 2 * FRAGMENT_BYTES_MIN
        };
        let mut fragments = self.fragments.lock();
        let mut listed = fragments.get(&key).cloned().unwrap_or_default();
        listed.retain(|other| other != piece);
        if !fits(&listed) {
            // The disk may have refused or evicted some.
            listed.retain(|other| self.cache.may_have(&self.locate(content, other)));
            if !fits(&listed) {
                return false;
            }
        }
        listed.push(piece.clone());
        let bytes = FRAGMENT_LIST_BYTES + listed.capacity() * size_of::<Range<u64>>();
        fragments.insert(key, listed, bytes);
        true
    }

    /// A piece as the disk stores it.
    pub(crate) fn payload(&self, content: NamedContent, piece: &CachedPiece) -> Bytes {
        if !content.is_encrypted {
            return piece.bytes.clone();
        }
        let mut buffer = Vec::with_capacity(piece.bytes.len() + AES_256_GCM.tag_len());
        buffer.extend_from_slice(&piece.bytes);
        self.key(content)
            .seal_in_place_append_tag(nonce(&piece.range()), Aad::empty(), &mut buffer)
            .expect("a block is within the cipher's size limit");
        buffer.into()
    }

    /// Counts a piece that came from the upstream.
    pub(crate) fn record_miss(&self, content: NamedContent, piece: &Range<u64>) {
        self.cache.record_miss(&self.locate(content, piece));
    }

    /// Notes that a client has taken `range`, which is not empty.
    pub(crate) fn record_read(&self, content: NamedContent, range: &Range<u64>) {
        let edges = [range.start, range.end - 1].map(|at| span(content, &piece_at(at, range)));
        let mut spans = Vec::from(edges);
        spans.insert(1, 0..content.size);
        spans.sort_by_key(|span| (span.start, span.end));
        spans.dedup();
        for span in spans {
            let CachedBody { operation, geometry } = self.body(content, &span);
            self.cache.record_read(operation, geometry, &stored_range(content, &span, range));
        }
    }

    fn locate(&self, content: NamedContent, piece: &Range<u64>) -> StripeBlocks {
        let span = span(content, piece);
        self.body(content, &span).whole_stripe((piece.start - span.start) / BLOCK_BYTES)
    }

    pub(crate) fn body(&self, content: NamedContent, span: &Range<u64>) -> CachedBody {
        content.body(&self.secret, span)
    }

    fn key(&self, content: NamedContent) -> LessSafeKey {
        let key = digest(&[b"key", &self.secret, &content.id]);
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).expect("the key has 32 bytes"))
    }
}

/// The bytes of the object that belong to the same body as `piece`.
fn span(content: NamedContent, piece: &Range<u64>) -> Range<u64> {
    if content.is_block(piece) { 0..content.size } else { piece.clone() }
}

/// Where the bytes at `range` of the object are in the body of `span`.
fn stored_range(content: NamedContent, span: &Range<u64>, range: &Range<u64>) -> Range<u64> {
    let stored = |offset: u64| {
        let offset = offset.clamp(span.start, span.end) - span.start;
        offset + offset / BLOCK_BYTES * content.tag_bytes()
    };
    stored(range.start)..stored(range.end)
}

/// A key belongs to one content, so a nonce is only ever used again for the same plaintext.
fn nonce(piece: &Range<u64>) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..8].copy_from_slice(&piece.start.to_be_bytes());
    nonce[8..].copy_from_slice(&((piece.end - piece.start) as u32).to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}
