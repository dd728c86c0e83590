//! [`ExchangedVersion`]: frees the bytes of a version whose body is in a tier, and stores them
//! again.
//!
//! Each change is a revision without an event note, on condition that the register still has the
//! entry that was found, under the same ballot. A large body comes back piece by piece, and each
//! piece is committed as one more part, so an interrupted restore keeps its progress.

use std::{ops::Range, sync::Arc};

use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::ByteStream,
    remote_body::{BodyChange, FoundBody, FoundState, RemoteBody, VersionName},
};
use holdfast_macros::dyn_async;
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, PartRef, RegisterKey, SetIndex, VersionId};

use crate::{
    body::data::Data,
    bucket::{LiveBucket, SpaceGrant},
    drives::read_query::ReadQuery,
    live_meta::live_meta,
    multipart::{
        UploadLocator, UploadParts, Uploads,
        staging::{draw_staging_id, staged_metadata},
        uploads_with_parts,
    },
    replica::register_of,
    set::{
        Set,
        draft::{Draft, DraftDecision},
        owed::ensure_event,
        read::FoundValue,
    },
};

use super::{
    Objects,
    digested::undigested,
    rewrite::{DigestPolicy, MetadataRewrite, NewMetadata, parts_of},
};

/// One write of a version, as a read has found it.
pub(crate) struct ExchangedVersion {
    objects: Arc<Objects>,
    uploads: Arc<Uploads>,
    name: VersionName,
    set: SetIndex,
    query: ReadQuery,
    found: FoundValue,
    state: FoundState,
}

impl ExchangedVersion {
    /// `None` unless the version exists and is an object.
    pub(crate) async fn find(
        objects: &Arc<Objects>,
        uploads: &Arc<Uploads>,
        name: &VersionName,
    ) -> Result<Option<Self>, StoreError> {
        let find = |live: LiveBucket| async move {
            let scope = live.stamp;
            let set = objects.buckets.set_of(&live, &name.key).await?;
            let key = RegisterKey::object(scope.id, name.key.clone());
            let version = Some(register_of(set, scope, &key, name.version).await?);
            let query = ReadQuery { scope, route: set.drives.route(&key)?, version, inline: true };
            let Some(found) = set.read_with_inline(&query).await? else { return Ok(None) };
            let Some(meta) = live_meta(Some(&found.candidate))? else { return Ok(None) };
            let entry = &found.candidate.entry;
            let operation = entry.operation;
            let local_bytes = entry.body_len();
            Ok(Some(Self {
                objects: objects.clone(),
                uploads: uploads.clone(),
                name: name.clone(),
                set: set.index(),
                query,
                found,
                state: FoundState { bucket_id: scope.id, operation, meta, local_bytes },
            }))
        };
        match objects.buckets.with_live(&name.bucket, find).await {
            Err(StoreError::NoSuchBucket { .. }) => Ok(None),
            outcome => outcome,
        }
    }

    const fn key(&self) -> &RegisterKey {
        &self.query.route.key
    }

