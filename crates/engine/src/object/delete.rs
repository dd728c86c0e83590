//! DeleteObject and `DeleteObjects`: one operation a distinct key, one message a node for all of them.

use std::{collections::HashMap, sync::Arc};

use bytes::Bytes;
use futures::future::join_all;
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, OperationId, RegisterKey, VersionId, limits};
use parking_lot::Mutex;

use crate::{
    api::{DeleteKey, Deleted, IsDue},
    conditions::check_write,
    drives::cork,
    error::StoreError,
    meta::ObjectMeta,
    set::draft::{Draft, DraftDecision, Reconsider},
};

use super::{Objects, check_key};

/// One delete on its way: what is deleted, by which operation, and how it ended.
struct Doing {
    key: DeleteKey,
    operation: OperationId,
    outcome: Option<Result<Deleted, StoreError>>,
}

impl Objects {
    /// S3: DeleteObject.
    pub(super) async fn delete(
        &self,
        bucket: &str,
        delete: &DeleteKey,
    ) -> Result<Deleted, StoreError> {
        let operation = self.sets.draw_operation();
        let client = self.buckets.client_of(bucket);
        let work = |stamp| self.delete_under(stamp, delete, operation, &client);
        self.buckets.with_bucket(bucket, work).await
    }

    /// Deletes an object if what is at its key by then `is_due`. Answers whether it was.
    pub(super) async fn expire(
        &self,
        bucket: &str,
        key: &Bytes,
        is_due: &IsDue<'_>,
    ) -> Result<bool, StoreError> {
        let client = self.buckets.client_of(bucket);
        let draft = Draft::tombstone(self.sets.draw_operation()).of_client(client);
        let work = |stamp: BucketStamp| {
            let (key, draft) = (RegisterKey::object(stamp.id, key.clone()), draft.clone());
            async move {
                let decide = |current: Option<&Candidate>| {
                    let found = ObjectMeta::of(current)?;
                    Ok(match found.is_some_and(|meta| is_due(&meta)) {
                        true => DraftDecision::Write(draft.clone(), true),
                        false => DraftDecision::Keep(false),
                    })
                };
                self.sets.of(&key).update(stamp, key, VersionId::NULL, decide).await
            }
        };
        self.buckets.with_bucket(bucket, work).await
    }

    /// S3: `DeleteObjects`. One result a key, in order; keys named twice are deleted once.
    pub(super) async fn delete_many(
        &self,
        bucket: &str,
        keys: Vec<DeleteKey>,
    ) -> Result<Vec<Result<Deleted, StoreError>>, StoreError> {
        if keys.len() > limits::PAGE_KEYS_MAX {
            let message = format!(
                "{} keys were specified, but the limit is {}",
                keys.len(),
                limits::PAGE_KEYS_MAX
            );
            return Err(StoreError::InvalidArgument { message });
        }
        let mut distinct: Vec<Doing> = Vec::with_capacity(keys.len());
        let mut places: HashMap<(Bytes, Option<VersionId>), usize> = HashMap::new();
        let mut order = Vec::with_capacity(keys.len());
        for key in keys {
            let place = *places.entry((key.key.clone(), key.version)).or_insert(distinct.len());
            if place == distinct.len() {
                distinct.push(Doing { key, operation: self.sets.draw_operation(), outcome: None });
            }
            order.push(place);
        }
        // Kept over restarts: a delete that succeeded is never done again, for a put that was
        // acknowledged since would be lost by it.
        let doing = Mutex::new(distinct);
        let client = self.buckets.client_of(bucket);
        let work = |stamp| self.delete_batch(stamp, &doing, &client);
        self.buckets.with_bucket(bucket, work).await?;
        let done = doing.into_inner();
        let result = |place: usize| done[place].outcome.clone().expect("every key was done");
        Ok(order.into_iter().map(result).collect())
    }

    /// Deletes what is not done yet, all at once.
    async fn delete_batch(
        &self,
        stamp: BucketStamp,
        doing: &Mutex<Vec<Doing>>,
        client: &Arc<dyn Reconsider>,
    ) -> Result<(), StoreError> {
        let open: Vec<(usize, DeleteKey, OperationId)> = {
            let doing = doing.lock();
            let left = doing.iter().enumerate().filter(|(_, one)| one.outcome.is_none());
            left.map(|(at, one)| (at, one.key.clone(), one.operation)).collect()
        };
        let deletes = open
            .iter()
            .map(|(_, key, operation)| self.delete_under(stamp, key, *operation, client));
        let outcomes = cork::gathered(join_all(deletes)).await;
        let mut changed = None;
        let mut doing = doing.lock();
        for ((at, _, _), outcome) in open.iter().zip(outcomes) {
            match outcome {
                Err(error @ StoreError::BucketChanged { .. }) => changed = Some(error),
                outcome => doing[*at].outcome = Some(outcome),
            }
        }
        changed.map_or(Ok(()), Err)
    }

    /// Deletes one key under a stamp. What is not there is deleted, too: its tombstone keeps older
    /// writes that are still on their way from coming up.
    pub(crate) async fn delete_under(
        &self,
        stamp: BucketStamp,
        delete: &DeleteKey,
        operation: OperationId,
        client: &Arc<dyn Reconsider>,
    ) -> Result<Deleted, StoreError> {
        check_key(&delete.key)?;
        let deleted = Deleted { version: delete.version, delete_marker: false };
        if delete.version.is_some_and(|version| version != VersionId::NULL) {
            // Unversioned buckets have the version `null` alone; no other is there.
            return Ok(deleted);
        }
        let key = RegisterKey::object(stamp.id, delete.key.clone());
        let set = self.sets.of(&key);
        let draft = Draft::tombstone(operation).of_client(client.clone());
        if delete.conditions.is_empty() {
            set.write(stamp, key, VersionId::NULL, draft).await?;
            return Ok(deleted);
        }
        let decide = |current: Option<&Candidate>| {
            let meta = ObjectMeta::of(current)?;
            check_write(&delete.conditions, meta.as_ref())?;
            Ok(DraftDecision::Write(draft.clone(), deleted.clone()))
        };
        // Boxed: a thousand deletes are under way for one request, and few have conditions.
        Box::pin(set.update(stamp, key, VersionId::NULL, decide)).await
    }
}
