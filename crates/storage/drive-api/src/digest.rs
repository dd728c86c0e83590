//! [`DigestInput`]: the bytes from which a drive computes the digest of one page of a listing.
//! Equal digests show that two drives have the same page.

use holdfast_register::RegisterState;
use holdfast_types::VersionId;

use crate::ScannedKey;

/// The size of the input for a key with one entry and a name of ordinary length.
const KEY_BYTES_TYPICAL: usize = 128;

/// The fields of a page's keys that determine the result of a listing (INV-LIST-4). An entry's
/// content is left out, because its operation and ballot determine it.
///
/// Nodes compare digests across the network. If this encoding changes, lists stay correct during an
/// upgrade, but fetch every page in full.
#[derive(Debug)]
pub struct DigestInput(Vec<u8>);

impl DigestInput {
    /// An empty input with capacity for about `count` keys.
    #[must_use]
    pub fn for_keys(count: usize) -> Self {
        Self(Vec::with_capacity(count * KEY_BYTES_TYPICAL))
    }

    /// The input for keys that were sent in full.
    #[must_use]
    pub fn of(keys: &[ScannedKey]) -> Self {
        let mut input = Self::for_keys(keys.len());
        for ScannedKey { name, view } in keys {
            input.add(name, view.more, view.registers.iter().map(|(id, state)| (*id, state)));
        }
        input
    }

    /// Adds the next key. `more` says whether older versions were left out.
    pub fn add<'a>(
        &mut self,
        name: &[u8],
        more: bool,
        registers: impl Iterator<Item = (VersionId, &'a RegisterState)>,
    ) {
        let out = &mut self.0;
        out.extend_from_slice(&(name.len() as u32).to_le_bytes());
        out.extend_from_slice(name);
        for (version, state) in registers {
            out.push(b'r');
            out.extend_from_slice(&version.0.to_le_bytes());
            for held in &state.entries {
                let ballot = held.entry.ballot;
                out.extend_from_slice(&[b'e', held.shard as u8, u8::from(held.settled)]);
                out.extend_from_slice(&held.holders.0.to_le_bytes());
                out.extend_from_slice(&held.entry.operation.to_bytes());
                out.extend_from_slice(&ballot.generation.to_le_bytes());
                out.extend_from_slice(&ballot.time.0.to_le_bytes());
                out.extend_from_slice(&ballot.writer.to_bytes());
            }
        }
        out.push(u8::from(more));
    }

    /// Adds whole keys from the [bytes](Self::bytes) of another input.
    pub fn append(&mut self, keys: &[u8]) {
        self.0.extend_from_slice(keys);
    }

    /// The bytes to hash.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }
}
