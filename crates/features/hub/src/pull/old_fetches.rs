//! Deletes what the fetches of release 0.3 have left in the hub's bucket: a *record* of each fetch,
//! the pieces that it had stored, and its upload.

use holdfast_hub_format::{HubListing, HubReader as _, Repository};
use holdfast_remote::s3::CallError;
use serde::Deserialize;

use crate::bucket::ServedBucket;

const RECORDS_PREFIX: &str = ".fetches/";

/// A record is deleted this long after its last change.
const RECORD_SECONDS: u64 = 600;

#[derive(Default, Deserialize)]
#[serde(default)]
struct OldFetchRecord {
    repository: String,
    commit: String,
    path: String,
    updated_at: u64,
    /// The number that names the directory with the fetch's pieces.
    generation: u64,
    upload: Option<String>,
}

/// Deletes the records that no longer change, with their pieces and uploads.
pub(super) async fn delete_idle_records(bucket: &ServedBucket) -> Result<(), CallError> {
    let mut listing = HubListing::new(bucket, RECORDS_PREFIX.to_owned());
    while let Some(entry) = listing.next_entry().await? {
        let key = format!("{RECORDS_PREFIX}{}", entry.path);
        let record = serde_json::from_slice::<OldFetchRecord>(&bucket.get(&key, &[]).await?);
        let oldest = bucket.now_seconds().saturating_sub(RECORD_SECONDS);
        let Some(record) = record.ok().filter(|it| it.updated_at < oldest) else { continue };
        let Some(repository) = Repository::parse(&record.repository) else { continue };
        if let Some(upload) = &record.upload {
            let file = repository.files_prefix(&record.commit) + &record.path;
            bucket.abort_upload(&file, upload).await?;
        }
        let pieces = format!(".fetch/{:016x}", record.generation);
        bucket.erase(&repository.files_prefix(&pieces)).await?;
        bucket.erase(&key).await?;
    }
    Ok(())
}
