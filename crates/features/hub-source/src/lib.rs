//! Downloads and hashes files for the model hub, on behalf of `adminctl hub` and of nodes that
//! fetch missing files from another hub.
//!
//! This crate never writes to the model hub's bucket, and trusts nothing that another hub sends.
//!
//! | module | holds |
//! |---|---|
//! | `requests` | [`UpstreamHub`]: redirects, retries and the token |
//! | `revision` | a revision's commit and its list of files |
//! | `download` | a file's bytes, resumed and in parallel ranges |
//! | `content` | reading and hashing a file of any source |

mod content;
mod download;
#[cfg(debug_assertions)]
#[doc(hidden)]
pub mod fuzzing;
mod requests;
mod revision;

pub use url::Url;

pub use self::{
    content::{ContentSource, ContentStream, HashingReader, PART_BYTES, blob_hash},
    download::{RANGE_BYTES, UpstreamFile},
    requests::{REFUSAL_HEADERS, UpstreamError, UpstreamHub},
    revision::{UpstreamCommit, UpstreamRevision},
};
