//! [`Pass`]: one comparison of a window's registers in their source and target sets, and the writes
//! that follow from it.
//!
//! A *window* is the range of keys that is being moved. The parent module defines its steps, and
//! *mover* and *task*.
//!
//! For each verified copy, the [`CopyLedger`] records the operation IDs in the source and in the
//! target. A register is *in sync* if both sets still show those IDs. That is sufficient, because
//! each register of the target has only one writer at a time (INV-MOVE-3).

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt, future::try_join_all, stream};
use holdfast_engine_api::{StoreError, error::damaged};
use holdfast_register::{
    Candidate, Verdict,
    bucket::{KeyRange, MoveWindow, WindowState},
    upload::UploadPhase,
};
use holdfast_types::{
    EntryKind, Keyspace, OperationId, RegisterKey, SetIndex, VersionId, codec::Reader, limits,
};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::{
    drives::spread::{self, ItemConcurrency},
    multipart::UploadLocator,
    set::{
        Set,
        read::FoundValue,
        transfer::{ScannedDrives, scanned_bytes},
    },
};

use super::{
    Moves,
    claim::MoveLease,
    copy::{Copier, PassKind},
    ledger::{CopyLedger, PassOutcome, RegisterHash},
    loss::{self, LossRecord},
    subject::{MoveSubject, SubjectRecord, bounds_in},
    tasks::CopyTask,
    window_stamp::{WRITES_AT_ONCE, WindowStamp},
};

/// Keys that a pass works on at once, as far as the node's throttle allows.
const KEYS_AT_ONCE: ItemConcurrency = ItemConcurrency { total: 64, per_task_min: 16 };

/// Versions, uploads or parts of one key that a pass works on at once.
const REGISTERS_OF_KEY_AT_ONCE: usize = WRITES_AT_ONCE;

/// Registers of all keys that a pass works on at once. This limits the memory for inline shards.
const REGISTERS_AT_ONCE: usize = 512;

/// A pass ends when more keys than this have failed, because they then probably share one cause.
/// Unreadable keys and a full target do not count.
const FAILED_KEYS_MAX: usize = 31;

/// A freeze normally leaves keys with many uncopied bytes behind in the source. Once the window's
/// freeze has timed out (was thawed) this many times, such keys are copied during the freeze
/// instead, because the bucket's record may have no space for their ranges.
const THAWS_WITH_KEYS_LEFT: u8 = 3;

/// What a scan shows of a register.
#[derive(Clone, Copy)]
struct ScannedRegister {
    operation: OperationId,
    /// Whether it is a settled tombstone.
    is_gone: bool,
    bytes: u64,
}

/// A register that has only a failed write. It needs a tombstone, but no copy.
const FAILED_WRITE: ScannedRegister =
    ScannedRegister { operation: OperationId::NIL, is_gone: false, bytes: 0 };

/// One register that either set shows.
struct RegisterPair {
    key: RegisterKey,
    version: VersionId,
    source: Option<ScannedRegister>,
    target: Option<ScannedRegister>,
}

/// The registers of one object key in one keyspace.
struct KeyPairs {
    name: Bytes,
    from: SetIndex,
    to: SetIndex,
    pairs: Vec<RegisterPair>,
}

/// The versions of an object key that have to be copied, with their bytes.
pub(super) struct KeyWork {
    pub(super) name: Bytes,
    pub(super) versions: Vec<(VersionId, u64)>,
}

/// One pass over a window, or over a part of it.
#[derive(Clone, Copy)]
pub(super) struct Pass<'a> {
    pub(super) moves: &'a Moves,
    pub(super) subject: &'a MoveSubject,
    pub(super) claim: &'a Arc<MoveLease>,
    pub(super) placed: &'a SubjectRecord,
    pub(super) window: &'a MoveWindow,
    pub(super) ledger: &'a Arc<Mutex<CopyLedger>>,
    pub(super) window_stamp: &'a Arc<WindowStamp>,
    pub(super) kind: PassKind,
    /// The keys that the pass covers, which are within the window.
    pub(super) range: &'a KeyRange,
    pub(super) spaces: &'static [Keyspace],
    /// The task that the pass carries out; `None` for the mover's own passes over the window.
    pub(super) task: Option<&'a CopyTask>,
}

