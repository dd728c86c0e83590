//! One pass over the keys of a bucket. It handles the keys in either side's version listing, then
//! those of `--keys`, those that MinIO hides, and those that differ in ListObjectsV2. No state is
//! saved between passes.
//!
//! A *local source* is MinIO's drives or the output of `holdfastd salvage`.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
};

use futures::{SinkExt, StreamExt, TryFutureExt as _, TryStreamExt, channel::mpsc, stream};
use holdfast_remote::s3::{CallError, ServerRole};
use holdfast_types::view::ImportedVersion;

use super::{
    destination::DestinationBucket,
    hidden_keys::ListedKeys,
    key_file::KeyLine,
    listing::{KeyOnBothSides, MergedListing},
    local::BucketInFiles,
    lookup::{find_versions, is_conclusive},
    objects::{CompareDepth, ObjectPass, PassOptions},
    order::newest_first,
    removals::PendingRemovals,
    report::{FindingSubject, ImportReport, PassMode},
    rows::SourceVersion,
    source::SourceBucket,
    unknown::UnknownKind,
    visible::{VisibleBucket, confirm_difference, disputed_keys},
};

/// How many keys the listing may be ahead of the copying, so that copying does not wait for a page.
const KEYS_AHEAD: usize = 1_000;

/// The most unlisted keys that are kept in memory to be reported.
const UNLISTED_MAX: usize = 100_000;

pub(super) struct KeysPass<'a> {
    source: &'a SourceBucket<'a>,
    destination: DestinationBucket<'a>,
    options: PassOptions<'a>,
    report: &'a ImportReport,
    objects: ObjectPass<'a>,
    removals: PendingRemovals<'a>,
    /// The number of versions that the destination had before this pass.
    stored_count: Cell<usize>,
    /// The copied keys that exist at the source although its listing omits them.
    unlisted: RefCell<BTreeSet<String>>,
    /// Filled only if the source is a running MinIO.
    listed: RefCell<ListedKeys>,
}

impl<'a> KeysPass<'a> {
    pub(super) fn new(
        source: &'a SourceBucket<'a>,
        destination: DestinationBucket<'a>,
        options: PassOptions<'a>,
        report: &'a ImportReport,
    ) -> Self {
        let PassOptions { workers, allows_mass_delete, .. } = options;
        Self {
            source,
            destination,
            options,
            report,
            objects: ObjectPass::new(source, destination, options, report),
            removals: PendingRemovals::new(
                source,
                destination,
                report,
                workers,
                allows_mass_delete,
            ),
            stored_count: Cell::new(0),
            unlisted: RefCell::default(),
            listed: RefCell::default(),
        }
    }

    pub(super) async fn run(&self, lines: &[KeyLine]) -> Result<(), CallError> {
        self.listed_keys().await?;
        let has_named_keys = self.named_keys(lines).await?;
        // MinIO has the same keys in both kinds of listing, so a pass at `CompareDepth::Listing`
        // skips ListObjectsV2 if the source is MinIO.
        let is_early = self.options.depth == CompareDepth::Listing && self.source.server.is_minio;
        let mut searched = ListedKeys::default();
        if self.source.server.is_minio
            && self.source.local.is_none()
            && (!is_early || self.report.mode == PassMode::Plan)
        {
            searched = Box::pin(self.hidden_keys(!lines.is_empty())).await?;
        }
        if self.report.mode != PassMode::Plan && !is_early && self.source.local.is_none() {
            self.visible_keys().await?;
        }
        self.report_unlisted(has_named_keys, &searched);
        self.removals.apply(self.stored_count.get()).await
    }

    async fn listed_keys(&self) -> Result<(), CallError> {
        let (mut sender, keys) = mpsc::channel(KEYS_AHEAD);
        let listing = async move {
            let mut merged =
                MergedListing::new(self.source, &self.destination, self.options.prefix);
            while let Some(key) = merged.next_key().await? {
                if sender.feed(key).await.is_err() {
                    break;
                }
            }
            Ok::<(), CallError>(())
        };
        let working =
            keys.map(Ok).try_for_each_concurrent(self.options.workers, |key| self.listed_key(key));
        // Let the workers finish even if the listing fails. A worker that replaces a version must
        // not be interrupted between removing the old copy and storing the new one.
        let (listed, worked) = futures::join!(listing, working);
        listed.and(worked)
    }

