//! What the gateway asks of an [`ObjectStore`](crate::ObjectStore), and is told. Keys are opaque bytes; times are
//! microseconds since the Unix epoch; entity tags are without quotes.

use std::{ops::Range, pin::Pin};

use bytes::Bytes;
use futures::Stream;
use holdfast_crypt::{Envelope, Key, Mode};
use holdfast_types::{
    BucketId, BucketUsage, HybridTime, ObjectLock, OperationId, Retention, VersionId,
};

use crate::{
    attributes::{Acl, AttributeTimes, Tags},
    checksum::Algorithm,
    error::StoreError,
    meta::{Checksum, ListedMeta, ObjectMeta, PartMeta},
};

pub use crate::{attributes::ObjectAttributes, checksum::BodyDigest};

/// A body on its way in. The implementer verifies what the client announced (Content-MD5, checksums,
/// trailers, length, chunk signatures) and ends the stream with an error when it does not match.
/// `Unpin`, so that `digest` can be called on a [`BoxBody`].
pub trait Body: Stream<Item = Result<Bytes, StoreError>> + Send + Unpin {
    /// Called once, after the stream ended without an error.
    fn digest(&mut self) -> BodyDigest;

    /// Says, before the first byte is read, that the ETag need not be the MD5. The digest's ETag
    /// may then be empty.
    fn skip_md5(&mut self) {}
}

/// A body of unknown kind.
pub type BoxBody = Pin<Box<dyn Body>>;

/// Bytes on their way out; every chunk was verified against its checksum.
pub type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes, StoreError>> + Send>>;

/// An entity tag in a condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EtagCondition {
    /// `*`.
    Any,
    /// One of these.
    Tags(Vec<String>),
}

impl EtagCondition {
    /// Whether an object with `etag` (`None`: no object) meets it.
    #[must_use]
    pub fn matches(&self, etag: Option<&str>) -> bool {
        match (self, etag) {
            (_, None) => false,
            (Self::Any, Some(_)) => true,
            (Self::Tags(tags), Some(etag)) => tags.iter().any(|tag| tag == etag),
        }
    }
}

/// Conditions of a request, by the header they came in.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conditions {
    /// `If-Match` (or `x-amz-copy-source-if-match`).
    pub if_match: Option<EtagCondition>,
    /// `If-None-Match`.
    pub if_none_match: Option<EtagCondition>,
    /// `If-Modified-Since`.
    pub if_modified_since: Option<u64>,
    /// `If-Unmodified-Since`.
    pub if_unmodified_since: Option<u64>,
}

impl Conditions {
    /// Whether there is none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// An object as HEAD shows it.
#[derive(Debug, Clone, PartialEq)]
pub struct ObjectInfo {
    /// Its version.
    pub version: VersionId,
    /// Its record.
    pub meta: ObjectMeta,
}

/// A bucket as ListBuckets shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketInfo {
    /// Its ID, which a recreated bucket does not share.
    pub id: BucketId,
    /// Its name.
    pub name: String,
    /// When it was created.
    pub created_micros: u64,
    /// The location constraint it was created with; empty for the default region.
    pub location: String,
}

/// How much a bucket contains, and how much it may.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BucketReport {
    /// What it contains.
    pub usage: BucketUsage,
    /// Its quota in bytes.
    pub quota: Option<u64>,
    /// Whether the quota evicts.
    pub evicts: bool,
    /// Whether versioning is enabled or suspended.
    pub is_versioned: bool,
}

/// The erasure sets that have a bucket's keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketSets {
    /// Their indexes.
    pub sets: Vec<u16>,
    /// Changes whenever keys move to another set, and for other reasons too.
    pub epoch: u64,
}

/// A page of buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketPage {
    /// In order of names.
    pub buckets: Vec<BucketInfo>,
    /// Continue after this name; `None` at the end.
    pub next: Option<String>,
}

/// What a look at a document of the cluster shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Document {
    /// It is as the caller knows it.
    Unchanged,
    /// It was never written.
    Absent,
    /// It is another: its bytes, and what names them.
    Changed(OperationId, Bytes),
}

