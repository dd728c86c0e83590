//! Stores the files of a commit that the repository lacks, and reports the progress.
//!
//! A *hold* is an object that protects a commit's files from deletion while the commit is written.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use holdfast_hub_format::{CommitFile, CommitHold};
use holdfast_hub_source::ContentSource;
use holdfast_remote::s3::CallError;

use super::{
    FILES_AT_ONCE,
    bucket::HubBucket,
    note,
    upload::{FileUpload, UploadCounters},
};
use crate::tables::bytes;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How often the commit's hold is renewed. A hold expires after a day.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3_600);

pub(super) struct CommitTransfer<'a> {
    pub(super) bucket: &'a HubBucket,
    pub(super) source: &'a dyn ContentSource,
    pub(super) hold: &'a CommitHold<'a>,
}

impl CommitTransfer<'_> {
    /// Stores `files`, which has a path and a file for each key. Returns the ETag of each key, and
    /// the number of bytes read from the source.
    pub(super) async fn run(
        &self,
        files: &BTreeMap<String, (String, CommitFile)>,
    ) -> Result<(BTreeMap<String, String>, u64), CallError> {
        let counters = &UploadCounters::default();
        let Self { bucket, source, .. } = *self;
        let uploads = stream::iter(files).map(|(key, (path, file))| async move {
            let upload = FileUpload { bucket, source, key, path, file, counters };
            Ok::<_, CallError>((key.clone(), Box::pin(upload.run()).await?))
        });
        let mut uploads = uploads.buffer_unordered(FILES_AT_ONCE);
        let mut etags = BTreeMap::new();
        let started = Instant::now();
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        let mut renewals = tokio::time::interval(RENEWAL_INTERVAL);
        ticks.reset();
        renewals.reset();
        loop {
            tokio::select! {
                next = uploads.next() => match next {
                    Some(stored) => etags.extend([stored?]),
                    None => break,
                },
                _ = renewals.tick() => self.hold.renew().await?,
                _ = ticks.tick() => note(&format!(
                    "{} of {} files, {} of {}, {}/s from the source",
                    etags.len(),
                    files.len(),
                    bytes(counters.copied_bytes.get() + counters.reused_bytes.get()),
                    bytes(files.values().map(|(_, file)| file.size).sum()),
                    bytes(counters.copied_bytes.get() / started.elapsed().as_secs().max(1)),
                )),
            }
        }
        Ok((etags, counters.copied_bytes.get()))
    }
}