    async fn listed_key(&self, listed: KeyOnBothSides) -> Result<(), CallError> {
        if self.source.local.is_some() {
            return self.local_key(listed).await;
        }
        let needs_lookup = !is_conclusive(self.source, &listed);
        let KeyOnBothSides { key, source, stored, is_out_of_order, .. } = listed;
        if is_out_of_order {
            self.unlisted.borrow_mut().remove(&key);
        } else {
            self.stored_count.set(self.stored_count.get() + stored.len());
        }
        if source.is_empty() && self.unlisted.borrow().len() < UNLISTED_MAX {
            self.unlisted.borrow_mut().insert(key.clone());
        }
        if self.source.server.is_minio && !source.is_empty() {
            self.listed.borrow_mut().add(&key);
        }
        let source = newest_first(source);
        if needs_lookup {
            if !self.look_up(&key, &source, &stored).await? {
                self.unlisted.borrow_mut().remove(&key);
            }
        } else {
            self.sync(&key, &source, &stored).await?;
        }
        self.count(&source);
        Ok(())
    }

    /// Handles a key from a local source. It needs no lookup, because the source has nothing beyond
    /// its listing. Copies are removed only if the source is sure that their versions are gone.
    async fn local_key(&self, listed: KeyOnBothSides) -> Result<(), CallError> {
        let KeyOnBothSides { key, mut source, stored, .. } = listed;
        self.stored_count.set(self.stored_count.get() + stored.len());
        let mut is_complete = !self.source.local.iter().any(BucketInFiles::may_lack_keys);
        source.retain(|row| {
            let Some(omission) = &row.unread else { return true };
            let subject = FindingSubject { version: &row.source_id, ..self.subject(&key) };
            is_complete &= omission.report(self.report, subject, self.source.acceptable);
            false
        });
        let gone = Box::pin(self.objects.key(&key, &source, &stored)).await?;
        self.count(&source);
        if is_complete { self.removals.add(&key, gone).await } else { Ok(()) }
    }

    fn count(&self, versions: &[SourceVersion]) {
        self.report.count(self.source.name, |counts| {
            for version in versions {
                counts.versions += u64::from(!version.is_delete_marker);
                counts.delete_markers += u64::from(version.is_delete_marker);
                counts.bytes += version.size;
            }
        });
    }

    /// Looks a key up at the source, and synchronizes it. Returns whether the lookup found the key.
    async fn look_up(
        &self,
        key: &str,
        listed: &[SourceVersion],
        stored: &[ImportedVersion],
    ) -> Result<bool, CallError> {
        match Box::pin(find_versions(self.source, key, listed, stored)).await {
            Ok(found) => self.sync(key, &found, stored).await.map(|()| !found.is_empty()),
            Err(error) => self.record_failure(key, error).await.map(|()| false),
        }
    }

    async fn record_failure(&self, key: &str, error: CallError) -> Result<(), CallError> {
        if error.is_transient() {
            return self.objects.record(self.subject(key), Err(error)).await;
        }
        self.report.problem(self.subject(key), &format!("cannot be compared: {error}"));
        Ok(())
    }

    async fn sync(
        &self,
        key: &str,
        source: &[SourceVersion],
        stored: &[ImportedVersion],
    ) -> Result<(), CallError> {
        let gone = Box::pin(self.objects.key(key, source, stored)).await?;
        self.removals.add(key, gone).await
    }

    /// Handles the lines of `--keys` that belong to this pass. Returns whether there are any.
    async fn named_keys(&self, lines: &[KeyLine]) -> Result<bool, CallError> {
        let keys: BTreeSet<&str> = lines.iter().flat_map(|line| self.keys_in(line)).collect();
        let lookups = stream::iter(keys)
            .map(|key| async move { self.named_key(key).await.map(|exists| (key, exists)) });
        let exists: BTreeMap<&str, bool> =
            lookups.buffer_unordered(self.options.workers).try_collect().await?;
        // A missing key is only a warning, because it may have been deleted. If all keys are
        // missing, the file is more likely wrong, so that is a problem.
        let has_found_any = exists.values().any(|exists| *exists);
        let report = if has_found_any { ImportReport::warn } else { ImportReport::problem };
        for line in lines {
            let keys = self.keys_in(line);
            if !keys.is_empty() && !keys.iter().any(|key| exists[key]) {
                let why = "names no object of the source; correct or remove it";
                report(self.report, self.subject(""), &format!("{} {why}", line.describe()));
            }
        }
        Ok(!exists.is_empty())
    }

