//! Cluster documents: state that all nodes share, and that is read and written whole.
//!
//! Each kind has a [`DocumentFormat`], which gives it a version, migrations from earlier versions,
//! and unknown fields that survive a rewrite (INV-LEVEL-3). docs/internals/format/documents.md
//! describes the stored form.
//!
//! | module | holds |
//! |---|---|
//! | `format` | [`DocumentFormat`]: the conversion between values and stored bytes |
//! | `envelope` | the version of the stored bytes, and migrations |
//! | `unknown_fields` | the carrying over of fields that this build does not know |
//! | `stored` | reads and conditional writes of the bytes, also of a document with a twin |
//! | `cached` | [`CachedDocument`]: a node's copy |
//! | `json` | [`JsonDocument`]: a format, a copy and retries together |

mod cached;
mod envelope;
mod format;
mod json;
mod stored;
mod unknown_fields;

pub use self::{
    cached::{CachedDocument, DocumentCopy, DocumentSource},
    envelope::DocumentMigration,
    format::{ATTEMPTS_MAX, AnyDocumentFormat, DocumentFormat},
    json::JsonDocument,
};
