//! The quarantine: one node's list of versions that cannot be repaired automatically. Nothing of a
//! quarantined version is deleted.
//!
//! The healer, a rebuild or a comparison adds a version if all drives have replied and together
//! have too few intact shards. An unresponsive drive may still have its shard, so nothing is added
//! then. A comparison also adds *disputed* versions, which other drives may have deleted (see
//! `copies`).
//!
//! Some of the healer's passes and `adminctl quarantine restore` retry the versions. A version is
//! released once every drive has its shard, or once it was overwritten or deleted, or its bucket or
//! set is gone.
//!
//! The list also names the *reverted writes*: those that a rebuild has given up although they may
//! have been acknowledged (see `reverted`).
//!
//! Repair records cannot replace this list. They say which shards are missing, but not since when
//! or why healing failed. A version that a rebuild gave up may have no repair record, so nothing
//! else would retry it. The daemon saves the list in a file on the node's drives.

mod reverted;

use std::{collections::BTreeMap, sync::Arc};

use holdfast_engine_api::StoreError;
use holdfast_macros::dyn_async;
use holdfast_register::HolderMask;
use holdfast_types::{
    BucketId, BucketStamp, OperationId, RegisterKey, SetIndex, VersionId,
    view::{QuarantineRow, QuarantineView},
};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{
    background::HEALER,
    background::isolate,
    body::stored::RegisterLocator,
    bucket::Buckets,
    set::{Set, census::Census, sets::Sets},
};

use self::reverted::RevertedWrite;
use super::{
    copies::{DISPUTED, EntryCopies, EntryFate},
    healer::{EntryRepair, find_if_current},
    stamps::{StampCache, with_register},
    throttle::Throttle,
};

/// The most versions in one node's quarantine. Further ones are only counted. If such a version has
/// a repair record, the healer finds it again and adds it once there is space.
const ENTRIES_MAX: usize = 1_000;

/// A reason is truncated to this many characters.
const WHY_CHARS: usize = 300;

const MICROS: u64 = 1_000_000;

/// The versions that this node has quarantined.
pub struct Quarantine {
    sets: Arc<Sets>,
    buckets: Arc<Buckets>,
    records: Mutex<QuarantineRecords>,
    /// The value of [`Self::changes`] that was saved last. `None` if nothing saves the list.
    saved: watch::Sender<Option<u64>>,
}

#[derive(Default)]
struct QuarantineRecords {
    entries: BTreeMap<(RegisterKey, VersionId), QuarantinedVersion>,
    reverted: BTreeMap<OperationId, RevertedWrite>,
    refused: u64,
    /// Incremented by every change, so that the daemon knows when to save the list.
    changes: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct QuarantinedVersion {
    pub(crate) set: SetIndex,
    pub(crate) operation: OperationId,
    pub(crate) since_micros: u64,
    pub(crate) good: u8,
    pub(crate) need: u8,
    pub(crate) why: String,
}

impl QuarantinedVersion {
    /// Takes the set and the shard counts from `census`.
    pub(crate) const fn new(
        operation: OperationId,
        since_micros: u64,
        census: &Census,
        why: String,
    ) -> Self {
        Self { set: census.set, operation, since_micros, good: census.good, need: census.need, why }
    }
}

/// The outcome of retrying a quarantined version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum RetryOutcome {
    /// Every drive has its shard.
    Whole,
    /// The version was overwritten or deleted, or its bucket or set is gone.
    Gone,
    /// It stays quarantined for this reason.
    Short(String),
}

/// The origin of a retry. Only an operator may restore a version that may have been deleted
/// (INV-PURGE-3).
#[derive(Clone, Copy)]
enum RetriedBy<'a> {
    Healer(&'a Arc<Throttle>),
    Operator,
}

impl QuarantineRecords {
    /// Adds a version or updates it. An update for the same operation keeps `since_micros`.
    fn enter(&mut self, key: RegisterKey, version: VersionId, mut entry: QuarantinedVersion) {
        if let Some((end, _)) = entry.why.char_indices().nth(WHY_CHARS) {
            entry.why.truncate(end);
        }
        let place = (key, version);
        let known = self.entries.get(&place).filter(|known| known.operation == entry.operation);
        match known {
            Some(known) => entry.since_micros = known.since_micros,
            None if self.entries.len() >= ENTRIES_MAX && !self.entries.contains_key(&place) => {
                self.refused += 1;
                return;
            }
            None => {
                let (good, need, why) = (entry.good, entry.need, &entry.why);
                tracing::error!(key = ?place.0, version = %version, good, need, why, "a version cannot be restored: quarantined");
            }
        }
        if self.entries.get(&place) != Some(&entry) {
            self.entries.insert(place, entry);
            assert!(
                self.entries.len() <= ENTRIES_MAX,
                "the record has at most ENTRIES_MAX entries"
            );
            self.changes += 1;
        }
    }