/// What the work on single keys needs of a [`Pass`], in a form that other tasks can own.
struct SharedPass {
    claim: Arc<MoveLease>,
    placed: SubjectRecord,
    window_stamp: Arc<WindowStamp>,
    ledger: Arc<Mutex<CopyLedger>>,
    kind: PassKind,
    task: Option<CopyTask>,
    /// One for each of [`REGISTERS_AT_ONCE`].
    permits: Semaphore,
}

impl SharedPass {
    fn of(pass: Pass<'_>) -> Arc<Self> {
        Arc::new(Self {
            claim: pass.claim.clone(),
            placed: pass.placed.clone(),
            window_stamp: pass.window_stamp.clone(),
            ledger: pass.ledger.clone(),
            kind: pass.kind,
            task: pass.task.cloned(),
            permits: Semaphore::new(REGISTERS_AT_ONCE),
        })
    }

    fn pass(&self) -> Pass<'_> {
        let Self { claim, placed, window_stamp, ledger, kind, task, .. } = self;
        Pass { task: task.as_ref(), ..Pass::new(claim, placed, window_stamp, ledger, *kind) }
    }

    async fn sync_key(self: Arc<Self>, key: KeyPairs) -> (KeyPairs, Result<bool, StoreError>) {
        let synced = self.pass().sync_key(&key, &self.permits).await;
        (key, synced)
    }

    async fn clear_key(self: Arc<Self>, key: KeyPairs) -> Result<(), StoreError> {
        self.pass().clear_key(&key, &self.permits).await
    }
}

impl<'a> Pass<'a> {
    /// A pass over everything in the window of `window_stamp`.
    pub(super) fn new(
        claim: &'a Arc<MoveLease>,
        placed: &'a SubjectRecord,
        window_stamp: &'a Arc<WindowStamp>,
        ledger: &'a Arc<Mutex<CopyLedger>>,
        kind: PassKind,
    ) -> Self {
        let WindowStamp { moves, subject, window, .. } = &**window_stamp;
        let range = &window.range;
        let spaces = subject.spaces();
        Self {
            moves,
            subject,
            claim,
            placed,
            window,
            ledger,
            window_stamp,
            kind,
            range,
            spaces,
            task: None,
        }
    }

    /// Copies every register that is not in sync to the target.
    pub(super) async fn copy(self) -> Result<PassOutcome, StoreError> {
        let mut outcome = PassOutcome::default();
        for space in self.spaces {
            let mut keys = self.compare(*space).await?;
            keys.retain(|key| !outcome.behind.contains_key(&key.name));
            let shared = SharedPass::of(self);
            let sync = move |key: KeyPairs| shared.clone().sync_key(key).boxed();
            let mut syncs = spread::items(&self.moves.sets.seams, keys, KEYS_AT_ONCE, sync);
            while let Some((key, synced)) = syncs.next().await {
                self.note(&mut outcome, key, synced)?;
            }
        }
        Ok(outcome)
    }

    /// For each register that either set shows, writes a tombstone in the set that does not own its
    /// key. The tombstone also covers writes that only a few drives of that set have accepted
    /// (INV-MOVE-5).
    pub(super) async fn clear(self) -> Result<(), StoreError> {
        let _busy = self.claim.busy.read().await;
        for space in self.spaces {
            let keys = self.compare(*space).await?;
            let shared = SharedPass::of(self);
            let clear = move |key: KeyPairs| shared.clone().clear_key(key).boxed();
            let cleared = spread::items(&self.moves.sets.seams, keys, KEYS_AT_ONCE, clear);
            cleared.try_collect::<()>().await?;
        }
        Ok(())
    }

