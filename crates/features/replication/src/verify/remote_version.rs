//! Reads the description of a version that is to be fetched. A Holdfast destination returns the
//! version's stored record. MinIO or a mirror returns its headers and tags.

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectMeta, StoreError,
    api::{Replica, ReplicaSender, Sse},
    attributes::Tags,
    settings::Versioning,
    shared_settings::SITE_BUCKET,
};
use holdfast_jobs::JobError;
use holdfast_remote::s3::{CallBody, CallError, S3Call, ServerRole, retrying};
use holdfast_s3_gateway::{
    replica_headers::source_number,
    replica_record::{RECORD_HEADER, VersionRecord},
};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::{Ballot, BucketId, HybridTime, VersionId, WriterId};
use http::{HeaderMap, Method};

use super::{
    compare::VersionSummary,
    headers::{etag_of, header_text, stored_size, tags_in},
    pair::{BucketPair, remote_error},
};
use crate::{
    mirror_state::{SOURCE_HEADER, recorded_encryption},
    send::lock_in,
};

const SSE: &str = "x-amz-server-side-encryption";

/// The bucket setting with the default encryption.
const ENCRYPTION: &str = "encryption";

const STORED_HEADERS: [&str; 7] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
    "x-amz-website-redirect-location",
];

/// A version as the destination describes it.
#[derive(Default)]
pub(super) struct RemoteVersion {
    pub(super) is_delete_marker: bool,
    pub(super) meta: ObjectMeta,
    /// The response of MinIO or a mirror to the HEAD request for the version.
    pub(super) headers: Option<HeaderMap>,
    pub(super) encryption: Option<Sse>,
    pub(super) replica: Box<Replica>,
}

impl RemoteVersion {
    pub(super) fn is_gzip(&self) -> bool {
        let encoding = self.meta.headers.get("content-encoding");
        encoding.is_some_and(|names| names.to_ascii_lowercase().contains("gzip"))
    }
}

/// A version that the destination has listed.
pub(super) struct RemoteCopy<'a> {
    pub(super) pair: &'a BucketPair,
    pub(super) key: &'a str,
    pub(super) listed: &'a VersionSummary,
}

