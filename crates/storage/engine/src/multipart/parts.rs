//! Names and scans the registers of one upload. They are in the set of the object's key, so that a
//! drive can check a part or the object against its own copy of the upload's register.

use bytes::Bytes;
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_register::{Candidate, upload::RemainingPart};
use holdfast_types::{
    BucketStamp, EntryKind, Keyspace, OperationId, RegisterKey, SetIndex, codec::CodecError, limits,
};

use crate::set::{
    Set,
    scan::{OpenEntryPolicy, prefix_end},
};

use super::assembly::PartRecord;

/// Locates an upload's registers under one bucket stamp.
#[derive(Clone, Debug)]
pub(crate) struct UploadLocator {
    pub(crate) set: SetIndex,
    pub(crate) stamp: BucketStamp,
    pub(crate) key: Bytes,
    pub(crate) upload: OperationId,
}

impl UploadLocator {
    pub(crate) fn in_set(set: &Set, stamp: BucketStamp, key: &[u8], upload: OperationId) -> Self {
        Self { set: set.index(), stamp, key: Bytes::copy_from_slice(key), upload }
    }

    /// An upload in a cluster of one set.
    #[cfg(test)]
    pub(crate) fn new(stamp: BucketStamp, key: &[u8], upload: OperationId) -> Self {
        Self { set: SetIndex(0), stamp, key: Bytes::copy_from_slice(key), upload }
    }

    /// The upload's register.
    pub(crate) fn register(&self) -> RegisterKey {
        RegisterKey::upload(self.stamp.id, &self.key, self.upload)
    }

    /// A part's register.
    pub(crate) fn part(&self, number: u16) -> RegisterKey {
        RegisterKey::part(self.stamp.id, &self.key, self.upload, number)
    }

    /// The object's register.
    pub(crate) fn object(&self) -> RegisterKey {
        RegisterKey::object(self.stamp.id, self.key.clone())
    }
}

/// A part that a scan has found.
#[derive(Clone, Debug)]
pub(crate) struct FoundPart {
    pub(crate) number: u16,
    pub(crate) record: PartRecord,
    pub(crate) candidate: Candidate,
}

/// An upload together with its set.
#[derive(Clone, Copy)]
pub(crate) struct UploadParts<'a> {
    pub(crate) set: &'a Set,
    pub(crate) at: &'a UploadLocator,
}

impl UploadParts<'_> {
    /// The first `limit` parts with numbers above `after`.
    pub(crate) async fn found(
        &self,
        after: u16,
        limit: usize,
        open: &OpenEntryPolicy,
    ) -> Result<Vec<FoundPart>, StoreError> {
        let entries = self.registers(after, limit, open).await?;
        let puts = entries.into_iter().filter(|(_, found)| found.entry.kind == EntryKind::Put);
        puts.map(|(register, candidate)| found_part(&register, candidate)).collect()
    }

    /// The numbers of all parts that still have a register, even one with an unresolved write. The
    /// caller uses the numbers to free the parts.
    pub(crate) async fn numbers(&self) -> Result<Vec<u16>, StoreError> {
        let left = self.registers(0, limits::PARTS_MAX, &OpenEntryPolicy::Leave).await?;
        left.iter().map(|(register, _)| number_of(register)).collect()
    }

    /// As [`Self::numbers`], with the operation that wrote each part.
    pub(super) async fn remaining(&self) -> Result<Vec<RemainingPart>, StoreError> {
        let left = self.registers(0, limits::PARTS_MAX, &OpenEntryPolicy::Leave).await?;
        left.iter().map(|(key, head)| Ok(RemainingPart::new(number_of(key)?, head))).collect()
    }

    pub(super) async fn registers(
        &self,
        after: u16,
        limit: usize,
        open: &OpenEntryPolicy,
    ) -> Result<Vec<(RegisterKey, Candidate)>, StoreError> {
        let first = self.at.part(after.saturating_add(1)).name;
        let end = prefix_end(&self.at.register().name).map(Bytes::from);
        let mut start = Some(first);
        let mut parts = Vec::new();
        while let Some(from) = start.take().filter(|_| parts.len() < limit) {
            let wanted = (limit - parts.len()).min(limits::PAGE_KEYS_MAX);
            let (names, open) = ((from, end.clone()), open.clone());
            let page =
                self.set.scan_with(self.at.stamp, Keyspace::Part, names, wanted, open).await?;
            parts.extend(page.entries);
            start = page.next;
        }
        Ok(parts)
    }
}

pub(super) fn found_part(
    register: &RegisterKey,
    candidate: Candidate,
) -> Result<FoundPart, StoreError> {
    let number = number_of(register)?;
    let record =
        PartRecord::from_bytes(&candidate.entry.metadata).map_err(|e| damaged(register, &e))?;
    Ok(FoundPart { number, record, candidate })
}

fn number_of(register: &RegisterKey) -> Result<u16, StoreError> {
    let (_, _, number) = register.upload_parts().map_err(|e| damaged(register, &e))?;
    number.ok_or_else(|| damaged(register, &CodecError::Unknown("part number")))
}
