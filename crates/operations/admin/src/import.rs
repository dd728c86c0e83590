//! The state of buckets that `adminctl import` fills, and the listing of their versions.
//!
//! ```text
//! empty --start--> importing --finish--> imported
//! ```
//!
//! An *import mark* is the bucket setting that records one of the last two states. Both marks have
//! the same text: the start time in microseconds, a space, and the URL of the source. Further facts
//! are separate settings, which nodes of earlier releases keep without reading them.

use std::collections::BTreeMap;

use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{ListObjects, ListVersions, ListedVersion, ObjectAttributes},
    settings::{IMPORTED, IMPORTING},
};
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::{
    admin::error::{AdminResult, invalid},
    bucket_names, is_new_bucket_name,
};
use holdfast_types::view::{
    ImportMarkView, ImportSourceIdentity, ImportedPage, ImportedVersion, VersionDetails,
};

use crate::{leading_slash, operations::Admin};

/// The setting with an [`ImportSourceIdentity`] as JSON.
const IDENTITY: &str = "import-identity";

/// The setting that marks a bucket whose import finished while the source's users were not yet
/// imported.
const PENDING_USERS: &str = "import-pending-users";

/// The setting with a hash of the source's bucket as it was when the import was finished.
const FINGERPRINT: &str = "import-fingerprint";

type SettingTexts = BTreeMap<String, String>;

/// Returns the marks of all buckets that are being imported, or were imported.
///
/// # Errors
/// When the buckets cannot be read.
#[dyn_async]
pub async fn import_marks(store: &dyn ObjectStore) -> Result<Vec<ImportMarkView>, StoreError> {
    let mut marks = Vec::new();
    for bucket in bucket_names(store).await? {
        match store.newest_settings(&bucket).await {
            Err(StoreError::NoSuchBucket { .. }) => {}
            settings => marks.extend(mark_of(&bucket, &settings?.texts)),
        }
    }
    Ok(marks)
}

fn mark_of(bucket: &str, texts: &SettingTexts) -> Option<ImportMarkView> {
    let (started, source) = texts.get(IMPORTING).or(texts.get(IMPORTED))?.split_once(' ')?;
    let identity = texts.get(IDENTITY).and_then(|json| serde_json::from_str(json).ok());
    Some(ImportMarkView {
        bucket: bucket.to_owned(),
        source: source.to_owned(),
        started_micros: started.parse().ok()?,
        is_finished: !texts.contains_key(IMPORTING),
        has_pending_users: texts.contains_key(PENDING_USERS),
        identity: identity.unwrap_or_default(),
        fingerprint: texts.get(FINGERPRINT).cloned(),
    })
}

/// Fails if the name would prevent creating this bucket.
pub(crate) fn check_start(bucket: &str) -> AdminResult<()> {
    if !is_new_bucket_name(bucket) {
        let message = "this bucket name is reserved or not valid in S3; copy the objects to a \
                       bucket with another name, for example with `mc mirror`";
        return Err(invalid("InvalidBucketName", message));
    }
    Ok(())
}

/// Marks an empty bucket as importing from `source`, unless it has that mark. An `identity`
/// replaces the recorded one. With `drops_slash`, the bucket also gets the leading-slash setting.
pub(crate) async fn start(
    admin: &Admin,
    bucket: &str,
    source: &str,
    identity: Option<ImportSourceIdentity>,
    drops_slash: bool,
) -> AdminResult<()> {
    change_source_if_empty(admin, bucket, source).await?;
    let mark = format!("{} {source}", admin.clock.wall_micros());
    let identity =
        identity.map(|it| serde_json::to_string(&it).expect("the value serializes to JSON"));
    let set = |texts: &mut SettingTexts| {
        if !has_mark(bucket, source, texts)? {
            texts.insert(IMPORTING.to_owned(), mark.clone());
        }
        texts.extend(identity.clone().map(|json| (IDENTITY.to_owned(), json)));
        if drops_slash {
            leading_slash::edit(texts, true);
        }
        Ok(())
    };
    if drops_slash {
        leading_slash::check_keys(admin, bucket).await?;
    }
    if has_mark(bucket, source, &admin.store.newest_settings(bucket).await?.texts)? {
        return Ok(admin.store.configure(bucket, &set).await?);
    }
    check_no_client_wrote(admin, bucket).await?;
    admin.store.configure(bucket, &set).await?;
    // A client may have written before the mark took effect.
    let checked = check_no_client_wrote(admin, bucket).await;
    if matches!(checked, Err(StoreError::InvalidBucketState { .. })) {
        let unset = |texts: &mut SettingTexts| {
            texts.remove(IMPORTING);
            texts.remove(IDENTITY);
            if drops_slash {
                leading_slash::edit(texts, false);
            }
            Ok(())
        };
        admin.store.configure(bucket, &unset).await?;
    }
    Ok(checked?)
}

