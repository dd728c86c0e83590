//! [`Pass`]: one comparison of a window's registers in their source and target sets, and the writes
//! that follow from it.
//!
//! A register is in sync when the [`CopyLedger`] has the very operations that both sets show. Only
//! the window's mover writes at the target, so its own memory is enough to tell (INV-MOVE-3).

use std::collections::{BTreeMap, HashMap, HashSet};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future::try_join_all, stream};
use holdfast_register::{
    Candidate, Verdict,
    bucket::{KeyRange, MoveWindow},
    upload::UploadPhase,
};
use holdfast_types::{
    EntryKind, Keyspace, OperationId, RegisterKey, SetIndex, VersionId, codec::Reader,
};
use parking_lot::Mutex;

use crate::{
    drives::{cork, question::Question},
    error::{StoreError, damaged},
    multipart::UploadAt,
    set::{Set, read::FoundValue, transfer::scanned_bytes},
};

use super::{
    Moves,
    claim::MoveClaim,
    copy::{Copier, PassKind},
    subject::{MoveSubject, Placed, bounds_in},
};

/// Keys that a pass works on at once, as far as the node's throttle allows.
const KEYS_AT_ONCE: usize = 64;

/// Keys that may fail before a pass ends: their cause is most likely not their own.
const FAILED_KEYS_MAX: usize = 31;

/// After this many thaws no key is left behind for its size: the record may have no space for them.
const THAWS_WITH_KEYS_LEFT: u8 = 3;

/// What a mover knows of its window.
#[derive(Default)]
pub(super) struct CopyLedger {
    /// By register: the source's operation, and that of its verified copy.
    synced: HashMap<(RegisterKey, VersionId), (Option<OperationId>, OperationId)>,
    /// The names of the uploads that were copied while they were open.
    open_uploads: HashSet<Bytes>,
    /// The source operations that could not be copied. The freeze does not try them again.
    failed: HashMap<OperationId, StoreError>,
    /// The tombstones that clearing has written.
    cleared: HashSet<OperationId>,
    /// Whether a pass has reached the end of the window.
    pub(super) is_copied_once: bool,
    /// What the last pass before the hand-over found.
    pub(super) outcome: PassOutcome,
}

/// What a pass that copies has found.
#[derive(Default)]
pub(super) struct PassOutcome {
    /// Live registers of objects that are in sync.
    pub(super) compared: u64,
    /// The object keys that are not in sync, with the error. There is none for a key that
    /// clients are busy with.
    pub(super) behind: BTreeMap<Bytes, Option<StoreError>>,
}

impl PassOutcome {
    /// Why keys were left behind.
    pub(super) fn error(&self) -> StoreError {
        self.behind.values().flatten().next().cloned().unwrap_or_else(|| {
            let message = "clients are writing too many of the keys to move".to_owned();
            StoreError::Overloaded { message }
        })
    }
}

/// What a scan shows of a register.
#[derive(Clone, Copy)]
struct Shown {
    operation: OperationId,
    /// Whether it is a settled tombstone.
    is_gone: bool,
    bytes: u64,
}

/// One register that either set shows.
struct RegisterPair {
    key: RegisterKey,
    version: VersionId,
    source: Option<Shown>,
    target: Option<Shown>,
}

/// The registers of one object key in one keyspace.
struct KeyPairs {
    name: Bytes,
    from: SetIndex,
    to: SetIndex,
    pairs: Vec<RegisterPair>,
}

/// One pass over a window, under one stamp.
pub(super) struct Pass<'a> {
    pub(super) moves: &'a Moves,
    pub(super) subject: &'a MoveSubject,
    pub(super) claim: &'a MoveClaim<'a>,
    pub(super) placed: &'a Placed,
    pub(super) window: &'a MoveWindow,
    pub(super) ledger: &'a Mutex<CopyLedger>,
    pub(super) kind: PassKind,
}

