//! DeleteObject and DeleteObjects.

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine::{StoreError, api, settings::BucketSettings};
use holdfast_types::limits::PAGE_KEYS_MAX;
use s3s::{S3Error, S3Request, S3Response, S3Result, dto::*};

use crate::{
    convert::{version, version_header},
    error::{invalid, messages, not_implemented, s3_error},
    identity::{
        Authority,
        asks::{self, AskedAction},
    },
    ops::{Gateway, terms::DecidedTerms},
    request::{conditions, minio_extensions, original_headers::OriginalHeaders},
};

pub(crate) async fn one(
    gateway: &Gateway,
    request: S3Request<DeleteObjectInput>,
) -> S3Result<S3Response<DeleteObjectOutput>> {
    let conditions = conditions::of_write(&OriginalHeaders::of(&request))?;
    let input = request.input;
    if input.if_match_size.is_some() || input.if_match_last_modified_time.is_some() {
        return Err(not_implemented("conditional delete by size or time"));
    }
    if minio_extensions::is_forced(&request.headers) {
        if input.version_id.is_some() || !conditions.is_empty() {
            return Err(not_implemented("conditional delete of a prefix"));
        }
        // `a//` is below `a/`, where others may have objects.
        let slash = if input.key.ends_with('/') { "" } else { "/" };
        let folder = format!("{}{slash}", input.key);
        below(gateway, &input.bucket, Bytes::from(folder)).await?;
    }
    let key = Bytes::from(input.key);
    let version = version(input.version_id.as_deref())?;
    let delete = api::DeleteKey { key, version, conditions };
    let deleted = gateway.store.delete_object(&input.bucket, delete).await.map_err(s3_error)?;
    let output = DeleteObjectOutput {
        delete_marker: deleted.delete_marker.then_some(true),
        version_id: deleted.version.and_then(|version| version_header(version, false)),
        ..Default::default()
    };
    Ok(S3Response::with_status(output, http::StatusCode::NO_CONTENT))
}

/// Deletes all objects whose keys begin so, until there is one that the request may not delete. One that comes meanwhile
/// may stay. When the client leaves, so do the rest; asking again goes on.
pub(crate) async fn below(gateway: &Gateway, bucket: &str, prefix: Bytes) -> S3Result<()> {
    let (bucket, limit) = (bucket.to_owned(), PAGE_KEYS_MAX);
    let mut list = api::ListObjects { bucket, prefix, limit, ..Default::default() };
    loop {
        let page = gateway.store.list_objects(list.clone()).await.map_err(s3_error)?;
        let keys = page.objects.into_iter().map(|object| object.key);
        let keys = keys.map(|key| api::DeleteKey { key, ..Default::default() }).collect();
        let deleted = each(gateway, &list.bucket, keys).await.map_err(s3_error)?;
        deleted.into_iter().collect::<Result<Vec<_>, _>>().map_err(s3_error)?;
        match page.next {
            Some(next) => list.after = next,
            None => return Ok(()),
        }
    }
}

pub(crate) async fn many(
    gateway: &Gateway,
    request: S3Request<DeleteObjectsInput>,
) -> S3Result<S3Response<DeleteObjectsOutput>> {
    let input = request.input;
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
    for object in objects {
        match to_delete(&object) {
            Ok(key) => {
                keys.push(key);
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

/// Deletes those keys that the request may delete, and says of each what became of it.
async fn each(
    gateway: &Gateway,
    bucket: &str,
    keys: Vec<api::DeleteKey>,
) -> Result<Vec<Result<api::Deleted, StoreError>>, StoreError> {
    let settings = gateway.store.newest_settings(bucket).await?;
    let asked: Vec<Vec<AskedAction>> = keys.iter().map(|key| asked_of(bucket, key)).collect();
    // All at once: what is refused is looked up once more first, and they share the look.
    let judged = asked.iter().map(|asked| judge(&gateway.authority, asked, &settings));
    let judged = join_all(judged).await.into_iter().collect::<Result<Vec<_>, _>>()?;
    let allowed = keys.into_iter().zip(asked).zip(&judged).filter(|(_, judged)| judged.is_ok());
    let (keys, allowed): (Vec<_>, Vec<_>) = allowed.map(|(allowed, _)| allowed).unzip();
    let deleted = match keys.is_empty() {
        true => Vec::new(),
        false => {
            let decided = DecidedTerms { settings: settings.id, allowed: allowed.concat() };
            gateway.decided(decided).store.delete_objects(bucket, keys).await?
        }
    };
    let mut deleted = deleted.into_iter();
    let mut next = || deleted.next().expect("one result a key");
    Ok(judged.into_iter().map(|judged| judged.and_then(|()| next())).collect())
}

/// What deleting one key asks for: on a condition as DELETE with `If-Match` does.
fn asked_of(bucket: &str, key: &api::DeleteKey) -> Vec<AskedAction> {
    let if_match = key.conditions.if_match.as_ref().map(|condition| match condition {
        api::EtagCondition::Any => "*".to_owned(),
        api::EtagCondition::Tags(tags) => format!("\"{}\"", tags.join("\", \"")),
    });
    let ask = |action| {
        let action = asks::versioned(action, key.version.is_some());
        let asked = AskedAction::new(action, bucket, &String::from_utf8_lossy(&key.key));
        let version = key.version.map(|version| version.to_string());
        AskedAction { if_match: if_match.clone(), version, ..asked }
    };
    let read = if_match.as_ref().map(|_| ask("s3:GetObject"));
    [ask("s3:DeleteObject")].into_iter().chain(read).collect()
}

/// Whether the request may do all that one key asks for. The outer error is of the whole request.
async fn judge(
    authority: &Authority,
    asked: &[AskedAction],
    settings: &BucketSettings,
) -> Result<Result<(), StoreError>, StoreError> {
    // A thousand decisions must not keep other requests off this thread.
    tokio::task::coop::consume_budget().await;
    for asked in asked {
        match authority.judge(asked, settings).await {
            Ok(()) => {}
            Err(error @ (StoreError::AccessDenied { .. } | StoreError::NoSuchKey { .. })) => {
                return Ok(Err(error));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(Ok(()))
}

fn to_delete(object: &ObjectIdentifier) -> S3Result<api::DeleteKey> {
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
    Ok(api::DeleteKey {
        key: Bytes::from(object.key.clone()),
        version: version(object.version_id.as_deref())?,
        conditions: api::Conditions { if_match, ..Default::default() },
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
