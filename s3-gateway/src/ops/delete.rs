//! DeleteObject and DeleteObjects.

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use holdfast_engine_api::{StoreError, api, settings::BucketSettings};
use holdfast_types::limits::PAGE_KEYS_MAX;
use s3s::{S3Error, S3Request, S3Response, S3Result, dto::*};

use crate::{
    convert::version,
    error::{invalid, messages, not_implemented, s3_error},
    headers::{conditions, minio_extensions, original_headers::OriginalHeaders},
    identity::{RequestAuthorizer, asks::RequiredAction},
    ops::{
        Gateway,
        authorization_hook::PreauthorizedActions,
        leading_slash::{KeyResolver, without_slash},
        object_lock, replica, viewed, write_gate,
    },
};

pub(crate) async fn one(
    gateway: &Gateway,
    request: S3Request<DeleteObjectInput>,
) -> S3Result<S3Response<DeleteObjectOutput>> {
    if minio_extensions::is_replica_write(&request.headers) {
        return Box::pin(replica::delete(gateway, request)).await;
    }
    let conditions = conditions::of_write(&OriginalHeaders::of(&request))?;
    let input = request.input;
    if input.if_match_size.is_some() || input.if_match_last_modified_time.is_some() {
        return Err(not_implemented("conditional delete by size or time"));
    }
    if minio_extensions::is_forced(&request.headers) {
        if input.version_id.is_some() || !conditions.is_empty() {
            return Err(not_implemented("conditional delete of a prefix"));
        }
        // Keep all trailing slashes: reducing `a//` to `a/` would delete other objects too.
        let slash = if input.key.ends_with('/') { "" } else { "/" };
        let prefix = format!("{}{slash}", input.key);
        below(gateway, &input.bucket, Bytes::from(prefix)).await?;
        if gateway.has_versions(&input.bucket).await? {
            let key = Bytes::from(input.key);
            purge(gateway, &input.bucket, key.clone(), |found| *found == key).await?;
            return Ok(S3Response::with_status(Default::default(), http::StatusCode::NO_CONTENT));
        }
    }
    let key = Bytes::from(input.key);
    let version = version(input.version_id.as_deref())?;
    let (gateway, bypass_governance) = object_lock::bypass(gateway, &request.headers).await?;
    let delete = api::DeleteKey { key: key.clone(), version, conditions, bypass_governance };
    let deleted = match gateway.authority.view_of(&input.bucket) {
        Some(view) => Box::pin(viewed::delete_one(&gateway, view, delete)).await,
        None => gateway.store.delete_object(&input.bucket, delete).await,
    };
    let deleted = deleted.map_err(s3_error)?;
    let named = (&key[..], version.is_some());
    gateway.events.announce_deletion(&gateway.authority, &input.bucket, named, &deleted);
    // As in S3, the response has the requested version ID even if that version was already gone.
    let version_id = match deleted.version.or(version) {
        Some(version) => gateway.shown_version(&input.bucket, version).await,
        None => None,
    };
    let output = DeleteObjectOutput {
        delete_marker: deleted.delete_marker.then_some(true),
        version_id,
        ..Default::default()
    };
    Ok(S3Response::with_status(output, http::StatusCode::NO_CONTENT))
}

/// Deletes all objects below a prefix, with all their versions. Stops after the first page in which
/// a deletion fails or is denied. An object written meanwhile may remain. If the client
/// disconnects, a retry continues the work.
pub(crate) async fn below(gateway: &Gateway, bucket: &str, prefix: Bytes) -> S3Result<()> {
    object_lock::refuse_forced_delete(gateway, bucket).await?;
    purge(gateway, bucket, prefix, |_| true).await
}

/// Deletes all versions of the `wanted` keys below a prefix. These keys must sort before all others
/// below the prefix, because the listing stops after the page that reaches another key.
async fn purge(
    gateway: &Gateway,
    bucket: &str,
    prefix: Bytes,
    wanted: impl Fn(&Bytes) -> bool,
) -> S3Result<()> {
    // Without versioning `s3:DeleteObject` is enough, so the version is not named.
    let is_versioned = gateway.has_versions(bucket).await?;
    let limit = PAGE_KEYS_MAX;
    let list = api::ListObjects { bucket: bucket.to_owned(), prefix, limit, ..Default::default() };
    let mut request = api::ListVersions { list, after_version: None };
    loop {
        let page = gateway.store.list_versions(request.clone()).await.map_err(s3_error)?;
        let listed = page.versions.into_iter().map(|version| version.object);
        let keys = listed.filter(|object| wanted(&object.key)).map(|object| api::DeleteKey {
            key: object.key,
            version: is_versioned.then_some(object.version),
            ..Default::default()
        });
        let deleted = each(gateway, bucket, keys.collect()).await.map_err(s3_error)?;
        deleted.into_iter().collect::<Result<Vec<_>, _>>().map_err(s3_error)?;
        match page.next.filter(|(key, _)| wanted(key)) {
            Some(next) => (request.list.after, request.after_version) = next,
            None => return Ok(()),
        }
    }
}

