//! Merges the listings of both sides key by key. It holds one page of each, and the versions of
//! one key.

use holdfast_remote::s3::{CallError, ListingCursor};
use holdfast_types::view::ImportedVersion;

use super::{destination::DestinationBucket, rows::SourceVersion, source::SourceBucket};

/// The versions of one key on both sides, as they are listed.
pub(super) struct KeyOnBothSides {
    pub(super) key: String,
    pub(super) source: Vec<SourceVersion>,
    pub(super) stored: Vec<ImportedVersion>,
    /// Whether the source listed this key after a higher one. The key may then be returned twice.
    pub(super) is_out_of_order: bool,
    /// Whether the source's listing claimed to end with this key.
    pub(super) is_last: bool,
}

pub(super) struct MergedListing<'a> {
    source: ListingCursor<&'a SourceBucket<'a>>,
    stored: ListingCursor<&'a DestinationBucket<'a>>,
    /// The highest key that `next_key` has returned so far.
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
        let is_last = self.source.last_keys.remove(&key);
        let is_out_of_order = key <= self.position;
        let stored = if is_out_of_order {
            self.stored.lister.versions_of(&key).await?
        } else {
            self.position.clone_from(&key);
            self.stored.take(&key).await?
        };
        Ok(Some(KeyOnBothSides { key, source, stored, is_out_of_order, is_last }))
    }
}