    /// The objects that a first pass would copy, in key order.
    pub(super) async fn work(&self) -> Result<Vec<KeyWork>, StoreError> {
        let work_of = |KeyPairs { name, pairs, .. }| {
            let versions = pairs.iter().filter_map(|it| Some((it.version, it.source?.bytes)));
            KeyWork { name, versions: versions.collect() }
        };
        Ok(self.compare(Keyspace::Object).await?.into_iter().map(work_of).collect())
    }

    /// Scans the source and target sets, and returns the registers of the keys that change sets.
    async fn compare(&self, space: Keyspace) -> Result<Vec<KeyPairs>, StoreError> {
        let mut scans = Vec::new();
        for set in self.subject.sets_in(self.moves, &[self.window.from, self.window.to])? {
            scans.push(self.scan(set, space));
        }
        let mut keys: BTreeMap<Bytes, KeyPairs> = BTreeMap::new();
        for shown in try_join_all(scans).await?.into_iter().flatten() {
            match keys.get_mut(&shown.name) {
                Some(key) => key.pairs.extend(shown.pairs),
                None => drop(keys.insert(shown.name.clone(), shown)),
            }
        }
        let mut keys: Vec<KeyPairs> = keys.into_values().collect();
        for KeyPairs { pairs, .. } in &mut keys {
            pairs.sort_by(|one, other| (&one.key, one.version).cmp(&(&other.key, other.version)));
            pairs.dedup_by(|next, kept| {
                let is_same = next.key == kept.key && next.version == kept.version;
                if is_same {
                    kept.source = kept.source.or(next.source);
                    kept.target = kept.target.or(next.target);
                }
                is_same
            });
        }
        if space == Keyspace::Object {
            let mut sources = keys.iter().flat_map(|key| &key.pairs).filter_map(|it| it.source);
            let is_large = sources.any(|source| source.bytes > limits::PART_BYTES_MIN);
            self.ledger.lock().has_only_small_objects = !is_large;
        }
        Ok(keys)
    }

    /// One item for each register of which `set` is the source or the target.
    async fn scan(&self, set: &Set, space: Keyspace) -> Result<Vec<KeyPairs>, StoreError> {
        let (start, end) = bounds_in(space, self.range);
        let mut next = Some(start);
        let mut found = Vec::new();
        // A failed write that is left behind may be completed later, and would then keep its pool
        // from retiring. A read quorum may not show it.
        let is_clearing = self.window.state == WindowState::Clearing;
        let drives = if is_clearing { ScannedDrives::All } else { ScannedDrives::Quorum };
        while let Some(start) = next {
            let scan =
                |stamp| set.scan_registers_on(drives, stamp, space, start.clone(), end.clone());
            let page = self.window_stamp.run(scan).await?;
            let values = page.registers.iter().map(|(key, it)| (key, it.version, shown(space, it)));
            let failed = page.failed_writes.iter().map(|(key, it)| (key, *it, FAILED_WRITE));
            for (key, version, register) in values.chain(failed.filter(|_| is_clearing)) {
                // A copy, so that the page's buffer is not kept.
                let key = RegisterKey { name: Bytes::copy_from_slice(&key.name), ..*key };
                let name = key.placing_name().map_err(|error| damaged(&key, &error))?;
                let set_in = |map| self.subject.set_in(self.moves, map, (space, &name));
                let sets = set_in(self.window.from).zip(set_in(self.window.to));
                let Some((from, to)) = sets.filter(|(from, to)| from != to) else { continue };
                let shown_by = |index| (set.index() == index).then_some(register);
                let source = shown_by(from);
                let target = shown_by(to);
                if (source.is_some() || target.is_some()) && self.concerns(&name) {
                    let pairs = vec![RegisterPair { key, version, source, target }];
                    found.push(KeyPairs { name, from, to, pairs });
                }
            }
            next = page.next;
        }
        Ok(found)
    }

