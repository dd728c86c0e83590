//! Errors of the store, grouped by what a client can do. The gateway gives each its S3 code.

use holdfast_types::{
    ClusterLevel, ErrorClass, RegisterKey, SetIndex, VersionId, codec::CodecError,
};

/// A delete marker that a read has met.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeleteMarker {
    /// Its version ID.
    pub version: VersionId,
    /// When it was created, in microseconds since the Unix epoch.
    pub modified_micros: u64,
}

/// Why the store did not do what it was asked.
#[derive(Debug, Clone, thiserror::Error, PartialEq, Eq)]
pub enum StoreError {
    // ---- the client asked for what is not there, or may not be -------------------------------
    /// S3: NoSuchBucket.
    #[error("bucket {bucket} does not exist")]
    NoSuchBucket {
        /// The bucket asked for.
        bucket: String,
    },
    /// S3: NoSuchKey (or NoSuchVersion, when a version was asked for).
    #[error("key does not exist")]
    NoSuchKey {
        /// The delete marker that is the key's latest version, if there is one.
        delete_marker: Option<DeleteMarker>,
    },
    /// S3: NoSuchVersion.
    #[error("version does not exist")]
    NoSuchVersion,
    /// S3: NoSuchUpload.
    #[error("upload does not exist")]
    NoSuchUpload,
    /// S3: BucketAlreadyOwnedByYou.
    #[error("bucket {bucket} already exists and you own it")]
    BucketExists {
        /// The bucket asked for.
        bucket: String,
    },
    /// S3: BucketNotEmpty.
    #[error("bucket {bucket} is not empty")]
    BucketNotEmpty {
        /// The bucket asked for.
        bucket: String,
    },
    /// S3: InvalidBucketState: the bucket's other settings do not allow this change.
    #[error("{message}")]
    InvalidBucketState {
        /// Which settings conflict.
        message: String,
    },
    /// S3: MethodNotAllowed: the version asked for is a delete marker.
    #[error("the version is a delete marker")]
    IsDeleteMarker(DeleteMarker),

    /// A drive knows a newer stamp of the bucket, or its phase does not take the request. Never
    /// leaves the engine: the request starts again under the current stamp, as a new operation.
    #[error("the bucket changed during the request")]
    BucketChanged {
        /// What the drive knows.
        current: holdfast_types::BucketStamp,
    },

    /// A drive has adopted a newer epoch of its set. Never leaves the engine: the request starts again
    /// under the newer membership.
    #[error("the set's drives changed during the request")]
    SetChanged {
        /// What the drive has adopted.
        current: holdfast_types::SetEpoch,
    },

    /// Drives refuse a change: their copies of the upload's register are in no phase that allows it. That is no
    /// word about whether there is such an upload (INV-UPLOAD-5). Never leaves the engine: whoever meets it
    /// looks at the upload.
    #[error("the upload's current state does not allow this")]
    UploadNotOpen,

    /// S3: AccessDenied, by the [terms](crate::settings::AuthorizationHook) that a request goes by.
    #[error("access denied: {message}")]
    AccessDenied {
        /// By which policy, for operators.
        message: String,
    },

    /// A replica write may be outdated, and has changed nothing.
    #[error("{reason}; read the version again and retry")]
    StaleReplica {
        /// Why it cannot be applied now.
        reason: String,
    },

    /// A replica write would remove a version whose lock the sender did not know.
    #[error("the destination keeps the version: {reason}")]
    ReplicaLockConflict {
        /// Which protection applies.
        reason: String,
    },

    /// S3: AccessDenied, because a retention or legal hold protects the version.
    #[error("the version is protected by object lock: {reason}")]
    ObjectLocked {
        /// Which protection applies, and what would lift it.
        reason: String,
    },

