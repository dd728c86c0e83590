//! A mutation fuzzer for the tests of parsers. A *mutant* is a valid sample with a few random
//! changes of the kinds that break parsers. The same seed always gives the same mutants.

mod memory;

use crate::seam::{Random, SeededRandom};

pub use memory::{CountingAllocator, peak_allocated_bytes};

/// The values that overwrite lengths and counts: the limits of integer types, and values that
/// overflow in an addition.
const NUMBERS: [u64; 12] = [
    0,
    1,
    0x7f,
    0x80,
    0xff,
    0xffff,
    0x7fff_ffff,
    0x8000_0000,
    0xffff_ffff,
    1 << 32,
    i64::MAX as u64,
    u64::MAX,
];

/// The maximum number of changes in one mutant.
const CHANGES_MAX: u64 = 4;

/// The memory that a parser may allocate for any input, such as built-in tables, or space for as
/// many parts as a format allows.
const TAKEN_BYTES_MAX: usize = 1 << 20;

/// The additional memory that a parser may allocate for each input byte. An empty record is encoded
/// in a few bytes, but is much larger in memory.
const TAKEN_FACTOR: usize = 256;

/// The number of mutants for `parser`: `HOLDFAST_FUZZ_ROUNDS` if it is set, otherwise `few`. If
/// `HOLDFAST_FUZZ_ONLY` is set, a parser whose name does not contain that text gets none.
#[must_use]
pub fn rounds(parser: &str, few: usize) -> usize {
    let only = std::env::var("HOLDFAST_FUZZ_ONLY").unwrap_or_default();
    if !parser.contains(&only) {
        return 0;
    }
    let said = std::env::var("HOLDFAST_FUZZ_ROUNDS").ok().and_then(|rounds| rounds.parse().ok());
    said.unwrap_or(few)
}

/// Calls `read` with as many mutants of `samples` as [`rounds`] allows. `read` returns whether it
/// accepted the bytes. The test must use [`CountingAllocator`] as its allocator.
///
/// # Panics
/// When `read` rejects a sample, panics, or allocates much more memory than the size of its input.
pub fn fuzz_parser(parser: &str, few: usize, samples: &[Vec<u8>], read: impl Fn(&[u8]) -> bool) {
    for (at, sample) in samples.iter().enumerate() {
        assert!(read(sample), "{parser}: sample {at} is refused");
    }
    let mutants = Mutants::new(1);
    for round in 0..rounds(parser, few) {
        let bytes = mutants.next(samples);
        let _printed = PrintOnPanic { parser, round, bytes: &bytes };
        let taken = peak_allocated_bytes(|| _ = read(&bytes));
        let most = TAKEN_BYTES_MAX + TAKEN_FACTOR * bytes.len();
        assert!(taken <= most, "the parser allocated {taken} bytes for {}", bytes.len());
    }
}

/// Prints the parser's input if the test panics.
struct PrintOnPanic<'t> {
    parser: &'t str,
    round: usize,
    bytes: &'t [u8],
}

impl Drop for PrintOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}, round {}: {}", self.parser, self.round, self.bytes.escape_ascii());
        }
    }
}

/// Generates mutants from valid samples.
#[derive(Debug)]
pub struct Mutants {
    random: SeededRandom,
}

impl Mutants {
    /// The generator for `seed`. Set `HOLDFAST_FUZZ_SEED` to get different mutants in another run.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let said = std::env::var("HOLDFAST_FUZZ_SEED").ok().and_then(|seed| seed.parse().ok());
        let more: u64 = said.unwrap_or_default();
        Self { random: SeededRandom::new(seed.wrapping_add(more << 32)) }
    }

    /// A random number below `end`; 0 if `end` is 0.
    pub fn below(&self, end: usize) -> usize {
        (self.random.next_u64() % end.max(1) as u64) as usize
    }

    /// One of `samples`, with a few random changes.
    ///
    /// # Panics
    /// When `samples` is empty.
    pub fn next(&self, samples: &[Vec<u8>]) -> Vec<u8> {
        assert!(!samples.is_empty(), "mutation needs at least one sample");
        let mut bytes = samples[self.below(samples.len())].clone();
        for _ in 0..=self.random.next_u64() % CHANGES_MAX {
            let other = &samples[self.below(samples.len())];
            self.change(&mut bytes, other);
        }
        bytes
    }

    fn change(&self, bytes: &mut Vec<u8>, other: &[u8]) {
        let at = self.below(bytes.len());
        let end = at + self.below(bytes.len() - at + 1).min(64);
        let number = NUMBERS[self.below(NUMBERS.len())];
        match self.below(8) {
            0 => {
                if let Some(byte) = bytes.get_mut(at) {
                    *byte ^= 1 << self.below(8);
                }
            }
            1 => put(bytes, at, &number.to_be_bytes()[8 - (1 << self.below(4))..]),
            2 => put(bytes, at, &number.to_le_bytes()[..1 << self.below(4)]),
            3 => {
                let mut varint = crate::codec::Writer::new();
                varint.varint(number);
                bytes.splice(at..(at + 1).min(bytes.len()), varint.into_bytes());
            }
            4 => bytes.truncate(at),
            5 => drop(bytes.drain(at..end)),
            6 => {
                let again = bytes[at..end].to_vec();
                bytes.splice(at..at, again);
            }
            _ => {
                let from = self.below(other.len());
                bytes.truncate(at);
                bytes.extend_from_slice(&other[from..]);
            }
        }
    }
}

/// Overwrites `bytes` with `over` from offset `at`. The part of `over` that does not fit is
/// dropped.
fn put(bytes: &mut [u8], at: usize, over: &[u8]) {
    bytes.iter_mut().skip(at).zip(over).for_each(|(byte, new)| *byte = *new);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_names_its_mutants() {
        let samples = [b"some bytes that mean something".to_vec(), vec![7; 100], Vec::new()];
        let all = |seed| {
            let mutants = Mutants::new(seed);
            (0..1_000).map(|_| mutants.next(&samples)).collect::<Vec<_>>()
        };
        assert_eq!(all(1), all(1));
        assert_ne!(all(1), all(2));
    }
}
