//! The stored form of a policy: its document, and its dialect (AWS's or MinIO's rules).
//!
//! Both are in one text, so that a bucket's setting or a user's record cannot change one without
//! the other. The dialect is a field of a *header*, which is a line of JSON before the document.
//! Below cluster level 8 it is a *marker*, a fixed run of white space after the document. See
//! docs/internals/format/directory.md.

use holdfast_types::ClusterLevel;
use serde::{Deserialize, Serialize};

use crate::Dialect;

/// Carriage returns between tabs, which no editor writes.
const MINIO: &str = "\t\r\t\r \r\t\n";
const NAMED_ACCOUNTS: &str = "\t\r\t\r\t\r \n";

pub(super) const MARKER_BYTES: usize = MINIO.len();

/// No document begins with a header, because a document is one object with a `Statement`. An
/// unknown field could restrict access, so it makes the whole policy unreadable.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct PolicyHeader {
    dialect: Dialect,
}

/// A policy's document with its dialect. The document is not parsed.
#[derive(Debug, Clone, Copy)]
pub struct StoredPolicy<'a> {
    pub(super) document: &'a str,
    pub(super) revision: PolicyRevision,
}

impl<'a> StoredPolicy<'a> {
    /// Splits a text that any release has stored.
    #[must_use]
    pub fn read(stored: &'a str) -> Self {
        Self::with_header(stored).unwrap_or_else(|| Self::with_marker(stored))
    }

    fn with_header(stored: &'a str) -> Option<Self> {
        let (header, document) = stored.split_once('\n')?;
        let revision = match serde_json::from_str::<PolicyHeader>(header).ok()?.dialect {
            Dialect::Aws => PolicyRevision::NamedAccounts,
            Dialect::Minio => PolicyRevision::Minio,
        };
        Some(Self { document, revision })
    }

    fn with_marker(stored: &'a str) -> Self {
        let marked = |revision: PolicyRevision| {
            Some(Self { document: stored.strip_suffix(revision.marker())?, revision })
        };
        marked(PolicyRevision::Minio)
            .or_else(|| marked(PolicyRevision::NamedAccounts))
            .unwrap_or(Self { document: stored, revision: PolicyRevision::Original })
    }

    /// The text that a cluster at `level` stores. A text that another site may read needs
    /// [`ClusterLevel::FLOOR`], because that site may run the last release.
    #[must_use]
    pub fn write(self, level: ClusterLevel) -> String {
        if level < ClusterLevel::RECORDS {
            return self.canonical();
        }
        if self.revision == PolicyRevision::Original {
            return self.document.to_owned();
        }
        let header = serde_json::to_string(&PolicyHeader { dialect: self.dialect() });
        [&header.expect("a header serializes to JSON"), "\n", self.document].concat()
    }

    /// A text that is the same at every level. Releases compare its hashes with each other's, so
    /// this form must never change.
    #[must_use]
    pub fn canonical(self) -> String {
        [self.document, self.revision.marker()].concat()
    }

    /// The document as it was written.
    #[must_use]
    pub const fn document(self) -> &'a str {
        self.document
    }

    /// The rules by which the document is evaluated.
    #[must_use]
    pub const fn dialect(self) -> Dialect {
        self.revision.dialect()
    }
}

/// The rules that a stored document was written for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PolicyRevision {
    /// AWS's dialect, where the principal `arn:aws:iam::NAME:root` is root. It has no header and no
    /// marker.
    Original,
    /// AWS's dialect, where that principal is the user NAME.
    NamedAccounts,
    /// MinIO's dialect.
    Minio,
}

impl PolicyRevision {
    pub(crate) fn without_markers(text: &str) -> &str {
        match StoredPolicy::with_marker(text).revision {
            Self::Original => text,
            _ => text.trim_end_matches([' ', '\t', '\r', '\n']),
        }
    }

    pub(crate) const fn marker(self) -> &'static str {
        match self {
            Self::Original => "",
            Self::NamedAccounts => NAMED_ACCOUNTS,
            Self::Minio => MINIO,
        }
    }

    pub const fn dialect(self) -> Dialect {
        match self {
            Self::Original | Self::NamedAccounts => Dialect::Aws,
            Self::Minio => Dialect::Minio,
        }
    }
}
