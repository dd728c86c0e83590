//! Bytes as somebody would send them who means harm, for tests of whatever reads bytes: made of right ones, by the changes that
//! readers stumble over. Reproducible: a seed names them all.

mod memory;

use crate::seam::{Random, SeededRandom};

pub use memory::{Counting, most_taken};

/// What lengths and counts are replaced by: ends of ranges, and what overflows when something is added.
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

/// Changes made to one sample at most.
const CHANGES_MAX: u64 = 4;

/// What a reader may take whatever it is given: tables that are built in, room for as many parts as a format allows.
const TAKEN_BYTES_MAX: usize = 1 << 20;

/// What it may take for each byte that it is given: in memory a record is larger than the few bytes that say it is empty.
const TAKEN_FACTOR: usize = 256;

/// How often a test feeds `parser` with mutants: `few` times, or `HOLDFAST_FUZZ_ROUNDS`, which goes on for as long as one
/// likes. `HOLDFAST_FUZZ_ONLY` is a part of the names of those that are fed at all.
#[must_use]
pub fn rounds(parser: &str, few: usize) -> usize {
    let only = std::env::var("HOLDFAST_FUZZ_ONLY").unwrap_or_default();
    if !parser.contains(&only) {
        return 0;
    }
    let said = std::env::var("HOLDFAST_FUZZ_ROUNDS").ok().and_then(|rounds| rounds.parse().ok());
    said.unwrap_or(few)
}

/// Feeds `read` with mutants of `samples`, as often as [`rounds`] says. It tells whether it took bytes for right ones, as it does the
/// samples. It neither panics nor takes much more memory than its input is long. The test's allocator is [`Counting`].
///
/// # Panics
/// When it does not keep to that.
pub fn torment(parser: &str, few: usize, samples: &[Vec<u8>], read: impl Fn(&[u8]) -> bool) {
    for (at, sample) in samples.iter().enumerate() {
        assert!(read(sample), "{parser}: sample {at} is refused");
    }
    let mutants = Mutants::new(1);
    for round in 0..rounds(parser, few) {
        let bytes = mutants.next(samples);
        let _printed = PrintOnPanic { parser, round, bytes: &bytes };
        let taken = most_taken(|| _ = read(&bytes));
        let most = TAKEN_BYTES_MAX + TAKEN_FACTOR * bytes.len();
        assert!(taken <= most, "it took {taken} bytes for {}", bytes.len());
    }
}

/// What a reader was given when the test panics.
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

/// Makes harmful bytes of right ones.
#[derive(Debug)]
pub struct Mutants {
    random: SeededRandom,
}

impl Mutants {
    /// The mutants that belong to `seed`. Who goes on for long a second time sees others by another `HOLDFAST_FUZZ_SEED`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let said = std::env::var("HOLDFAST_FUZZ_SEED").ok().and_then(|seed| seed.parse().ok());
        let more: u64 = said.unwrap_or_default();
        Self { random: SeededRandom::new(seed.wrapping_add(more << 32)) }
    }

    /// A number below `end`, or 0.
    pub fn below(&self, end: usize) -> usize {
        (self.random.next_u64() % end.max(1) as u64) as usize
    }

    /// One of `samples`, changed in a few places.
    ///
    /// # Panics
    /// Without any sample.
    pub fn next(&self, samples: &[Vec<u8>]) -> Vec<u8> {
        assert!(!samples.is_empty(), "mutants are made of samples");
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

/// Writes over what is there, and not beyond it.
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