impl RemoteCopy<'_> {
    pub(super) async fn describe(&self) -> Result<RemoteVersion, JobError> {
        let read_micros = self.pair.context.clock.wall_micros();
        let mut version = RemoteVersion::default();
        version.replica.version = self.listed.id;
        version.replica.sender = ReplicaSender::Holdfast { read_micros };
        match self.pair.destination.kind {
            DestinationKind::Minio => self.read_at_minio(&mut version).await?,
            DestinationKind::Mirror => self.read_at_mirror(&mut version).await?,
            _ => self.read_record(&mut version).await?,
        }
        if self.listed.is_last_body {
            self.adopt_own_record(&mut version).await?;
        }
        version.replica.modified_micros = version.meta.modified_micros;
        if !version.is_delete_marker {
            version.replica.etag = Some(version.meta.etag.clone());
            version.replica.state = Some((&version.meta).into());
        }
        Ok(version)
    }

    pub(super) fn call(&self, method: Method) -> S3Call {
        self.pair.version_call(method, self.key, self.listed.id)
    }

    /// Gives the fetched version the ID and order of the source's own record, and the attributes
    /// that the copy lacks.
    async fn adopt_own_record(&self, version: &mut RemoteVersion) -> Result<(), JobError> {
        let BucketPair { context, bucket, .. } = self.pair;
        let key = Bytes::from(self.key.to_owned());
        let id = (!self.pair.is(DestinationKind::Mirror)).then_some(self.listed.id);
        let (_, own) = context.store.version_state(bucket, &key, id).await?;
        let Some(own) = own.filter(|own| !own.is_delete_marker) else {
            return Err(StoreError::PreconditionFailed { condition: "versionId" }.into());
        };
        if own.meta.etag != version.meta.etag {
            return Err(failure("its copy has another ETag; upload it again with an S3 client"));
        }
        version.replica.version = own.version;
        version.replica.order = own.order;
        version.meta.modified_micros = own.meta.modified_micros;
        version.meta.headers = own.meta.headers;
        version.meta.user = own.meta.user;
        version.meta.owner = own.meta.owner;
        Ok(())
    }

    /// Whether the destination has recorded that the bucket with this ID sent the version.
    pub(super) async fn was_sent_by(&self, bucket: BucketId) -> Result<bool, JobError> {
        if !self.pair.is(DestinationKind::Holdfast) {
            return Ok(false);
        }
        match self.fetch_record().await {
            Ok((_, meta)) => Ok(meta.origin.is_some_and(|it| it.source == source_number(bucket))),
            Err(error) if error.is_transient() => Err(remote_error(error)),
            Err(_) => Ok(false),
        }
    }

    async fn fetch_record(&self) -> Result<(VersionRecord, ObjectMeta), CallError> {
        let client = &self.pair.client;
        let call = self.call(Method::GET).header(RECORD_HEADER, "true");
        let response = retrying(|| client.send(&call, CallBody::Whole(Bytes::new())));
        let response = Box::pin(response).await?;
        if !response.headers().contains_key(RECORD_HEADER) {
            let why = "the destination is not a current Holdfast; use an S3 client";
            return Err(CallError::Invalid(why.to_owned()));
        }
        let json = client.read_whole(response.into_body()).await?;
        let malformed = || CallError::Invalid("the destination's record of it is malformed".into());
        let record: VersionRecord = serde_json::from_slice(&json).map_err(|_| malformed())?;
        let meta = record.meta().ok_or_else(malformed)?;
        Ok((record, meta))
    }

    async fn read_record(&self, version: &mut RemoteVersion) -> Result<(), JobError> {
        let BucketPair { context, bucket, .. } = self.pair;
        let (record, meta) = self.fetch_record().await.map_err(remote_error)?;
        version.meta = meta;
        let settings = context.store.known_settings(bucket).await?;
        if !self.pair.is(DestinationKind::Site) {
            // Only the two sites of a pair have the same users.
            version.meta.owner = None;
        } else if settings.get(SITE_BUCKET) != record.site_bucket.as_deref() {
            return Err(failure(
                "it is in another bucket of this name; see `adminctl site status`",
            ));
        }
        version.is_delete_marker = record.is_delete_marker;
        version.encryption = record.encryption();
        version.replica.order = HybridTime(record.order);
        Ok(())
    }

    async fn read_at_minio(&self, version: &mut RemoteVersion) -> Result<(), JobError> {
        version.meta.modified_micros = self.listed.modified_millis * 1000;
        version.replica.order = HybridTime::from_micros(version.meta.modified_micros);
        version.is_delete_marker = self.listed.is_marker;
        if version.is_delete_marker {
            return Ok(());
        }
        let found = self.read_object(&mut version.meta).await?;
        version.meta.lock = lock_in(&found);
        let text = |suffix: &str| header_text(&found, &format!("{SSE}{suffix}")).to_owned();
        version.encryption = match header_text(&found, SSE) {
            "" => None,
            "AES256" => Some(Sse::S3),
            _ => Some(Sse::Kms {
                key_id: Some(text("-aws-kms-key-id")).filter(|id| !id.is_empty()),
                context: text("-context"),
            }),
        };
        version.headers = Some(found);
        Ok(())
    }

    /// Reads the description of a mirror's object. The object gets the order of its original, so it
    /// never replaces a later write.
    async fn read_at_mirror(&self, version: &mut RemoteVersion) -> Result<(), JobError> {
        let BucketPair { context, bucket, mirror_source, .. } = self.pair;
        let found = self.read_object(&mut version.meta).await?;
        let key = Bytes::from(self.key.to_owned());
        let order = mirror_source.origin(&found, &key).order();
        let order = order.ok_or_else(|| failure("it names no original; use an S3 client"))?;
        let (_, latest) = context.store.version_state(bucket, &key, None).await?;
        if !self.listed.is_last_body && latest.is_some_and(|latest| latest.order >= order) {
            return Err(StoreError::PreconditionFailed { condition: "versionId" }.into());
        }
        let settings = context.store.settings(bucket).await?;
        if settings.versioning() != Versioning::Unversioned {
            let ballot = Ballot { generation: 0, time: order, writer: WriterId(0) };
            version.replica.version = VersionId::of(ballot);
        }
        version.replica.order = order;
        version.meta.modified_micros = order.micros();
        version.encryption =
            recorded_encryption(&found).or_else(|| settings.get(ENCRYPTION).map(|_| Sse::S3));
        version.headers = Some(found);
        Ok(())
    }

    /// Fills in what every S3 server reports, and returns the response to the HEAD.
    async fn read_object(&self, meta: &mut ObjectMeta) -> Result<HeaderMap, JobError> {
        let gone = || failure("the destination no longer has it");
        let mut found = self.pair.head(&self.call(Method::HEAD)).await?.ok_or_else(gone)?;
        if stored_size(&found).is_none() {
            let call = self.call(Method::HEAD).accepting_gzip(true);
            found = self.pair.head(&call).await?.ok_or_else(gone)?;
        }
        meta.size = stored_size(&found)
            .ok_or_else(|| failure("the destination does not report its size; use an S3 client"))?;
        etag_of(&found).clone_into(&mut meta.etag);
        let is_mirror = self.pair.is(DestinationKind::Mirror);
        for (name, value) in &found {
            let name = name.as_str();
            let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
            if STORED_HEADERS.contains(&name) {
                meta.headers.insert(name.to_owned(), value);
            } else if let Some(short) = name.strip_prefix("x-amz-meta-")
                && !(is_mirror && name == SOURCE_HEADER)
            {
                meta.user.insert(short.to_owned(), value);
            }
        }
        meta.tags = self.read_tags().await?;
        Ok(found)
    }

    async fn read_tags(&self) -> Result<Tags, JobError> {
        match self.pair.fetch_xml(&self.call(Method::GET).query("tagging", ""), "Tagging").await {
            Ok(tagging) => Ok(tags_in(&tagging)),
            Err(error)
                if error.status_from(ServerRole::Destination) == Some(501)
                    || error.has_code("NotImplemented") =>
            {
                Ok(Tags::new())
            }
            Err(error) => Err(remote_error(error)),
        }
    }
}

pub(super) fn failure(why: &str) -> JobError {
    JobError::Other(why.to_owned())
}
