//! [`IncomingObject`]: the body of a PUT, from its arrival until its entry is written.

use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{BoxBody, PutObject},
};
use holdfast_types::{BucketId, RegisterKey};

use crate::{
    body::{
        Bodies,
        admission::Permit,
        data::{Data, Received},
    },
    bucket::{Buckets, LiveBucket},
    encryption::{self, BodyTarget, ObjectKey, WHOLE_OBJECT},
    set::{Set, draft::Draft},
};

use super::Objects;

/// A received body. Its key may move to another set before its entry is written.
pub(super) struct IncomingObject<'a> {
    pub(super) key: RegisterKey,
    buckets: &'a Buckets,
    bucket: BucketId,
    /// The set that received the body.
    bodies: &'a Bodies,
    data: Data,
    _memory: Permit,
}

impl<'a> IncomingObject<'a> {
    /// Receives and encrypts the body. Returns it with the object's record, which has no
    /// modification time yet.
    pub(super) async fn receive(
        objects: &'a Objects,
        bucket: &LiveBucket,
        put: &mut PutObject,
        body: BoxBody,
    ) -> Result<(Self, ObjectMeta), StoreError> {
        let Objects { buckets, sets, keys, .. } = objects;
        let stamp = bucket.stamp;
        let operation = sets.draw_operation();
        let key = RegisterKey::object(stamp.id, put.key.clone());
        let sse = put.encryption.as_ref();
        let object_key = ObjectKey::create(keys, sse, (stamp.id, &put.key)).await?;
        let bodies = &buckets.owner(bucket, &put.key).bodies;
        let target = BodyTarget { bodies, stamp, register: &key, operation, part: WHOLE_OBJECT };
        let (received, encryption) =
            encryption::receive(target, object_key.as_deref(), body, put.length).await?;
        let Received { data, size, digest, permit } = received;
        debug_assert!(
            put.length.is_none_or(|length| length == size),
            "the body has its declared length"
        );
        let meta = ObjectMeta {
            size,
            etag: digest.etag,
            checksum: digest.checksum,
            encryption,
            ..std::mem::take(&mut put.attributes).into()
        };
        let incoming = Self { key, buckets, bucket: stamp.id, bodies, data, _memory: permit };
        Ok((incoming, meta))
    }

    /// The set that owns the key now, and the entry to write there. If the key has moved, the body
    /// is sent to the new set, and the permit must be kept until the entry is written.
    pub(super) async fn draft(
        &self,
        current: &LiveBucket,
        meta: &ObjectMeta,
    ) -> Result<(&'a Set, Draft, Option<Permit>), StoreError> {
        if current.stamp.id != self.bucket {
            return Err(StoreError::BucketRecreated);
        }
        let set = self.buckets.set_of(current, &self.key.name).await?;
        let data = self.data.clone();
        let (data, memory) =
            set.bodies.transfer_body_from(self.bodies, current.stamp, &self.key, data).await?;
        let operation = self.buckets.sets.draw_operation();
        Ok((set, Draft::record(operation, meta.to_bytes()).with_data(data), memory))
    }
}
