//! Creates, configures, deletes and lists buckets.
//!
//! The state machine [`BucketChange`] decides each step, and this module executes the steps. A
//! bucket's record is a register in the registry's set.

use std::{
    collections::BTreeMap,
    future::ready,
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use holdfast_engine_api::{
    StoreError,
    api::{BucketInfo, BucketPage},
    eviction::{DelayedWrites, EvictingQuota},
    settings::Edit,
    settings_check::check_change,
};
use holdfast_register::{
    Candidate,
    bucket::{
        BucketChange, BucketCommand, BucketOutcome, BucketReply, Ownership, Presence, Registration,
        Replacement, ReplacementDecision, proves_not_empty,
    },
};
use holdfast_types::{
    BucketId, BucketPhase, BucketStamp, EntryKind, Keyspace, RegisterKey, limits,
};

use crate::set::{
    Set,
    draft::{Draft, DraftDecision},
    scan::prefix_end,
};

use super::{
    Buckets,
    record::{BucketRecord, damaged},
};

/// How often a request polls for the outcome of a deletion in progress.
const OUTCOME_POLL: Duration = Duration::from_millis(25);

/// How long a change of settings waits for earlier ones on this node: about as long as clients
/// wait.
const TURN_TIMEOUT: Duration = Duration::from_secs(30);

/// The page size of the scan that checks whether a bucket is empty.
const EMPTY_SCAN_NAMES: usize = 1_000;

/// How many tombstones [`is_gone`] checks concurrently.
const GONE_CHECKS: usize = 32;

/// What a change writes into the bucket's record, apart from its [`Registration`].
pub(super) enum RecordContent<'a> {
    /// The existing content.
    Kept,
    /// The existing content, for a client's DeleteBucket, which must be authorized.
    Deleted,
    /// The record of a new bucket.
    Fresh(&'a BucketRecord),
    /// The existing content with edited settings.
    Edited(&'a Edit<'a>),
}

impl RecordContent<'_> {
    fn of(
        &self,
        met: Option<BucketRecord>,
        replacement: &Replacement,
    ) -> Result<BucketRecord, StoreError> {
        let is_edit = replacement.from.is_some_and(|from| from.settings != replacement.to.settings);
        let mut record = match self {
            Self::Fresh(fresh) => met.unwrap_or_else(|| (*fresh).clone()),
            Self::Kept | Self::Deleted | Self::Edited(_) => met.unwrap_or_default(),
        };
        if let (true, Self::Edited(edit)) = (is_edit, self) {
            let before = record.settings.clone();
            edit(&mut record.settings)?;
            check_change(&before, &record.settings)?;
        }
        Ok(record)
    }
}

/// The error for settings that are in the registry but have not reached enough drives. The client
/// can already read the settings back, so the error warns that they may not be in effect.
fn unenforced(error: StoreError) -> StoreError {
    let StoreError::BelowQuorum { set, need, have, detail } = error else { return error };
    let consequence = "the new bucket settings are stored, but requests may use the previous \
                       ones until you set them again";
    StoreError::BelowQuorum { set, need, have, detail: format!("{consequence}; {detail}") }
}

impl Buckets {
    /// S3: CreateBucket.
    pub(crate) async fn create_with(
        &self,
        name: &str,
        location: &str,
        settings: BTreeMap<String, String>,
    ) -> Result<BucketInfo, StoreError> {
        let (id, now) = (BucketId::draw(self.sets.seams.random.as_ref()), self.sets.now_micros());
        let fresh = BucketRecord { settings, ..BucketRecord::creating(id, location, now) };
        check_change(&BTreeMap::new(), &fresh.settings)?;
        let contents = RecordContent::Fresh(&fresh);
        self.change(name, BucketChange::create(id, now), &contents).await?;
        Ok(fresh.info(name))
    }

    /// A bucket without settings.
    #[cfg(test)]
    pub(crate) async fn create(
        &self,
        name: &str,
        location: &str,
    ) -> Result<BucketInfo, StoreError> {
        self.create_with(name, location, BTreeMap::new()).await
    }