    /// MinIO: XMinioAdminBucketQuotaExceeded.
    #[error(
        "bucket quota exceeded: {used} of {quota} bytes are used, and the request adds {bytes}; \
         raise the quota, or delete objects or old versions"
    )]
    QuotaExceeded {
        /// The bucket's quota.
        quota: u64,
        /// Bytes that are stored or being written.
        used: u64,
        /// Bytes of the request.
        bytes: u64,
    },

    // ---- conditions ---------------------------------------------------------------------------
    /// S3: PreconditionFailed, naming the header.
    #[error("condition {condition} failed")]
    PreconditionFailed {
        /// The header that failed, `If-Match` say.
        condition: &'static str,
    },
    /// S3: 304 Not Modified.
    #[error("not modified")]
    NotModified {
        /// Entity tag of the current version.
        etag: String,
        /// Its Last-Modified, microseconds since the epoch.
        modified_micros: u64,
    },
    /// S3: 409 ConditionalRequestConflict: another writer won meanwhile; repeat.
    #[error("a concurrent write to the key interfered")]
    ConditionalConflict,

    // ---- the request is wrong ----------------------------------------------------------------
    /// S3: InvalidArgument.
    #[error("invalid argument: {message}")]
    InvalidArgument {
        /// What is wrong, and with what.
        message: String,
    },
    /// S3: InvalidRequest: what the request says contradicts what is there.
    #[error("invalid request: {message}")]
    InvalidRequest {
        /// What contradicts what.
        message: String,
    },
    /// S3: KMS.NotFoundException.
    #[error("KMS key {name} does not exist; create it with `adminctl kms create`")]
    NoSuchKmsKey {
        /// The key asked for.
        name: String,
    },
    /// S3: KeyTooLongError.
    #[error("key is longer than 1024 bytes")]
    KeyTooLong,
    /// S3: EntityTooLarge.
    #[error("body is larger than S3 allows")]
    EntityTooLarge,
    /// S3: EntityTooSmall: a part other than the last is below 5 MiB.
    #[error("part {number} is smaller than 5 MiB and not the last")]
    PartTooSmall {
        /// The part.
        number: u16,
    },
    /// S3: InvalidPart.
    #[error("part {number} was not found, or its ETag or checksum does not match")]
    InvalidPart {
        /// The part.
        number: u16,
    },
    /// S3: InvalidPartOrder.
    #[error("parts are not in ascending order")]
    InvalidPartOrder,
    /// S3: InvalidRange, with the size for `Content-Range: bytes */N`.
    #[error("the range is outside the object")]
    InvalidRange {
        /// Bytes of the object.
        size: u64,
    },
    /// The body failed on its way (digest mismatch, client gone). Carries the gateway's own code.
    #[error("body rejected: {code}: {message}")]
    BodyRejected {
        /// The S3 code the gateway chose.
        code: &'static str,
        /// For the client.
        message: String,
    },

    // ---- the cluster cannot, now -------------------------------------------------------------
    /// S3: 503 ServiceUnavailable. Names the set and what is missing.
    #[error("set {set} lacks drives: need {need}, have {have}: {detail}")]
    BelowQuorum {
        /// The set.
        set: SetIndex,
        /// Drives needed.
        need: u8,
        /// Drives there are.
        have: u8,
        /// Which drives are missing, and why.
        detail: String,
    },
    /// S3: 503 ServiceUnavailable. The KMS is unreachable, or the root key is wrong.
    #[error("the encryption key is unavailable: {message}")]
    KeyUnavailable {
        /// Which key, and why.
        message: String,
    },
    /// S3: 503 ServiceUnavailable. A tier is down or paused, or has lost the object.
    #[error("{message}")]
    TierUnavailable {
        /// Which tier, why, and what to do.
        message: String,
    },
    /// S3: 503 SlowDown.
    #[error("too many requests: {message}")]
    Overloaded {
        /// Which bound was hit.
        message: String,
    },
    /// S3: 503 SlowDown. Nothing was stored, because the body was prepared for another bucket of
    /// the same name.
    #[error("the bucket was deleted and recreated during the request; retry")]
    BucketRecreated,
    /// S3: 503 SlowDown. Nothing was stored, because the body was prepared for an earlier default.
    #[error("the bucket's default encryption changed during the request; retry")]
    DefaultEncryptionChanged,
    /// S3: 503 SlowDown. Nothing was done, because the request's key now means another object.
    #[error("the bucket's leading-slash setting changed during the request; retry")]
    LeadingSlashChanged,
    /// S3: 503; the effect of the operation is unknown.
    #[error("outcome unknown: {message}")]
    Unknown {
        /// What happened.
        message: String,
    },
    /// S3: 507-like; answered as 503 with a clear message, writes only.
    #[error("no space: {message}")]
    Full {
        /// Which set, which drives.
        message: String,
    },
    /// S3: NotImplemented.
    #[error("not implemented: {what}")]
    Unsupported {
        /// The feature.
        what: &'static str,
    },
    /// S3: NotImplemented, until an operator raises the cluster level.
    #[error(
        "{feature} needs cluster level {needed}, but the cluster is at level {current}; upgrade \
         all nodes, then run `adminctl level raise`"
    )]
    LevelTooLow {
        /// The feature, as the subject of a sentence.
        feature: &'static str,
        /// The level that introduced it.
        needed: ClusterLevel,
        /// The cluster's level.
        current: ClusterLevel,
    },
    /// A defect of ours: S3 InternalError.
    #[error("internal error: {message}")]
    Internal {
        /// For the log.
        message: String,
    },
}

