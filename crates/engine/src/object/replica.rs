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
        let Objects { buckets, sets, keys, .. } = self.0;
        check_key(&put.key)?;
        let live = buckets.allowed(&put.bucket).await?;
        let live = buckets.wait_for_room(&put.bucket, live, (&put.key[..], put.length)).await?;
        replica.wait_for_clock(sets).await?;
        let stamp = live.stamp;
        let operation = sets.draw_operation();
        let key = RegisterKey::object(stamp.id, put.key.clone());
        let sse = put.encryption.as_ref();
        let object_key = ObjectKey::create(keys, sse, (stamp.id, &put.key)).await?;
        let bodies = &buckets.owner(&live, &put.key).bodies;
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
        let write = |live: LiveBucket| {
            let key = key.clone();
            let meta = &meta;
            let data = data.clone();
            async move {
                if live.stamp.id != stamp.id {
                    let message = "the bucket was deleted and recreated during the request";
                    return Err(StoreError::Overloaded { message: message.to_owned() });
                }
                let set = buckets.set_of(&live, &key.name).await?;
                let (data, _room) = set.bodies.take_over(bodies, live.stamp, &key, data).await?;
                let draft = Draft::record(operation, meta.to_bytes()).with_data(data);
                let draft = draft.of_client(buckets.writer_of(&put.bucket, &live));
                replica.check_bucket(buckets, (&put.bucket, &live), meta, &draft).await?;
                replica.write(set, &live, key, draft).await
            }
        };
        buckets.with_live(&put.bucket, write).await?;
        Ok(ObjectInfo { version: replica.version, meta })
    }

    pub(super) async fn put_marker(
        &self,
        bucket: &str,
        key: &Bytes,
        replica: &Replica,
    ) -> Result<(), StoreError> {
        let Objects { buckets, sets, .. } = self.0;
        check_key(key)?;
        // A request without the permission does not get to wait.
        buckets.allowed(bucket).await?;
        replica.wait_for_clock(sets).await?;
        let meta = &replica.record(ObjectMeta::default());
        let operation = sets.draw_operation();
        let write = |live: LiveBucket| async move {
            let draft = Draft::record(operation, meta.to_bytes());
            let draft = Draft { kind: EntryKind::DeleteMarker, ..draft };
            let draft = draft.of_client(buckets.writer_of(bucket, &live));
            let set = buckets.set_of(&live, key).await?;
            let key = RegisterKey::object(live.stamp.id, key.clone());
            replica.check_bucket(buckets, (bucket, &live), meta, &draft).await?;
            replica.write(set, &live, key, draft).await
        };
        buckets.with_live(bucket, write).await.map(drop)
    }
}
