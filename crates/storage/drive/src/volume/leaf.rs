//! [`Leaf`]: records which of 65,536 consecutive blocks are taken, as a list or as a bitmap.
//!
//! Here, a *block* is a 4 KiB unit of a volume, and is *taken* if it is allocated. A *run* is a
//! range of consecutive blocks, not a sorted run.
//!
//! If long stretches are taken or free, as on an empty or a full drive, a leaf is a list of taken
//! runs of four bytes each. If it is fragmented by many small shards, it is a bitmap. The
//! memory for tracking a drive's blocks therefore depends on the stored data, not on the size of
//! the drive.

use std::ops::Range;

/// The blocks that a leaf covers: 256 MiB.
pub(crate) const LEAF_BLOCKS: u32 = 1 << 16;

/// The size of a leaf's bitmap.
pub(crate) const LEAF_BYTES: usize = LEAF_BLOCKS as usize / 8;

const WORDS: usize = LEAF_BYTES / 8;

/// With more runs than this, the bitmap is smaller.
const RUNS_MAX: usize = LEAF_BYTES / size_of::<TakenRange>();

/// With fewer runs than this, a bitmap becomes a list again. It is half of [`RUNS_MAX`], so that a
/// leaf does not keep switching between the forms.
const RUNS_FEW: u32 = RUNS_MAX as u32 / 2;

/// A run of taken blocks. Both ends are inclusive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct TakenRange {
    first: u16,
    last: u16,
}

impl TakenRange {
    const fn new(first: u32, end: u32) -> Self {
        debug_assert!(first < end && end <= LEAF_BLOCKS);
        Self { first: first as u16, last: (end - 1) as u16 }
    }

    const fn first(self) -> u32 {
        self.first as u32
    }

    const fn end(self) -> u32 {
        self.last as u32 + 1
    }
}

type BitmapWords = [u64; WORDS];

#[derive(Clone, Debug)]
enum LeafForm {
    /// The taken runs in ascending order, with at least one free block between any two.
    Runs(Vec<TakenRange>),
    /// The bitmap, in which block `b` is bit `b % 64` of word `b / 64`, and the number of taken
    /// runs.
    Bits(Box<BitmapWords>, u32),
}

/// Which of a stretch of [`LEAF_BLOCKS`] blocks are taken.
#[derive(Clone, Debug)]
pub struct Leaf {
    form: LeafForm,
    taken: u32,
}

impl Default for Leaf {
    fn default() -> Self {
        Self { form: LeafForm::Runs(Vec::new()), taken: 0 }
    }
}

/// Two leaves are equal if the same blocks are taken, regardless of their forms.
impl PartialEq for Leaf {
    fn eq(&self, other: &Self) -> bool {
        self.taken == other.taken
            && match (&self.form, &other.form) {
                (LeafForm::Runs(one), LeafForm::Runs(two)) => one == two,
                (LeafForm::Bits(one, _), LeafForm::Bits(two, _)) => one == two,
                _ => self.words() == other.words(),
            }
    }
}

impl Eq for Leaf {}