    fn leave(&mut self, key: &RegisterKey, version: VersionId, how: &RetryOutcome) {
        if self.entries.remove(&(key.clone(), version)).is_some() {
            self.changes += 1;
            tracing::info!(?key, %version, ?how, "released from quarantine");
        }
    }

    fn all(&self) -> Vec<((RegisterKey, VersionId), QuarantinedVersion)> {
        self.entries.iter().map(|(place, entry)| (place.clone(), entry.clone())).collect()
    }
}

impl Quarantine {
    pub(crate) fn new(sets: Arc<Sets>, buckets: Arc<Buckets>) -> Self {
        Self { sets, buckets, records: Mutex::default(), saved: watch::Sender::new(None) }
    }

    /// Adds a version or updates it.
    pub(super) fn enter(&self, key: RegisterKey, version: VersionId, entry: QuarantinedVersion) {
        self.records.lock().enter(key, version, entry);
    }

    pub(super) fn contains(&self, key: &RegisterKey, version: VersionId) -> bool {
        self.records.lock().entries.contains_key(&(key.clone(), version))
    }

    /// A counter that every change of the list increments.
    #[must_use]
    pub fn changes(&self) -> u64 {
        self.records.lock().changes
    }

    /// Records that the list was saved to the node's drives. `changes` is the value of
    /// [`Self::changes`] for the saved list.
    pub fn note_saved(&self, changes: u64) {
        self.saved.send_replace(Some(changes));
    }

    /// The number of quarantined versions and reverted writes, and the number of times that a
    /// version was not added because the list was full.
    #[must_use]
    pub fn counts(&self) -> (usize, u64) {
        let records = self.records.lock();
        (records.entries.len() + records.reverted.len(), records.refused)
    }

    /// The list in the form in which it is saved, with bucket IDs instead of names.
    #[must_use]
    pub fn rows(&self) -> Vec<QuarantineRow> {
        self.named_rows(&BTreeMap::new())
    }

    fn named_rows(&self, names: &BTreeMap<BucketId, String>) -> Vec<QuarantineRow> {
        let records = self.records.lock();
        let reverted = records.reverted.values().map(|write| QuarantineRow {
            reverted_write_micros: Some(write.written_micros),
            ..self.row(&write.place, &write.entry, names)
        });
        let others = records.entries.iter().map(|(place, entry)| self.row(place, entry, names));
        reverted.chain(others).collect()
    }

    /// Adds saved rows to the list, and skips those that cannot be parsed.
    pub fn load(&self, rows: Vec<QuarantineRow>) {
        for row in rows {
            let Some((key, version)) = self.register(&row.register) else { continue };
            let Ok(operation) = row.operation.parse() else { continue };
            let Ok(set) = row.set.try_into().map(SetIndex) else { continue };
            let entry = QuarantinedVersion {
                set,
                operation,
                since_micros: row.since.saturating_mul(MICROS),
                good: row.good.try_into().unwrap_or(u8::MAX),
                need: row.need.try_into().unwrap_or(u8::MAX),
                why: row.why,
            };
            match row.reverted_write_micros {
                Some(written_micros) => {
                    self.add_reverted(RevertedWrite {
                        place: (key, version),
                        entry,
                        written_micros,
                    });
                }
                None => self.enter(key, version, entry),
            }
        }
    }

    /// The list for an operator, with bucket names.
    #[dyn_async]
    pub async fn view(&self) -> QuarantineView {
        let (count, refused) = self.counts();
        // If the registry cannot be read, buckets are shown by ID.
        let names = if count == 0 { BTreeMap::new() } else { self.buckets.names().await };
        QuarantineView {
            node: self.sets.local_name(),
            entries: self.named_rows(&names),
            refused,
            error: String::new(),
        }
    }

    /// Parses the `register` field of a row. Returns `None` if it is not a valid register.
    fn register(&self, text: &str) -> Option<(RegisterKey, VersionId)> {
        let (key, version) = RegisterKey::decode_register(&hex::decode(text).ok()?).ok()?;
        key.placing_name().is_ok().then_some((key, version))
    }