    /// S3: DeleteBucket.
    pub(crate) async fn delete(&self, name: &str) -> Result<(), StoreError> {
        self.change(name, BucketChange::delete(), &RecordContent::Deleted).await.map(|_| ())
    }

    /// Executes the commands of `change` until it ends. Returns the bucket's registration if the
    /// change is [`BucketChange::settle`], and otherwise `None`.
    pub(super) async fn change(
        &self,
        name: &str,
        mut change: BucketChange<StoreError>,
        contents: &RecordContent<'_>,
    ) -> Result<Option<Registration>, StoreError> {
        let outcome = loop {
            let reply = self.carry_out(name, change.command(), contents).await;
            let reply = reply.unwrap_or_else(BucketReply::Failed);
            match change.on_reply(reply, self.sets.now_micros()) {
                ControlFlow::Continue(next) => change = next,
                ControlFlow::Break(outcome) => break outcome,
            }
        };
        let bucket = name.to_owned();
        match outcome {
            BucketOutcome::Settled(found) => Ok(found),
            BucketOutcome::Created | BucketOutcome::Deleted(_) | BucketOutcome::Configured(_) => {
                Ok(None)
            }
            BucketOutcome::Exists => Err(StoreError::BucketExists { bucket }),
            BucketOutcome::NotEmpty => Err(StoreError::BucketNotEmpty { bucket }),
            BucketOutcome::NoBucket => Err(StoreError::NoSuchBucket { bucket }),
            BucketOutcome::Contended => Err(StoreError::ConditionalConflict),
            BucketOutcome::Unenforced(error) => Err(unenforced(error)),
            BucketOutcome::Failed(error) => Err(error),
        }
    }

    async fn carry_out(
        &self,
        name: &str,
        command: BucketCommand,
        contents: &RecordContent<'_>,
    ) -> Result<BucketReply<StoreError>, StoreError> {
        Ok(match command {
            BucketCommand::Read => {
                let found = self.record(name).await?;
                // Authorize the client against the very record that the change starts from.
                if let (Some(record), RecordContent::Deleted | RecordContent::Edited(_)) =
                    (&found, contents)
                {
                    self.check(name, &Arc::new(record.settings())).await?;
                }
                BucketReply::Registered(found.as_ref().map(BucketRecord::registration))
            }
            BucketCommand::Replace(replacement) => {
                self.replace_record(name, replacement, contents).await?
            }
            BucketCommand::Install(stamp) => {
                self.install_stamp(stamp).await?;
                BucketReply::Installed
            }
            BucketCommand::List(stamp) => match self.is_empty(name, stamp).await {
                Err(StoreError::BucketChanged { .. }) => BucketReply::Outdated,
                is_empty => BucketReply::Listed { is_empty: is_empty? },
            },
            BucketCommand::Wait => {
                tokio::time::sleep(OUTCOME_POLL).await;
                BucketReply::Waited
            }
        })
    }