/// Server-side encryption: what wraps the key of a new object.
#[derive(Debug, Clone)]
pub enum Sse {
    /// SSE-S3: the default key.
    S3,
    /// SSE-KMS.
    Kms {
        /// `NAME` or `arn:aws:kms:NAME`; `None` for the default key.
        key_id: Option<String>,
        /// The encryption context as the client sent it, or empty.
        context: String,
    },
    /// SSE-C: the client's key.
    Customer(Key),
}

impl Sse {
    /// The encryption that a copy inherits from a source with this envelope. SSE-C becomes SSE-S3,
    /// because a customer's key is used only where a request asks for it.
    #[must_use]
    pub fn inherited_from(envelope: &Envelope) -> Self {
        match envelope.mode() {
            Mode::Kms => Self::Kms {
                key_id: Some(envelope.key_id.clone()),
                context: envelope.context.clone(),
            },
            Mode::S3 | Mode::Customer => Self::S3,
        }
    }
}

/// What a client's read of an encrypted object brings and needs.
#[derive(Debug, Clone, Default)]
pub struct KeyAccess {
    /// The key of an object with SSE-C.
    pub customer_key: Option<Key>,
    /// Whether HEAD is to decrypt the checksums. GET always does.
    pub wants_checksums: bool,
}

/// What a replica write keeps of a version that another store has. The write fails with
/// [`StoreError::PreconditionFailed`] if the version is there, after merging its `state`. Only
/// `null` gives way to a later one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replica {
    /// Its ID, which may be foreign.
    pub version: VersionId,
    /// Ranks it among the versions of its key, unless its ID has an order of its own.
    pub order: HybridTime,
    /// Its Last-Modified.
    pub modified_micros: u64,
    /// Its ETag; `None` for the one that its body gives.
    pub etag: Option<String>,
    /// The sender, which determines the rules for late and repeated requests.
    pub sender: ReplicaSender,
    /// Its tags, ACL and lock. The importer sends none, and neither does MinIO with a delete.
    pub state: Option<ReplicaState>,
    /// Set if an upload carries a version that has no parts at its source.
    pub single_part: Option<SinglePart>,
    /// Identifies the bucket that sent it; 0 if the sender names none.
    pub source: u64,
}

/// The sender of a replica write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ReplicaSender {
    /// `adminctl import`, which is the only writer of its bucket.
    #[default]
    Importer,
    /// MinIO's bucket replication.
    Minio {
        /// When the request arrived.
        arrival_micros: u64,
    },
    /// Another Holdfast cluster.
    Holdfast {
        /// When it began to read the version, by its own clock.
        read_micros: u64,
    },
}

/// The attributes of a version that both sides can change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaState {
    /// The tags.
    pub tags: Tags,
    /// The ACL.
    pub acl: Acl,
    /// The retention and legal hold.
    pub lock: ObjectLock,
    /// When each was last changed.
    pub times: AttributeTimes,
}

impl From<&ObjectMeta> for ReplicaState {
    fn from(meta: &ObjectMeta) -> Self {
        Self { tags: meta.tags.clone(), acl: meta.acl, lock: meta.lock, times: meta.times }
    }
}

/// A version that was split into parts only for its transfer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SinglePart {
    /// Its checksum at the source.
    pub checksum: Option<Checksum>,
}

/// What MinIO says about a replica only when it creates the upload.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct UploadReplica {
    /// The version ID.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The times of the upload's attributes.
    #[prost(message, required, tag = "2")]
    pub times: AttributeTimes,
    /// The ETag, which only newer releases repeat in the completion.
    #[prost(string, optional, tag = "3")]
    pub etag: Option<String>,
}

/// PutObject.
#[derive(Debug, Clone, Default)]
pub struct PutObject {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: Bytes,
    /// Headers and metadata.
    pub attributes: ObjectAttributes,
    /// Conditions on the current version (`If-Match`, `If-None-Match`).
    pub conditions: Conditions,
    /// Bytes of the body, when the client announced them.
    pub length: Option<u64>,
    /// How the object is encrypted.
    pub encryption: Option<Sse>,
    /// Makes it a replica write, which has no `conditions`.
    pub replica: Option<Box<Replica>>,
}

/// What part of an object a GET wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Wanted {
    /// All of it.
    #[default]
    Whole,
    /// `bytes=first-last`, inclusive; to the end when `last` is `None`.
    Range {
        /// First byte.
        first: u64,
        /// Last byte, inclusive.
        last: Option<u64>,
    },
    /// `bytes=-n`: the last n bytes.
    Suffix(u64),
    /// `partNumber=`.
    Part(u16),
}