    fn row(
        &self,
        (key, version): &(RegisterKey, VersionId),
        entry: &QuarantinedVersion,
        names: &BTreeMap<BucketId, String>,
    ) -> QuarantineRow {
        let (name, part) = match key.upload_parts() {
            Ok((name, _, part)) => (name, part),
            Err(_) => (key.name.clone(), None),
        };
        let bucket = names.get(&key.bucket).cloned();
        QuarantineRow {
            register: hex::encode(key.encode_register(*version)),
            bucket: bucket.unwrap_or_else(|| key.bucket.to_string()),
            key: String::from_utf8_lossy(&name).into_owned(),
            part: part.map(u32::from),
            version: version.to_string(),
            operation: entry.operation.to_string(),
            set: entry.set.0.into(),
            good: entry.good.into(),
            need: entry.need.into(),
            since: entry.since_micros / MICROS,
            why: entry.why.clone(),
            reverted_write_micros: None,
        }
    }

    /// Quarantines a version that the healer could not restore, if all drives reply and too few of
    /// them have their shards.
    pub(crate) async fn add_if_lost(
        &self,
        set: &Set,
        scope: BucketStamp,
        (key, version): (&RegisterKey, VersionId),
        operation: OperationId,
        error: &StoreError,
    ) {
        let counted = Census::take(set, scope, (key, version), operation).await;
        let Ok(census) = counted else { return };
        if census.is_lost() {
            let now = self.sets.now_micros();
            let entry = QuarantinedVersion::new(operation, now, &census, error.to_string());
            self.enter(key.clone(), version, entry);
        }
    }

    /// Retries every quarantined version.
    pub(crate) async fn retry_all(&self, throttle: &Arc<Throttle>) {
        let all = self.records.lock().all();
        for ((key, version), entry) in all {
            self.retry(&key, version, entry, RetriedBy::Healer(throttle)).await;
        }
        self.review_reverted().await;
    }

    /// Retries one version immediately, and describes the outcome in one line. `register` is the
    /// field of that name in its [`QuarantineRow`]. For a reverted write, nothing is retried, and
    /// the write is only removed from the list.
    ///
    /// # Errors
    /// [`StoreError::InvalidArgument`] if the version is not quarantined on this node.
    #[dyn_async]
    pub async fn restore(&self, register: &str) -> Result<String, StoreError> {
        let place = self.register(register);
        if place.as_ref().is_some_and(|place| self.dismiss_reverted(place)) {
            return Ok("no longer reported: the write cannot be restored, so upload it again if \
                       its client saw it succeed"
                .to_owned());
        }
        let entry =
            place.as_ref().and_then(|place| self.records.lock().entries.get(place).cloned());
        let (Some((key, version)), Some(entry)) = (place, entry) else {
            let message = "this version is not quarantined on this node".to_owned();
            return Err(StoreError::InvalidArgument { message });
        };
        Ok(match self.retry(&key, version, entry, RetriedBy::Operator).await {
            RetryOutcome::Whole => "restored: every drive has its shard".to_owned(),
            RetryOutcome::Gone => "gone: it has been overwritten or deleted".to_owned(),
            RetryOutcome::Short(why) => format!("still incomplete: {why}"),
        })
    }

    async fn retry(
        &self,
        key: &RegisterKey,
        version: VersionId,
        entry: QuarantinedVersion,
        by: RetriedBy<'_>,
    ) -> RetryOutcome {
        let Some(set) = self.sets.all().iter().find(|set| set.index() == entry.set) else {
            self.records.lock().leave(key, version, &RetryOutcome::Gone);
            return RetryOutcome::Gone;
        };
        let set = &set.for_repair();
        let stamps = StampCache::default();
        let entry = &entry;
        let attempt = |register: RegisterLocator| async move {
            let retrying = self.retry_under(set, &register, entry, by);
            isolate(&set.drives.runner, HEALER, retrying).await.map(Some)
        };
        let retried = match with_register(set, &stamps, key, version, attempt).await {
            Ok(outcome) => outcome.unwrap_or(RetryOutcome::Gone),
            Err(error) => RetryOutcome::Short(error.to_string()),
        };
        if matches!(retried, RetryOutcome::Whole | RetryOutcome::Gone) {
            self.records.lock().leave(key, version, &retried);
        }
        retried
    }