    /// Whether a key belongs to the window. The window's keys are those that were assigned to the
    /// source map when the window was opened (INV-MOVE-2). A mover that took over after the
    /// hand-over does not know which keys those were, so it also clears keys that earlier windows
    /// have moved.
    fn concerns(&self, key: &[u8]) -> bool {
        let MoveWindow { from, to, state, .. } = *self.window;
        let map = self.placed.ownership.map_of(key);
        let was_handed_over = || {
            let ledger = self.ledger.lock();
            ledger.ownership_before.as_ref().is_none_or(|before| before.map_of(key) == from)
        };
        map == from || (state == WindowState::Clearing && map == to && was_handed_over())
    }

    /// Copies the registers of a key that are not in sync. Returns false if the key has to be left
    /// for later, for example because clients keep changing it.
    async fn sync_key(&self, key: &KeyPairs, permits: &Semaphore) -> Result<bool, StoreError> {
        let copier = &self.copier(key)?;
        let source_of = |pair: &RegisterPair| pair.source.filter(|_| self.is_wanted(&pair.key));
        let differs = |pair: &&RegisterPair| {
            let source = source_of(pair).map(|source| source.operation);
            let is_idle = source.is_none() && pair.target.is_none_or(|target| target.is_gone);
            !is_idle && !self.is_in_sync(pair, source)
        };
        let pairs: Vec<&RegisterPair> = key.pairs.iter().filter(differs).collect();
        let bytes: u64 = pairs.iter().filter_map(|pair| source_of(pair)).map(|it| it.bytes).sum();
        let failure = |pair: &&RegisterPair| {
            // Call `source_of` before locking the ledger, because it takes the same lock.
            let source = source_of(pair)?;
            self.ledger.lock().failed.get(&source.operation).cloned()
        };
        if self.kind == PassKind::Frozen
            && let Some(error) = pairs.iter().find_map(failure)
        {
            return Err(error);
        }
        if bytes > self.moves.sets.seams.knobs.frozen_key_bytes && self.may_leave(&key.name) {
            return Ok(false);
        }
        let sync = |at: usize| {
            let pair = pairs[at];
            let source = source_of(pair).map(|source| source.operation);
            async move {
                let _permit = permits.acquire().await;
                let synced = Box::pin(self.sync(copier, pair, source.is_some())).await;
                if let (Err(error), Some(source)) = (&synced, source)
                    && !is_outdated(error)
                {
                    self.ledger.lock().failed.insert(source, error.clone());
                }
                synced
            }
        };
        let syncs =
            stream::iter(0..pairs.len()).map(sync).buffer_unordered(REGISTERS_OF_KEY_AT_ONCE);
        syncs.try_fold(true, |all, is_synced| async move { Ok(all && is_synced) }).await
    }

    /// Whether the window can be handed over without this key.
    fn may_leave(&self, key: &[u8]) -> bool {
        self.kind == PassKind::Frozen
            && self.subject.is_bucket()
            && self.window.thaws < THAWS_WITH_KEYS_LEFT
            && self.window.range != KeyRange::single(key)
    }

    /// Whether a register has to be copied. The parts of an upload are copied only while it is in
    /// [`UploadPhase::Open`], because a completed object is copied with its bytes.
    fn is_wanted(&self, key: &RegisterKey) -> bool {
        let upload = &key.name[..key.name.len().saturating_sub(size_of::<u16>())];
        key.space != Keyspace::Part || self.ledger.lock().open_uploads.contains(upload)
    }

    fn is_in_sync(&self, pair: &RegisterPair, source: Option<OperationId>) -> bool {
        let register = RegisterHash::of(&pair.key, pair.version);
        let synced = self.ledger.lock().synced.get(&register).copied();
        pair.target.is_some_and(|target| synced == Some((source, target.operation)))
    }

