//! Merges the listings of both sides key by key. It holds one page of each, and the versions of
//! one key.

use std::collections::VecDeque;

use holdfast_types::view::ImportedVersion;

use super::{
    destination::DestinationBucket,
    source::{PageMarker, SourceBucket, SourceVersion},
};
use crate::client::pool::CallError;

/// The versions of one key on both sides, newest first.
pub(super) struct KeyOnBothSides {
    pub(super) key: String,
    pub(super) source: Vec<SourceVersion>,
    pub(super) stored: Vec<ImportedVersion>,
}

/// A side that lists versions in pages.
trait VersionLister {
    type Version;

    fn key(version: &Self::Version) -> &str;

    async fn list(
        &self,
        prefix: &str,
        marker: PageMarker,
    ) -> Result<(Vec<Self::Version>, Option<PageMarker>), CallError>;
}

impl VersionLister for SourceBucket<'_> {
    type Version = SourceVersion;

    fn key(version: &SourceVersion) -> &str {
        &version.key
    }

    async fn list(
        &self,
        prefix: &str,
        marker: PageMarker,
    ) -> Result<(Vec<SourceVersion>, Option<PageMarker>), CallError> {
        self.page(prefix, marker).await
    }
}

impl VersionLister for DestinationBucket<'_> {
    type Version = ImportedVersion;

    fn key(version: &ImportedVersion) -> &str {
        &version.key
    }

    async fn list(
        &self,
        prefix: &str,
        marker: PageMarker,
    ) -> Result<(Vec<ImportedVersion>, Option<PageMarker>), CallError> {
        self.page(prefix, marker).await
    }
}

struct ListingCursor<'a, L: VersionLister> {
    lister: &'a L,
    prefix: &'a str,
    page: VecDeque<L::Version>,
    next: Option<PageMarker>,
}

impl<'a, L: VersionLister> ListingCursor<'a, L> {
    fn new(lister: &'a L, prefix: &'a str) -> Self {
        Self { lister, prefix, page: VecDeque::new(), next: Some(PageMarker::default()) }
    }

    /// The key of the next version.
    async fn peek(&mut self) -> Result<Option<&str>, CallError> {
        while self.page.is_empty()
            && let Some(marker) = self.next.take()
        {
            let (versions, next) = self.lister.list(self.prefix, marker).await?;
            self.page = versions.into();
            self.next = next;
        }
        Ok(self.page.front().map(L::key))
    }

    /// Takes the next versions as long as they belong to `key`.
    async fn take(&mut self, key: &str) -> Result<Vec<L::Version>, CallError> {
        let mut versions = Vec::new();
        while self.peek().await? == Some(key) {
            versions.extend(self.page.pop_front());
        }
        Ok(versions)
    }
}

pub(super) struct MergedListing<'a> {
    source: ListingCursor<'a, SourceBucket<'a>>,
    stored: ListingCursor<'a, DestinationBucket<'a>>,
    /// The highest key so far.
    position: String,
}

impl<'a> MergedListing<'a> {
    pub(super) fn new(
        source: &'a SourceBucket<'a>,
        destination: &'a DestinationBucket<'a>,
        prefix: &'a str,
    ) -> Self {
        let source = ListingCursor::new(source, prefix);
        Self { source, stored: ListingCursor::new(destination, prefix), position: String::new() }
    }

    pub(super) async fn next_key(&mut self) -> Result<Option<KeyOnBothSides>, CallError> {
        let (of_source, stored) = futures::try_join!(self.source.peek(), self.stored.peek())?;
        let Some(key) = of_source.into_iter().chain(stored).min().map(str::to_owned) else {
            return Ok(None);
        };
        let source = self.source.take(&key).await?;
        let stored = if key > self.position {
            self.position.clone_from(&key);
            self.stored.take(&key).await?
        } else {
            // The source lists out of order, and the other listing has passed this key.
            stored_versions(self.stored.lister, &key).await?
        };
        Ok(Some(KeyOnBothSides { key, source, stored }))
    }
}

/// The stored versions of one key.
pub(super) async fn stored_versions(
    destination: &DestinationBucket<'_>,
    key: &str,
) -> Result<Vec<ImportedVersion>, CallError> {
    ListingCursor::new(destination, key).take(key).await
}
