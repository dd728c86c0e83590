//! A blocked Bloom filter over a run's keys. A lookup of a key that the run does not hold usually
//! costs one cache line instead of a block.
//!
//! Register keys are hashed without their version (the last 16 bytes), because a drive looks up all
//! versions of a key at once. Other keys are hashed whole.

use holdfast_types::Keyspace;
use xxhash_rust::xxh3::xxh3_64;

use crate::device::{DiskFile, bad_sectors::LOST};

/// Bits per key. Fewer than 1 % of absent keys pass.
const BITS_PER_KEY: u64 = 12;

/// A *precise* filter (see [`FilterBuilder::precise_for_keys`]) is this many times larger than a
/// normal one, so that only a few in a million absent keys pass.
const PRECISE_FACTOR: u64 = 5;

/// The number of keys that a filter of 1 MiB is sized for. A precise filter is not enlarged beyond
/// 1 MiB. A large run needs less precision: each of its blocks spans a narrow key range, so a
/// corrupt block puts few keys of older runs in doubt.
const PRECISE_KEYS_MAX: u64 = (8 << 20) / BITS_PER_KEY;

/// The size of a *line*, a piece of the filter that fills one CPU cache line. All bits of a key are
/// in one line.
const LINE_BYTES: u64 = 64;

/// The bits that each key sets. Each is chosen by 9 bits of a 64-bit hash.
const PROBES: u32 = 6;

/// Bytes of a version at the end of a register key.
const VERSION_BYTES: usize = 16;

/// The shortest register key without its version: keyspace, bucket and the terminator of an empty
/// name.
const REGISTER_PREFIX_BYTES_MIN: usize = 1 + 16 + 2;

/// The part of a key that is filtered.
#[must_use]
pub(crate) fn filtered_part(key: &[u8]) -> &[u8] {
    let is_register = key.first().is_some_and(|byte| Keyspace::try_from(*byte).is_ok());
    match key.len().checked_sub(VERSION_BYTES) {
        Some(at) if is_register && at >= REGISTER_PREFIX_BYTES_MIN => &key[..at],
        _ => key,
    }
}

/// The hash of a key, which is computed once and tested against the filters of all runs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Probe {
    hash: u64,
}

impl Probe {
    /// The probe for all keys whose [`filtered_part`] is `part`.
    #[must_use]
    pub fn of(part: &[u8]) -> Self {
        Self { hash: xxh3_64(part) }
    }

    /// As [`Filter::may_hold`], for a verified filter of `len` bytes that stays in its file.
    pub(super) fn passes_in(self, file: &dyn DiskFile, offset: u64, len: usize) -> bool {
        let mut line = [0; LINE_BYTES as usize];
        file.read_at(offset + line_of(self.hash, len) as u64, &mut line).is_err()
            || line == [LOST; LINE_BYTES as usize]
            || self.passes(&line)
    }

    fn passes(self, line: &[u8]) -> bool {
        bits_of(self.hash).all(|bit| line[bit / 8] & (1 << (bit % 8)) != 0)
    }
}

/// The filter of a run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Filter {
    lines: Vec<u8>,
}

/// A filter that is being filled.
#[derive(Debug)]
pub(crate) struct FilterBuilder {
    lines: Vec<u8>,
}

impl FilterBuilder {
    /// A filter for up to `keys` keys. Adding more only raises the rate of false positives.
    #[must_use]
    pub(crate) fn for_keys(keys: u64) -> Self {
        let lines = (keys * BITS_PER_KEY).div_ceil(LINE_BYTES * 8).max(1);
        Self {
            lines: vec![0; usize::try_from(lines * LINE_BYTES).expect("fits the address space")],
        }
    }

    /// A larger filter for the only drive of a set. If a block is corrupt, the drive tests the
    /// older runs' keys in that block's range against the filter. It has to give up each key that
    /// passes, even a false positive (INV-FILL-3).
    pub(crate) fn precise_for_keys(keys: u64) -> Self {
        Self::for_keys(keys.max((keys * PRECISE_FACTOR).min(PRECISE_KEYS_MAX)))
    }

    /// Adds a key by its [`filtered_part`].
    pub fn add(&mut self, key: &[u8]) {
        let hash = xxh3_64(filtered_part(key));
        let line = line_of(hash, self.lines.len());
        for bit in bits_of(hash) {
            self.lines[line + bit / 8] |= 1 << (bit % 8);
        }
    }

    /// Its bytes.
    #[must_use]
    pub fn into_bytes(self) -> Vec<u8> {
        self.lines
    }
}

impl Filter {
    /// A filter from its bytes; `None` unless they are one or more whole lines.
    #[must_use]
    pub fn from_bytes(lines: Vec<u8>) -> Option<Self> {
        let whole = !lines.is_empty() && (lines.len() as u64).is_multiple_of(LINE_BYTES);
        whole.then_some(Self { lines })
    }

    /// Whether the run may hold a key with this probe.
    #[must_use]
    pub(crate) fn may_hold(&self, probe: Probe) -> bool {
        let line = line_of(probe.hash, self.lines.len());
        probe.passes(&self.lines[line..])
    }

    /// Bytes in memory.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.lines.len()
    }
}

/// The offset of a hash's line, which its upper half selects.
fn line_of(hash: u64, bytes: usize) -> usize {
    let lines = bytes as u64 / LINE_BYTES;
    ((((hash >> 32) * lines) >> 32) * LINE_BYTES) as usize
}

/// The bits within the line. The hash's lower half, spread to 64 bits, selects them.
fn bits_of(hash: u64) -> impl Iterator<Item = usize> {
    let spread = (hash & 0xffff_ffff).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (0..PROBES).map(move |probe| ((spread >> (64 - 9 * (probe + 1))) & 511) as usize)
}

#[cfg(test)]
mod tests {
    use holdfast_types::{BucketId, RegisterKey, VersionId};

    use super::*;

    /// All 10,000 added keys pass the filter, and few of 10,000 absent keys do.
    #[test]
    fn held_keys_pass_and_few_others_do() {
        let key = |n: u32| RegisterKey::object(BucketId(1), n.to_be_bytes().to_vec());
        let mut builder = FilterBuilder::for_keys(10_000);
        for n in 0..10_000 {
            builder.add(&key(n).encode_register(VersionId(n.into())));
        }
        let filter = Filter::from_bytes(builder.into_bytes()).unwrap();
        assert!((0..10_000).all(|n| filter.may_hold(Probe::of(&key(n).encode()))));
        let wrong =
            (10_000..20_000).filter(|n| filter.may_hold(Probe::of(&key(*n).encode()))).count();
        assert!(wrong < 300, "{wrong} of 10,000 absent keys pass");
    }

    /// Only register keys are filtered without their last bytes.
    #[test]
    fn other_keys_are_filtered_whole() {
        let key = RegisterKey::object(BucketId(1), &b""[..]);
        assert_eq!(filtered_part(&key.encode_register(VersionId(7))), key.encode());
        assert_eq!(
            filtered_part(b"\x80something that is long enough to have a version"),
            b"\x80something that is long enough to have a version"
        );
        assert_eq!(filtered_part(b"\x01short"), b"\x01short");
    }
}
