//! Completes the pages of SeaweedFS's listing of versions.
//!
//! SeaweedFS walks its directories until a page is full, sorts the page, and continues after its
//! highest key. The walk reaches `a/b` before `a-b`, and both before `a`. A page that ends at `a/b`
//! therefore lacks the other two, and the next page skips them because they sort before `a/b`.

use holdfast_remote::s3::{CallError, ListedPage, PageMarker, PagedLister as _};

use super::{rows::SourceVersion, source::SourceBucket};

/// How many pages may wait for the page of a longer prefix. Each level takes a directory with a
/// full page of versions whose name extends the previous one, as in `a/`, `a-b/` and `a-b-c/`.
const DEPTH_MAX: usize = 64;

impl SourceBucket<'_> {
    /// A page with all keys between `marker` and the marker of the next page. `depth` is the number
    /// of pages that wait for this one.
    pub(super) async fn complete_page(
        &self,
        prefix: &str,
        marker: &PageMarker,
        depth: usize,
    ) -> Result<ListedPage<SourceVersion>, CallError> {
        if depth > DEPTH_MAX {
            return Err(CallError::Invalid(format!(
                "the source's pages are nested more than {DEPTH_MAX} levels deep; {}",
                Self::LOOP_ADVICE
            )));
        }
        let (mut rows, next) = self.page(prefix, marker.clone(), None).await?;
        let last = next.as_ref().map_or("", |next| next.0.as_str());
        let forks = last.char_indices().filter(|&(at, it)| at >= prefix.len().max(1) && it <= '/');
        for (at, separator) in forks {
            let stem = &last[..at];
            if stem >= marker.0.as_str() {
                let (mut own, _) =
                    self.page(stem, marker.clone(), Some(("delimiter", "/"))).await?;
                own.retain(|row| row.key == stem);
                if own.len() > rows.iter().filter(|row| row.key == stem).count() {
                    rows.retain(|row| row.key != stem);
                    rows.extend(own);
                }
            }
            if separator != '/' || last[..=at] <= *marker.0 {
                continue;
            }
            for sibling in (' '..'/').map(|character| format!("{stem}{character}")) {
                let (found, rest) =
                    Box::pin(self.complete_page(&sibling, marker, depth + 1)).await?;
                // If the keys that start with `sibling` need more than one page, the result ends
                // where the first of those pages ends.
                rows.retain(|row| {
                    row.key < sibling || (rest.is_none() && !row.key.starts_with(&sibling))
                });
                // The prefix `a.` also finds `a`, whose versions are stored in `a.versions`.
                rows.extend(found.into_iter().filter(|row| row.key.starts_with(&sibling)));
                if rest.is_some() {
                    return Ok((rows, rest));
                }
            }
        }
        Ok((rows, next))
    }
}