/// GetObject, HeadObject.
#[derive(Debug, Clone, Default)]
pub struct GetObject {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: Bytes,
    /// The version; the latest when `None`.
    pub version: Option<VersionId>,
    /// Conditions.
    pub conditions: Conditions,
    /// What part.
    pub wanted: Wanted,
    /// Without it, HEAD returns the record of an encrypted object as stored and checks no key.
    pub key_access: Option<KeyAccess>,
}

/// A GET's answer.
pub struct ObjectRead {
    /// The object.
    pub info: ObjectInfo,
    /// The bytes that `body` carries.
    pub range: Range<u64>,
    /// The bytes. Empty for HEAD.
    pub body: ByteStream,
}

/// DeleteObject, and one key of DeleteObjects.
#[derive(Debug, Clone, Default)]
pub struct DeleteKey {
    /// The key.
    pub key: Bytes,
    /// The version; the latest when `None`.
    pub version: Option<VersionId>,
    /// `If-Match` on the current version.
    pub conditions: Conditions,
    /// Whether the caller asked to bypass governance mode, and is allowed to.
    pub bypass_governance: bool,
}

/// What a delete did. Deleting what is not there succeeds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deleted {
    /// The version removed, or of the delete marker made; `None` in unversioned buckets.
    pub version: Option<VersionId>,
    /// Whether a delete marker was made or removed.
    pub delete_marker: bool,
}

/// CopyObject.
#[derive(Debug, Clone, Default)]
pub struct CopyObject {
    /// What is copied, under its `x-amz-copy-source-if-*` conditions.
    pub source: GetObject,
    /// The target bucket.
    pub bucket: String,
    /// The target key.
    pub key: Bytes,
    /// What the request gives the target. The redirect, ACL, owner and lock are never copied.
    pub attributes: ObjectAttributes,
    /// Whether the headers and user metadata of `attributes` replace those of the source
    /// (`x-amz-metadata-directive: REPLACE`).
    pub replace_metadata: bool,
    /// Which tags the target gets.
    pub tags: TagsOfCopy,
    /// Conditions on the target.
    pub conditions: Conditions,
    /// The additional checksum algorithm to compute, when the client asked for one.
    pub checksum_algorithm: Option<String>,
    /// How the target is encrypted; `None` to keep the source's encryption.
    pub encryption: Option<Sse>,
    /// How the target is encrypted if `encryption` is `None` and the source is not encrypted.
    pub default_encryption: Option<Sse>,
}

/// Which tags the target of a copy gets.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum TagsOfCopy {
    /// Those of the source.
    #[default]
    Copied,
    /// Those of the request.
    Replaced,
    /// The client may not copy tags, so the copy fails if the source has any.
    Denied,
}

/// A change of one version's metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Revision {
    /// Replaces all tags.
    Tags(Tags),
    /// Replaces the ACL.
    Acl(Acl),
    /// Replaces or removes the retention.
    Retention {
        /// The new retention.
        retention: Option<Retention>,
        /// Whether the caller asked to bypass governance mode, and is allowed to.
        bypass_governance: bool,
    },
    /// Turns the legal hold on or off.
    LegalHold(bool),
    /// Replaces all attributes of a replica with those at its source. It bypasses governance mode.
    Replica(Box<ObjectAttributes>),
    /// Takes those attributes of a replica that are newer. It fails with
    /// [`StoreError::PreconditionFailed`] if none is.
    Merge {
        /// The version at the sender.
        replica: Box<Replica>,
        /// Its headers and user metadata, if the request has them.
        metadata: Option<Box<ObjectAttributes>>,
    },
    /// Replaces the envelope of an encrypted object, if it is still `old`.
    Envelope {
        /// The envelope that was unwrapped.
        old: Envelope,
        /// The same object key under another version of the ring key.
        new: Envelope,
    },
}

/// Whether an object is old enough to go.
pub type IsDue<'a> = dyn Fn(&ObjectMeta) -> bool + Send + Sync + 'a;

/// A version or delete marker, as lifecycle rules see it.
#[derive(Debug, Clone, PartialEq)]
pub struct KeyVersion {
    /// Its ID.
    pub version: VersionId,
    /// Whether it is a delete marker, whose `meta` has only a time.
    pub is_delete_marker: bool,
    /// Its record.
    pub meta: ObjectMeta,
}