    async fn retry_under(
        &self,
        set: &Set,
        register: &RegisterLocator,
        entry: &QuarantinedVersion,
        by: RetriedBy<'_>,
    ) -> Result<RetryOutcome, StoreError> {
        let RegisterLocator { scope, version, .. } = *register;
        let key = &register.route.key;
        let census = Census::take(set, scope, (key, version), entry.operation).await?;
        let full = HolderMask::full(set.drives.n());
        if census.whole == full {
            return Ok(RetryOutcome::Whole);
        }
        if census.held == 0 && census.silent == 0 {
            return Ok(RetryOutcome::Gone);
        }
        let lacking = HolderMask(set.drives.seen(&register.route).up.0 & !census.whole.0);
        // A read quorum can miss a version that few drives hold.
        let copies = EntryCopies::evaluate(set, register).await?;
        let throttle = match by {
            RetriedBy::Healer(throttle) => Some(throttle),
            RetriedBy::Operator => None,
        };
        let tried = match copies.filter(|(it, _)| it.head.entry.operation == entry.operation) {
            Some(_) if lacking.is_empty() => Ok(()),
            Some((copies, fate))
                if fate == EntryFate::Live || matches!(by, RetriedBy::Operator) =>
            {
                let repair = EntryRepair { set, register, candidate: &copies.head, throttle };
                repair.restore_verified(census.whole, lacking).await
            }
            Some(_) => return Ok(RetryOutcome::Short(DISPUTED.to_owned())),
            None => {
                let found = find_if_current(set, scope, (key, version), entry.operation).await?;
                let Some((_, candidate)) = found else { return Ok(RetryOutcome::Gone) };
                let lacking: Vec<u8> = lacking.iter().collect();
                let repair = EntryRepair { set, register, candidate: &candidate, throttle };
                bring(&repair, census.whole, &lacking).await
            }
        };
        let after = Census::take(set, scope, (key, version), entry.operation).await?;
        if after.whole == full {
            return Ok(RetryOutcome::Whole);
        }
        let Census { good, need, silent, .. } = after;
        let why = tried.err().map_or_else(String::new, |error| format!("; {error}"));
        let why = format!(
            "{good} good shards of the {need} it needs, {silent} drives not responding{why}"
        );
        let now = QuarantinedVersion::new(entry.operation, entry.since_micros, &after, why.clone());
        self.enter(key.clone(), version, now);
        Ok(RetryOutcome::Short(why))
    }
}

/// Repairs an entry and then its parts. The parts are always checked, because a drive may not know
/// that it has lost one.
async fn bring(
    repair: &EntryRepair<'_>,
    whole: HolderMask,
    lacking: &[u8],
) -> Result<(), StoreError> {
    if lacking.is_empty() {
        return Ok(());
    }
    let brought = repair.install_with_shards(whole, lacking).await;
    brought.and(repair.parts(lacking).run(repair.candidate).await)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(operation: u128, since_micros: u64, why: &str) -> QuarantinedVersion {
        let operation = OperationId(operation);
        let set = SetIndex(0);
        QuarantinedVersion { set, operation, since_micros, good: 3, need: 12, why: why.to_owned() }
    }

    /// An update keeps the time of the first report, another write of the key resets it, and the
    /// length of the list is limited.
    #[test]
    fn the_record_is_bounded_and_remembers_since_when() {
        let mut records = QuarantineRecords::default();
        let key = |n: usize| RegisterKey::object(BucketId(1), format!("k{n}").into_bytes());
        records.enter(key(0), VersionId::NULL, entry(1, 50, "first"));
        records.enter(key(0), VersionId::NULL, entry(1, 90, "again"));
        let all = records.all();
        assert_eq!((all[0].1.since_micros, all[0].1.why.as_str()), (50, "again"));
        records.enter(key(0), VersionId::NULL, entry(2, 95, "another"));
        assert_eq!(records.all()[0].1.since_micros, 95);
        for n in 1..ENTRIES_MAX + 5 {
            records.enter(key(n), VersionId::NULL, entry(3, 1, "more"));
        }
        assert_eq!((records.entries.len(), records.refused), (ENTRIES_MAX, 5));
        let before = records.changes;
        records.leave(&key(0), VersionId::NULL, &RetryOutcome::Whole);
        records.leave(&key(0), VersionId::NULL, &RetryOutcome::Whole);
        assert_eq!(records.changes, before + 1);
    }
}
