//! Stores a commit, in three steps. A command that is killed after any of them can be repeated.
//!
//! 1. The files. The hub does not serve them yet.
//! 2. The commit's *list*, a document that names its files. The commit can now be loaded by its ID.
//! 3. The tag.

use std::collections::BTreeSet;

use holdfast_hub_format::{CommitHold, CommitList, RepoKind, RepoStore, Repository};
use holdfast_hub_source::ContentSource;
use holdfast_remote::s3::CallError;
use serde::Serialize;

use super::{bucket::HubBucket, model_card, note, now_seconds, transfer::CommitTransfer};
use crate::tables::bytes;

/// The result of an import or a push.
#[derive(Serialize)]
pub(super) struct Publication {
    repository: String,
    commit: String,
    tag: Option<String>,
    files: usize,
    bytes: u64,
    copied_bytes: u64,
    shared_files: usize,
    s3_url: String,
    #[serde(skip)]
    download_arguments: String,
}

impl Publication {
    pub(super) fn describe(&self, endpoint: &str) -> String {
        let Self { repository, commit, files, s3_url, download_arguments, .. } = self;
        let tag = self.tag.as_ref().map_or("without a tag".to_owned(), |tag| format!("as {tag}"));
        format!(
            "published {repository}@{commit} {tag}: {files} files, {} ({} copied)\n\
             load it: HF_ENDPOINT={}/_hub HF_TOKEN=$(adminctl hub token) \
             hf download {download_arguments}\n\
             or from: {s3_url}",
            bytes(self.bytes),
            bytes(self.copied_bytes),
            endpoint.trim_end_matches('/'),
        )
    }
}

/// An import or a push whose files are chosen.
pub(super) struct CommitDraft<'a> {
    pub(super) bucket: &'a HubBucket,
    pub(super) repository: &'a Repository,
    pub(super) source: &'a dyn ContentSource,
    /// The paths to store.
    pub(super) selected: BTreeSet<String>,
    pub(super) tag: Option<&'a str>,
}

impl CommitDraft<'_> {
    pub(super) async fn publish(
        &self,
        mut list: CommitList,
        wanted_commit: &str,
    ) -> Result<Publication, CallError> {
        let Self { bucket, repository, tag, .. } = *self;
        let repo = bucket.repo(repository);
        let commit = choose_commit(repo, &list, wanted_commit).await?;
        list.parent.take_if(|parent| *parent == commit);
        let hold = repo.hold_commit(&commit, &mut list).await?;
        let written = self.write(&hold, &commit, list).await;
        hold.release().await;
        let (mut list, copied_bytes) = written?;
        list.files.retain(|_, file| file.is_stored());
        // An interrupted command may have left uploads of the files that are stored now.
        let keys = list.files.iter().map(|(path, file)| repository.file_key(&commit, path, file));
        let keys: BTreeSet<String> = keys.collect();
        bucket.abort_uploads(&repository.prefix(), &|key| keys.contains(key)).await;
        let prefix = repository.files_prefix(&commit);
        let kind = match repository.kind {
            RepoKind::Model => "",
            RepoKind::Dataset => " --repo-type dataset",
            RepoKind::Kernel => " --repo-type kernel",
        };
        Ok(Publication {
            repository: repository.url_path(),
            download_arguments: format!("{repository}{kind} --revision {}", tag.unwrap_or(&commit)),
            commit,
            tag: tag.map(str::to_owned),
            files: list.files.len(),
            bytes: list.stored_totals().1,
            copied_bytes,
            shared_files: list.files.values().filter(|file| file.directory.is_some()).count(),
            s3_url: format!("s3://{}/{prefix}", bucket.name),
        })
    }

    /// Stores the files, the list and the tag. Returns the stored list, and the number of bytes
    /// that were read from the source.
    async fn write(
        &self,
        hold: &CommitHold<'_>,
        commit: &str,
        mut list: CommitList,
    ) -> Result<(CommitList, u64), CallError> {
        let Self { bucket, repository, .. } = *self;
        let repo = bucket.repo(repository);
        let fingerprint = list.fingerprint();
        let check = |stored: &CommitList| {
            let conflict = format!("another command has published {commit} with other files");
            (stored.fingerprint() == fingerprint).then_some(()).ok_or(CallError::Invalid(conflict))
        };
        let transfer = CommitTransfer { bucket, source: self.source, hold };
        let mut wanted = CommitList::new(list.files.clone());
        wanted.files.retain(|path, _| self.selected.contains(path));
        let (etags, copied_bytes) = transfer.run(&wanted.unstored(repository, commit)).await?;
        for (path, file) in &mut list.files {
            if let Some(etag) = etags.get(&repository.file_key(commit, path, file)) {
                file.etag.clone_from(etag);
            }
        }
        let card = model_card::read_metadata(repo, commit, &list).await?;
        list.metadata.fill_from(card);
        list.created = Some(now_seconds());
        check(&hold.publish(list.clone()).await?)?;
        let merge = |published: &mut CommitList| {
            published.pinned |= list.pinned;
            published.imported = published.on_demand;
            published.metadata.fill_from(list.metadata.clone());
        };
        let merged = repo.update_list(commit, &merge).await?;
        let merged = merged.ok_or_else(|| removed_meanwhile(repository, commit))?;
        if let Some(tag) = self.tag {
            bucket.warn_if_tag_hides(repository, tag).await?;
            hold.set_tag(tag).await?;
        }
        Ok((merged, copied_bytes))
    }
}

pub(super) fn removed_meanwhile(repository: &Repository, commit: &str) -> CallError {
    CallError::Invalid(format!("another command has just removed {repository}@{commit}"))
}

/// Returns `wanted` as the commit ID, unless the repository records other files under that ID.
/// Clients may have cached those files, so the ID is then a hash of the new paths and contents.
async fn choose_commit(
    repo: RepoStore<'_>,
    list: &CommitList,
    wanted: &str,
) -> Result<String, CallError> {
    let repository = repo.repository;
    let fingerprint = list.fingerprint();
    let is_free = match repo.read_list(wanted).await? {
        Some(published) => published.fingerprint() == fingerprint,
        None => {
            let removed = repo.read(&repository.removed_key(wanted)).await?;
            removed.is_none_or(|(_, removed)| removed == fingerprint)
        }
    };
    if is_free {
        return Ok(wanted.to_owned());
    }
    note(&format!(
        "warning: commit {wanted} was imported before with other files, which clients may have \
         cached, so these files get the commit {fingerprint}. To reuse the upstream ID instead, \
         first run `adminctl hub remove --forget {}@{wanted}`",
        repository.url_path()
    ));
    Ok(fingerprint)
}
