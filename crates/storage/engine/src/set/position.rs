//! [`ScanPosition`]: where a scan begins or ends.

use bytes::Bytes;
use holdfast_types::VersionId;

/// A name, and a position among its versions.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct ScanPosition {
    pub(crate) name: Bytes,
    /// [`VersionId::NULL`] is before all versions.
    pub(crate) version: VersionId,
}

impl ScanPosition {
    /// Whether this position is past the start of the versions of `name`.
    pub(super) fn is_behind_start_of(&self, name: &Bytes) -> bool {
        *name < self.name || (*name == self.name && !self.version.is_null())
    }
}

/// The smallest name that sorts after `name`.
pub(super) fn name_after(name: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(name.len() + 1);
    next.extend_from_slice(name);
    next.push(0);
    next.into()
}
