//! Zip archives, which are read and written away from the threads that serve requests.

pub(crate) use holdfast_archive::{FILES_MAX, is_own, read, write};
use holdfast_engine_api::StoreError;
use holdfast_s3_gateway::admin::error::{AdminError, AdminResult};

/// Runs CPU-heavy work on a blocking thread.
pub(crate) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> AdminResult<T> {
    holdfast_blocking::spawn(work).await.map_err(|error| {
        let message = format!("cannot process the archive: {error}");
        AdminError::from(StoreError::Internal { message })
    })
}