    /// Runs `work` under the bucket's current stamp. Fails with a conflict if the key has left the
    /// set in which it was found.
    async fn as_owner<'a, T, F>(
        &'a self,
        work: impl Fn(&'a Set, BucketStamp) -> F + Send + Sync,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>> + Send,
    {
        let buckets = &self.objects.buckets;
        let work = &work;
        let checked = |live: LiveBucket| async move {
            let set = buckets.set_of(&live, &self.name.key).await?;
            if live.stamp.id != self.state.bucket_id || set.index() != self.set {
                return Err(StoreError::ConditionalConflict);
            }
            work(set, live.stamp).await
        };
        buckets.with_live(&self.name.bucket, checked).await
    }

    async fn release(&self, remote: RemoteBody) -> Result<bool, StoreError> {
        let stored = self.state.meta.remote.as_ref().map(|old| old.stored_bytes);
        let size = stored.unwrap_or(self.state.local_bytes);
        assert_eq!(remote.stored_bytes, size, "the tier has the whole body");
        let mut earlier = Vec::new();
        if !self.found.candidate.entry.parts.is_empty() {
            // An interrupted completion of a multipart upload recognizes its object by the
            // operation ID, which is about to change. Finish such completions first.
            let list = |set, stamp| uploads_with_parts(set, stamp, &self.name.key);
            earlier = self.as_owner(list).await?;
            for at in &earlier {
                self.uploads.settled(at).await?;
            }
        }
        let is_released =
            self.commit(RemoteBody { is_local: false, ..remote }, |draft| draft).await?;
        // The registers of the parts would keep their bytes until the next sweep of uploads.
        for at in earlier.iter().filter(|_| is_released) {
            let set = self.objects.sets.at(at.set)?;
            log_leftovers(UploadParts { set, at }.clean_up().await);
        }
        Ok(is_released)
    }

    async fn record(&self, remote: Option<RemoteBody>) -> Result<bool, StoreError> {
        let found = &self.state.meta.remote;
        let is_local = |remote: Option<&RemoteBody>| remote.is_none_or(|it| it.is_local);
        assert_eq!(is_local(found.as_deref()), is_local(remote.as_ref()), "no byte moves");
        let revise = |old: &ObjectMeta| {
            if old.remote != *found {
                return Err(StoreError::ConditionalConflict);
            }
            let meta = ObjectMeta { remote: remote.clone().map(Box::new), ..old.clone() };
            Ok(NewMetadata { meta, sums: DigestPolicy::Stay })
        };
        let rewriting = MetadataRewrite {
            objects: &self.objects,
            object: (&self.name.bucket, &self.name.key),
            version: Some(self.name.version),
            bypass_governance: false,
            change: None,
            revise: &revise,
        };
        let work = |live| rewriting.under(live);
        self.objects.buckets.with_live(&self.name.bucket, work).await.map(|_| true)
    }

    async fn append(
        &self,
        remote: RemoteBody,
        (bytes, length): (ByteStream, u64),
    ) -> Result<bool, StoreError> {
        let Self { objects, name, .. } = self;
        let end = self.state.local_bytes + length;
        assert!(end <= remote.stored_bytes, "the piece is within the body");
        let remote = RemoteBody { is_local: end == remote.stored_bytes, ..remote };
        let live = objects.buckets.live(&name.bucket).await?;
        let wanted = (&name.key[..], Some(length));
        let (mut space, live) =
            SpaceGrant::wait(&objects.buckets, &name.bucket, live, wanted).await?;
        let set = objects.sets.at(self.set)?;
        let stamp =
            if live.stamp.id == self.state.bucket_id { live.stamp } else { return Ok(false) };
        let receive = async |key: &RegisterKey| {
            let operation = objects.sets.draw_operation();
            let received =
                set.bodies.receive(stamp, key, operation, undigested(bytes), Some(length));
            let received = received.await?;
            assert_eq!(received.size, length, "a piece keeps its size");
            space.confirm(length).await.map(|()| received)
        };
        if self.state.local_bytes == 0 {
            let received = receive(self.key()).await?;
            return self.commit(remote, |draft| draft.with_data(received.data.clone())).await;
        }
        let mut parts = parts_of(&self.found.candidate.entry);
        let number = parts.last().map_or(1, |last| last.number + 1);
        let at = &UploadLocator::in_set(set, stamp, &name.key, draw_staging_id(&objects.sets));
        let received = receive(&at.part(number)).await?;
        let commit = async {
            parts.push(self.stage((at, number), &received.data).await?);
            self.commit(remote, |draft| draft.with_parts(parts.clone())).await
        };
        let outcome = commit.await;
        let free = |set, stamp| async move {
            UploadParts { set, at: &UploadLocator { stamp, ..at.clone() } }.free_staged().await
        };
        log_leftovers(self.as_owner(free).await);
        outcome
    }

    /// Stores a received piece as a staged part (INV-ENCODE-2).
    async fn stage(
        &self,
        (at, number): (&UploadLocator, u16),
        data: &Data,
    ) -> Result<PartRef, StoreError> {
        let key = &at.part(number);
        let metadata = staged_metadata(self.found.candidate.version);
        let draft = &Draft::record(self.objects.sets.draw_operation(), metadata);
        self.as_owner(|set, stamp| async move {
            let route = set.drives.route(key)?.unguarded();
            let draft = unspent(draft.clone().with_data(data.clone()))?;
            set.write_on(stamp, &route, VersionId::NULL.into(), draft).await
        })
        .await?;
        // The write may have encoded the piece again, under another operation.
        let stored =
            self.as_owner(|set, stamp| set.read(stamp, key, Some(VersionId::NULL))).await?;
        let stored = stored.map(|it| it.entry).filter(|entry| entry.geometry.has_data());
        let entry = stored.ok_or(StoreError::ConditionalConflict)?;
        Ok(PartRef { number, operation: entry.operation, geometry: entry.geometry })
    }

    /// Writes the revision with this record. `with_body` adds its bytes.
    async fn commit(
        &self,
        remote: RemoteBody,
        with_body: impl Fn(Draft) -> Draft + Send + Sync,
    ) -> Result<bool, StoreError> {
        let old = &self.found.candidate;
        let meta = ObjectMeta { remote: Some(Box::new(remote)), ..self.state.meta.clone() };
        let metadata = &meta.to_bytes();
        let with_body = &with_body;
        self.as_owner(|set, stamp| async move {
            ensure_event(set, stamp, self.key(), old).await?;
            let draft = Draft::record(self.objects.sets.draw_operation(), metadata.clone());
            let client = self.objects.buckets.client_of(&self.name.bucket);
            let draft = Draft { is_revision: true, ..unspent(with_body(draft))? }.of_client(client);
            let decide = |current: Option<&Candidate>| {
                Ok(match current.map(|it| it.entry.id()) {
                    Some(id) if id == old.entry.id() => DraftDecision::Write(draft.clone(), true),
                    id => DraftDecision::Keep(id.is_some_and(|it| it.operation == draft.operation)),
                })
            };
            set.update(stamp, self.key().clone(), old.version, decide).await
        })
        .await
    }
}

#[dyn_async]
impl FoundBody for ExchangedVersion {
    fn state(&self) -> &FoundState {
        &self.state
    }

