//! Answers a request for a model as a directory (docs/internals/model-directories.md).
//!
//! ```text
//! request --> check paths --> authorize each file --> all on the disk? --yes--> hand out
//!                                   ^                       |no
//!                                   +------ fill <------ reserve
//! ```
//!
//! | module | holds |
//! |---|---|
//! | `service` | [`ModelDirectories`]: the HTTP exchange, and repairs in the background |
//! | `job` | the steps of one request |
//! | `transfer` | fetching and repairing one file |
//! | `source` | the requests to the upstream for one file |
//! | `layout` | the checks of a request, and where its files go |

mod job;
mod layout;
mod service;
mod source;
mod transfer;

use std::io;

use holdfast_cache_api::{DirectoryFailure, FailureKind};
pub use layout::is_valid_directory_request;
pub use service::{ModelDirectories, ModelDirectoryStats};

fn failure(kind: FailureKind, message: impl Into<String>) -> DirectoryFailure {
    DirectoryFailure { kind, message: message.into() }
}

fn disk_failure(error: io::Error) -> DirectoryFailure {
    let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
    let kind = if is_full { FailureKind::NoSpace } else { FailureKind::Unavailable };
    failure(kind, format!("the cache cannot use its disk: {error}; check HOLDFAST_CACHE_DIR"))
}

/// Runs work on the disk. It goes on if the returned future is dropped.
async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, DirectoryFailure> {
    let outcome = holdfast_blocking::spawn(work).await;
    outcome.unwrap_or_else(|panic| Err(io::Error::other(panic))).map_err(disk_failure)
}
