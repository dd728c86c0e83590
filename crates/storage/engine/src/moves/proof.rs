//! The proof that a pool is empty: no bucket's record uses a map with that pool, and a new scan of
//! the pool's sets finds no live register.

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_placement::Layout;
use holdfast_register::{Candidate, Verdict};
use holdfast_types::{
    BucketPhase, BucketStamp, EntryKind, Keyspace, RegisterKey, moves::PoolProof,
};

use crate::{
    bucket::move_document::{MoveDocument, PoolScanResult, edit_progress},
    feed::evacuate,
    set::{Set, registry::PINNED_PREFIX, scan::ScanPosition},
};

use super::{Moves, subject::MoveSubject};

/// The most remaining keys that a proof lists by name.
const NAMED_KEYS_MAX: usize = 20;

impl Moves {
    /// Scans a pool that the move has emptied, and stores the result for [`Self::status`]. A write
    /// that was never acknowledged can appear there late, if its drives were offline during the
    /// move. The result then names its key.
    ///
    /// # Errors
    /// When the pool does not exist or still has a weight, a bucket or the registry may still use
    /// it, or a set has no quorum.
    #[dyn_async]
    pub async fn prove_empty(&self, pool: usize) -> Result<PoolProof, StoreError> {
        let layout = self.sets.read_layout().await?;
        let goal = layout.goal().0;
        check_unused(layout, pool)?;
        let home = self.sets.find_registry().await?;
        if home.ownership.window().is_some() || layout.pool_of(home.record_at) == Some(pool) {
            return Err(in_use(pool, "the cluster's records have not left it"));
        }
        let records = self.buckets.records().await?;
        if let Some((name, _)) = records.iter().find(|(_, it)| !it.ownership().has_reached(goal)) {
            return Err(in_use(pool, &format!("bucket {name} has not been moved completely")));
        }
        let mut proof = PoolScanResult { pool: pool as u32, ..PoolScanResult::default() };
        for set in layout.remaining_sets(pool).collect::<Vec<_>>() {
            let set = self.sets.at(set.index)?;
            evacuate(&self.sets, set).await?;
            scan(set, &MoveSubject::Registry, home.stamp(), &mut proof).await?;
            for (name, record) in &records {
                let subject = MoveSubject::Bucket { name: name.clone(), id: record.stamp().id };
                scan(set, &subject, record.stamp(), &mut proof).await?;
            }
        }
        proof.scanned_micros = self.sets.now_micros();
        let keep = |progress: &mut MoveDocument| {
            progress.proofs.retain(|other| other.pool != proof.pool);
            progress
                .proofs
                .push(PoolScanResult { compared: progress.counts.compared, ..proof.clone() });
        };
        let compared = edit_progress(&self.buckets, keep).await?.counts.compared;
        Ok(shown(PoolScanResult { compared, ..proof }))
    }
}

/// A stored proof as operators see it.
pub(super) fn shown(proof: PoolScanResult) -> PoolProof {
    let PoolScanResult { pool, scanned_micros, compared, left, left_keys } = proof;
    PoolProof { pool: pool as u16, scanned_micros, versions_compared: compared, left, left_keys }
}

fn check_unused(layout: &Layout, pool: usize) -> Result<(), StoreError> {
    if pool >= layout.pools.len() {
        return Err(StoreError::InvalidArgument { message: format!("there is no pool {pool}") });
    }
    if layout.goal_map().weight(pool) > 0 {
        return Err(in_use(pool, "it has a weight; decommission it first"));
    }
    Ok(())
}

fn in_use(pool: usize, why: &str) -> StoreError {
    StoreError::InvalidRequest { message: format!("pool {pool} is still in use: {why}") }
}

/// Counts the keys of a bucket, or of the registry, that have a live or unresolved register in
/// `set`.
async fn scan(
    set: &Set,
    subject: &MoveSubject,
    mut stamp: BucketStamp,
    proof: &mut PoolScanResult,
) -> Result<(), StoreError> {
    for space in subject.spaces() {
        let mut next = Some(ScanPosition::default());
        let mut last: Option<Bytes> = None;
        while let Some(start) = next.clone() {
            let page = match set.scan_registers(stamp, *space, start, None).await {
                Err(StoreError::BucketChanged { current })
                    if current.phase == BucketPhase::Deleted =>
                {
                    return Ok(());
                }
                Err(StoreError::BucketChanged { current }) if current.epoch > stamp.epoch => {
                    stamp = current;
                    continue;
                }
                page => page?,
            };
            for (key, found) in page.registers {
                let is_pinned = *space == Keyspace::Document && key.name.starts_with(PINNED_PREFIX);
                let name = key.placing_name().unwrap_or_else(|_| key.name.clone());
                let is_named = last.as_ref() == Some(&name);
                if is_pinned || is_named || is_gone(set, stamp, &key, &found).await {
                    continue;
                }
                last = Some(name.clone());
                proof.left += 1;
                if proof.left_keys.len() < NAMED_KEYS_MAX {
                    let name = String::from_utf8_lossy(&name);
                    proof.left_keys.push(format!("{}/{name}", subject.name()));
                }
            }
            next = page.next;
        }
    }
    Ok(())
}

/// Whether a scanned register is deleted. The move's last tombstones may not be settled yet, so an
/// open entry is resolved first.
async fn is_gone(set: &Set, stamp: BucketStamp, key: &RegisterKey, found: &Candidate) -> bool {
    let is_tombstone = |found: &Candidate| found.entry.kind == EntryKind::Tombstone;
    if found.verdict == Verdict::Settled {
        return is_tombstone(found);
    }
    let resolved = set.read(stamp, key, Some(found.version)).await;
    resolved.is_ok_and(|resolved| resolved.as_ref().is_none_or(is_tombstone))
}