/// Whether the version at an index is due for deletion. The versions are those of its key, from the
/// newest down to this one, and then the next older one if there is any.
pub type IsVersionDue<'a> = dyn Fn(&[KeyVersion], usize) -> bool + Send + Sync + 'a;

/// The result of a copy.
#[derive(Debug, Clone, PartialEq)]
pub struct Copied<T> {
    /// The object or part that was written.
    pub target: T,
    /// The version that was read.
    pub source_version: VersionId,
}

/// What LIST is asked for.
#[derive(Debug, Clone, Default)]
pub struct ListObjects {
    /// The bucket.
    pub bucket: String,
    /// Only keys that begin with it.
    pub prefix: Bytes,
    /// Keys that share the bytes up to its next occurrence behind the prefix are rolled up.
    pub delimiter: Bytes,
    /// Only keys (and rolled-up prefixes) behind it.
    pub after: Bytes,
    /// Most keys and prefixes together; 0 to 1000.
    pub limit: usize,
    /// Whether headers and metadata of the objects are wanted, too.
    pub with_attributes: bool,
    /// Whether many delete markers may end the page before it is full, or even has a key. The
    /// caller must then follow [`ObjectPage::resume_at`].
    pub may_end_early: bool,
    /// Only keys from this one on. Unlike `after`, it may be inside a prefix that is yet to be
    /// rolled up.
    pub resume_at: Bytes,
}

/// One key of a list.
#[derive(Debug, Clone, PartialEq)]
pub struct ListedObject {
    /// The key.
    pub key: Bytes,
    /// Its latest version.
    pub version: VersionId,
    /// What is shown of it.
    pub meta: ListedMeta,
    /// Headers and metadata, when they were asked for.
    pub attributes: Option<ObjectAttributes>,
    /// The wrapped key of an encrypted object, if the attributes were requested.
    pub envelope: Option<Box<Envelope>>,
}

impl ListedObject {
    /// Whether it is encrypted with SSE-C. The attributes must have been requested.
    #[must_use]
    pub fn has_customer_key(&self) -> bool {
        self.envelope.as_ref().is_some_and(|envelope| envelope.mode() == Mode::Customer)
    }
}

/// A page of a list. It is the last one if it has neither `next` nor `resume_at`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ObjectPage {
    /// Keys in byte order.
    pub objects: Vec<ListedObject>,
    /// Rolled-up prefixes in byte order.
    pub prefixes: Vec<Bytes>,
    /// The last key or prefix emitted, when more may follow: the next page's `after`.
    pub next: Option<Bytes>,
    /// Set instead of `next` if the page ended early: the next page's [`ListObjects::resume_at`].
    pub resume_at: Option<Bytes>,
}

/// ListObjectVersions.
#[derive(Debug, Clone, Default)]
pub struct ListVersions {
    /// Bucket, prefix, delimiter and limit. `after` is the key marker.
    pub list: ListObjects,
    /// Also the versions of the key `list.after` that are older than this one, which need not
    /// exist any more.
    pub after_version: Option<VersionId>,
}

/// One version or delete marker of a list.
#[derive(Debug, Clone, PartialEq)]
pub struct ListedVersion {
    /// Key, version ID and metadata. A delete marker has only a time.
    pub object: ListedObject,
    /// Whether it is the current version of its key.
    pub is_latest: bool,
    /// Whether it is a delete marker.
    pub is_delete_marker: bool,
}

/// A page of versions. A truncated page is never empty.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct VersionPage {
    /// By key, and newest first within a key.
    pub versions: Vec<ListedVersion>,
    /// Rolled-up prefixes in byte order.
    pub prefixes: Vec<Bytes>,
    /// The next page's key marker and version marker, when more follow.
    pub next: Option<(Bytes, Option<VersionId>)>,
}

/// CreateMultipartUpload.
#[derive(Debug, Clone, Default)]
pub struct CreateUpload {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: Bytes,
    /// Headers and metadata of the object to be.
    pub attributes: ObjectAttributes,
    /// The additional checksum algorithm of the upload.
    pub checksum_algorithm: Option<String>,
    /// Whether its checksum is composite (`COMPOSITE`) rather than `FULL_OBJECT`.
    pub checksum_composite: bool,
    /// How the object is encrypted.
    pub encryption: Option<Sse>,
    /// Set if MinIO's replication creates the upload.
    pub replica: Option<UploadReplica>,
}