    async fn replace_record(
        &self,
        name: &str,
        replacement: Replacement,
        contents: &RecordContent<'_>,
    ) -> Result<BucketReply<StoreError>, StoreError> {
        let Replacement { from, to } = &replacement;
        debug_assert!(
            from.is_none_or(
                |from| from.stamp.id != to.stamp.id || from.stamp.epoch < to.stamp.epoch
            ),
            "every change of a bucket raises its epoch"
        );
        let key = RegisterKey::bucket(name);
        let operation = self.sets.draw_operation();
        let is_gone = replacement.to.stamp.phase == BucketPhase::Deleted;
        let kind = if is_gone { EntryKind::Tombstone } else { EntryKind::Put };
        // INV-MOVE-6: a new bucket gets the newest map, the goal. The bucket's record exists by
        // now. If a still newer goal is stored after this read, the nodes that move data towards it
        // will therefore find the bucket.
        let born_as = match from.filter(|from| from.stamp.phase == BucketPhase::Creating) {
            Some(_) => Some(Ownership::uniform(self.sets.read_layout().await?.goal().0)),
            None => None,
        };
        let decide = |current: Option<&Candidate>| {
            let met = BucketRecord::of(current).map_err(|error| damaged(name, error))?;
            let registered = met.as_ref().map(BucketRecord::registration);
            Ok(match replacement.decide(registered) {
                ReplacementDecision::Write => {
                    let record = contents.of(met, &replacement)?;
                    let mut record = record.with(replacement.to);
                    if let Some(ownership) = &born_as {
                        record = record.owned_as(ownership);
                    }
                    let draft = Draft::record(operation, record.to_bytes(self.sets.level()));
                    let draft = Draft { kind, creates_bucket: born_as.is_some(), ..draft };
                    DraftDecision::Write(draft, BucketReply::Replaced)
                }
                ReplacementDecision::AlreadyApplied => DraftDecision::Keep(BucketReply::Replaced),
                ReplacementDecision::Overtaken => {
                    DraftDecision::Keep(BucketReply::Registered(registered))
                }
            })
        };
        let reply = self.sets.update_registry(&key, decide).await?;
        if let Some(from) = replacement.from {
            self.remembered.forget(name, from.stamp);
        }
        Ok(reply)
    }

    /// Whether a bucket has nothing but tombstones. Multipart uploads do not count, because they
    /// are erased with the bucket.
    async fn is_empty(&self, name: &str, stamp: BucketStamp) -> Result<bool, StoreError> {
        let ownership = match self.record(name).await? {
            Some(record) if record.stamp() == stamp => record.ownership(),
            other => {
                let current = other.map_or(BucketStamp::gone(stamp.id), |other| other.stamp());
                return Err(StoreError::BucketChanged { current });
            }
        };
        for set in self.sets_in(ownership.maps()) {
            let owns = |key: &[u8]| {
                self.set_in(ownership.map_of(key), stamp.id, key).index() == set.index()
            };
            let mut start = Some(Bytes::new());
            while let Some(from) = start {
                let mut page =
                    set.scan(stamp, Keyspace::Object, from, None, EMPTY_SCAN_NAMES).await?;
                page.entries.retain(|(key, _)| owns(&key.name));
                if page.entries.iter().any(|(_, found)| proves_not_empty(stamp.phase, found)) {
                    return Ok(false);
                }
                let keys: Vec<RegisterKey> = page.entries.into_iter().map(|(key, _)| key).collect();
                let checks = keys.into_iter().map(|key| is_gone(set, stamp, key));
                let gone = stream::iter(checks).buffer_unordered(GONE_CHECKS);
                if !gone.try_fold(true, |all, one| ready(Ok(all && one))).await? {
                    return Ok(false);
                }
                start = page.next;
            }
        }
        Ok(true)
    }

    /// Changes a bucket's settings, unless the authorization hook or `edit` refuses.
    pub(crate) async fn configure(&self, name: &str, edit: &Edit<'_>) -> Result<(), StoreError> {
        let lock = self.configuring.take(&RegisterKey::bucket(name), TURN_TIMEOUT).await;
        let busy = "too many concurrent changes to the bucket's settings; retry";
        let _turn = lock.ok_or_else(|| StoreError::Overloaded { message: busy.to_owned() })?;
        let change = BucketChange::configure(self.sets.draw_operation());
        let evicts = AtomicBool::new(false);
        let edit = |texts: &mut BTreeMap<String, String>| {
            edit(texts)?;
            evicts.store(EvictingQuota::of(texts).is_some(), Relaxed);
            Ok(())
        };
        self.change(name, change, &RecordContent::Edited(&edit)).await?;
        // A new or lower quota takes effect without waiting for a write.
        if evicts.into_inner() {
            self.crowded.report(name, DelayedWrites::default());
        }
        Ok(())
    }

    /// S3: HeadBucket, GetBucketLocation.
    pub(crate) async fn head(&self, name: &str) -> Result<BucketInfo, StoreError> {
        self.checked(name).await.map(|record| record.info(name))
    }