impl Pass<'_> {
    /// Brings the target's registers up to the source's.
    pub(super) async fn copy(self) -> Result<PassOutcome, StoreError> {
        let mut outcome = PassOutcome::default();
        for space in self.subject.spaces() {
            let mut keys = self.compare(*space).await?;
            keys.retain(|key| !outcome.behind.contains_key(&key.name));
            let pass = &self;
            let syncs = stream::iter(keys).map(|key: KeyPairs| async move {
                let synced = pass.sync_key(&key).await;
                (key, synced)
            });
            let mut syncs = syncs.buffer_unordered(KEYS_AT_ONCE);
            let all = async {
                while let Some((key, synced)) = syncs.next().await {
                    note(&mut outcome, key, synced)?;
                }
                Ok::<(), StoreError>(())
            };
            cork::gathered(all).await?;
        }
        Ok(outcome)
    }

    /// Writes a tombstone in the set that does not own its key, for each register that either set
    /// shows. It also covers writes that only a few drives of that set have accepted (INV-MOVE-5).
    pub(super) async fn clear(self) -> Result<(), StoreError> {
        for space in self.subject.spaces() {
            let pass = &self;
            let keys = stream::iter(self.compare(*space).await?).map(Ok);
            let clear = |key: KeyPairs| async move { pass.clear_key(&key).await };
            cork::gathered(keys.try_for_each_concurrent(KEYS_AT_ONCE, clear)).await?;
        }
        Ok(())
    }

    /// The registers of the window's keys that move, as their source and target show them.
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
        Ok(keys)
    }

    /// One item for each register of which `set` is the source or the target.
    async fn scan(&self, set: &Set, space: Keyspace) -> Result<Vec<KeyPairs>, StoreError> {
        let (start, end) = bounds_in(space, &self.window.range);
        let mut next = Some(start);
        let mut found = Vec::new();
        while let Some(start) = next {
            let page = set.scan_registers(self.placed.stamp, space, start, end.clone()).await?;
            for (key, candidate) in page.registers {
                // A copy, so that the page's buffer is not kept.
                let key = RegisterKey { name: Bytes::copy_from_slice(&key.name), ..key };
                let name = key.placing_name().map_err(|error| damaged(&key, &error))?;
                let set_in = |map| self.subject.set_in(self.moves, map, (space, &name));
                let sets = set_in(self.window.from).zip(set_in(self.window.to));
                let Some((from, to)) = sets.filter(|(from, to)| from != to) else { continue };
                let shown_by = |index| (set.index() == index).then(|| shown(space, &candidate));
                let source = shown_by(from);
                let target = shown_by(to);
                if source.is_some() || target.is_some() {
                    let pairs =
                        vec![RegisterPair { key, version: candidate.version, source, target }];
                    found.push(KeyPairs { name, from, to, pairs });
                }
            }
            next = page.next;
        }
        Ok(found)
    }

    /// Returns whether the key is in sync. It is not while clients are busy with it.
    async fn sync_key(&self, key: &KeyPairs) -> Result<bool, StoreError> {
        let copier = self.copier(key)?;
        let source_of = |pair: &RegisterPair| pair.source.filter(|_| self.is_wanted(&pair.key));
        let differs = |pair: &&RegisterPair| {
            let source = source_of(pair).map(|source| source.operation);
            let is_idle = source.is_none() && pair.target.is_none_or(|target| target.is_gone);
            !is_idle && !self.is_in_sync(pair, source)
        };
        let pairs: Vec<&RegisterPair> = key.pairs.iter().filter(differs).collect();
        let bytes: u64 = pairs.iter().filter_map(|pair| source_of(pair)).map(|it| it.bytes).sum();
        let is_too_large =
            bytes > self.moves.sets.seams.knobs.frozen_key_bytes && self.may_leave(&key.name);
        for pair in pairs {
            let source = source_of(pair).map(|source| source.operation);
            let failed = source.and_then(|source| self.ledger.lock().failed.get(&source).cloned());
            if let Some(error) = failed.filter(|_| self.kind == PassKind::Frozen) {
                return Err(error);
            }
            if is_too_large {
                return Ok(false);
            }
            let synced = Box::pin(self.sync(&copier, pair, source.is_some())).await;
            if let (Err(error), Some(source)) = (&synced, source)
                && !is_outdated(error)
            {
                self.ledger.lock().failed.insert(source, error.clone());
            }
            if !synced? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the window can be handed over without this key.
    fn may_leave(&self, key: &[u8]) -> bool {
        self.kind == PassKind::Frozen
            && self.subject.is_bucket()
            && self.window.thaws < THAWS_WITH_KEYS_LEFT
            && self.window.range != KeyRange::single(key)
    }

    /// The parts of a finished upload are not copied: its object brings its own bytes.
    fn is_wanted(&self, key: &RegisterKey) -> bool {
        let upload = &key.name[..key.name.len().saturating_sub(size_of::<u16>())];
        key.space != Keyspace::Part || self.ledger.lock().open_uploads.contains(upload)
    }

    fn is_in_sync(&self, pair: &RegisterPair, source: Option<OperationId>) -> bool {
        let synced = self.ledger.lock().synced.get(&(pair.key.clone(), pair.version)).copied();
        pair.target.is_some_and(|target| synced == Some((source, target.operation)))
    }

    /// Copies what the source has now, or writes a tombstone if that is nothing or not wanted.
    async fn sync(
        &self,
        copier: &Copier<'_>,
        pair: &RegisterPair,
        is_wanted: bool,
    ) -> Result<bool, StoreError> {
        let route = copier.source.drives.route(&pair.key)?;
        let scope = self.placed.stamp;
        let version = Some(pair.version);
        let question = Question { scope, route, version, inline: true };
        let mut found = if is_wanted { copier.source.look(&question).await? } else { None };
        let is_completing = |found: &Option<FoundValue>| {
            matches!(phase_of(&pair.key, found.as_ref()), Some(UploadPhase::Completing(_)))
        };
        if is_completing(&found) && self.kind != PassKind::Frozen {
            let (key, upload, _) = pair.key.upload_parts().map_err(|e| damaged(&pair.key, &e))?;
            let at = UploadAt::in_set(copier.source, scope, &key, upload);
            self.moves.uploads.settled(&at).await?;
            found = copier.source.look(&question).await?;
        }
        if is_completing(&found) {
            return Ok(false);
        }
        let source = found.as_ref().map(|found| found.candidate.entry.operation);
        if self.is_in_sync(pair, source) {
            return Ok(true);
        }
        let register = (pair.key.clone(), pair.version);
        let is_open = phase_of(&pair.key, found.as_ref()) == Some(UploadPhase::Open);
        // Before the write, which may leave traces and then fail or be cancelled.
        self.ledger.lock().synced.remove(&register);
        let target = match copier.copy(&question, found).await {
            Err(error) if !is_outdated(&error) && self.kind != PassKind::Frozen => {
                // A client may have replaced the bytes while the copy waited for its turn.
                let now = copier.source.read(scope, &pair.key, version).await?;
                let is_replaced = is_wanted && now.map(|now| now.entry.operation) != source;
                return if is_replaced { Ok(false) } else { Err(error) };
            }
            copied => copied?,
        };
        let mut ledger = self.ledger.lock();
        ledger.synced.insert(register, (source, target));
        if is_open {
            ledger.open_uploads.insert(pair.key.name.clone());
        } else if pair.key.space == Keyspace::Upload {
            ledger.open_uploads.remove(&pair.key.name);
        }
        Ok(true)
    }

    async fn clear_key(&self, key: &KeyPairs) -> Result<(), StoreError> {
        let copier = self.copier(key)?;
        let is_handed_over = self.placed.ownership.map_of(&key.name) == self.window.to;
        let set = if is_handed_over { copier.source } else { copier.target };
        for pair in &key.pairs {
            let shown = if is_handed_over { pair.source } else { pair.target };
            let is_cleared = match pair.key.space {
                // A part that comes up again is of no open upload, and is swept.
                Keyspace::Part => shown.is_none_or(|shown| shown.is_gone),
                _ => shown.is_some_and(|it| self.ledger.lock().cleared.contains(&it.operation)),
            };
            if !is_cleared {
                let tombstone = Box::pin(copier.remove(set, (&pair.key, pair.version))).await?;
                self.ledger.lock().cleared.insert(tombstone);
            }
        }
        Ok(())
    }

    fn copier(&self, key: &KeyPairs) -> Result<Copier<'_>, StoreError> {
        Ok(Copier {
            moves: self.moves,
            claim: self.claim,
            stamp: self.placed.stamp,
            source: self.moves.sets.at(key.from)?,
            target: self.moves.sets.at(key.to)?,
            kind: self.kind,
        })
    }
}

