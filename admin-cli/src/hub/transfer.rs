//! Stores the files of a commit in its directory. A file is copied within the cluster if the
//! repository already has its content, and is read from the source otherwise.
//!
//! A commit's *list* is the stored document that names its files. A *hold* is an object that
//! protects a commit's files from deletion while the commit is written.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use holdfast_hub_format::{CommitFile, CommitHold, CommitList, Repository};
use holdfast_hub_source::ContentSource;
use holdfast_remote::s3::CallError;

use super::{
    FILES_AT_ONCE,
    bucket::HubBucket,
    note,
    upload::{FileUpload, UploadCounters, VerifiedObject},
};
use crate::tables::bytes;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// How often the commit's hold is renewed. A hold expires after a day.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3_600);

pub(super) type FilesByPath = BTreeMap<String, CommitFile>;

pub(super) struct CommitTransfer<'a> {
    pub(super) bucket: &'a HubBucket,
    pub(super) repository: &'a Repository,
    pub(super) commit: &'a str,
    pub(super) source: Option<&'a dyn ContentSource>,
    pub(super) hold: &'a CommitHold<'a>,
}

impl CommitTransfer<'_> {
    /// Returns the files with their new locations, and the number of bytes read from the source.
    /// Without a source, a file that has no intact copy is missing from the result.
    pub(super) async fn run(&self, files: &FilesByPath) -> Result<(FilesByPath, u64), CallError> {
        let prefix = &self.repository.files_prefix(self.commit);
        let copies = &self.find_copies(files).await?;
        let counters = &UploadCounters::default();
        let Self { bucket, source, .. } = *self;
        let uploads = stream::iter(files).map(|(path, file)| async move {
            let key = format!("{prefix}{path}");
            let copies = &copies[file.content_hash()];
            let upload = FileUpload { bucket, source, key, path, file, copies, counters };
            let located =
                |etag| (path.clone(), CommitFile { etag, directory: None, ..file.clone() });
            Ok::<_, CallError>(Box::pin(upload.run()).await?.map(located))
        });
        let mut uploads = uploads.buffer_unordered(FILES_AT_ONCE);
        let mut stored = FilesByPath::new();
        let started = Instant::now();
        let mut ticks = tokio::time::interval(PROGRESS_INTERVAL);
        let mut renewals = tokio::time::interval(RENEWAL_INTERVAL);
        ticks.reset();
        renewals.reset();
        loop {
            tokio::select! {
                next = uploads.next() => match next {
                    Some(file) => stored.extend(file?),
                    None => break,
                },
                _ = renewals.tick() => self.hold.renew().await?,
                _ = ticks.tick() => note(&format!(
                    "{} of {} files, {} of {}, {}/s from the source",
                    stored.len(),
                    files.len(),
                    bytes(counters.copied_bytes.get() + counters.reused_bytes.get()),
                    bytes(total_bytes(files)),
                    bytes(counters.copied_bytes.get() / started.elapsed().as_secs().max(1)),
                )),
            }
        }
        // If a damaged object was replaced, other commits that share it need its new ETag.
        let mut replaced = BTreeMap::new();
        for (path, file) in &stored {
            let key = format!("{prefix}{path}");
            if VerifiedObject::etags_at(&copies[file.content_hash()], &key)
                .any(|it| it != file.etag)
            {
                replaced.insert(key, file.clone());
            }
        }
        if !replaced.is_empty() {
            bucket.repo(self.repository).replace_etags(&replaced).await?;
        }
        Ok((stored, counters.copied_bytes.get()))
    }

    /// For the hash of each wanted file, finds the objects that have this hash according to the
    /// repository's commit lists.
    async fn find_copies<'f>(
        &self,
        wanted: &'f FilesByPath,
    ) -> Result<BTreeMap<&'f str, BTreeSet<VerifiedObject>>, CallError> {
        let repo = self.bucket.repo(self.repository);
        let mut copies: BTreeMap<_, _> =
            wanted.values().map(|file| (file.content_hash(), BTreeSet::new())).collect();
        for commit in repo.list_names().await?.commits {
            for (path, file) in self.recorded_files(&commit).await? {
                let key = self.repository.file_key(&commit, &path, &file);
                let is_here = file.directory.as_deref() == Some(self.commit);
                if is_here && wanted.get(&path).is_some_and(|it| !it.has_same_content(&file)) {
                    return Err(CallError::Invalid(format!(
                        "commit {commit} uses {key} with other content; materialize it first"
                    )));
                }
                if let Some(known) =
                    copies.get_mut(file.content_hash()).filter(|_| file.is_stored())
                {
                    known.insert(VerifiedObject { key, etag: file.etag, size: file.size });
                }
            }
        }
        Ok(copies)
    }

    /// The files in a commit's list. A damaged file keeps the ETag that the list records, so that
    /// its repair also updates the list.
    async fn recorded_files(&self, commit: &str) -> Result<FilesByPath, CallError> {
        let repo = self.bucket.repo(self.repository);
        let mut list = repo.read_valid_list(commit).await?.unwrap_or_default();
        if list.on_demand {
            let objects = repo.list_by_key(&self.repository.files_prefix(commit)).await?;
            // Treat the commit as imported, so that `add_fetched` clears no location.
            list.imported = true;
            list.add_fetched(self.repository, commit, &objects);
        }
        Ok(list.files)
    }
}

/// Copies files of a published commit into its directory from equal files of the repository.
/// Returns the files that are now stored there.
pub(super) async fn copy_within(
    bucket: &HubBucket,
    repository: &Repository,
    commit: &str,
    files: &FilesByPath,
) -> Result<FilesByPath, CallError> {
    let repo = bucket.repo(repository);
    let hold = &repo.hold_commit(commit, &mut CommitList::new(files.clone()), false).await?;
    let copying = async {
        let transfer = CommitTransfer { bucket, repository, commit, source: None, hold };
        let (stored, _) = transfer.run(files).await?;
        let list = repo.update_list(commit, &|list| record_locations(list, &stored)).await?;
        list.map(|_| stored).ok_or_else(|| removed_meanwhile(repository, commit))
    };
    let stored = copying.await;
    hold.release().await;
    stored
}

pub(super) fn record_locations(list: &mut CommitList, stored: &FilesByPath) {
    for (path, file) in &mut list.files {
        if let Some(located) = stored.get(path).filter(|it| it.has_same_content(file)) {
            file.clone_from(located);
        }
    }
}

pub(super) fn removed_meanwhile(repository: &Repository, commit: &str) -> CallError {
    CallError::Invalid(format!("another command has just removed {repository}@{commit}"))
}

pub(super) fn total_bytes(files: &FilesByPath) -> u64 {
    files.values().map(|file| file.size).sum()
}
