//! Reads, writes and deletions in a bucket that has a [`BucketView`].

use std::time::Duration;

use futures::{FutureExt as _, future::ready};
use holdfast_engine_api::{
    StoreError,
    api::{DeleteKey, Deleted, GetObject},
    settings::{AuthorizationHook as _, BucketSettings},
};
use http::header;
use parking_lot::Mutex;

use crate::{
    headers::minio_extensions::{is_forced, wants_attributes},
    identity::{RequestAuthorizer, asks},
    ops::{Gateway, write_gate},
    query,
    view::{BucketView, ViewReader, ViewedDeletion, ViewedObject, ViewedWrite, WriteSize},
};

/// How long a refused deletion waits before it is checked once more. A tool that deletes a whole
/// repository sends its requests in parallel, so the deletion of a file can overtake that of the
/// last commit that needs it.
const DELETE_GRACE: Duration = Duration::from_secs(1);

const WRITES: [&str; 4] =
    ["PutObject", "CopyObject", "CreateMultipartUpload", "CompleteMultipartUpload"];

/// Directs a read to the object that its key stands for.
pub(super) async fn resolve(
    authority: &RequestAuthorizer,
    view: &dyn BucketView,
    mut get: GetObject,
) -> Result<GetObject, StoreError> {
    let mut all = authority.asked.iter().rev();
    let asked = all.find(|it| it.bucket == get.bucket && it.key.as_bytes() == get.key);
    let Some(asked) = asked else { return Ok(get) };
    let Some(object) = view.resolve(&asked.key, reader_of(authority)).await? else {
        return Ok(get);
    };
    // The store enforces this decision. It only keeps others from learning or causing anything.
    let settings = authority.authorizer.store.known_settings(&get.bucket).await?;
    let is_allowed = authority.explain(asked, &settings).await?.0.is_allowed();
    if is_allowed {
        view.note_read(&asked.key);
    }
    match object {
        ViewedObject::StoredAt(key) => {
            *authority.resolved_key.lock() = Some(key.clone());
            get.key = key.into();
            Ok(get)
        }
        ViewedObject::Unavailable(_) if !is_allowed => Ok(get),
        ViewedObject::Unavailable(_) if get.conditions.if_match.is_some() => {
            Err(StoreError::PreconditionFailed { condition: "If-Match" })
        }
        // Loaders would take a 404 for an optional file, and continue without it.
        ViewedObject::Unavailable(message) => Err(StoreError::InvalidBucketState { message }),
    }
}

/// `adminctl` looks for files with HEAD, and with listings that have metadata. A request of the hub
/// can have the same `User-Agent`, because it passes on that of its client.
pub(super) fn reader_of(authority: &RequestAuthorizer) -> ViewReader {
    let facts = &authority.facts;
    let agent = facts.headers.get(header::USER_AGENT);
    let is_tool =
        agent.is_some_and(|agent| agent.as_bytes().starts_with(b"holdfast/")) && !facts.is_local;
    let is_search = facts.routed_operation() == "HeadObject" || wants_attributes(&facts.uri);
    if is_tool && is_search { ViewReader::Writer } else { ViewReader::Client }
}

/// Fails if the request writes an object of the view, or deletes one by force. Replica writes have
/// other actions, and pass: their source has made this check, and they arrive in any order.
pub(super) async fn check_change(
    authority: &RequestAuthorizer,
    view: &dyn BucketView,
) -> Result<(), StoreError> {
    let Some(asked) = authority.asked.first().filter(|it| it.bucket == view.bucket()) else {
        return Ok(());
    };
    let operation = authority.facts.routed_operation();
    let headers = &authority.facts.headers;
    if asked.action == "s3:PutObject" && WRITES.contains(&operation) {
        let source = asks::copied(headers).filter(|it| it.version.is_none());
        let is_self_copy =
            source.is_some_and(|it| it.bucket == asked.bucket && it.key == asked.key);
        let is_local = authority.facts.is_local;
        let size = size_of_write(authority).await;
        let key = &asked.key;
        let write = ViewedWrite { key, operation, headers, is_self_copy, is_local, size };
        return view.check_write(&write).await;
    }
    if operation != "DeleteObject" || asked.replicates() || !is_forced(headers) {
        return Ok(());
    }
    // A forced deletion starts with the keys below its own, which must stay if that one does.
    let keys = [DeleteKey { key: asked.key.clone().into(), ..DeleteKey::default() }];
    let delete = &|_: Vec<usize>| ready(Ok(true)).boxed();
    let deletion = ViewedDeletion { keys: &keys, headers: Some(headers), delete };
    let refusal = view.delete_unneeded(&deletion).await?.pop().flatten();
    refusal.map_or(Ok(()), |message| Err(StoreError::InvalidBucketState { message }))
}