    /// Copies the source's current value. If there is none, or the register is not wanted, this
    /// writes a tombstone in the target.
    async fn sync(
        &self,
        copier: &Copier<'_>,
        pair: &RegisterPair,
        is_wanted: bool,
    ) -> Result<bool, StoreError> {
        let register = (&pair.key, pair.version);
        let mut found = if is_wanted { copier.read(copier.source, register).await? } else { None };
        let is_completing = |found: &Option<FoundValue>| {
            matches!(phase_of(&pair.key, found.as_ref()), Some(UploadPhase::Completing(_)))
        };
        if is_completing(&found) && self.kind != PassKind::Frozen {
            let (key, upload, _) = pair.key.upload_parts().map_err(|e| damaged(&pair.key, &e))?;
            let at = UploadLocator::in_set(copier.source, self.window_stamp.stamp(), &key, upload);
            self.moves.uploads.settled(&at).await?;
            found = copier.read(copier.source, register).await?;
        }
        let is_split = found.as_ref().is_some_and(|FoundValue { candidate, .. }| {
            candidate.entry.parts.len() > 1
                && self.task.is_some_and(|task| candidate.entry.body_len() > task.split_bytes)
        });
        if is_completing(&found) || is_split {
            return Ok(false);
        }
        let source = found.as_ref().map(|found| found.candidate.entry.operation);
        if self.is_in_sync(pair, source) {
            return Ok(true);
        }
        let hash = RegisterHash::of(&pair.key, pair.version);
        let is_open = phase_of(&pair.key, found.as_ref()) == Some(UploadPhase::Open);
        // Forget the earlier copy first, because the write may reach some drives and then fail or
        // be cancelled.
        self.ledger.lock().synced.remove(&hash);
        let target = match copier.copy(register, found.as_ref()).await {
            Err(error) if !is_outdated(&error) && self.kind != PassKind::Frozen => {
                // A client may have replaced the bytes while the copy waited for its turn.
                let now = copier.read(copier.source, register).await?;
                if is_wanted && now.as_ref().map(|now| now.candidate.entry.operation) != source {
                    return Ok(false);
                }
                // A task gives up no version, because only the mover stores the list of such
                // versions (INV-MOVE-9).
                match (now, self.claim.accepted_loss().filter(|_| self.task.is_none())) {
                    (Some(now), Some(offline)) if copier.is_unreadable(&error) => {
                        Box::pin(self.copy_or_give_up(copier, &pair.key, &now, &offline)).await?
                    }
                    _ => return Err(error),
                }
            }
            copied => copied?,
        };
        let mut ledger = self.ledger.lock();
        ledger.synced.insert(hash, (source, target));
        if is_open {
            ledger.open_uploads.insert(pair.key.name.clone());
        } else if pair.key.space == Keyspace::Upload {
            ledger.open_uploads.remove(&pair.key.name);
        }
        Ok(true)
    }

    /// Tries once more to copy an unreadable version. If that fails too, and its drives confirm the
    /// loss, a tombstone is written in the target instead (INV-MOVE-9).
    async fn copy_or_give_up(
        &self,
        copier: &Copier<'_>,
        key: &RegisterKey,
        found: &FoundValue,
        offline: &[String],
    ) -> Result<OperationId, StoreError> {
        let version = found.candidate.version;
        let error = match copier.copy((key, version), Some(found)).await {
            Err(error) if copier.is_unreadable(&error) => error,
            copied => return copied,
        };
        let count = |stamp| loss::shortage(copier.source, stamp, key, &found.candidate);
        let silent = self.window_stamp.run(count).await?;
        if !silent.is_some_and(|silent| silent.keys().all(|drive| offline.contains(drive))) {
            return Err(error);
        }
        tracing::error!(?key, %version, %error, "giving up an unreadable version");
        let tombstone = copier.remove(copier.target, (key, version)).await?;
        self.ledger.lock().lost.push(LossRecord::of(key, &found.candidate));
        Ok(tombstone)
    }

