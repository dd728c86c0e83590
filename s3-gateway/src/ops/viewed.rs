//! Reads, writes and deletions in a bucket that has a [`BucketView`].

use std::time::Duration;

use holdfast_engine_api::{
    StoreError,
    api::{DeleteKey, Deleted, GetObject},
    settings::BucketSettings,
};
use http::header;

use crate::{
    headers::minio_extensions::wants_attributes,
    identity::{RequestAuthorizer, asks},
    ops::Gateway,
    view::{BucketView, ViewReader, ViewedObject, ViewedWrite},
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

/// Fails if the request writes or deletes an object of the view. Replica writes have other actions,
/// and pass: their source has made this check, and they arrive in any order.
pub(super) async fn check_change(
    authority: &RequestAuthorizer,
    view: &dyn BucketView,
) -> Result<(), StoreError> {
    let Some(asked) = authority.asked.first().filter(|it| it.bucket == view.bucket()) else {
        return Ok(());
    };
    let operation = authority.facts.routed_operation();
    if asked.action == "s3:PutObject" && WRITES.contains(&operation) {
        let headers = &authority.facts.headers;
        let source = asks::copied(headers).filter(|it| it.version.is_none());
        let is_self_copy =
            source.is_some_and(|it| it.bucket == asked.bucket && it.key == asked.key);
        let write = ViewedWrite { key: &asked.key, operation, headers, is_self_copy };
        return view.check_write(&write).await;
    }
    if operation != "DeleteObject" || asked.replicates() {
        return Ok(());
    }
    let version = asked.version.as_deref().and_then(|version| version.parse().ok());
    let keys = [DeleteKey { key: asked.key.clone().into(), version, ..DeleteKey::default() }];
    if view.refuse_deletes(&keys, false).await?.iter().all(Option::is_none) {
        return Ok(());
    }
    tokio::time::sleep(DELETE_GRACE).await;
    let refusal = view.refuse_deletes(&keys, false).await?.pop().flatten();
    refusal.map_or(Ok(()), |message| Err(StoreError::InvalidBucketState { message }))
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

/// Deletes the keys that the view does not need, and then those that this has freed. Returns one
/// result for each key, in the same order.
pub(super) async fn delete_many(
    gateway: &Gateway,
    view: &dyn BucketView,
    keys: Vec<DeleteKey>,
) -> Result<Vec<Result<Deleted, StoreError>>, StoreError> {
    let mut results = vec![Ok(Deleted::default()); keys.len()];
    let mut left: Vec<usize> = (0..keys.len()).collect();
    let select = |at: &[usize]| at.iter().map(|at| keys[*at].clone()).collect::<Vec<_>>();
    for is_retry in [false, true] {
        if is_retry && !left.is_empty() {
            tokio::time::sleep(DELETE_GRACE).await;
        }
        let refusals = view.refuse_deletes(&select(&left), false).await?;
        let mut free = Vec::new();
        for (at, refusal) in std::mem::take(&mut left).into_iter().zip(refusals) {
            if let Some(message) = refusal {
                results[at] = Err(StoreError::InvalidBucketState { message });
                left.push(at);
            } else {
                free.push(at);
            }
        }
        if !free.is_empty() {
            let deleted = gateway.store.delete_objects(view.bucket(), select(&free)).await?;
            for (at, result) in free.into_iter().zip(deleted) {
                results[at] = result;
            }
        }
    }
    Ok(results)
}