/// An upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UploadInfo {
    /// The key.
    pub key: Bytes,
    /// The id.
    pub upload: OperationId,
    /// When it was created.
    pub created_micros: u64,
    /// The additional checksum algorithm.
    pub checksum_algorithm: Option<String>,
    /// Whether that checksum is composite.
    pub checksum_composite: bool,
    /// Headers and metadata.
    pub attributes: ObjectAttributes,
    /// The wrapped key, if the upload is encrypted.
    pub envelope: Option<Envelope>,
    /// See [`CreateUpload::replica`].
    pub replica: Option<UploadReplica>,
}

/// UploadPart.
#[derive(Debug, Clone, Default)]
pub struct PutPart {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: Bytes,
    /// The upload.
    pub upload: OperationId,
    /// 1 to 10,000.
    pub number: u16,
    /// Bytes of the part, when announced.
    pub length: Option<u64>,
    /// The checksum that comes with the body; the upload's, when it has one.
    pub checksum: Option<Algorithm>,
    /// The key of an upload with SSE-C.
    pub customer_key: Option<Key>,
    /// Whether the part belongs to a replica, to which no quota applies.
    pub is_replica: bool,
}

/// A part as ListParts shows it.
#[derive(Debug, Clone, PartialEq)]
pub struct PartInfo {
    /// Number, size, entity tag, checksum.
    pub part: PartMeta,
    /// When it was sent.
    pub modified_micros: u64,
    /// That of its upload, in the response to the request that sent the part.
    pub envelope: Option<Envelope>,
}

/// A page of parts.
#[derive(Debug, Clone, PartialEq)]
pub struct PartPage {
    /// The upload they are of.
    pub upload: UploadInfo,
    /// By number.
    pub parts: Vec<PartInfo>,
    /// Whether parts follow the last one.
    pub truncated: bool,
}

/// ListMultipartUploads.
#[derive(Debug, Clone, Default)]
pub struct ListUploads {
    /// The bucket.
    pub bucket: String,
    /// Only keys that begin with it.
    pub prefix: Bytes,
    /// Roll-up, as in [`ListObjects`].
    pub delimiter: Bytes,
    /// Only uploads of keys behind it, and of the key itself behind `after_upload`.
    pub after_key: Bytes,
    /// See `after_key`.
    pub after_upload: Option<OperationId>,
    /// Most uploads and prefixes together.
    pub limit: usize,
}

/// A page of uploads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UploadPage {
    /// By key, then by creation.
    pub uploads: Vec<UploadInfo>,
    /// Rolled-up prefixes.
    pub prefixes: Vec<Bytes>,
    /// Whether more follow.
    pub truncated: bool,
}

/// One part named by CompleteMultipartUpload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedPart {
    /// Its number.
    pub number: u16,
    /// Its entity tag, without quotes.
    pub etag: String,
    /// Its checksum, when the client sent one.
    pub checksum: Option<NamedChecksum>,
}

/// A checksum as a client names it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedChecksum {
    /// Its kind.
    pub algorithm: Algorithm,
    /// Base64; of a composite one perhaps with `-N` behind it.
    pub value: String,
}

/// What a client announced of the object that its parts make. Each is held against what it turns out to
/// be; what cannot be compared is refused.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AnnouncedObject {
    /// The checksum of the whole.
    pub checksum: Option<NamedChecksum>,
    /// Whether that checksum is composite.
    pub composite: Option<bool>,
    /// Bytes of the object.
    pub size: Option<u64>,
}

/// CompleteMultipartUpload.
#[derive(Debug, Clone, Default)]
pub struct CompleteUpload {
    /// The bucket.
    pub bucket: String,
    /// The key.
    pub key: Bytes,
    /// The upload.
    pub upload: OperationId,
    /// In ascending order.
    pub parts: Vec<CompletedPart>,
    /// Conditions on the current version.
    pub conditions: Conditions,
    /// What the client thinks it makes.
    pub announced: AnnouncedObject,
    /// Makes it a replica write, which has no `conditions`.
    pub replica: Option<Box<Replica>>,
    /// The key of an upload with SSE-C.
    pub customer_key: Option<Key>,
}