pub(crate) async fn many(
    gateway: &Gateway,
    request: S3Request<DeleteObjectsInput>,
) -> S3Result<S3Response<DeleteObjectsOutput>> {
    let input = request.input;
    let bypass_governance = object_lock::asks_to_bypass(&request.headers);
    let quiet = input.delete.quiet.unwrap_or(false);
    let objects = input.delete.objects;
    if objects.is_empty() || objects.len() > PAGE_KEYS_MAX {
        let message = format!("specify 1 to {PAGE_KEYS_MAX} keys to delete");
        return Err(invalid("MalformedXML", message));
    }
    if objects.iter().any(|object| object.key.is_empty()) {
        return Err(invalid("MalformedXML", "a key to delete is empty"));
    }
    let mut output = DeleteObjectsOutput::default();
    let (mut deleted, mut errors) = (Vec::new(), Vec::new());
    // An error in one key is reported for that key. The others are deleted.
    let (mut keys, mut asked) = (Vec::new(), Vec::new());
    let has_slashes = objects.iter().any(|object| object.key.starts_with('/'));
    let drops_slashes = has_slashes && drops_slashes(gateway, &input.bucket).await?;
    for mut object in objects {
        match to_delete(&mut object, drops_slashes) {
            Ok(key) => {
                keys.push(api::DeleteKey { bypass_governance, ..key });
                asked.push(object);
            }
            Err(error) => errors.push(refused(object, &error)),
        }
    }
    let results = each(gateway, &input.bucket, keys).await.map_err(s3_error)?;
    for (object, result) in asked.into_iter().zip(results) {
        match result {
            Ok(done) if !quiet => deleted.push(success(object, &done)),
            Ok(_) => {}
            Err(error) => errors.push(refused(object, &s3_error(error))),
        }
    }
    output.deleted = (!deleted.is_empty()).then_some(deleted);
    output.errors = (!errors.is_empty()).then_some(errors);
    Ok(S3Response::new(output))
}

/// Authorizes each key separately, and deletes the allowed ones. Returns one result for each key,
/// in the same order.
async fn each(
    gateway: &Gateway,
    bucket: &str,
    keys: Vec<api::DeleteKey>,
) -> Result<Vec<Result<api::Deleted, StoreError>>, StoreError> {
    let settings = gateway.store.newest_settings(bucket).await?;
    let asked: Vec<Vec<RequiredAction>> = keys.iter().map(|key| asked_of(bucket, key)).collect();
    // Authorize concurrently. The denial of a user's action is checked again after a refresh of the
    // users, and concurrent checks share one refresh.
    let judged = asked.iter().map(|asked| judge(&gateway.authority, asked, &settings));
    let judged = join_all(judged).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let allowed = keys.into_iter().zip(asked).zip(&judged).filter(|(_, judged)| judged.is_ok());
    let (mut keys, mut allowed): (Vec<_>, Vec<_>) = allowed.map(|(allowed, _)| allowed).unzip();
    let bypasses = keys.iter_mut().zip(&mut allowed);
    let authorize =
        |(key, allowed)| object_lock::authorize_bypass(gateway, &settings, key, allowed);
    try_join_all(bypasses.filter(|(key, _)| key.bypass_governance).map(authorize)).await?;
    let watched = gateway.events.notifier.has_listeners().then(|| keys.clone());
    let deleted = match keys.is_empty() {
        true => Vec::new(),
        false => {
            let decided = PreauthorizedActions { settings: settings.id, allowed: allowed.concat() };
            if gateway.authority.view_of(bucket).is_some() {
                // A view stores locks, which a standby must not do.
                write_gate::check(&gateway.authority, &decided.allowed, bucket, &settings)?;
            }
            let gateway = gateway.decided(decided);
            match gateway.authority.view_of(bucket) {
                Some(view) => Box::pin(viewed::delete_many(&gateway, view, keys)).await?,
                None => gateway.store.delete_objects(bucket, keys).await?,
            }
        }
    };
    for (key, result) in watched.iter().flatten().zip(&deleted) {
        if let Ok(done) = result {
            let named = (&key.key[..], key.version.is_some());
            gateway.events.announce_deletion(&gateway.authority, bucket, named, done);
        }
    }
    let mut deleted = deleted.into_iter();
    let mut next = || deleted.next().expect("each key has a result");
    Ok(judged.into_iter().map(|judged| judged.and_then(|()| next())).collect())
}