impl Leaf {
    /// Decodes a manifest's bitmap, in which block `b` is bit `b % 8` of byte `b / 8`. Blocks
    /// beyond the end of `bytes` are free.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let (whole, rest) = bytes[..bytes.len().min(LEAF_BYTES)].as_chunks::<8>();
        let mut words = [0; WORDS];
        words.iter_mut().zip(whole).for_each(|(word, bytes)| *word = u64::from_le_bytes(*bytes));
        if let Some(word) = words.get_mut(whole.len()) {
            *word = rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        }
        if let Some(runs) = few_runs(&words) {
            let taken = runs.iter().map(|run| run.end() - run.first()).sum();
            return Self { form: LeafForm::Runs(runs), taken };
        }
        let taken = words.iter().map(|word| word.count_ones()).sum();
        Self { form: LeafForm::Bits(Box::new(words), starts(&words, 0..LEAF_BLOCKS)), taken }
    }

    /// Writes the manifest's bitmap, which has [`LEAF_BYTES`] bytes.
    pub fn write_to(&self, bytes: &mut [u8]) {
        for (word, bytes) in self.words().iter().zip(bytes.chunks_exact_mut(8)) {
            bytes.copy_from_slice(&word.to_le_bytes());
        }
    }

    fn words(&self) -> Box<BitmapWords> {
        match &self.form {
            LeafForm::Bits(words, _) => words.clone(),
            LeafForm::Runs(runs) => {
                let mut words = Box::new([0; WORDS]);
                for run in runs {
                    masks(run.first()..run.end()).for_each(|(at, mask)| words[at] |= mask);
                }
                words
            }
        }
    }

    /// The runs of blocks that are taken in exactly one of the two leaves.
    #[must_use]
    pub fn differences(&self, other: &Self) -> Vec<Range<u32>> {
        let mut words = self.words();
        words.iter_mut().zip(other.words().iter()).for_each(|(word, other)| *word ^= other);
        runs_of(&words).collect()
    }

    /// Blocks that are taken.
    #[must_use]
    pub const fn taken(&self) -> u32 {
        self.taken
    }

    /// Blocks of a range that are taken.
    #[must_use]
    pub fn taken_in(&self, range: Range<u32>) -> u32 {
        match &self.form {
            _ if range.is_empty() => 0,
            LeafForm::Bits(words, _) => {
                masks(range).map(|(at, mask)| (words[at] & mask).count_ones()).sum()
            }
            LeafForm::Runs(runs) => {
                let from = runs.partition_point(|run| run.end() <= range.start);
                let met = runs[from..].iter().take_while(|run| run.first() < range.end);
                met.map(|run| run.end().min(range.end) - run.first().max(range.start)).sum()
            }
        }
    }

    /// Marks a range as taken. Returns how many of its blocks were free.
    pub fn take(&mut self, range: Range<u32>) -> u32 {
        let came = range.len() as u32 - self.taken_in(range.clone());
        if came == 0 {
            return 0;
        }
        self.taken += came;
        match &mut self.form {
            LeafForm::Runs(runs) => {
                // Merge the range with all runs that overlap or adjoin it.
                let from = runs.partition_point(|run| run.end() < range.start);
                let to = runs.partition_point(|run| run.first() <= range.end);
                let met = &runs[from..to];
                let first = met.first().map_or(range.start, |run| run.first().min(range.start));
                let end = met.last().map_or(range.end, |run| run.end().max(range.end));
                runs.splice(from..to, [TakenRange::new(first, end)]);
            }
            LeafForm::Bits(words, runs) => {
                let around = around(&range);
                let before = starts(words, around.clone());
                masks(range).for_each(|(at, mask)| words[at] |= mask);
                *runs = *runs + starts(words, around) - before;
            }
        }
        self.switch_form();
        came
    }

    /// Frees a range. Returns how many of its blocks were taken.
    pub fn give(&mut self, range: Range<u32>) -> u32 {
        let went = self.taken_in(range.clone());
        if went == 0 {
            return 0;
        }
        self.taken -= went;
        match &mut self.form {
            LeafForm::Runs(runs) => {
                let from = runs.partition_point(|run| run.end() <= range.start);
                let to = runs.partition_point(|run| run.first() < range.end);
                let (first, end) = (runs[from].first(), runs[to - 1].end());
                let before = (first < range.start).then(|| TakenRange::new(first, range.start));
                let behind = (range.end < end).then(|| TakenRange::new(range.end, end));
                runs.splice(from..to, before.into_iter().chain(behind));
            }
            LeafForm::Bits(words, runs) => {
                let around = around(&range);
                let before = starts(words, around.clone());
                masks(range).for_each(|(at, mask)| words[at] &= !mask);
                *runs = *runs + starts(words, around) - before;
            }
        }
        self.switch_form();
        went
    }

    /// Switches to the other form if the number of runs has crossed its threshold.
    fn switch_form(&mut self) {
        match &self.form {
            LeafForm::Runs(runs) if runs.len() > RUNS_MAX => {
                let count = runs.len() as u32;
                self.form = LeafForm::Bits(self.words(), count);
            }
            LeafForm::Bits(words, count) if *count < RUNS_FEW => {
                self.form = LeafForm::Runs(few_runs(words).expect("the leaf has few runs"));
            }
            _ => {}
        }
    }

    /// The first taken block at or after `from`; [`LEAF_BLOCKS`] when there is none.
    #[must_use]
    pub(crate) fn next_taken(&self, from: u32) -> u32 {
        match &self.form {
            LeafForm::Bits(words, _) => next(words, from, TAKEN),
            LeafForm::Runs(runs) => {
                let at = runs.partition_point(|run| run.end() <= from);
                runs.get(at).map_or(LEAF_BLOCKS, |run| run.first().max(from))
            }
        }
    }

    /// The first free block at or after `from`; [`LEAF_BLOCKS`] when there is none.
    #[must_use]
    pub(crate) fn next_free(&self, from: u32) -> u32 {
        match &self.form {
            LeafForm::Bits(words, _) => next(words, from, FREE),
            LeafForm::Runs(runs) => {
                let at = runs.partition_point(|run| run.end() <= from);
                runs.get(at).filter(|run| run.first() <= from).map_or(from, |run| run.end())
            }
        }
    }

    /// The free run that contains `block`, cut off at `len`. `block` must be free.
    #[must_use]
    pub(crate) fn free_around(&self, block: u32, len: u32) -> Range<u32> {
        let first = match &self.form {
            LeafForm::Bits(words, _) => after_last_taken(words, block),
            LeafForm::Runs(runs) => {
                let at = runs.partition_point(|run| run.end() <= block);
                at.checked_sub(1).map_or(0, |before| runs[before].end())
            }
        };
        first..self.next_taken(block).min(len)
    }

    /// The runs of free blocks below `len`, in ascending order.
    pub(crate) fn free_runs(&self, len: u32) -> impl Iterator<Item = Range<u32>> + '_ {
        let (mut at, mut number) = (0, 0);
        std::iter::from_fn(move || {
            while at < len {
                let (first, end) = match &self.form {
                    LeafForm::Bits(words, _) => {
                        let first = next(words, at, FREE);
                        let end = next(words, first, TAKEN);
                        at = end;
                        (first, end)
                    }
                    LeafForm::Runs(runs) => {
                        let (first, taken) = (at, runs.get(number));
                        number += 1;
                        at = taken.map_or(LEAF_BLOCKS, |run| run.end());
                        (first, taken.map_or(LEAF_BLOCKS, |run| run.first()))
                    }
                };
                if first < end.min(len) {
                    return Some(first..end.min(len));
                }
            }
            None
        })
    }

    /// The length of the longest run of free blocks below `len`.
    #[must_use]
    pub(crate) fn longest_free(&self, len: u32) -> u32 {
        self.free_runs(len).map(|run| run.end - run.start).max().unwrap_or(0)
    }
}

