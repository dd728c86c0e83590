//! Finds out whether a push can fit, from what `preupload` is told: each file's size and first
//! bytes. A file that shares both with a stored one may be that file, so it is not counted.

use std::collections::{BTreeMap, BTreeSet};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use holdfast_hub_format::{FILES, HubStore as _};
use holdfast_macros::dyn_async;
use http::Method;

use super::{
    request::{BranchHead, PushResult, RepoPush},
    space::{CountedPushes, check_space},
};

/// Clients send a sample of 512 bytes.
const SAMPLE_RANGE: &str = "bytes=0-511";

/// The most stored files whose first bytes one request reads.
const READS_MAX: usize = 500;

/// The files of a push that are not known to be stored.
#[derive(Default)]
pub(super) struct NewFiles {
    paths: BTreeSet<String>,
    /// Their first bytes, by their size.
    samples: BTreeMap<u64, BTreeSet<Vec<u8>>>,
    /// The keys of the objects that they were compared with.
    compared: BTreeSet<String>,
}

impl NewFiles {
    /// `sample` is in Base64.
    pub(super) fn add(&mut self, path: String, size: u64, sample: &str) {
        if size > 0 {
            let sample = BASE64_STANDARD.decode(sample).unwrap_or_default();
            self.samples.entry(size).or_default().insert(sample);
            self.paths.insert(path);
        }
    }

    /// Fails if the files cannot fit. Stored files are read only while that seems so.
    #[dyn_async]
    pub(super) async fn check_space(
        &mut self,
        push: &RepoPush,
        head: &BranchHead,
    ) -> PushResult<()> {
        if self.check_rest(push).await.is_ok() {
            return Ok(());
        }
        let commit = head.commit.as_deref().unwrap_or_default();
        let mut files = Vec::from_iter(&head.list.files);
        files.sort_by_key(|(path, _)| !self.paths.contains(*path));
        for (path, file) in files {
            self.compare(push, push.repository.file_key(commit, path, file), file.size).await;
        }
        if self.check_rest(push).await.is_ok() {
            return Ok(());
        }
        // A push may return to the files of an earlier commit, or take those of another branch.
        let prefix = push.repository.files_prefix(FILES);
        for object in push.repo().list(&prefix).await? {
            self.compare(push, format!("{prefix}{}", object.path), object.size).await;
        }
        self.check_rest(push).await
    }

    async fn check_rest(&self, push: &RepoPush) -> PushResult<()> {
        let bytes = self.samples.iter().map(|(size, samples)| size * samples.len() as u64).sum();
        check_space(push, bytes, CountedPushes::OfOtherRepositories).await
    }

    /// Forgets the files that may be this object. If it is not read, those are all of its size.
    async fn compare(&mut self, push: &RepoPush, key: String, size: u64) {
        let Some(samples) = self.samples.get_mut(&size) else { return };
        if samples.is_empty() || !self.compared.insert(key.clone()) {
            return;
        }
        let mut start = Bytes::new();
        if self.compared.len() <= READS_MAX {
            let range = [("range", SAMPLE_RANGE)];
            let read = push.client.request(Method::GET, &key, &range, Bytes::new()).await;
            start = read.unwrap_or_default().1;
        }
        samples.retain(|sample| sample.iter().zip(start.iter()).any(|(new, old)| new != old));
    }
}