    async fn read(&self, range: Range<u64>) -> Result<ByteStream, StoreError> {
        let FoundValue { candidate, inline } = &self.found;
        let range = &range;
        self.as_owner(|set, scope| async move {
            let found = FoundValue { candidate: candidate.clone(), inline: inline.clone() };
            set.open_found(&ReadQuery { scope, ..self.query.clone() }, found, range.clone()).await
        })
        .await
    }

    async fn change(&self, change: BodyChange) -> Result<bool, StoreError> {
        let outcome = match change {
            BodyChange::Release(remote) => self.release(remote).await,
            BodyChange::Record(remote) => self.record(remote).await,
            BodyChange::Append { remote, bytes, length } => {
                self.append(remote, (bytes, length)).await
            }
        };
        match outcome {
            Err(
                StoreError::ConditionalConflict
                | StoreError::BucketChanged { .. }
                | StoreError::NoSuchBucket { .. }
                | StoreError::NoSuchVersion
                | StoreError::IsDeleteMarker(_),
            ) => Ok(false),
            outcome => outcome,
        }
    }

    async fn seal(&self) -> Result<(), StoreError> {
        let version = self.found.candidate.version;
        self.as_owner(|set, stamp| set.seal(stamp, self.key(), version)).await.map(drop)
    }
}

/// Fails if an earlier attempt has used up the operation ID of the draft's upload.
fn unspent(draft: Draft) -> Result<Draft, StoreError> {
    match &draft.data {
        Data::Uploaded(upload) if upload.is_spent() => Err(StoreError::ConditionalConflict),
        _ => Ok(draft),
    }
}

fn log_leftovers(freed: Result<bool, StoreError>) {
    if let Err(error) = freed {
        tracing::debug!(%error, "a later sweep frees the parts that a moved object has left");
    }
}