/// The actions that deleting one key requires. With a condition they include `s3:GetObject`, as for
/// a DELETE with `If-Match`.
fn asked_of(bucket: &str, key: &api::DeleteKey) -> Vec<RequiredAction> {
    let if_match = key.conditions.if_match.as_ref().map(|condition| match condition {
        api::EtagCondition::Any => "*".to_owned(),
        api::EtagCondition::Tags(tags) => format!("\"{}\"", tags.join("\", \"")),
    });
    let version = key.version.map(|version| version.to_string()).unwrap_or_default();
    let ask = |action| {
        let name = String::from_utf8_lossy(&key.key);
        let asked = RequiredAction::on_version(action, bucket, &name, &version);
        RequiredAction { if_match: if_match.clone(), ..asked }
    };
    let read = if_match.as_ref().map(|_| ask("s3:GetObject"));
    [ask("s3:DeleteObject")].into_iter().chain(read).collect()
}

/// Authorizes the actions of one key. The inner error concerns that key, and the outer error fails
/// the whole request.
async fn judge(
    authority: &RequestAuthorizer,
    asked: &[RequiredAction],
    settings: &BucketSettings,
) -> Result<Result<(), StoreError>, StoreError> {
    // A thousand decisions must not keep other requests off this thread.
    tokio::task::coop::consume_budget().await;
    for asked in asked {
        match authority.judge(asked, settings).await {
            Ok(()) => {}
            Err(
                error @ (StoreError::AccessDenied { .. }
                | StoreError::NoSuchKey { .. }
                | StoreError::NoSuchVersion
                | StoreError::IsDeleteMarker { .. }),
            ) => {
                return Ok(Err(error));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Ok(()))
}

async fn drops_slashes(gateway: &Gateway, bucket: &str) -> S3Result<bool> {
    let RequestAuthorizer { authorizer, caller, .. } = &*gateway.authority;
    let Some(request) = &gateway.events.request else { return Ok(false) };
    KeyResolver { store: &*authorizer.store, caller, request }.drops(bucket).await
}

/// Converts one object of a DeleteObjects request to a key to delete. If the bucket drops leading
/// slashes, `object.key` is changed too, so that the response names the key without the slash, as
/// in MinIO.
fn to_delete(object: &mut ObjectIdentifier, drops_slashes: bool) -> S3Result<api::DeleteKey> {
    if drops_slashes && object.key.starts_with('/') {
        object.key = without_slash(&object.key)?;
    }
    if object.size.is_some() || object.last_modified_time.is_some() {
        return Err(not_implemented("conditional delete by size or time"));
    }
    if object.key.len() > holdfast_types::limits::KEY_BYTES_MAX {
        return Err(s3_error(StoreError::KeyTooLong));
    }
    let if_match = object.e_tag.clone().map(|tag| match tag.value() {
        "*" => api::EtagCondition::Any,
        tag => api::EtagCondition::Tags(vec![tag.to_owned()]),
    });
    // A malformed ID gives NoSuchVersion here, whereas DeleteObject returns InvalidArgument.
    let version = version(object.version_id.as_deref());
    Ok(api::DeleteKey {
        key: Bytes::from(object.key.clone()),
        version: version.map_err(|_| s3_error(StoreError::NoSuchVersion))?,
        conditions: api::Conditions { if_match, ..Default::default() },
        bypass_governance: false,
    })
}

fn success(object: ObjectIdentifier, done: &api::Deleted) -> DeletedObject {
    let marker = done.version.filter(|_| done.delete_marker);
    DeletedObject {
        delete_marker: done.delete_marker.then_some(true),
        delete_marker_version_id: marker.map(|version| version.to_string()),
        key: Some(object.key),
        version_id: object.version_id,
    }
}

fn refused(object: ObjectIdentifier, error: &S3Error) -> s3s::dto::Error {
    let (message, _) =
        messages::message_and_detail(error.code().as_str(), error.message().unwrap_or_default());
    s3s::dto::Error {
        code: Some(error.code().as_str().to_owned()),
        key: Some(object.key),
        message: Some(message.to_owned()),
        version_id: object.version_id,
    }
}