/// Adds a key's result to `outcome`, and fails if the pass should end.
fn note(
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
        }
        Ok(false) => drop(outcome.behind.insert(key.name, None)),
        Err(error) if is_outdated(&error) => return Err(error),
        Err(error) if outcome.behind.values().flatten().count() >= FAILED_KEYS_MAX => {
            return Err(error);
        }
        Err(error) => drop(outcome.behind.insert(key.name, Some(error))),
    }
    Ok(())
}

const fn is_outdated(error: &StoreError) -> bool {
    matches!(error, StoreError::BucketChanged { .. } | StoreError::SetChanged { .. })
}

fn shown(space: Keyspace, found: &Candidate) -> Shown {
    let is_gone = found.verdict == Verdict::Settled && found.entry.kind == EntryKind::Tombstone;
    Shown { operation: found.entry.operation, is_gone, bytes: scanned_bytes(space, &found.entry) }
}

/// The phase of an upload, if `key` is the register of one and `found` is live.
fn phase_of(key: &RegisterKey, found: Option<&FoundValue>) -> Option<UploadPhase> {
    let entry = &found.filter(|_| key.space == Keyspace::Upload)?.candidate.entry;
    let live = Some(entry).filter(|entry| entry.kind == EntryKind::Put)?;
    UploadPhase::decode(&mut Reader::new(&live.metadata)).ok()
}
