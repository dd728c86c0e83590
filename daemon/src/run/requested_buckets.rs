//! Creates a bucket for each empty directory that was found on a drive, as MinIO's users expect.
//! This happens before the node reports ready.

use holdfast_engine_api::{ObjectStore, StoreError};
use holdfast_node::drives::bucket_directories;
use holdfast_s3_gateway::{IgnoredAcls, new_bucket_settings};

use super::Running;

impl Running {
    /// Creates a bucket with the name of each empty directory that was found. If a bucket cannot be
    /// created, the next start tries again.
    pub(super) async fn create_requested_buckets(&self, ignored_acls: IgnoredAcls) {
        for path in &self.asking {
            for name in blocking(path, |path| bucket_directories::requested(&path)).await {
                let settings = new_bucket_settings(ignored_acls);
                match self.engine.store.create_bucket_with(&name, "", settings).await {
                    Ok(_) => tracing::info!(
                        "created bucket {name} because {path} contained an empty directory with \
                         that name"
                    ),
                    Err(StoreError::BucketExists { .. }) => {}
                    Err(error) => {
                        tracing::warn!(
                            "cannot create bucket {name} for the empty directory in {path}: {error}"
                        );
                        continue;
                    }
                }
                blocking(path, move |path| bucket_directories::settle(&path, &name)).await;
            }
        }
    }
}

async fn blocking<T: Send + 'static>(
    path: &str,
    work: impl FnOnce(String) -> T + Send + 'static,
) -> T {
    let path = path.to_owned();
    holdfast_blocking::spawn(move || work(path))
        .await
        .expect("accessing the directories does not panic")
}
