//! Where the bytes of a body are while its entry is being written.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use bytes::Bytes;
use holdfast_drive_api::UploadHandle;
use holdfast_engine_api::api::BodyDigest;
use holdfast_register::HolderMask;
use holdfast_types::{Geometry, OperationId, SetIndex};
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    admission::{Admission, Permit},
    lease::UploadLease,
};

/// Bodies up to this size stay in memory until they are written, in case they have to be uploaded
/// again. Larger ones are read back from the drives. Usual clients send parts of this size.
const KEPT_BYTES_MAX: u64 = 8 << 20;

/// Where the bytes of an entry to be are.
#[derive(Clone, Debug, Default)]
pub(crate) enum Data {
    /// There are none.
    #[default]
    None,
    /// The whole body; its shards travel inside Accept.
    Inline(Bytes),
    /// Streamed to the drives and fsynced there under the entry's operation id.
    Uploaded(UploadedShards),
}

impl Data {
    /// Records for all clones that no further write may use the operation ID of the uploaded
    /// shards, because drives may have accepted an entry with it (INV-VERSION-2).
    pub(crate) fn mark_spent(&self) {
        if let Self::Uploaded(uploaded) = self {
            uploaded.lease.is_spent.store(true, Relaxed);
        }
    }
}

/// Shards that wait on their drives to be named by an entry.
#[derive(Clone, Debug)]
pub(crate) struct UploadedShards {
    /// The operation id that the entry must have. It changes whenever the upload restarts.
    pub(crate) operation: OperationId,
    /// The shape; its size is what came.
    pub(crate) geometry: Geometry,
    /// By shard index: the handle, `None` where the shard could not be stored.
    pub(crate) handles: Vec<Option<UploadHandle>>,
    /// The body, if it was kept.
    pub(crate) body: Option<Arc<KeptBody>>,
    pub(crate) lease: Arc<UploadLease>,
    /// The upload that replaces this one, if it is spent or its key has moved. All clones share it.
    pub(super) moved: Arc<Mutex<Option<(SetIndex, Self)>>>,
}

impl UploadedShards {
    /// See [`Data::mark_spent`].
    pub(crate) fn is_spent(&self) -> bool {
        self.lease.is_spent.load(Relaxed)
    }

    /// The shards that were stored.
    pub(crate) fn holders(&self) -> HolderMask {
        let stored = self.handles.iter().enumerate().filter(|(_, handle)| handle.is_some());
        stored.fold(HolderMask::default(), |mask, (shard, _)| mask.with(shard as u8))
    }

    /// Makes sure that the body can be uploaded again: from `kept`, or else from pinned shards.
    pub(super) fn keeping(self, kept: Option<Arc<KeptBody>>) -> Self {
        match &kept {
            Some(kept) => assert_eq!(kept.size(), self.geometry.size, "a body is kept whole"),
            None => self.lease.pin(),
        }
        Self { body: kept, ..self }
    }
}

/// A body that is on its drives, and still here: in pieces, with the room that they take.
#[derive(Debug)]
pub(crate) struct KeptBody {
    pub(crate) pieces: Vec<Bytes>,
    pub(super) _room: OwnedSemaphorePermit,
}

impl KeptBody {
    /// Bytes of it.
    pub(crate) fn size(&self) -> u64 {
        self.pieces.iter().map(|piece| piece.len() as u64).sum()
    }

    /// Room for a body of a known length, if it is short enough and there is any.
    pub(super) fn begin(admission: &Admission, length: u64) -> Option<Self> {
        let room = (length <= KEPT_BYTES_MAX).then(|| admission.kept(length as usize))??;
        Some(Self { pieces: Vec::new(), _room: room })
    }
}

/// A body that came in whole.
#[derive(Clone, Debug)]
pub(crate) struct Received {
    /// Its bytes, for an entry of the same key and set.
    pub(crate) data: Data,
    /// Bytes that came.
    pub(crate) size: u64,
    /// What the body's stream made of them.
    pub(crate) digest: BodyDigest,
    /// Room the bytes take in memory: to be kept until they are written.
    pub(crate) permit: Permit,
}