    fn keys_in<'b>(&self, line: &'b KeyLine) -> Vec<&'b str> {
        let readings = line.readings.iter().filter(|(bucket, _)| bucket == self.source.name);
        let keys = readings.map(|(_, key)| key.as_str());
        keys.filter(|key| key.starts_with(self.options.prefix)).collect()
    }

    /// Handles one key of `--keys`. Returns false if neither side has the key.
    async fn named_key(&self, key: &str) -> Result<bool, CallError> {
        // The pass over the listings has handled every key that has a copy.
        if self.is_handled(key) || !self.destination.versions_of(key).await?.is_empty() {
            return Ok(true);
        }
        match Box::pin(find_versions(self.source, key, &[], &[])).await {
            Ok(found) if found.is_empty() => return Ok(false),
            Ok(found) if found.iter().all(|version| version.is_delete_marker) => {
                let message = "deleted at the source; its older versions, if any, cannot be listed";
                self.report.warn(self.subject(key), message);
            }
            Ok(found) => self.sync(key, &found, &[]).await?,
            Err(error) if error.has_code("XMinioInvalidObjectName") => return Ok(false),
            Err(error) => self.record_failure(key, error).await?,
        }
        Ok(true)
    }

    /// Handles the keys that MinIO hides, and returns the keys below which it has searched. If it
    /// cannot search, a verification needs `--keys` or `--accept-unknown keys`.
    async fn hidden_keys(&self, has_key_file: bool) -> Result<ListedKeys, CallError> {
        let listed = self.listed.take();
        if !self.options.prefix.is_empty() {
            let message = "with --prefix, the keys that MinIO does not list are left out";
            self.report.warn(self.subject(""), message);
            return Ok(ListedKeys::default());
        }
        let why = match listed.find_hidden(self.source.server.http()?, self.source.name).await {
            Ok(hidden) => {
                let lookups = stream::iter(&hidden).map(Ok);
                let look_up = |key| self.named_key(String::as_str(key)).map_ok(drop);
                lookups.try_for_each_concurrent(self.options.workers, look_up).await?;
                return Ok(listed);
            }
            // MinIO's policies cannot name the action of this call.
            Err(error) if error.status_from(ServerRole::Source) == Some(403) => {
                "that needs MinIO's root user, or a key with admin:*".to_owned()
            }
            Err(error) => error.to_string(),
        };
        if !has_key_file && self.source.accept_unknown(UnknownKind::Keys).is_err() {
            let message = format!(
                "MinIO does not list a key such as a/b while an object a exists, and cannot be \
                 searched for such keys: {why}. To finish, stop MinIO and use --drives, name them \
                 with --keys FILE, or pass --accept-unknown keys if there are none"
            );
            let is_verify = self.report.mode == PassMode::Verify;
            let report = if is_verify { ImportReport::problem } else { ImportReport::warn };
            report(self.report, self.subject(""), &message);
        }
        Ok(ListedKeys::default())
    }

    /// Compares the current objects as clients see them. `run` looks up the keys that differ, and
    /// copies them.
    async fn visible_keys(&self) -> Result<(), CallError> {
        let name = self.source.name;
        let source = &VisibleBucket { http: self.source.server.http()?, name };
        let destination = &VisibleBucket { http: self.destination.http, name };
        let keys = disputed_keys(source, destination, self.options.prefix);
        keys.try_for_each_concurrent(self.options.workers, |disputed| async move {
            let key = disputed.key.as_str();
            if self.is_handled(key) {
                return Ok(());
            }
            match confirm_difference(source, destination, &disputed).await {
                Ok(Some(why)) if self.report.difference(self.subject(key), why) => {
                    let stored = self.destination.versions_of(key).await?;
                    self.look_up(key, &[], &stored).await.map(drop)
                }
                Ok(_) => Ok(()),
                Err(error) => self.record_failure(key, error).await,
            }
        })
        .await
    }

    /// Reports the copied keys that the source's listing omits. Such a listing may also omit keys
    /// that were never copied. `verify` therefore fails, unless `--keys` names keys for this pass,
    /// `--accept-unknown keys` is given, or the keys are below those that were `searched`.
    fn report_unlisted(&self, has_named_keys: bool, searched: &ListedKeys) {
        let unlisted = self.unlisted.take();
        for key in &unlisted {
            let message = "compared by name, because the source has it although it does not list \
                           it; versions that were never current during a pass may be missing";
            self.report.warn(self.subject(key), message);
        }
        if self.report.mode == PassMode::Verify
            && !has_named_keys
            && let Some(key) = unlisted.iter().find(|key| !searched.hides(key))
            && let Err(error) = self.source.accept_unknown(UnknownKind::Keys)
        {
            self.report.problem(self.subject(key), &error.to_string());
        }
    }

    fn is_handled(&self, key: &str) -> bool {
        self.report.has_problem(self.source.name, key) || self.removals.has_key(key)
    }

    fn subject<'b>(&'b self, key: &'b str) -> FindingSubject<'b> {
        FindingSubject { bucket: self.source.name, key, version: "" }
    }
}
