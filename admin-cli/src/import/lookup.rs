//! Finds the versions of one key with requests for that key alone. Such a *lookup* is a second
//! check for every key that the bucket's listing omits or leaves in doubt.

use std::{cmp::Reverse, collections::BTreeSet};

use holdfast_remote::s3::{CallError, ListedPage, ListingCursor, PageMarker, PagedLister};
use holdfast_types::{VersionId, view::ImportedVersion};

use super::{
    listing::KeyOnBothSides,
    order::{has_one_latest, has_tied_marker, newest_first},
    rows::{SourceVersion, is_derived},
    source::SourceBucket,
};

/// Whether the bucket's listing is enough to act on a key. It is never enough to remove a version.
pub(super) fn is_conclusive(source: &SourceBucket<'_>, listed: &KeyOnBothSides) -> bool {
    let may_be_partial = source.has_versions() && (listed.is_out_of_order || listed.is_last);
    !may_be_partial
        && has_one_latest(&listed.source)
        && (source.server.is_minio || !has_tied_marker(&listed.source))
        && unlisted(&listed.source, &listed.stored).is_empty()
}

/// The source's versions of a key, newest first. `listed` are those in the bucket's listing. A
/// version of `stored` is left out only if both listings lack it and HEAD does not find it. If the
/// copy's ID is a hash of the source's ID, HEAD can find the version only while it is the current
/// one.
pub(super) async fn find_versions(
    source: &SourceBucket<'_>,
    key: &str,
    listed: &[SourceVersion],
    stored: &[ImportedVersion],
) -> Result<Vec<SourceVersion>, CallError> {
    if let Some(bucket) = &source.local {
        return SourceVersion::of_local_key(bucket, key);
    }
    let mut versions = list_key(source, key).await?;
    if !ids_in(&versions).is_superset(&ids_in(listed)) {
        // Merge both listings: the key has just changed, or its own listing is incomplete.
        let known = ids_in(listed);
        versions.retain(|version| !known.contains(&version.id));
        versions.extend_from_slice(listed);
        versions.sort_by_key(|version| Reverse(version.modified_micros));
        versions = newest_first(versions);
    }
    let is_hidden = versions.is_empty();
    let has_latest = has_one_latest(&versions);
    // `hashed` collects the IDs of unlisted copies whose ID is a hash of the source's ID. The hash
    // cannot be reversed, so no request can name these versions at the source.
    let mut hashed = Vec::new();
    for copy in unlisted(&versions, stored) {
        let id: VersionId =
            copy.version.parse().map_err(|error| CallError::Invalid(format!("{error}")))?;
        if is_derived(id) {
            hashed.push(id);
        } else if source.has_versions()
            && let Some(found) = source.find(key, &copy.version).await?
        {
            let found = with_stored_time(found, stored);
            let older = versions.iter().position(|it| it.modified_micros < copy.modified_micros);
            versions.insert(older.filter(|_| !is_hidden).unwrap_or(versions.len()), found);
        }
    }
    if has_latest && hashed.is_empty() {
        return Ok(versions);
    }
    let Some(current) = find_current(source, key, &versions).await? else { return Ok(versions) };
    let current = match versions.iter().position(|version| version.id == current.id) {
        Some(at) => versions.remove(at),
        None if !has_latest && hashed.iter().any(|id| *id != current.id) => {
            let message = "the source serves this key but does not list it, so its older versions \
                           are unknown and were kept; repair the source, or use `finish --force`";
            return Err(CallError::Invalid(message.to_owned()));
        }
        None => with_stored_time(current, stored),
    };
    versions.insert(0, current);
    Ok(versions)
}

async fn find_current(
    source: &SourceBucket<'_>,
    key: &str,
    known: &[SourceVersion],
) -> Result<Option<SourceVersion>, CallError> {
    let current = source.find(key, "").await?;
    let seems_live = known.first().is_some_and(|version| !version.is_delete_marker);
    if current.is_none() && seems_live && source.has_versions() {
        // If the current version is a delete marker with the ID `null`, MinIO's response omits the
        // ID, so ask for that version explicitly.
        return Ok(source.find(key, "null").await?.filter(|version| version.is_delete_marker));
    }
    Ok(current)
}

/// Gives a delete marker the time of its copy, or else of the newest stored version. MinIO's
/// response to HEAD has no time for a delete marker.
fn with_stored_time(mut found: SourceVersion, stored: &[ImportedVersion]) -> SourceVersion {
    if found.is_delete_marker {
        let id = found.id.to_string();
        let copy = stored.iter().find(|copy| copy.is_delete_marker && copy.version == id);
        if let Some(copy) = copy.or(stored.first()) {
            found.modified_micros = copy.modified_micros;
        }
    }
    found
}

fn unlisted<'a>(
    listed: &[SourceVersion],
    stored: &'a [ImportedVersion],
) -> Vec<&'a ImportedVersion> {
    let ids = ids_in(listed);
    stored.iter().filter(|copy| !copy.version.parse().is_ok_and(|id| ids.contains(&id))).collect()
}

fn ids_in(versions: &[SourceVersion]) -> BTreeSet<VersionId> {
    versions.iter().map(|version| version.id).collect()
}

async fn list_key(source: &SourceBucket<'_>, key: &str) -> Result<Vec<SourceVersion>, CallError> {
    let list = async |max_keys: &'static str| {
        ListingCursor::new(&KeyLister { source, max_keys }, key).take(key).await
    };
    let mut listed = list("").await?;
    if !source.server.is_minio && has_tied_marker(&listed) {
        // List one row at a time, so that the server cannot group delete markers apart from
        // versions. Not every server can continue a listing within a key.
        match list("1").await {
            Ok(singly) if ids_in(&singly) == ids_in(&listed) => listed = singly,
            Err(error) if error.is_transient() => return Err(error),
            _ => {}
        }
    }
    Ok(newest_first(listed))
}

struct KeyLister<'a> {
    source: &'a SourceBucket<'a>,
    max_keys: &'static str,
}

impl PagedLister for KeyLister<'_> {
    type Row = SourceVersion;

    fn name(row: &SourceVersion) -> (&str, &str) {
        SourceBucket::name(row)
    }

    async fn list(
        &self,
        key: &str,
        marker: PageMarker,
    ) -> Result<ListedPage<SourceVersion>, CallError> {
        self.source.page(key, marker, Some(("max-keys", self.max_keys))).await
    }
}
