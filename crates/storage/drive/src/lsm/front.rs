//! Where the front of a key ends. The front is the register `null` and the versions from the newest
//! down to the first one that is settled and live. Listings read no further.

use std::borrow::Cow;

use bytes::Bytes;
use holdfast_register::{KeyExtent, RegisterState};
use holdfast_types::{RegisterKey, VersionId, codec::CodecError};

use crate::value::RegisterRecord;

/// Bytes of keyspace and bucket at the beginning of a register's key.
pub(crate) const SCOPE_BYTES: usize = 17;

/// Bytes of a version at the end of a register's key.
const VERSION_BYTES: usize = 16;

/// The most versions of one key, besides `null`, that a front has in a listing. If the engine needs
/// more versions, it reads the key separately.
const FRONT_VERSIONS_MAX: usize = 16;

/// Finds the last register of each front, given the registers of a scan in order.
#[derive(Default)]
pub(crate) struct FrontEnds {
    /// The *encoded key* (a register's key without its version) of the last version that was not
    /// `null`.
    key: Vec<u8>,
    versions: usize,
}

impl FrontEnds {
    /// Whether this register is the last of its key's front.
    pub fn is_last(&mut self, register: &[u8], state: &RegisterState) -> bool {
        self.count(register).is_some_and(|is_full| is_full || ends_front(register, state))
    }

    /// As [`Self::is_last`], for a stored value. Only versions other than `null` are decoded.
    pub(crate) fn is_last_stored(&mut self, register: &[u8], stored: &[u8]) -> bool {
        let ends = || RegisterRecord::decode(stored).is_ok_and(|r| ends_front(register, &r.state));
        self.count(register).is_some_and(|is_full| is_full || ends())
    }

    /// Counts a version, and returns whether the front is full. `None` for `null`.
    fn count(&mut self, register: &[u8]) -> Option<bool> {
        if version_of(register).is_null() {
            return None;
        }
        if self.key != key_of(register) {
            key_of(register).clone_into(&mut self.key);
            self.versions = 0;
        }
        self.versions += 1;
        Some(self.versions >= FRONT_VERSIONS_MAX)
    }
}

fn ends_front(register: &[u8], state: &RegisterState) -> bool {
    KeyExtent::Front.ends_at(version_of(register), state)
}

/// A register's key without its version.
pub(crate) fn key_of(register: &[u8]) -> &[u8] {
    &register[..register.len().saturating_sub(VERSION_BYTES)]
}

/// The name within a register's key, without the reference counting of [`RegisterKey::name_in`].
pub(crate) fn name_of(register: &Bytes) -> Result<Cow<'_, [u8]>, CodecError> {
    match key_of(register).get(SCOPE_BYTES..) {
        Some([name @ .., 0, 1]) if !name.contains(&0) => Ok(Cow::Borrowed(name)),
        _ => Ok(Cow::Owned(RegisterKey::name_in(register)?.into())),
    }
}

/// The version of a register.
pub(crate) fn version_of(register: &[u8]) -> VersionId {
    VersionId(register.last_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes)))
}

/// The version that follows a register's in key order, if there can be one.
pub(crate) fn next_version(register: &[u8]) -> Option<VersionId> {
    version_of(register).0.checked_add(1).map(VersionId)
}

/// The register of a version of the encoded `key`.
pub(crate) fn register_of(key: &[u8], version: VersionId) -> Vec<u8> {
    [key, &version.0.to_be_bytes()].concat()
}

/// A position after all registers of this register's key, and before the next key.
pub(crate) fn after_key(register: &[u8]) -> Vec<u8> {
    [key_of(register), &[u8::MAX; VERSION_BYTES + 1]].concat()
}
