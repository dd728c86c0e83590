//! PutObject: a body is taken in, then an entry names it. The condition is decided, and the ballot drawn, after the last
//! byte came.

use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, RegisterKey, VersionId};

use crate::{
    api::{BoxBody, ObjectInfo, PutObject},
    body::data::Received,
    conditions::check_write,
    error::StoreError,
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
        let stamp = self.buckets.scope(&put.bucket).await?;
        self.put_under(stamp, put, body).await
    }

    /// As [`Self::put`], beginning under a stamp.
    pub(crate) async fn put_under(
        &self,
        stamp: BucketStamp,
        put: PutObject,
        body: BoxBody,
    ) -> Result<ObjectInfo, StoreError> {
        let operation = self.sets.draw_operation();
        let key = RegisterKey::object(stamp.id, put.key.clone());
        let set = self.sets.of(&key);
        let received = set.bodies.receive(stamp, &key, operation, body, put.length).await?;
        let Received { data, size, digest, permit } = received;
        debug_assert!(put.length.is_none_or(|length| length == size), "a body has its length");
        self.buckets.look_again(&put.bucket).await?;
        let meta = ObjectMeta {
            size,
            etag: digest.etag,
            modified_micros: self.sets.now_micros(),
            headers: put.attributes.headers,
            user: put.attributes.user,
            checksum: digest.checksum,
            parts: Vec::new(),
        };
        let client = self.buckets.client_of(&put.bucket);
        let draft = Draft::record(operation, meta.to_bytes()).with_data(data).of_client(client);
        let conditions = &put.conditions;
        let write = |current: BucketStamp| {
            let (key, draft) = (key.clone(), draft.clone());
            async move {
                if current.id != stamp.id {
                    let message =
                        "the bucket was deleted and recreated during the request".to_owned();
                    return Err(StoreError::Overloaded { message });
                }
                if conditions.is_empty() {
                    return set.write(current, key, VersionId::NULL, draft).await.map(|_| ());
                }
                let decide = |held: Option<&Candidate>| {
                    let held = ObjectMeta::of(held)?;
                    check_write(conditions, held.as_ref())?;
                    Ok(DraftDecision::Write(draft.clone(), ()))
                };
                set.update(current, key, VersionId::NULL, decide).await
            }
        };
        // The stamp is remembered: this costs nothing when it still holds.
        match write(stamp).await {
            Err(StoreError::BucketChanged { .. }) => {
                Box::pin(self.buckets.with_bucket(&put.bucket, write)).await?;
            }
            outcome => outcome?,
        }
        drop(permit);
        Ok(ObjectInfo { version: VersionId::NULL, meta })
    }
}
