//! Creates and aborts multipart uploads, and writes, reads and lists their parts. The state machine
//! [`UploadChange`] decides the changes of an upload's phase.

use std::ops::Range;

use bytes::Bytes;
use holdfast_crypt::{Envelope, Key};
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{
        BodyDigest, BoxBody, ByteStream, CreateUpload, PartInfo, PartPage, PutPart, Sse, UploadInfo,
    },
    checksum::Algorithm,
    error::damaged,
    meta::PartMeta,
};
use holdfast_register::{
    Candidate,
    upload::{UploadChange, UploadOutcome},
};
use holdfast_types::{EntryKind, OperationId, VersionId, limits};

use crate::{
    bucket::{LiveBucket, SpaceGrant, check_quota},
    drives::read_query::ReadQuery,
    encryption::{self, BodyTarget, ObjectKey},
    set::{
        draft::{Draft, DraftDecision},
        scan::OpenEntryPolicy,
    },
};

use super::{
    Uploads,
    assembly::PartRecord,
    complete::{UploadWrites, unexpected},
    encrypted,
    parts::{UploadLocator, UploadParts, found_part},
    record::{UploadPhase, UploadRecord, UploadState},
};

impl Uploads {
    /// S3: `CreateMultipartUpload`.
    pub(crate) async fn create(&self, create: CreateUpload) -> Result<UploadInfo, StoreError> {
        if create.key.len() > limits::KEY_BYTES_MAX {
            return Err(StoreError::KeyTooLong);
        }
        let named = create.checksum_algorithm.as_deref();
        let algorithm = named.map(|name| Algorithm::by_name(name).ok_or(name)).transpose();
        let algorithm =
            algorithm.map_err(|name| invalid(format!("unknown checksum algorithm {name}")))?;
        if let Some(algorithm) = algorithm.filter(|kind| !kind.allows(create.checksum_composite)) {
            let kind = if create.checksum_composite { "COMPOSITE" } else { "FULL_OBJECT" };
            return Err(invalid(format!("{} checksums cannot be {kind}", algorithm.name())));
        }
        let now = self.sets.now_micros();
        let record = UploadRecord {
            created_micros: now,
            checksum_algorithm: create.checksum_algorithm,
            checksum_composite: create.checksum_composite,
            replica: create.replica,
            ..UploadRecord::with_attributes(create.attributes)
        };
        let upload = self.draw_upload(now);
        let client = self.buckets.client_of(&create.bucket);
        let key = &create.key;
        // The bucket's ID is needed first, because an envelope is bound to it.
        let live = self.buckets.allowed(&create.bucket).await?;
        let (_space, live) =
            SpaceGrant::wait(&self.buckets, &create.bucket, live, (key, None)).await?;
        let id = live.stamp.id;
        let object_key =
            ObjectKey::create(&self.keys, create.encryption.as_ref(), (id, key)).await?;
        let is_encrypted = object_key.is_some();
        let completion_key = encrypted::completion_key(&record, object_key.as_deref());
        let envelope = object_key.map(|object_key| object_key.envelope);
        let state = UploadState::open(UploadRecord { envelope, completion_key, ..record });
        let work = |live: LiveBucket| {
            let operation = self.sets.draw_operation();
            let draft = Draft::record(operation, state.to_bytes()).of_client(client.clone());
            async move {
                if is_encrypted && live.stamp.id != id {
                    return Err(StoreError::BucketRecreated);
                }
                let at = self.locate(&live, key, upload).await?;
                self.sets.at(at.set)?.write(at.stamp, at.register(), VersionId::NULL, draft).await
            }
        };
        self.buckets.with_live(&create.bucket, work).await?;
        Ok(state.info(create.key, upload))
    }

