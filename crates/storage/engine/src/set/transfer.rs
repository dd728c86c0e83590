//! The operations on a set that a move between pools needs: scanning all registers of a range, and
//! writing copies.

use std::{mem, sync::Arc};

use bytes::Bytes;
use holdfast_engine_api::{StoreError, meta::ListedMeta};
use holdfast_register::{
    Answer, Basis, Candidate, Judgement, Subject, judge, judge::versions_held, lock::marked_over,
};
use holdfast_types::{
    BucketStamp, Entry, EntryKind, Keyspace, OperationId, RegisterKey, VersionId, limits,
};

use super::{
    Set,
    draft::{Draft, DraftDecision, FixedStamp, Original},
    scan::{OpenEntryPolicy, ScanPosition, ScanRange, Scanning},
    update::Updating,
};

/// A page of registers.
pub(crate) struct RegisterPage {
    /// The value of each register, by key and version ID. Tombstones are included, open entries
    /// are not resolved, and entries have no part lists.
    pub(crate) registers: Vec<(RegisterKey, Candidate)>,
    /// Registers without a value, for which some drives hold a failed write. A later read that
    /// reaches other drives may still complete that write.
    pub(crate) failed_writes: Vec<(RegisterKey, VersionId)>,
    /// Where the next page starts; `None` when the range is exhausted.
    pub(crate) next: Option<ScanPosition>,
}

/// The drives that a scan of registers queries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ScannedDrives {
    /// A read quorum, which shows every acknowledged write.
    Quorum,
    /// A read quorum, and all other drives that reply in time.
    All,
}

impl Set {
    /// One page of the registers from `start` up to, not including, the name `end`.
    pub(crate) async fn scan_registers(
        &self,
        scope: BucketStamp,
        space: Keyspace,
        start: ScanPosition,
        end: Option<Bytes>,
    ) -> Result<RegisterPage, StoreError> {
        self.scan_registers_on(ScannedDrives::Quorum, scope, space, start, end).await
    }

    /// As [`Self::scan_registers`], on the given drives.
    pub(crate) async fn scan_registers_on(
        &self,
        drives: ScannedDrives,
        scope: BucketStamp,
        space: Keyspace,
        start: ScanPosition,
        end: Option<Bytes>,
    ) -> Result<RegisterPage, StoreError> {
        let range = ScanRange {
            scope,
            space,
            start: start.name.clone(),
            versions_from: Some(start.version),
            end,
            limit: limits::PAGE_KEYS_MAX,
            open: OpenEntryPolicy::Leave,
            rollup: None,
        };
        let scanning = Scanning { set: self, range };
        let mut pages = match drives {
            ScannedDrives::Quorum => scanning.pages_with_tombstones().await?,
            ScannedDrives::All => scanning.pages_of_all_drives().await?,
        };
        let mut failed_writes = Vec::new();
        let mut registers = Vec::new();
        let mut said = Vec::new();
        while let Some(key) = pages.next_key(&scanning, &mut said)? {
            let until =
                pages.end.as_ref().filter(|end| end.name == key.name).map(|end| end.version);
            let answers = scanning.answers(mem::take(&mut said));
            let covered = |version: &VersionId| until.is_none_or(|until| *version < until);
            for version in versions_held(&answers).into_iter().filter(covered) {
                match judge(Basis::Reads, self.quorum(), &answers, version) {
                    Judgement::Found(candidate) => registers.push((key.clone(), candidate)),
                    Judgement::Absent if holds_write(&answers, version) => {
                        failed_writes.push((key.clone(), version));
                    }
                    Judgement::Absent => {}
                    Judgement::Unknown { have, need } => {
                        return Err(self.drives.below_quorum(need, have, &[]));
                    }
                }
            }
        }
        Ok(RegisterPage { registers, failed_writes, next: pages.end })
    }

    /// Writes a move's copy or tombstone to a register of a key that this set does not own. Returns
    /// the operation ID that the draft had before its body was encoded. The stored entry may have
    /// another ID if its body was encoded again.
    ///
    /// This is the only write that replaces a version regardless of the version's object lock. The
    /// write's ballot is above that of every earlier copy (INV-MOVE-10), and the write stops when
    /// the bucket's epoch rises (INV-MOVE-2).
    pub(crate) async fn write_copy(
        &self,
        scope: BucketStamp,
        (key, version): (&RegisterKey, VersionId),
        draft: Draft,
        original: Original,
    ) -> Result<OperationId, StoreError> {
        let draft = draft.of_client(Arc::new(FixedStamp));
        let decide = |current: Option<&Candidate>, _: &[Candidate]| {
            let marked = current.and_then(|found| marked_over(&found.entry, &draft.metadata));
            let draft = marked.map_or_else(|| draft.clone(), |marked| draft.clone().marked(marked));
            let operation = draft.operation;
            Ok(DraftDecision::Write(draft, operation))
        };
        let updating = Updating {
            set: self,
            scope,
            key,
            destination: version.into(),
            subject: Subject::Register,
            original: Some(original),
            decide,
        };
        Ok(updating.run().await?.0)
    }
}

/// Whether some drive holds an entry of this version that is not a tombstone.
fn holds_write(answers: &[Answer], version: VersionId) -> bool {
    answers.iter().any(|answer| {
        let Answer::View(view) = answer else { return false };
        let mut entries = view.registers.get(&version).into_iter().flat_map(|it| &it.entries[..]);
        entries.any(|held| held.entry.kind != EntryKind::Tombstone)
    })
}

/// The body size of a scanned entry. Scans leave out part lists, so the size of a multipart object
/// comes from its metadata. A body that is only in a tier has none.
pub(crate) fn scanned_bytes(space: Keyspace, entry: &Entry) -> u64 {
    if space == Keyspace::Object && entry.kind == EntryKind::Put && entry.geometry.size == 0 {
        let is_local = |meta: &ListedMeta| meta.remote.as_ref().is_none_or(|it| it.is_local);
        let meta = ListedMeta::from_bytes(&entry.metadata).ok().filter(is_local);
        return meta.map_or(0, |meta| meta.size);
    }
    entry.geometry.size
}
