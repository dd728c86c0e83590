//! The reference model: a drive as plain maps.

use std::collections::BTreeMap;

use bytes::Bytes;
use holdfast_drive_api::{Accept, Install, Prepare, Purge, Settle, ShardSource};
use holdfast_register::{
    AcceptVerdict, DriveContext, Held, HolderMask, KeyState, Refusal, Remembered, SettleVerdict,
    ShardStatus, decide_accept, decide_install, decide_prepare, decide_purge, decide_settle,
};
use holdfast_types::{Ballot, Entry, HybridTime, OperationId, Quorum, RegisterKey, VersionId};

/// The state of a drive after some prefix of the requests.
#[derive(Clone, Debug, Default)]
pub struct Model {
    pub keys: BTreeMap<RegisterKey, KeyState>,
    pub shards: BTreeMap<OperationId, Bytes>,
    pub purge_floor: Ballot,
    pub bucket_epoch: u64,
    pub floor: Ballot,
    pub since: HybridTime,
    /// The bound of all keys with versions since the last restart.
    pub common_bound: Ballot,
    /// For each key, the highest ballot of a write to an existing version since the last restart.
    pub bounds: BTreeMap<RegisterKey, Ballot>,
}

/// The reply that the model predicts: the status of the shard, if any, or a refusal.
pub type Predicted = Result<Option<ShardStatus>, Refusal>;

impl Model {
    fn view(&self, now: HybridTime) -> DriveContext {
        DriveContext {
            now,
            floor: self.floor,
            purge_floor: self.purge_floor,
            set_epoch: holdfast_types::SetEpoch(0),
            memory_since: self.since,
            ahead_of_clock: false,
        }
    }

    fn key(&self, key: &RegisterKey) -> KeyState {
        self.keys.get(key).cloned().unwrap_or_default()
    }

    pub fn has_versions(&self, key: &RegisterKey) -> bool {
        self.keys.get(key).is_some_and(|state| state.registers.keys().any(|id| !id.is_null()))
    }

    /// The state that ballots are checked against. A key with versions counts as promised at the
    /// highest ballot that its older versions may have (INV-VERSION-4).
    fn bounded(&self, key: &RegisterKey) -> KeyState {
        let mut state = self.key(key);
        if self.has_versions(key) {
            let bound = self.bounds.get(key).copied().unwrap_or_default();
            state.promise = state.promise.max(self.common_bound).max(bound);
        }
        state
    }

    fn note_ballot(&mut self, key: &RegisterKey, version: VersionId, ballot: Ballot) {
        if !version.is_null() && version != VersionId::of(ballot) {
            let bound = self.bounds.entry(key.clone()).or_default();
            *bound = ballot.max(*bound);
        }
    }

    /// Whether the entry misses a part's shard. Only revisions, and entries that missed one
    /// before, are checked (INV-REF-2).
    fn lacks_part(&self, key: &RegisterKey, version: VersionId, entry: &Entry) -> bool {
        let registers = self.registers_of(key);
        let held = registers.get(&version).and_then(|held| held.of_operation(entry.operation));
        held.map_or(entry.is_rewritten(), |held| !held.is_whole())
            && entry.parts.iter().any(|part| !self.shards.contains_key(&part.operation))
    }

    fn status(&self, entry: &Entry, source: &ShardSource, uploaded: bool) -> ShardStatus {
        if !entry.geometry.has_data() {
            return ShardStatus::NoData;
        }
        let comes = matches!(source, ShardSource::Inline(_))
            || (matches!(source, ShardSource::Upload(_)) && uploaded);
        if comes || self.shards.contains_key(&entry.operation) {
            ShardStatus::Present
        } else {
            ShardStatus::Missing
        }
    }

    /// Applies an Accept. `shard` is the data from its upload or from the request itself.
    pub fn accept(&mut self, accept: &Accept, shard: Option<Bytes>, now: HybridTime) -> Predicted {
        let entry = &accept.entry;
        let status = if self.lacks_part(&accept.key, accept.version, entry) {
            ShardStatus::Missing
        } else {
            self.status(entry, &accept.source, shard.is_some())
        };
        let named = matches!(accept.source, ShardSource::Upload(_) | ShardSource::Held);
        let lost = named && status == ShardStatus::Missing;
        if lost && accept.source != ShardSource::Held {
            return Err(Refusal::UploadLost);
        }
        let mut state = self.key(&accept.key);
        let bounded = self.bounded(&accept.key);
        let verdict = decide_accept(&bounded, &self.view(now), accept.version, entry, status)?;
        if lost {
            return Err(Refusal::UploadLost);
        }
        if verdict == AcceptVerdict::Already {
            let held = state.registers.get(&accept.version);
            let held = held.and_then(|register| register.of_operation(entry.operation));
            return Ok(Some(held.map_or(
                if entry.geometry.has_data() { ShardStatus::Present } else { ShardStatus::NoData },
                |held| held.shard,
            )));
        }
        let held = Held {
            entry: entry.clone(),
            shard: status,
            settled: false,
            holders: HolderMask::default(),
        };
        state.apply_accept(accept.version, held);
        let (operation, ballot) = (entry.operation, entry.ballot);
        state.memory.push(Remembered { operation, ballot, at: now });
        if state.promise <= entry.ballot {
            state.promise = Ballot::ZERO;
        }
        self.note_ballot(&accept.key, accept.version, ballot);
        self.put(&accept.key, state, status, entry.operation, shard);
        Ok(Some(status))
    }