    /// Gives an upload that was created without encryption a key, before `part` is copied into it
    /// from an encrypted object (INV-CRYPT-9). If several copies do so at once, the first key wins.
    pub(crate) async fn start_encrypting(
        &self,
        part: &PutPart,
        sse: &Sse,
    ) -> Result<(), StoreError> {
        let work = |live: LiveBucket| async move {
            let at = self.locate(&live, &part.key, part.upload).await?;
            let set = self.sets.at(at.set)?;
            let parts = UploadParts { set, at: &at };
            let first = parts.found(0, 1, &OpenEntryPolicy::Resolve).await?;
            if first.iter().any(|found| found.record.encryption.is_none()) {
                let message = "the source is encrypted, but the upload has unencrypted parts; \
                               create the upload with x-amz-server-side-encryption";
                return Err(StoreError::InvalidRequest { message: message.to_owned() });
            }
            let key = ObjectKey::create(&self.keys, Some(sse), (at.stamp.id, &at.key)).await?;
            let envelope = key.map(|key| key.envelope);
            let register = at.register();
            let decide = |current: Option<&Candidate>| {
                let state = UploadState::of(current).map_err(|error| damaged(&register, &error))?;
                let state = state.filter(|state| state.status.phase() == UploadPhase::Open);
                let record = state.ok_or(StoreError::NoSuchUpload)?.record().clone();
                if record.envelope.is_some() {
                    return Ok(DraftDecision::Keep(()));
                }
                let next = UploadState::open(UploadRecord { envelope: envelope.clone(), ..record });
                let draft = Draft::record(self.sets.draw_operation(), next.to_bytes());
                Ok(DraftDecision::Write(draft.of_client(self.buckets.client_of(&part.bucket)), ()))
            };
            set.update(at.stamp, register.clone(), VersionId::NULL, decide).await
        };
        self.buckets.with_live(&part.bucket, work).await
    }

    /// Where an upload is under the bucket's stamp; see [`Buckets::set_of`].
    ///
    /// [`Buckets::set_of`]: crate::bucket::Buckets::set_of
    pub(super) async fn locate(
        &self,
        live: &LiveBucket,
        key: &[u8],
        upload: OperationId,
    ) -> Result<UploadLocator, StoreError> {
        Ok(UploadLocator::in_set(self.buckets.set_of(live, key).await?, live.stamp, key, upload))
    }

    /// A new upload ID. The upper half is the time, so that a key's uploads are listed in the order
    /// of their creation. The lower half is random.
    fn draw_upload(&self, now_micros: u64) -> OperationId {
        OperationId(u128::from(now_micros) << 64 | u128::from(self.sets.seams.random.next_u64()))
    }