async fn size_of_write(authority: &RequestAuthorizer) -> Option<WriteSize> {
    let facts = &authority.facts;
    match facts.routed_operation() {
        "PutObject" => {
            let names = ["x-amz-decoded-content-length", "content-length"];
            let length = names.into_iter().find_map(|name| facts.headers.get(name))?;
            Some(WriteSize::Announced(length.to_str().ok()?.parse().ok()?))
        }
        "CopyObject" => {
            let source = asks::copied(&facts.headers)?;
            // A refusal names the size, which only a reader of the source may learn.
            let settings = authority.authorizer.store.known_settings(&source.bucket).await.ok()?;
            if !authority.explain(&source, &settings).await.ok()?.0.is_allowed() {
                return None;
            }
            let resolved = authority.resolved_key.lock().clone();
            Some(WriteSize::OfSource(Box::new(GetObject {
                version: source.version.as_deref().and_then(|it| it.parse().ok()),
                bucket: source.bucket,
                key: resolved.unwrap_or(source.key).into(),
                ..GetObject::default()
            })))
        }
        "CompleteMultipartUpload" => {
            let query = query::pairs(facts.uri.query()?);
            Some(WriteSize::OfUpload(query::value(&query, "uploadId")?.parse().ok()?))
        }
        _ => None,
    }
}

/// Stores the setting that a bucket of the hub needs before the request's object is written. A
/// standby gets that setting from its primary.
pub(super) async fn mark_bucket(
    authority: &RequestAuthorizer,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<(), StoreError> {
    let Some(asked) = authority.asked.first().filter(|it| it.bucket == bucket) else {
        return Ok(());
    };
    if !["s3:PutObject", "s3:ReplicateObject"].contains(&asked.action) || authority.caller.is_site()
    {
        return Ok(());
    }
    let authorizer = &authority.authorizer;
    authorizer.hub_buckets.prepare_write(&*authorizer.store, bucket, &asked.key, settings).await
}

/// Deletes a key unless the view needs it.
pub(super) async fn delete_one(
    gateway: &Gateway,
    view: &dyn BucketView,
    key: DeleteKey,
) -> Result<Deleted, StoreError> {
    let bucket = view.bucket();
    if !view.guards(&String::from_utf8_lossy(&key.key)) {
        return gateway.store.delete_object(bucket, key).await;
    }
    // The store enforces these too, but only after the view has made writers wait.
    let authority = &gateway.authority;
    let settings = gateway.store.newest_settings(bucket).await?;
    authority.check(bucket, &settings).await?;
    write_gate::check(authority, &[], bucket, &settings)?;
    let mut results = delete_many(gateway, view, vec![key]).await?;
    results.pop().expect("each key has a result")
}

/// Deletes the keys that the view does not need, and then those that others have freed meanwhile.
/// Returns one result for each key, in the same order.
pub(super) async fn delete_many(
    gateway: &Gateway,
    view: &dyn BucketView,
    keys: Vec<DeleteKey>,
) -> Result<Vec<Result<Deleted, StoreError>>, StoreError> {
    let results = Mutex::new(vec![Ok(Deleted::default()); keys.len()]);
    let headers = &gateway.authority.facts.headers;
    let mut left: Vec<usize> = (0..keys.len()).collect();
    for is_retry in [false, true] {
        if is_retry && !left.is_empty() {
            tokio::time::sleep(DELETE_GRACE).await;
        }
        let tried = std::mem::take(&mut left);
        let tried_keys: Vec<_> = tried.iter().map(|at| keys[*at].clone()).collect();
        let delete = |free: Vec<usize>| {
            let places: Vec<_> = free.iter().map(|at| tried[*at]).collect();
            let free = places.iter().map(|at| keys[*at].clone()).collect();
            let results = &results;
            let deleting = async move {
                let deleted = gateway.store.delete_objects(view.bucket(), free).await?;
                let is_known =
                    !deleted.iter().any(|it| matches!(it, Err(StoreError::Unknown { .. })));
                for (at, result) in places.into_iter().zip(deleted) {
                    results.lock()[at] = result;
                }
                Ok(is_known)
            };
            deleting.boxed()
        };
        let deletion =
            ViewedDeletion { keys: &tried_keys, headers: Some(headers), delete: &delete };
        for (at, refusal) in tried.iter().zip(view.delete_unneeded(&deletion).await?) {
            if let Some(message) = refusal {
                results.lock()[*at] = Err(StoreError::InvalidBucketState { message });
                left.push(*at);
            }
        }
    }
    Ok(results.into_inner())
}
