//! What the register of a multipart upload holds as stored: its status, which the machines decide on, and what the
//! object is going to be. Pure.

use std::collections::HashMap;

use bytes::Bytes;
use holdfast_crypt::Envelope;
use holdfast_drive_api::Guard;
use holdfast_engine_api::{
    ObjectMeta,
    api::{ObjectAttributes, ObjectInfo, UploadInfo, UploadReplica},
};
pub(crate) use holdfast_register::upload::UploadPhase;
use holdfast_register::{Candidate, upload::UploadStatus};
use holdfast_types::{
    EntryKind, ObjectLock, OperationId, RegisterKey, VersionId,
    codec::{CodecError, Reader, Writer},
};
use prost::Message;

/// What is stored of an upload behind its phase. Never reuse a number: 9 was the operation that wrote the object.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct UploadRecord {
    /// When it was created, microseconds since the Unix epoch.
    #[prost(uint64, tag = "1")]
    pub(crate) created_micros: u64,
    /// The additional checksum algorithm.
    #[prost(string, optional, tag = "2")]
    pub(crate) checksum_algorithm: Option<String>,
    /// Whether that checksum is composite.
    #[prost(bool, tag = "3")]
    pub(crate) checksum_composite: bool,
    /// Headers of the object to be.
    #[prost(map = "string, string", tag = "4")]
    pub(crate) headers: HashMap<String, String>,
    /// User metadata of the object to be.
    #[prost(map = "string, string", tag = "5")]
    pub(crate) user: HashMap<String, String>,
    /// Completing: from when on anybody settles it. Completed: until when the answer is kept.
    #[prost(uint64, tag = "6")]
    pub(crate) deadline_micros: u64,
    /// Completing and Completed: the SHA-256 of the parts named, so that a repeated call is known.
    #[prost(bytes = "bytes", tag = "7")]
    pub(crate) request: Bytes,
    /// Completed: the stored form of the [`ObjectMeta`] that was returned.
    #[prost(bytes = "bytes", tag = "8")]
    pub(crate) answer: Bytes,
    /// The lock record of the object to be; empty if the request set no lock.
    #[prost(bytes = "bytes", tag = "10")]
    pub(crate) lock: Bytes,
    /// In a bucket with versions: the register that the object is or was written to, 16 bytes.
    #[prost(bytes = "bytes", tag = "11")]
    pub(crate) version: Bytes,
    /// Completing, in a bucket with versions: the operation that is sent there, 16 bytes.
    #[prost(bytes = "bytes", tag = "12")]
    pub(crate) object_operation: Bytes,
    /// The wrapped key of an encrypted upload.
    #[prost(message, optional, tag = "20")]
    pub(crate) envelope: Option<Envelope>,
    /// The completion key of an unfinished SSE-C upload without a checksum algorithm.
    #[prost(bytes = "bytes", tag = "21")]
    pub(crate) completion_key: Bytes,
    /// Set if MinIO's replication created the upload.
    #[prost(message, optional, tag = "30")]
    pub(crate) replica: Option<UploadReplica>,
}

impl UploadRecord {
    /// The register that the object is or was written to.
    pub(crate) fn version(&self) -> VersionId {
        VersionId(self.version.as_ref().try_into().map_or(0, u128::from_be_bytes))
    }

    /// The record of an upload whose object will have these attributes.
    pub(crate) fn with_attributes(attributes: ObjectAttributes) -> Self {
        let lock = Some(attributes.lock).filter(|lock| !lock.is_empty());
        Self {
            headers: attributes.stored_headers(),
            user: attributes.user,
            lock: lock.map(|lock| lock.prepend_to(&[])).unwrap_or_default(),
            ..Self::default()
        }
    }

    /// The attributes of the object to be.
    pub(crate) fn attributes(&self) -> ObjectAttributes {
        let lock = ObjectLock::read(&self.lock).unwrap_or_default();
        ObjectAttributes::from_stored(self.headers.clone(), self.user.clone(), lock)
    }
}

/// An upload.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct UploadState {
    /// Where it is in its life.
    pub(crate) status: UploadStatus<ObjectInfo>,
    /// As stored, which repeats the status.
    record: UploadRecord,
}

impl UploadState {
    /// A fresh upload.
    pub(crate) fn open(record: UploadRecord) -> Self {
        Self { status: UploadStatus::Open, record }
    }

    /// What an upload's register says: nothing when there is none, or it is gone.
    ///
    /// # Errors
    /// [`CodecError`] when the record is damaged.
    pub(crate) fn of(candidate: Option<&Candidate>) -> Result<Option<Self>, CodecError> {
        let live = candidate.filter(|found| found.entry.kind == EntryKind::Put);
        live.map(|found| Self::from_bytes(&found.entry.metadata)).transpose()
    }

