//! PutObject: a body is taken in, then an entry names it. The condition is decided, and the ballot drawn, after the last
//! byte came.

use holdfast_register::Candidate;
use holdfast_types::RegisterKey;

use crate::{
    api::{BoxBody, ObjectInfo, PutObject},
    body::data::Received,
    bucket::{LiveBucket, check_quota, reserve_quota},
    bucket_lock::lock_of_new_version,
    conditions::check_write,
    encryption::{self, BodyTarget, ObjectKey, WHOLE_OBJECT},
    error::StoreError,
    events::ObjectChange,
    meta::ObjectMeta,
    set::draft::{Draft, DraftDecision},
};

use super::{Objects, check_key};

impl Objects {
    /// S3: PutObject.
    pub(super) async fn put(
        &self,
        put: PutObject,
        body: BoxBody,
    ) -> Result<ObjectInfo, StoreError> {
        check_key(&put.key)?;
        let bucket = self.buckets.allowed(&put.bucket).await?;
        self.put_under(bucket, put, body).await
    }

    /// As [`Self::put`], beginning in a bucket that was looked up.
    pub(crate) async fn put_under(
        &self,
        bucket: impl Into<LiveBucket>,
        put: PutObject,
        body: BoxBody,
    ) -> Result<ObjectInfo, StoreError> {
        let wanted = (&put.key[..], put.length);
        let bucket = self.buckets.wait_for_room(&put.bucket, bucket.into(), wanted).await?;
        let stamp = bucket.stamp;
        let operation = self.sets.draw_operation();
        let key = RegisterKey::object(stamp.id, put.key.clone());
        check_quota(&self.buckets, &put.bucket, &bucket, put.length.unwrap_or(0)).await?;
        let sse = put.encryption.as_ref();
        let object_key = ObjectKey::create(&self.keys, sse, (stamp.id, &put.key)).await?;
        let bodies = &self.buckets.owner(&bucket, &put.key).bodies;
        let target = BodyTarget { bodies, stamp, register: &key, operation, part: WHOLE_OBJECT };
        let (received, encryption) =
            encryption::receive(target, object_key.as_deref(), body, put.length).await?;
        let Received { data, size, digest, permit: _permit } = received;
        debug_assert!(put.length.is_none_or(|length| length == size), "a body has its length");
        self.buckets.look_again(&put.bucket).await?;
        let meta = ObjectMeta {
            size,
            etag: digest.etag,
            modified_micros: self.sets.now_micros(),
            checksum: digest.checksum,
            encryption,
            ..put.attributes.into()
        };
        let conditions = &put.conditions;
        let name = &put.bucket;
        // Everything that depends on the bucket's settings is decided anew for each stamp.
        let write = |current: LiveBucket| {
            let mut meta = meta.clone();
            let data = data.clone();
            let client = self.buckets.writer_of(&put.bucket, &current);
            let key = key.clone();
            async move {
                if current.stamp.id != stamp.id {
                    let message = "the bucket was deleted and recreated during the request";
                    return Err(StoreError::Overloaded { message: message.to_owned() });
                }
                let texts = &current.settings.texts;
                meta.lock = lock_of_new_version(texts, meta.lock, meta.modified_micros)?;
                let set = self.buckets.set_of(&current, &key.name).await?;
                let (data, _room) = set.bodies.take_over(bodies, current.stamp, &key, data).await?;
                let draft = Draft::record(operation, meta.to_bytes()).with_data(data);
                let draft = draft.of_client(client).noting(&key.name, ObjectChange::Created);
                let _reserved = reserve_quota(&self.buckets, name, &current, size).await?;
                let to = current.destination();
                if conditions.is_empty() {
                    let version = set.write(current.stamp, key, to, draft).await?;
                    return Ok(ObjectInfo { version, meta });
                }
                let decide = |latest: Option<&Candidate>| {
                    check_write(conditions, ObjectMeta::of(latest)?.as_ref())?;
                    Ok(DraftDecision::Write(draft.clone(), ()))
                };
                let ((), version) = set.update_latest(current.stamp, key, to, decide).await?;
                Ok(ObjectInfo { version, meta })
            }
        };
        // The stamp is remembered: this costs nothing when it still holds.
        match write(bucket).await {
            Err(StoreError::BucketChanged { .. }) => {
                Box::pin(self.buckets.with_live(&put.bucket, write)).await
            }
            outcome => outcome,
        }
    }
}
