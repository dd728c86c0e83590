//! How a policy's dialect (AWS's or MinIO's rules) is stored: as a *marker*, a fixed run of white
//! space after the document.
//!
//! During a rolling upgrade, older nodes read and rewrite the same user directory and bucket
//! settings. They reject a new format version and distrust unknown policy elements, but they keep a
//! document's text byte for byte, and JSON allows white space at its end. So the marker survives
//! their writes and is replaced together with the document. See docs/internals/format/directory.md.

use crate::Dialect;

/// Carriage returns between tabs, which no editor writes.
const MINIO: &str = "\t\r\t\r \r\t\n";
const NAMED_ACCOUNTS: &str = "\t\r\t\r\t\r \n";

pub(super) const MARKER_BYTES: usize = MINIO.len();

/// The rules that a stored document was written for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PolicyRevision {
    /// AWS's dialect, where the principal `arn:aws:iam::NAME:root` is root. It has no marker.
    Original,
    /// AWS's dialect, where that principal is the user NAME.
    NamedAccounts,
    /// MinIO's dialect.
    Minio,
}

impl PolicyRevision {
    /// Splits a stored text into the document and its revision.
    pub fn split(stored: &str) -> (&str, Self) {
        let marked = |marker, revision| Some((stored.strip_suffix(marker)?, revision));
        marked(MINIO, Self::Minio)
            .or_else(|| marked(NAMED_ACCOUNTS, Self::NamedAccounts))
            .unwrap_or((stored, Self::Original))
    }

    pub(crate) fn without_markers(text: &str) -> &str {
        match Self::split(text) {
            (_, Self::Original) => text,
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