    pub fn install(&mut self, install: &Install, now: HybridTime) -> Predicted {
        let entry = &install.entry;
        let status = if self.lacks_part(&install.key, install.version, entry) {
            ShardStatus::Missing
        } else {
            self.status(entry, &install.source, false)
        };
        let mut state = self.key(&install.key);
        let verdict = decide_install(&state, &self.view(now), install.version, entry, status)?;
        let held = |state: &KeyState| {
            let register = state.registers.get(&install.version)?;
            register.of_operation(entry.operation).map(|held| held.shard)
        };
        if verdict == AcceptVerdict::Already {
            return Ok(held(&state));
        }
        let new =
            Held { entry: entry.clone(), shard: status, settled: true, holders: install.holders };
        state.apply_accept(install.version, new);
        let shard = match &install.source {
            ShardSource::Inline(bytes) => Some(bytes.clone()),
            _ => None,
        };
        self.note_ballot(&install.key, install.version, entry.ballot);
        self.put(&install.key, state, status, entry.operation, shard);
        Ok(Some(status))
    }

    fn put(
        &mut self,
        key: &RegisterKey,
        state: KeyState,
        status: ShardStatus,
        operation: OperationId,
        shard: Option<Bytes>,
    ) {
        self.keys.insert(key.clone(), state);
        if let (ShardStatus::Present, Some(shard)) = (status, shard) {
            self.shards.entry(operation).or_insert(shard);
        }
        self.drop_unnamed();
    }

    pub fn prepare(&mut self, prepare: &Prepare, now: HybridTime) -> Result<(), Refusal> {
        let mut state = self.key(&prepare.key);
        decide_prepare(&self.bounded(&prepare.key), &self.view(now), prepare.ballot)?;
        state.promise = prepare.ballot;
        self.keys.insert(prepare.key.clone(), state);
        Ok(())
    }

    /// Applies a Settle, and returns whether anything changed.
    pub fn settle(&mut self, settle: &Settle) -> bool {
        let Some(state) = self.keys.get_mut(&settle.key) else { return false };
        let quorum = Quorum::with_default_parity(settle.set_size);
        let (version, operation) = (settle.version, settle.operation);
        match decide_settle(state.registers.get(&version), quorum, operation, settle.holders) {
            SettleVerdict::Ignore => false,
            SettleVerdict::Mark { drop_below } => {
                state.apply_settle(version, operation, settle.holders, drop_below);
                self.drop_unnamed();
                true
            }
        }
    }

    /// Applies a Purge, and returns whether anything changed.
    pub fn purge(&mut self, purge: &Purge) -> Result<bool, Refusal> {
        let mut state = self.key(&purge.key);
        if !decide_purge(state.registers.get(&purge.version), purge.ballot)? {
            return Ok(false);
        }
        state.apply_purge(purge.version, purge.ballot);
        self.keys.insert(purge.key.clone(), state);
        self.purge_floor = self.purge_floor.max(purge.ballot);
        self.drop_unnamed();
        Ok(true)
    }

    /// Drops the shards that no entry references any more (INV-REF-1).
    fn drop_unnamed(&mut self) {
        let registers = self.keys.values().flat_map(|state| state.registers.values());
        let entries = registers.flat_map(|register| &register.entries);
        let named: std::collections::BTreeSet<OperationId> =
            entries.flat_map(|held| held.entry.data_operations()).collect();
        self.shards.retain(|operation, _| named.contains(operation));
    }

    /// Forgets the state that a drive does not keep across a restart.
    pub fn restart(&mut self, floor: Ballot, now: HybridTime) {
        for state in self.keys.values_mut() {
            state.promise = Ballot::ZERO;
            state.memory.clear();
        }
        self.bounds.clear();
        self.floor = floor;
        self.since = now;
    }

    /// The number of registers.
    pub fn registers(&self) -> u64 {
        self.keys.values().map(|state| state.registers.len() as u64).sum()
    }

    /// The registers of a key.
    pub fn registers_of(&self, key: &RegisterKey) -> holdfast_register::Registers {
        self.keys.get(key).map(|state| state.registers.clone()).unwrap_or_default()
    }
}