    /// Describes an upload that still accepts parts or is being completed.
    pub(crate) async fn info(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<UploadInfo, StoreError> {
        let work = |live: LiveBucket| async move {
            self.visible_upload(self.locate(&live, key, upload).await?).await
        };
        let state = self.buckets.with_live(bucket, work).await?;
        Ok(state.info(Bytes::copy_from_slice(key), upload))
    }

    /// The envelope of an upload in any phase.
    pub(crate) async fn envelope(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<Option<Envelope>, StoreError> {
        let work = |live: LiveBucket| async move {
            let at = self.locate(&live, key, upload).await?;
            self.state(&at).await
        };
        let state = self.buckets.with_live(bucket, work).await?;
        Ok(state.and_then(|state| state.record().envelope.clone()))
    }

    async fn visible_upload(&self, at: UploadLocator) -> Result<UploadState, StoreError> {
        let state = self.state(&at).await?;
        state.filter(UploadState::is_visible).ok_or(StoreError::NoSuchUpload)
    }

    /// An upload's state, by a linearizable read.
    pub(crate) async fn state(
        &self,
        at: &UploadLocator,
    ) -> Result<Option<UploadState>, StoreError> {
        let register = at.register();
        let set = self.sets.at(at.set)?;
        let found = set.read(at.stamp, &register, Some(VersionId::NULL)).await?;
        UploadState::of(found.as_ref()).map_err(|error| damaged(&register, &error))
    }

    /// An upload's phase once no completion is in progress. Waits for a running completion, and
    /// finishes or reverts an overdue one.
    pub(crate) async fn settled(
        &self,
        at: &UploadLocator,
    ) -> Result<Option<UploadPhase>, StoreError> {
        match self.change(at, UploadChange::settle(), UploadWrites::None).await? {
            UploadOutcome::Settled(phase) => Ok(phase),
            outcome => Err(unexpected(&outcome)),
        }
    }

    /// S3: `UploadPart`.
    pub(crate) async fn put_part(
        &self,
        put: PutPart,
        body: BoxBody,
    ) -> Result<PartInfo, StoreError> {
        check_number(put.number)?;
        let operation = self.sets.draw_operation();
        let (key, upload) = (&put.key, put.upload);
        let live = self.buckets.live(&put.bucket).await?;
        let (mut space, live) =
            SpaceGrant::wait(&self.buckets, &put.bucket, live, (key, put.length)).await?;
        let find = |live: LiveBucket| async move {
            let at = self.locate(&live, key, upload).await?;
            self.visible_upload(at.clone()).await.map(|state| (at, state))
        };
        let (at, state) = self.buckets.with_live(&put.bucket, find).await?;
        check_kind(state.record(), put.checksum)?;
        let register = at.part(put.number);
        let bodies = &self.sets.at(at.set)?.bodies;
        let is_replica = put.is_replica || state.record().replica.is_some();
        if !is_replica {
            check_quota(&self.buckets, &put.bucket, &live, put.length.unwrap_or(0)).await?;
        }
        let object_key =
            encrypted::key_of(&self.keys, &at, state.record(), put.customer_key.as_ref()).await?;
        let part = put.number.into();
        let target = BodyTarget { bodies, stamp: at.stamp, register: &register, operation, part };
        let (received, encryption) =
            encryption::receive(target, object_key.as_deref(), body, put.length).await?;
        if put.length.is_none() && !is_replica {
            check_quota(&self.buckets, &put.bucket, &live, received.size).await?;
        }
        space.confirm(received.size).await?;
        self.buckets.reauthorize(&put.bucket).await?;
        let BodyDigest { etag, checksum } = received.digest;
        let part = PartMeta { number: part, size: received.size, etag, checksum };
        let record = PartRecord { part, modified_micros: self.sets.now_micros(), encryption };
        let client = self.buckets.client_of(&put.bucket);
        let draft = Draft::record(operation, record.to_bytes()).with_data(received.data);
        let draft = draft.of_client(client);
        let work = |live| self.write_part(live, &at, put.number, draft.clone());
        self.buckets.with_live(&put.bucket, work).await?;
        Ok(PartInfo { envelope: object_key.map(|key| key.envelope), ..record.info() })
    }

    /// Writes a part's entry. `first` is the upload's location when the body was received.
    async fn write_part(
        &self,
        live: LiveBucket,
        first: &UploadLocator,
        number: u16,
        draft: Draft,
    ) -> Result<(), StoreError> {
        // Another incarnation of the bucket never had this upload.
        if live.stamp.id != first.stamp.id {
            return Err(StoreError::NoSuchUpload);
        }
        let at = self.locate(&live, &first.key, first.upload).await?;
        let from = &self.sets.at(first.set)?.bodies;
        let to = &self.sets.at(at.set)?.bodies;
        let register = at.part(number);
        let (data, _room) =
            to.transfer_body_from(from, at.stamp, &register, draft.data.clone()).await?;
        let draft = Draft { operation: self.sets.draw_operation(), ..draft }.with_data(data);
        self.change(&at, UploadChange::part(), UploadWrites::Part(number, &draft)).await.map(drop)
    }

    /// Describes a part of an unfinished upload, and reads a range of its plaintext.
    pub(crate) async fn read_part(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
        number: u16,
        range: Range<u64>,
    ) -> Result<(PartInfo, ByteStream), StoreError> {
        let range = &range;
        let work = |live: LiveBucket| async move {
            let at = self.locate(&live, key, upload).await?;
            let state = self.visible_upload(at.clone()).await?;
            let set = self.sets.at(at.set)?;
            let route = set.drives.route(&at.part(number))?;
            let version = Some(VersionId::NULL);
            let query = ReadQuery { scope: at.stamp, route, version, inline: true };
            let found = set.read_with_inline(&query).await?;
            let found = found.filter(|it| it.candidate.entry.kind == EntryKind::Put);
            let found = found.ok_or(StoreError::InvalidPart { number })?;
            let record = found_part(&query.route.key, found.candidate.clone())?.record;
            if range.end > record.part.size {
                return Err(StoreError::InvalidPart { number });
            }
            let open = |stored| set.open_found(&query, found, stored);
            let body = match encrypted::key_of(&self.keys, &at, state.record(), None).await? {
                None => open(range.clone()).await?,
                Some(key) => {
                    let meta = ObjectMeta {
                        size: record.part.size,
                        parts: vec![record.part.clone()].into(),
                        encryption: record.encryption.clone(),
                        ..ObjectMeta::default()
                    };
                    Box::pin(encryption::read(&key, &meta, range.clone(), open)).await?
                }
            };
            Ok((record.info(), body))
        };
        self.buckets.with_live(bucket, work).await
    }

    /// S3: `ListParts`.
    pub(crate) async fn list_parts(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
        after: u16,
        limit: usize,
        customer_key: Option<Key>,
    ) -> Result<PartPage, StoreError> {
        let limit = limit.min(limits::PAGE_KEYS_MAX);
        let work = |live: LiveBucket| async move {
            let at = self.locate(&live, key, upload).await?;
            let set = self.sets.at(at.set)?;
            let parts = UploadParts { set, at: &at };
            loop {
                let state = self.visible_upload(at.clone()).await?;
                match parts.found(after, limit + 1, &OpenEntryPolicy::Resolve).await {
                    // Only the completion in progress may resolve the open registers of parts, so
                    // wait for it.
                    Err(StoreError::UploadNotOpen) => self.settled(&at).await?,
                    found => return Ok((at, state, found?)),
                };
            }
        };
        let (at, state, mut found) = self.buckets.with_live(bucket, work).await?;
        let truncated = limit > 0 && found.len() > limit;
        found.truncate(limit);
        let parts =
            encrypted::listed(&self.keys, &at, state.record(), found, customer_key.as_ref())
                .await?;
        let upload = state.info(Bytes::copy_from_slice(key), upload);
        Ok(PartPage { upload, parts, truncated })
    }

    /// S3: `AbortMultipartUpload`. Only an upload that still accepts parts can be aborted, so this
    /// waits for a completion in progress.
    pub(crate) async fn abort(
        &self,
        bucket: &str,
        key: &[u8],
        upload: OperationId,
    ) -> Result<(), StoreError> {
        let work = |live: LiveBucket| async move {
            self.abort_under(self.locate(&live, key, upload).await?, bucket).await
        };
        self.buckets.with_live(bucket, work).await
    }

    async fn abort_under(&self, at: UploadLocator, bucket: &str) -> Result<(), StoreError> {
        self.change(&at, UploadChange::abort(), UploadWrites::End(bucket)).await?;
        let parts = UploadParts { set: self.sets.at(at.set)?, at: &at };
        match async { parts.free(parts.numbers().await?).await }.await {
            // The upload is already gone, so a retry of the request could not free the parts.
            Err(StoreError::BucketChanged { .. }) => parts.clean_up_soon(true),
            freed => freed?,
        }
        Ok(())
    }
}

/// S3: part numbers are 1 to 10,000.
pub(crate) fn check_number(number: u16) -> Result<(), StoreError> {
    if (1..=limits::PARTS_MAX).contains(&usize::from(number)) {
        return Ok(());
    }
    Err(invalid(format!("part number {number} is not between 1 and {}", limits::PARTS_MAX)))
}

/// Rejects a part whose checksum algorithm differs from the upload's, which would otherwise make
/// the completion fail after all parts were sent. An upload without an algorithm accepts any.
fn check_kind(upload: &UploadRecord, sent: Option<Algorithm>) -> Result<(), StoreError> {
    match (upload.checksum_algorithm.as_deref(), sent) {
        (Some(expected), Some(sent)) if sent.name() != expected => {
            let sent = sent.name();
            let message =
                format!("the upload was created with checksum {expected}, but the part has {sent}");
            Err(StoreError::InvalidRequest { message })
        }
        _ => Ok(()),
    }
}

fn invalid(message: String) -> StoreError {
    StoreError::InvalidArgument { message }
}
