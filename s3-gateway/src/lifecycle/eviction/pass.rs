//! One *pass* of eviction: lists a bucket, deletes the objects up to a cutoff time, and samples the
//! ages of the others. Its memory does not depend on the size of the bucket.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use futures::future::join_all;
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::{ListObjects, ListedObject},
    events::{EventNote, ObjectChange},
    eviction::EvictingQuota,
    settings::{AuthorizationHook, BucketSettings},
};
use holdfast_macros::dyn_async;
use holdfast_services::events::Notifier;
use holdfast_types::limits::PAGE_KEYS_MAX;

use super::{
    Evictor, active_quota,
    ages::{AgeMarks, AgeSamples},
};
use crate::lifecycle::{
    audit::{self, event_origin},
    deletion::{BATCH_KEYS, event_name},
};

/// A *group* of objects is deleted together, while the next one is listed. A group ends with the
/// page that brings it to this many objects, or after [`GROUP_PAGES_MAX`] pages.
const GROUP_OBJECTS: usize = 1000;
const GROUP_PAGES_MAX: usize = 16;

/// This many failures in one group end a pass, because their cause is then unlikely to be
/// individual keys.
const FAILED_MAX: usize = 100;

/// The passes over one bucket under one quota.
#[derive(Clone)]
pub(super) struct EvictionPass {
    evictor: Arc<Evictor>,
    bucket: String,
    quota: EvictingQuota,
    /// Refuses to delete once the quota has changed.
    guarded: Arc<dyn ObjectStore>,
}

/// What a pass has done.
#[derive(Default)]
pub(super) struct EvictionOutcome {
    pub(super) deleted_bytes: u64,
    /// The first deletion that failed, with its key.
    pub(super) failure: Option<String>,
    /// The objects that remain.
    pub(super) marks: AgeMarks,
}

impl EvictionPass {
    pub(super) fn new(evictor: Arc<Evictor>, bucket: &str, quota: EvictingQuota) -> Self {
        let guarded =
            evictor.store.under(Arc::new(QuotaUnchangedHook(quota, evictor.notifier.clone())));
        Self { evictor, bucket: bucket.to_owned(), quota, guarded }
    }

    /// Deletes the objects that were written at or before `cutoff`, as long as the bucket is above
    /// its target. Without a cutoff, this only samples.
    pub(super) async fn run(&self, cutoff: Option<u64>) -> Result<EvictionOutcome, StoreError> {
        let bucket = self.bucket.clone();
        let mut next = Some(ListObjects { bucket, limit: PAGE_KEYS_MAX, ..ListObjects::default() });
        let mut outcome = EvictionOutcome::default();
        let mut samples = AgeSamples::default();
        let mut group = Vec::new();
        while next.is_some() || !group.is_empty() {
            // Both run to their end, so that no deletion goes uncounted.
            let (listed, kept) = tokio::join!(
                self.list_group(&mut next, cutoff, &mut samples),
                self.delete_group(group, &mut outcome),
            );
            for object in kept? {
                samples.add(object.meta.modified_micros, object.meta.size);
            }
            group = listed?;
        }
        Ok(EvictionOutcome { marks: samples.into_marks(), ..outcome })
    }

    /// Continues the listing `next`, and returns the objects up to the cutoff.
    async fn list_group(
        &self,
        next: &mut Option<ListObjects>,
        cutoff: Option<u64>,
        samples: &mut AgeSamples,
    ) -> Result<Vec<ListedObject>, StoreError> {
        let mut group = Vec::new();
        for _ in 0..GROUP_PAGES_MAX {
            let Some(list) = next.take_if(|_| group.len() < GROUP_OBJECTS) else { break };
            let page = self.guarded.list_objects(list.clone()).await?;
            *next = page.next.map(|after| ListObjects { after, ..list });
            for object in page.objects {
                match cutoff.is_some_and(|cutoff| object.meta.modified_micros <= cutoff) {
                    true => group.push(object),
                    false => samples.add(object.meta.modified_micros, object.meta.size),
                }
            }
        }
        Ok(group)
    }

