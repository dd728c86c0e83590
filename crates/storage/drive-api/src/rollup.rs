//! [`Rollup`]: how a scan for a listing with a delimiter skips the keys of a common prefix.
//!
//! A *witness* is a key, or in a scan of all versions one version, that would make its common
//! prefix appear in the listing if the drive's entries are current. A drive may leave out the rest
//! of a common prefix after a witness. A page does not mark where it did so. Instead, the engine
//! finds the witnesses with the same function, and treats the rest of their prefixes as unread
//! (INV-LIST-6). A later release therefore must not add a kind of witness without a new request
//! field.

use bytes::Bytes;
use holdfast_register::{RegisterState, upload::UploadPhase};
use holdfast_types::{Entry, EntryKind, Keyspace, VersionId};

use crate::Scan;

/// The terminator and the ID that follow the object key in the name of an upload.
const UPLOAD_SUFFIX_BYTES: usize = 18;

/// The delimiter of a listing, and where in a name the search for it begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Rollup {
    prefix_bytes: u32,
    delimiter: Bytes,
}

/// What a scan lists, which determines its common prefixes and witnesses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListingKind {
    /// The keys whose latest version is an object.
    Objects,
    /// All versions and delete markers.
    Versions,
    /// The multipart uploads that are not completed.
    Uploads,
}

impl Rollup {
    /// `prefix_bytes` is the length of the listing's prefix within a name. Returns `None` if the
    /// delimiter is empty, or has one of the bytes that escape the key in an upload's name.
    #[must_use]
    pub fn new(prefix_bytes: u32, delimiter: Bytes) -> Option<Self> {
        let is_usable = !delimiter.is_empty() && !delimiter.iter().any(|b| matches!(b, 0 | 0xff));
        is_usable.then_some(Self { prefix_bytes, delimiter })
    }

    /// The length of the listing's prefix within a name.
    #[must_use]
    pub const fn prefix_bytes(&self) -> u32 {
        self.prefix_bytes
    }

    /// The delimiter.
    #[must_use]
    pub const fn delimiter(&self) -> &Bytes {
        &self.delimiter
    }

    /// The first name after the common prefix of `name`; `None` if it has no common prefix.
    #[must_use]
    pub fn prefix_end(&self, kind: ListingKind, name: &[u8]) -> Option<Bytes> {
        let suffix = if kind == ListingKind::Uploads { UPLOAD_SUFFIX_BYTES } else { 0 };
        let from = self.prefix_bytes as usize;
        let rest = name.get(from..name.len().checked_sub(suffix)?)?;
        let delimiter = &self.delimiter[..];
        let is_delimiter = |window: &[u8]| window[0] == delimiter[0] && window == delimiter;
        let last =
            from + rest.windows(delimiter.len()).position(is_delimiter)? + delimiter.len() - 1;
        let mut end = name[..=last].to_vec();
        end[last] += 1;
        Some(end.into())
    }
}

impl ListingKind {
    /// The kind of a scan with these values of [`Scan::space`] and [`Scan::versions_from`].
    #[must_use]
    pub const fn of(space: Keyspace, versions_from: Option<VersionId>) -> Self {
        match (space, versions_from) {
            (Keyspace::Upload, _) => Self::Uploads,
            (_, Some(_)) => Self::Versions,
            (_, None) => Self::Objects,
        }
    }

    /// The version that makes a key a witness, given the key's registers in a page.
    pub fn witness<'a>(
        self,
        registers: impl Iterator<Item = (VersionId, &'a RegisterState)>,
    ) -> Option<VersionId> {
        let heads = registers.filter_map(|(version, state)| Some((version, &state.head()?.entry)));
        let mut live = heads.filter(|(_, entry)| entry.kind != EntryKind::Tombstone);
        let found = match self {
            Self::Objects => live
                .min_by_key(|(version, entry)| version.rank(entry.order))
                .filter(|(_, entry)| entry.kind == EntryKind::Put),
            Self::Versions => live.next(),
            Self::Uploads => live.find(|(_, entry)| !is_completed_upload(entry)),
        };
        found.map(|(version, _)| version)
    }
}

impl Scan {
    /// What the scan lists.
    #[must_use]
    pub const fn kind(&self) -> ListingKind {
        ListingKind::of(self.space, self.versions_from)
    }
}

/// Whether an entry of an upload's register records that the upload was completed.
#[must_use]
pub fn is_completed_upload(entry: &Entry) -> bool {
    entry.kind == EntryKind::Put && entry.metadata.starts_with(&UploadPhase::Completed.prefix())
}

#[cfg(test)]
mod tests {
    use holdfast_types::{OperationId, RegisterKey};

    use super::*;

    /// The search ignores delimiters in the listing's prefix and in the ID of an upload.
    #[test]
    fn a_common_prefix_ends_at_the_first_delimiter_of_the_key_after_the_prefix() {
        let rollup = Rollup::new(2, "/".into()).unwrap();
        assert_eq!(rollup.prefix_end(ListingKind::Objects, b"a/b/c/d"), Some("a/b0".into()));
        assert_eq!(rollup.prefix_end(ListingKind::Objects, b"a/b"), None);
        assert_eq!(rollup.prefix_end(ListingKind::Objects, b"a"), None);
        let upload = |key: &[u8]| {
            let name = RegisterKey::upload_name(key, OperationId::from_bytes([b'/'; 16]));
            rollup.prefix_end(ListingKind::Uploads, &name)
        };
        assert_eq!(upload(b"a/b"), None);
        assert_eq!(upload(b"a/b/"), Some("a/b0".into()));
        for unusable in [&b""[..], b"\0", b"/\xff"] {
            assert_eq!(Rollup::new(0, Bytes::from_static(unusable)), None);
        }
    }
}