    /// Reads the stored form.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes are no such form.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        let mut input = Reader::new(bytes);
        let phase = UploadPhase::decode(&mut input)?;
        let rest = input.raw(input.remaining())?;
        let record =
            UploadRecord::decode(rest).map_err(|_| CodecError::Unknown("upload record"))?;
        let (request, deadline_micros) = (record.request.clone(), record.deadline_micros);
        let status = match phase {
            UploadPhase::Open => UploadStatus::Open,
            UploadPhase::Completing(operation) => {
                UploadStatus::Completing { operation, request, deadline_micros }
            }
            UploadPhase::Completed => {
                let meta = ObjectMeta::from_bytes(&record.answer)?;
                let answer = ObjectInfo { version: record.version(), meta };
                UploadStatus::Completed { request, answer, deadline_micros }
            }
        };
        Ok(Self { status, record })
    }

    /// The stored form.
    pub(crate) fn to_bytes(&self) -> Bytes {
        let mut out = Writer::new();
        out.raw(&self.status.phase().prefix());
        out.raw(&self.record.encode_to_vec());
        out.into_bytes().into()
    }

    /// The same upload with another status.
    pub(crate) fn with(self, status: UploadStatus<ObjectInfo>) -> Self {
        let (request, answer, deadline_micros) = match &status {
            UploadStatus::Open => (Bytes::new(), Bytes::new(), 0),
            UploadStatus::Completing { request, deadline_micros, .. } => {
                (request.clone(), Bytes::new(), *deadline_micros)
            }
            UploadStatus::Completed { request, answer, deadline_micros } => {
                (request.clone(), answer.meta.to_bytes(), *deadline_micros)
            }
        };
        let version = match &status {
            UploadStatus::Completed { answer, .. } if !answer.version.is_null() => {
                Bytes::copy_from_slice(&answer.version.0.to_be_bytes())
            }
            _ => Bytes::new(),
        };
        let object_operation = Bytes::new();
        let mut record = self.record;
        if status.phase() == UploadPhase::Completed {
            record.completion_key.clear();
        }
        let record =
            UploadRecord { request, answer, deadline_micros, version, object_operation, ..record };
        Self { status, record }
    }

    /// The same upload, whose completion is about to send `operation` to the register `version`.
    pub(crate) fn with_destination(mut self, version: VersionId, operation: OperationId) -> Self {
        self.record.version = Bytes::copy_from_slice(&version.0.to_be_bytes());
        self.record.object_operation = Bytes::copy_from_slice(&operation.to_bytes());
        self
    }

    /// The register and operation that `completion` has recorded last, while it is in progress.
    pub(crate) fn destination(&self, completion: OperationId) -> Option<(VersionId, OperationId)> {
        let operation = self.record.object_operation.as_ref().try_into().ok()?;
        let is_running = self.status.phase() == UploadPhase::Completing(completion);
        is_running.then(|| (self.record.version(), OperationId::from_bytes(operation)))
    }

    /// What it was created with.
    pub(crate) const fn record(&self) -> &UploadRecord {
        &self.record
    }

    /// Whether clients may still do something with it.
    pub(crate) const fn is_visible(&self) -> bool {
        !matches!(self.status, UploadStatus::Completed { .. })
    }

    /// What a client sees of it.
    pub(crate) fn info(&self, key: Bytes, upload: OperationId) -> UploadInfo {
        let record = &self.record;
        UploadInfo {
            replica: self.record.replica.clone(),
            key,
            upload,
            created_micros: record.created_micros,
            checksum_algorithm: record.checksum_algorithm.clone(),
            checksum_composite: record.checksum_composite,
            attributes: record.attributes(),
            envelope: record.envelope.clone(),
        }
    }
}

/// A condition for drives: the upload at `key` is in `phase`.
pub(crate) fn guard(key: RegisterKey, phase: UploadPhase) -> Guard {
    Guard { key, prefix: phase.prefix() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: what is stored comes back, and freezing and reopening loses nothing of the upload. Method: there and
    /// back through every status; bytes that are no such form.
    #[test]
    fn every_status_is_stored() {
        let open = UploadState::open(UploadRecord {
            created_micros: 5,
            checksum_algorithm: Some("CRC32".to_owned()),
            ..UploadRecord::default()
        });
        let request = Bytes::from_static(b"parts");
        let meta = ObjectMeta { size: 7, ..ObjectMeta::default() };
        let answer = ObjectInfo { version: VersionId(5), meta };
        let statuses = [
            UploadStatus::Completing {
                operation: OperationId(1),
                request: request.clone(),
                deadline_micros: 9,
            },
            UploadStatus::Completed { request, answer, deadline_micros: 9 },
            UploadStatus::Open,
        ];
        let mut state = open.clone();
        for status in statuses {
            state = state.with(status);
            assert_eq!(UploadState::from_bytes(&state.to_bytes()).as_ref(), Ok(&state));
        }
        assert_eq!(state, open);
        assert!(UploadState::from_bytes(&[]).is_err());
        assert!(UploadState::from_bytes(&[1, 9]).is_err());
    }
}