/// A register holds what cannot be read.
pub fn damaged(register: &RegisterKey, error: &CodecError) -> StoreError {
    StoreError::Internal { message: format!("cannot read {register:?}: {error}") }
}

impl StoreError {
    /// What a client can do.
    #[must_use]
    pub const fn class(&self) -> ErrorClass {
        match self {
            Self::NoSuchBucket { .. }
            | Self::NoSuchKey { .. }
            | Self::NoSuchVersion
            | Self::NoSuchUpload => ErrorClass::NotFound,
            Self::BucketExists { .. }
            | Self::BucketNotEmpty { .. }
            | Self::InvalidBucketState { .. }
            | Self::PreconditionFailed { .. }
            | Self::NotModified { .. }
            | Self::StaleReplica { .. }
            | Self::ReplicaLockConflict { .. }
            | Self::ConditionalConflict => ErrorClass::Conflict,
            Self::IsDeleteMarker(_)
            | Self::AccessDenied { .. }
            | Self::ObjectLocked { .. }
            | Self::InvalidArgument { .. }
            | Self::InvalidRequest { .. }
            | Self::NoSuchKmsKey { .. }
            | Self::KeyTooLong
            | Self::EntityTooLarge
            | Self::QuotaExceeded { .. }
            | Self::PartTooSmall { .. }
            | Self::InvalidPart { .. }
            | Self::InvalidPartOrder
            | Self::InvalidRange { .. }
            | Self::BodyRejected { .. } => ErrorClass::Invalid,
            Self::BucketChanged { .. } | Self::SetChanged { .. } | Self::UploadNotOpen => {
                ErrorClass::Outdated
            }
            Self::BelowQuorum { .. }
            | Self::KeyUnavailable { .. }
            | Self::TierUnavailable { .. } => ErrorClass::Unavailable,
            Self::Overloaded { .. }
            | Self::BucketRecreated
            | Self::DefaultEncryptionChanged
            | Self::LeadingSlashChanged => ErrorClass::Overloaded,
            Self::Unknown { .. } => ErrorClass::TimedOut,
            Self::Full { .. } => ErrorClass::Full,
            Self::Unsupported { .. } | Self::LevelTooLow { .. } => ErrorClass::Unsupported,
            Self::Internal { .. } => ErrorClass::Internal,
        }
    }
}