/// XOR masks for [`next`], which turn the bits of the wanted kind of block into ones.
const TAKEN: u64 = 0;
const FREE: u64 = u64::MAX;

/// The first block of a kind, `TAKEN` or `FREE`, at or after `from`.
fn next(words: &BitmapWords, from: u32, kind: u64) -> u32 {
    let mut at = from;
    while at < LEAF_BLOCKS {
        let word = (words[(at / 64) as usize] ^ kind) >> (at % 64);
        if word != 0 {
            return at + word.trailing_zeros();
        }
        at = (at / 64 + 1) * 64;
    }
    LEAF_BLOCKS
}

/// The runs of taken blocks in a bitmap.
fn runs_of(words: &BitmapWords) -> impl Iterator<Item = Range<u32>> + '_ {
    let run_from = |at: u32| {
        let first = next(words, at, TAKEN);
        (first < LEAF_BLOCKS).then(|| first..next(words, first, FREE))
    };
    std::iter::successors(run_from(0), move |run| run_from(run.end))
}

/// The runs of ones, if there are fewer than [`RUNS_FEW`]. It is optimized to make a single pass,
/// because a full drive of 15 TB loads about 57,000 leaves when it opens.
fn few_runs(words: &BitmapWords) -> Option<Vec<TakenRange>> {
    // The starts and ends of the runs, alternating.
    let mut edges = [0; 2 * RUNS_FEW as usize + 64];
    let (mut count, mut before) = (0, 0);
    // An extra word of free blocks ends a run that reaches the end of the leaf.
    for (word, first) in words.iter().copied().chain([0]).zip((0_u32..).step_by(64)) {
        let mut changes = word ^ (word << 1 | before);
        before = word >> 63;
        // Most words have at most two edges. The loop always writes two array elements, but
        // advances `count` only for edges that exist. A branch for each edge would be mispredicted.
        // Setting the top bit avoids the branch that `trailing_zeros` needs for an input of 0 on
        // old processors.
        loop {
            for _ in 0..2 {
                edges[count] = first + (changes | 1 << 63).trailing_zeros();
                count += usize::from(changes != 0);
                changes &= changes.wrapping_sub(1);
            }
            if changes == 0 {
                break;
            }
        }
        if count >= 2 * RUNS_FEW as usize {
            return None;
        }
    }
    let (runs, odd) = edges[..count].as_chunks();
    assert!(odd.is_empty(), "every run has a start and an end");
    Some(runs.iter().map(|[first, end]| TakenRange::new(*first, *end)).collect())
}

/// The block after the last taken block before `block`; 0 if none is taken.
fn after_last_taken(words: &BitmapWords, block: u32) -> u32 {
    let mut at = (block / 64) as usize;
    let mut word = words[at] & ((1 << (block % 64)) - 1);
    while word == 0 {
        let Some(before) = at.checked_sub(1) else { return 0 };
        at = before;
        word = words[at];
    }
    at as u32 * 64 + 64 - word.leading_zeros()
}

/// The index of each word that a non-empty range touches, and the mask of the range's bits in it.
fn masks(range: Range<u32>) -> impl Iterator<Item = (usize, u64)> {
    (range.start / 64..=(range.end - 1) / 64).map(move |at| {
        let from = range.start.max(at * 64) - at * 64;
        let to = range.end.min(at * 64 + 64) - at * 64;
        (at as usize, (u64::MAX >> (64 - (to - from))) << from)
    })
}