    /// Deletes as many of the oldest objects of a group as the current usage calls for. Returns the
    /// objects that it has not deleted.
    async fn delete_group(
        &self,
        mut group: Vec<ListedObject>,
        outcome: &mut EvictionOutcome,
    ) -> Result<Vec<ListedObject>, StoreError> {
        if group.is_empty() {
            return Ok(group);
        }
        let target = self.quota.target_bytes();
        let mut used = self.evictor.store.quota_usage(&self.bucket, target).await?;
        group.sort_by_key(|object| object.meta.modified_micros);
        let is_needed = |object: &&ListedObject| {
            let before = used;
            used = used.saturating_sub(object.meta.size);
            before > target
        };
        let mut kept = group.split_off(group.iter().take_while(is_needed).count());
        let mut batches = Vec::new();
        for batch in group.chunks(BATCH_KEYS) {
            let batch = self.clone().delete_batch(batch.to_vec());
            batches.push(self.evictor.workers.runtimes.spread(batch));
        }
        let mut failed = 0;
        for (object, result) in group.into_iter().zip(join_all(batches).await.concat()) {
            match result {
                Ok(true) => {
                    outcome.deleted_bytes += object.meta.size;
                    continue;
                }
                // A client has written the key, or is writing it.
                Ok(false) | Err(StoreError::ConditionalConflict) => {}
                Err(
                    error @ (StoreError::AccessDenied { .. } | StoreError::NoSuchBucket { .. }),
                ) => {
                    return Err(error);
                }
                Err(error) if failed >= FAILED_MAX => return Err(error),
                Err(error) => {
                    failed += 1;
                    let key = String::from_utf8_lossy(&object.key);
                    outcome.failure.get_or_insert_with(|| format!("{key:?}: {error}"));
                }
            }
            kept.push(object);
        }
        Ok(kept)
    }

    async fn delete_batch(self, objects: Vec<ListedObject>) -> Vec<Result<bool, StoreError>> {
        let deletions: Vec<_> = objects.iter().map(|object| self.delete(object)).collect();
        let mut results = Vec::new();
        self.guarded.in_one_batch(Box::pin(async { results = join_all(deletions).await })).await;
        results
    }

    /// Deletes the write that was listed, and no later one. Returns whether it was deleted.
    pub(super) async fn delete(&self, listed: &ListedObject) -> Result<bool, StoreError> {
        let ListedObject { key, meta, .. } = listed;
        let is_listed = |found: &ObjectMeta| {
            found.modified_micros == meta.modified_micros && found.etag == meta.etag
        };
        let bucket = &self.bucket;
        let Some(deleted) = self.guarded.expire_object(bucket, key, &is_listed).await? else {
            return Ok(false);
        };
        let Evictor { activity, notifier, counters, .. } = &*self.evictor;
        counters.objects.fetch_add(1, Relaxed);
        counters.bytes.fetch_add(meta.size, Relaxed);
        let why = || "evicted by the bucket's quota".to_owned();
        activity.report(|| audit::deletion(bucket, key, false, &deleted, why()));
        if let Some(notifier) = notifier {
            notifier.announce_deletion(event_name(false), bucket, key, &deleted, event_origin);
        }
        Ok(true)
    }
}

/// The authorization hook of a pass. It allows requests only while the bucket still evicts at this
/// quota, and supplies the event notes of the deletions.
struct QuotaUnchangedHook(EvictingQuota, Option<Arc<Notifier>>);

#[dyn_async]
impl AuthorizationHook for QuotaUnchangedHook {
    async fn check(&self, _: &str, settings: &Arc<BucketSettings>) -> Result<(), StoreError> {
        if active_quota(settings) == Some(self.0) {
            return Ok(());
        }
        Err(StoreError::AccessDenied { message: "the quota has changed".to_owned() })
    }

    async fn check_source(&self, _: &str, _: &[u8], _: &ObjectMeta) -> Result<(), StoreError> {
        Ok(())
    }

    fn event_note(
        &self,
        _: &str,
        settings: &Arc<BucketSettings>,
        key: &[u8],
        _: ObjectChange,
    ) -> Option<EventNote> {
        self.1.as_ref()?.note(settings, event_name(false), key, event_origin)
    }
}