    async fn clear_key(&self, key: &KeyPairs, permits: &Semaphore) -> Result<(), StoreError> {
        let copier = self.copier(key)?;
        let is_handed_over = self.placed.ownership.map_of(&key.name) == self.window.to;
        let set = if is_handed_over { copier.source } else { copier.target };
        let copier = &copier;
        let clear = |at: usize| async move {
            let pair = &key.pairs[at];
            let shown = if is_handed_over { pair.source } else { pair.target };
            let is_cleared = match pair.key.space {
                // A part that appears later is never served, because its upload is gone from this
                // set.
                Keyspace::Part => shown.is_none_or(|shown| shown.is_gone),
                _ => shown.is_some_and(|it| self.ledger.lock().cleared.contains(&it.operation)),
            };
            if !is_cleared {
                let _permit = permits.acquire().await;
                let tombstone = Box::pin(copier.remove(set, (&pair.key, pair.version))).await?;
                self.ledger.lock().cleared.insert(tombstone);
            }
            Ok(())
        };
        let indexes = stream::iter(0..key.pairs.len()).map(Ok);
        indexes.try_for_each_concurrent(REGISTERS_OF_KEY_AT_ONCE, clear).await
    }

    fn copier(&self, key: &KeyPairs) -> Result<Copier<'_>, StoreError> {
        Ok(self.copier_between(self.moves.sets.at(key.from)?, self.moves.sets.at(key.to)?))
    }

    /// The copier of an object key of a bucket.
    pub(super) fn copier_of(&self, key: &[u8]) -> Copier<'_> {
        let set_in = |map| self.moves.buckets.set_in(map, self.placed.stamp.id, key);
        self.copier_between(set_in(self.window.from), set_in(self.window.to))
    }

    fn copier_between<'c>(&'c self, source: &'c Set, target: &'c Set) -> Copier<'c> {
        let Self { moves, claim, window_stamp, kind, .. } = *self;
        Copier { moves, claim, window_stamp, source, target, kind }
    }

    /// Adds a key's result to `outcome`, and fails if the pass should end.
    fn note(
        &self,
        outcome: &mut PassOutcome,
        key: KeyPairs,
        synced: Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        match synced {
            Ok(true) => {
                let is_live = |pair: &&RegisterPair| {
                    pair.key.space == Keyspace::Object && pair.source.is_some_and(|it| !it.is_gone)
                };
                outcome.compared += key.pairs.iter().filter(is_live).count() as u64;
                outcome.synced.insert(key.name);
            }
            Ok(false) => drop(outcome.behind.insert(key.name, None)),
            Err(error) if is_outdated(&error) => return Err(error),
            Err(error) => {
                // A full target does not end the pass, so that the keys that did fit are handed
                // over.
                let is_full = matches!(error, StoreError::Full { .. });
                outcome.failures +=
                    usize::from(!is_full && !self.copier(&key)?.is_unreadable(&error));
                if outcome.failures > FAILED_KEYS_MAX {
                    return Err(error);
                }
                outcome.behind.insert(key.name, Some(error));
            }
        }
        Ok(())
    }
}

const fn is_outdated(error: &StoreError) -> bool {
    matches!(error, StoreError::BucketChanged { .. } | StoreError::SetChanged { .. })
}

fn shown(space: Keyspace, found: &Candidate) -> ScannedRegister {
    let is_gone = found.verdict == Verdict::Settled && found.entry.kind == EntryKind::Tombstone;
    ScannedRegister {
        operation: found.entry.operation,
        is_gone,
        bytes: scanned_bytes(space, &found.entry),
    }
}

/// The phase of an upload, if `key` is the register of one and `found` is live.
fn phase_of(key: &RegisterKey, found: Option<&FoundValue>) -> Option<UploadPhase> {
    let entry = &found.filter(|_| key.space == Keyspace::Upload)?.candidate.entry;
    let live = Some(entry).filter(|entry| entry.kind == EntryKind::Put)?;
    UploadPhase::decode(&mut Reader::new(&live.metadata)).ok()
}
