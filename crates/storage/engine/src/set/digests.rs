//! Scan pages that are confirmed by digest. One drive of a read quorum sends the keys of its page,
//! and the others send a digest of theirs. A drive whose digest differs is queried again for its
//! keys (INV-LIST-4).

use holdfast_drive_api::{DigestInput, ScanPage, ScannedKey};
use xxhash_rust::xxh3::xxh3_128;

/// The digest that a drive sends for these keys.
fn digest_of(keys: &[ScannedKey]) -> [u8; 16] {
    xxh3_128(DigestInput::of(keys).bytes()).to_be_bytes()
}

/// The replies to one scan, by slot.
#[derive(Default)]
pub(super) struct HeardPages {
    /// The accepted pages. The first one has its keys. A page that has a digest instead of keys
    /// stands for the same keys as the first.
    pub(super) pages: Vec<(usize, ScanPage)>,
    /// Digests that were not compared yet, because no keys have arrived.
    pub(super) unmatched: Vec<(usize, ScanPage)>,
    /// The digest of the first page, computed when it is first needed.
    first_digest: Option<[u8; 16]>,
}

impl HeardPages {
    pub(super) fn add(&mut self, slot: usize, page: ScanPage) {
        let list = if page.digest.is_some() { &mut self.unmatched } else { &mut self.pages };
        list.push((slot, page));
    }

    /// Accepts the digests that match the first page, and returns the slots of those that differ.
    pub(super) fn compare(&mut self) -> Vec<usize> {
        let mut differing = Vec::new();
        if self.pages.is_empty() {
            return differing;
        }
        for (slot, page) in std::mem::take(&mut self.unmatched) {
            let first = self.first_digest.get_or_insert_with(|| digest_of(&self.pages[0].1.keys));
            if page.digest == Some(*first) {
                self.pages.push((slot, page));
            } else {
                differing.push(slot);
            }
        }
        differing
    }

    /// Whether every other page confirms the first one with a digest, and has the same end. All
    /// pages must also come from counting drives, and leave out no corrupt range.
    pub(super) fn are_unanimous(&self) -> bool {
        let [(_, first), others @ ..] = &self.pages[..] else { return false };
        let is_same = |page: &ScanPage| {
            page.digest.is_some() && (page.more, &page.next) == (first.more, &first.next)
        };
        others.iter().all(|(_, page)| is_same(page))
            && self.pages.iter().all(|(_, page)| page.counts && page.gaps.is_empty())
    }

    /// The pages as if each drive had sent its keys.
    pub(super) fn into_full(mut self) -> Vec<(usize, ScanPage)> {
        if let [(_, first), others @ ..] = &mut self.pages[..] {
            for (_, page) in others {
                if page.digest.take().is_some() {
                    page.keys.clone_from(&first.keys);
                    page.keys.iter_mut().for_each(|key| key.view.counts = page.counts);
                }
            }
        }
        self.pages
    }
}