    /// Reads a bucket's record from the registry, and authorizes the request against its settings.
    pub(crate) async fn checked(&self, name: &str) -> Result<BucketRecord, StoreError> {
        let record = self.visible(name).await?;
        self.check(name, &Arc::new(record.settings())).await?;
        Ok(record)
    }

    async fn visible(&self, name: &str) -> Result<BucketRecord, StoreError> {
        let mut record = self.record(name).await?;
        let is_half_made = |record: &BucketRecord| {
            record.phase() == BucketPhase::Creating
                && record.registration().is_overdue(self.sets.now_micros())
        };
        if record.as_ref().is_some_and(is_half_made) {
            self.settled(name).await?;
            record = self.record(name).await?;
        }
        let visible = record.filter(BucketRecord::is_visible);
        visible.ok_or_else(|| StoreError::NoSuchBucket { bucket: name.to_owned() })
    }

    /// S3: ListBuckets.
    pub(crate) async fn list(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<BucketPage, StoreError> {
        let end = prefix_end(prefix.as_bytes()).map(Bytes::from);
        let behind = if after.is_empty() { String::new() } else { format!("{after}\0") };
        let mut start = Some(Bytes::from(behind.max(prefix.to_owned()).into_bytes()));
        let mut buckets = Vec::new();
        while let Some(from) = start.take().filter(|_| buckets.len() <= limit) {
            let wanted = (limit + 1 - buckets.len()).min(limits::PAGE_KEYS_MAX);
            let page = self.sets.scan_buckets(from, end.clone(), wanted).await?;
            for (key, candidate) in page.entries {
                let name = String::from_utf8_lossy(&key.name).into_owned();
                let record = BucketRecord::of(Some(&candidate)).map_err(|e| damaged(&name, e))?;
                if let Some(record) = &record {
                    // The caller needs the settings next, to decide which buckets its user may see.
                    self.remember(&name, record);
                }
                buckets.extend(record.filter(BucketRecord::is_visible).map(|r| r.info(&name)));
            }
            start = page.next;
        }
        let truncated = buckets.len() > limit;
        buckets.truncate(limit);
        let next = buckets.last().filter(|_| truncated).map(|bucket| bucket.name.clone());
        Ok(BucketPage { buckets, next })
    }
    /// The names of all buckets by their IDs. The result is incomplete if the registry cannot be
    /// read.
    pub(crate) async fn names(&self) -> BTreeMap<BucketId, String> {
        let (mut names, mut start) = (BTreeMap::new(), Some(Bytes::new()));
        while let Some(from) = start.take() {
            let scan = self.sets.scan_buckets(from, None, limits::PAGE_KEYS_MAX);
            let Ok(page) = scan.await else { return names };
            for (key, candidate) in page.entries {
                if let Ok(Some(record)) = BucketRecord::of(Some(&candidate)) {
                    let name = String::from_utf8_lossy(&key.name).into_owned();
                    names.insert(record.stamp().id, name);
                }
            }
            start = page.next;
        }
        names
    }
}

/// Queries all drives, and returns whether a key is gone: their replies amount to a settled
/// tombstone or to nothing. This check is used for keys that a scan of R drives could not prove to
/// exist. An open register is not resolved, because nothing may be written to a bucket that is
/// being deleted.
///
/// # Errors
/// When the register is still open with the replies of all drives, or too few drives reply.
pub(crate) async fn is_gone(
    set: &Set,
    scope: BucketStamp,
    key: RegisterKey,
) -> Result<bool, StoreError> {
    match Presence::of(&set.evaluate_on_all_drives(scope, &key).await?) {
        Presence::There => Ok(false),
        Presence::Gone => Ok(true),
        Presence::Undecided => Err(StoreError::Overloaded {
            message: "cannot determine whether the bucket is empty while it is being written to"
                .to_owned(),
        }),
        Presence::Unheard { have, need } => Err(set.drives.below_quorum(need, have, &[])),
    }
}
