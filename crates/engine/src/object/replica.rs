//! Replica writes of objects in one piece, and of delete markers.

use bytes::Bytes;
use holdfast_types::{EntryKind, RegisterKey};

use crate::{
    api::{BoxBody, ObjectInfo, PutObject, Replica},
    body::data::Received,
    bucket::LiveBucket,
    encryption::{self, BodyTarget, ObjectKey, WHOLE_OBJECT},
    error::StoreError,
    meta::ObjectMeta,
    set::draft::Draft,
};

use super::{Objects, check_key};

/// The replica writes to all buckets.
pub(super) struct Replicas<'a>(pub(super) &'a Objects);

impl Replicas<'_> {
    /// As [`Objects::put`], for a replica.
    pub(super) async fn put(
        &self,
        put: &PutObject,
        replica: &Replica,
        body: BoxBody,
    ) -> Result<ObjectInfo, StoreError> {
        check_key(&put.key)?;
        let live = self.0.buckets.allowed(&put.bucket).await?;
        let stamp = live.stamp;
        replica.wait_for_clock(&self.0.sets).await?;
        let operation = self.0.sets.draw_operation();
        let key = RegisterKey::object(stamp.id, put.key.clone());
        let sse = put.encryption.as_ref();
        let object_key = ObjectKey::create(&self.0.keys, sse, (stamp.id, &put.key)).await?;
        let bodies = &self.0.buckets.owner(&live, &put.key).bodies;
        let target = BodyTarget { bodies, stamp, register: &key, operation, part: WHOLE_OBJECT };
        let (received, encryption) =
            encryption::receive(target, object_key.as_deref(), body, put.length).await?;
        let Received { data, size, digest, permit: _permit } = received;
        let meta = replica.record(ObjectMeta {
            size,
            etag: digest.etag,
            checksum: digest.checksum,
            encryption,
            ..put.attributes.clone().into()
        });
        let draft = Draft::record(operation, meta.to_bytes()).with_data(data);
        self.write(&put.bucket, &key, replica, &meta, &draft).await?;
        Ok(ObjectInfo { version: replica.version, meta })
    }

    pub(super) async fn put_marker(
        &self,
        bucket: &str,
        key: &Bytes,
        replica: &Replica,
    ) -> Result<(), StoreError> {
        check_key(key)?;
        let key = RegisterKey::object(self.0.buckets.scope(bucket).await?.id, key.clone());
        replica.wait_for_clock(&self.0.sets).await?;
        let meta = replica.record(ObjectMeta::default());
        let draft = Draft::record(self.0.sets.draw_operation(), meta.to_bytes());
        let draft = Draft { kind: EntryKind::DeleteMarker, ..draft };
        self.write(bucket, &key, replica, &meta, &draft).await
    }

    async fn write(
        &self,
        bucket: &str,
        key: &RegisterKey,
        replica: &Replica,
        meta: &ObjectMeta,
        draft: &Draft,
    ) -> Result<(), StoreError> {
        let work = |live: LiveBucket| async move {
            if live.stamp.id != key.bucket {
                let message = "the bucket was deleted and recreated during the request".to_owned();
                return Err(StoreError::Overloaded { message });
            }
            let draft = draft.clone().of_client(self.0.buckets.writer_of(bucket, &live));
            let set = self.0.buckets.set_of(&live, &key.name).await?;
            replica.write(set, &live, key.clone(), meta, draft).await
        };
        self.0.buckets.with_live(bucket, work).await.map(drop)
    }
}