/// Changes the source of an unfinished import if the bucket is still empty. A bucket is tied to its
/// source only once something has been copied.
async fn change_source_if_empty(
    admin: &Admin,
    bucket: &str,
    source: &str,
) -> Result<(), StoreError> {
    let mark = mark_of(bucket, &admin.store.newest_settings(bucket).await?.texts);
    let Some(mark) = mark.filter(|it| !it.is_finished && it.source != source) else {
        return Ok(());
    };
    let list = ListObjects { bucket: bucket.to_owned(), limit: 1, ..ListObjects::default() };
    let page = admin.store.list_versions(ListVersions { list, after_version: None }).await?;
    if !page.versions.is_empty() || page.next.is_some() {
        return Ok(());
    }
    let edit = |texts: &mut SettingTexts| {
        if mark_of(bucket, texts).as_ref() == Some(&mark) {
            // The start time stays, because it separates imported users from older ones.
            texts.insert(IMPORTING.to_owned(), format!("{} {source}", mark.started_micros));
            texts.remove(IDENTITY);
        }
        Ok(())
    };
    admin.store.configure(bucket, &edit).await
}

/// Whether a bucket is being imported from `source`. Fails if it has any other mark.
fn has_mark(bucket: &str, source: &str, texts: &SettingTexts) -> Result<bool, StoreError> {
    let message = match mark_of(bucket, texts) {
        None => return Ok(false),
        Some(mark) if mark.is_finished => {
            format!("the import of {bucket} is finished, and cannot be started again")
        }
        Some(mark) if mark.source == source => return Ok(true),
        Some(mark) => format!("{bucket} is being imported from {}; use that URL", mark.source),
    };
    Err(StoreError::InvalidBucketState { message })
}

/// Fails if the first page of the bucket has a version that a client wrote. Replicas are allowed,
/// because another importer may have started a moment earlier.
async fn check_no_client_wrote(admin: &Admin, bucket: &str) -> Result<(), StoreError> {
    let list = ListObjects { bucket: bucket.to_owned(), limit: 100, ..ListObjects::default() };
    let page = admin.store.list_versions(ListVersions { list, after_version: None }).await?;
    if page.versions.iter().all(|version| version.object.meta.origin.is_some()) {
        return Ok(());
    }
    let message = format!("{bucket} is not empty, and only an empty bucket can be imported into");
    Err(StoreError::InvalidBucketState { message })
}

/// Opens a bucket to clients, and closes it to imports.
pub(crate) async fn finish(
    admin: &Admin,
    bucket: &str,
    has_pending_users: bool,
    fingerprint: Option<&str>,
) -> AdminResult<()> {
    let edit = |texts: &mut SettingTexts| {
        let mark = texts.remove(IMPORTING).or_else(|| texts.remove(IMPORTED));
        let message = format!("{bucket} is not being imported");
        texts.insert(IMPORTED.to_owned(), mark.ok_or(StoreError::InvalidBucketState { message })?);
        texts.extend(fingerprint.map(|hash| (FINGERPRINT.to_owned(), hash.to_owned())));
        texts.remove(PENDING_USERS);
        texts.extend(has_pending_users.then(|| (PENDING_USERS.to_owned(), "true".to_owned())));
        Ok(())
    };
    Ok(admin.store.configure(bucket, &edit).await?)
}

/// A page of versions with what S3's listing lacks: exact times, orders, tags and locks.
pub(crate) async fn versions(admin: &Admin, list: ListVersions) -> AdminResult<ImportedPage> {
    let page = admin.store.list_versions(list).await?;
    let next = page.next.map(|(key, version)| {
        let version = version.map(|version| version.to_string()).unwrap_or_default();
        (String::from_utf8_lossy(&key).into_owned(), version)
    });
    Ok(ImportedPage { versions: page.versions.into_iter().map(view).collect(), next })
}

fn view(ListedVersion { object, is_delete_marker, .. }: ListedVersion) -> ImportedVersion {
    let ObjectAttributes { headers, user, tags, lock, .. } = object.attributes.unwrap_or_default();
    let user = user.into_iter().map(|(name, value)| (format!("x-amz-meta-{name}"), value));
    let details = VersionDetails {
        headers: headers.into_iter().chain(user).collect(),
        tags,
        retention: lock.retention.map(|it| (it.mode.name().to_owned(), it.until_micros / 1000)),
        legal_hold: lock.legal_hold,
    };
    ImportedVersion {
        key: String::from_utf8_lossy(&object.key).into_owned(),
        version: object.version.to_string(),
        order_micros: object.meta.origin.map(|origin| origin.order_micros),
        modified_micros: object.meta.modified_micros,
        is_delete_marker,
        size: object.meta.size,
        etag: object.meta.etag,
        details,
    }
}