/// The blocks at which a change of `range` can add or remove the start of a run.
fn around(range: &Range<u32>) -> Range<u32> {
    range.start..(range.end + 1).min(LEAF_BLOCKS)
}

/// How many runs of taken blocks begin in a range.
fn starts(words: &BitmapWords, range: Range<u32>) -> u32 {
    let begin = |(at, mask): (usize, u64)| {
        let before = at.checked_sub(1).map_or(0, |before| words[before] >> 63);
        (words[at] & !(words[at] << 1 | before) & mask).count_ones()
    };
    masks(range).map(begin).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// In both forms, and across switches between them, a leaf agrees with a plain array of blocks.
    /// The test first changes short ranges, which makes too many runs for the list form, and then
    /// ever longer ranges.
    #[test]
    fn both_forms_agree_with_a_plain_row() {
        let mut leaf = Leaf::default();
        let mut plain = vec![false; LEAF_BLOCKS as usize];
        let mut draw = 12345_u64;
        let mut forms = [0; 2];
        for round in 0..24_000_u32 {
            draw = draw.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963);
            let longest = if round < 14_000 { 6 } else { 1 << ((round - 14_000) / 800) };
            let first = (draw >> 40) as u32 % LEAF_BLOCKS;
            let end = (first + 1 + (draw >> 20) as u32 % longest).min(LEAF_BLOCKS);
            let takes = draw >> 62 & 1 == 1;
            let row = &mut plain[first as usize..end as usize];
            let changed = row.iter().filter(|taken| **taken != takes).count() as u32;
            row.fill(takes);
            let found = if takes { leaf.take(first..end) } else { leaf.give(first..end) };
            assert_eq!(found, changed, "{round}");
            forms[usize::from(matches!(leaf.form, LeafForm::Bits(..)))] += 1;
            if round % 97 == 0 {
                agrees(&leaf, &plain, first, LEAF_BLOCKS - round);
            }
        }
        assert!(forms[0] > 4000 && forms[1] > 4000, "{forms:?}");
    }

    /// A leaf is read back unchanged from a manifest, at the boundaries of words and of the leaf,
    /// and at the threshold between the forms. The shorter bitmaps of older manifests are read too.
    #[test]
    fn a_leaf_is_read_at_every_border() {
        for count in [0, 1, RUNS_FEW - 1, RUNS_FEW] {
            let mut leaf = Leaf::default();
            (0..count).for_each(|n| _ = leaf.take(LEAF_BLOCKS - 1 - n * 63..LEAF_BLOCKS - n * 63));
            let mut bytes = [0; LEAF_BYTES];
            leaf.write_to(&mut bytes);
            let read = Leaf::from_bytes(&bytes);
            assert_eq!(read, leaf);
            assert_eq!(
                matches!(read.form, LeafForm::Bits(_, runs) if runs == count),
                count == RUNS_FEW
            );
        }
        assert_eq!(Leaf::from_bytes(&[0xff; LEAF_BYTES]).next_free(0), LEAF_BLOCKS);
        let short = Leaf::from_bytes(&[0, 0, 0, 0, 0, 0, 0, 0x80, 0xff, 0x01]);
        assert_eq!((short.next_taken(0), short.next_free(63), short.taken()), (63, 73, 10));
    }

    fn agrees(leaf: &Leaf, plain: &[bool], at: u32, len: u32) {
        assert_eq!(leaf.taken() as usize, plain.iter().filter(|taken| **taken).count());
        let next = |kind: bool| {
            let found = plain[at as usize..].iter().position(|taken| *taken == kind);
            found.map_or(LEAF_BLOCKS, |found| at + found as u32)
        };
        assert_eq!((leaf.next_taken(at), leaf.next_free(at)), (next(true), next(false)));
        let mut runs = Vec::new();
        for (block, taken) in plain[..len as usize].iter().enumerate() {
            match runs.last_mut() {
                _ if *taken => {}
                Some(Range { end, .. }) if *end == block as u32 => *end += 1,
                _ => runs.push(block as u32..block as u32 + 1),
            }
        }
        assert!(leaf.free_runs(len).eq(runs.iter().cloned()));
        assert_eq!(leaf.longest_free(len) as usize, runs.iter().map(Range::len).max().unwrap_or(0));
        if let Some(run) = runs.iter().find(|run| run.contains(&at)) {
            assert_eq!(leaf.free_around(at, len), *run);
        }
        let mut bytes = [0; LEAF_BYTES];
        leaf.write_to(&mut bytes);
        assert_eq!(Leaf::from_bytes(&bytes), *leaf);
    }
}
