//! [`TierCheck`]: compares a tier with the versions of the cluster, bucket by bucket.
//!
//! It lists the bucket first, and the tier afterwards. A version's remote object is older than its
//! record, so one that the tier does not list is missing (INV-TIER-5). An object that no listed
//! version uses goes to `unused`. Checks of one tier may overlap.

use std::{collections::BTreeSet, sync::Arc};

use futures::{StreamExt, stream};
use holdfast_engine_api::StoreError;
use holdfast_types::{
    BucketId,
    view::{TierCheckView, TierLossView, TierPhase},
};

use crate::{
    claims,
    error::TierError,
    format::RemoteId,
    moved::{CurrentNames, MovedPages, MovedVersion, names_of},
    records::{LOSSES_MAX, TierState},
    restore::{self, ReturnKind},
    tiers::{TierLink, Tiers},
    unused::{self, CheckTimes, CleanupStep, RemoteEntry},
    used_ids::UsedIds,
};

/// The IDs that a check holds at once, in 72 MiB.
const IDS_MAX: usize = 8 << 20;

/// The remote objects whose steps run together.
const STEPS_AT_ONCE: usize = 32;

/// The versions whose restores are finished or expired at once.
const RESTORES_AT_ONCE: usize = 8;

/// One check of one tier.
pub(crate) struct TierCheck<'a> {
    tiers: &'a Tiers,
    link: &'a Arc<TierLink>,
    /// The tier's state at the start.
    before: TierState,
    /// Read after the IDs, so a bucket without a name is deleted.
    names: CurrentNames,
    times: CheckTimes,
    totals: TierCheckView,
    lost: Vec<TierLossView>,
    /// The first failure that did not end the check.
    error: Option<String>,
    /// The IDs that the tier has listed.
    listed: u64,
    /// The deleted buckets of which nothing is left in the tier.
    gone: BTreeSet<BucketId>,
}

impl<'a> TierCheck<'a> {
    /// Checks the tier, and stores the result.
    pub(crate) async fn run(tiers: &'a Tiers, link: &'a Arc<TierLink>) -> Result<(), StoreError> {
        let began = tiers.now_micros();
        let day = tiers.days_micros(1);
        let keep = tiers.days_micros(link.record.settings.keep_days.max(1));
        let mut check = Self {
            tiers,
            link,
            before: tiers.state(link.record.id).await?,
            names: CurrentNames::new(),
            times: CheckTimes { began, day, keep },
            totals: TierCheckView { began_micros: began, ..TierCheckView::default() },
            lost: Vec::new(),
            error: None,
            listed: 0,
            gone: BTreeSet::new(),
        };
        let outcome = check.compare_all().await;
        let is_complete = check.note(outcome).is_some();
        tiers.edit_state(link.record.id, &|state| check.store_in(state, is_complete)).await?;
        let since = check.before.empty_since_micros.filter(|_| check.is_left_empty());
        // A day is long enough for every upload and swap that began before the removal.
        if since.is_some_and(|since| since + day <= began) {
            check.forget().await.map_err(|error| error.of_tier(&link.record.settings.name))?;
        }
        Ok(())
    }

    fn note<T>(&mut self, outcome: Result<T, TierError>) -> Option<T> {
        outcome.map_err(|error| self.error.get_or_insert_with(|| error.to_string())).ok()
    }

    fn is_abandoned(&self) -> bool {
        self.link.record.phase == TierPhase::Abandoned
    }

    async fn compare_all(&mut self) -> Result<(), TierError> {
        let Self { tiers, link, .. } = *self;
        let mut buckets = self.before.buckets.clone();
        if !self.is_abandoned() {
            claims::probe(tiers, link).await?;
            // A full tier refuses the claim, and only deletes can make room there.
            self.note(claims::claim(tiers, link).await);
            let directories = link.bucket.names_in(&link.bucket.root.data()).await?;
            let directories: Vec<BucketId> = directories.iter().flat_map(|it| it.parse()).collect();
            if !directories.iter().all(|it| buckets.contains(it)) {
                let add = |state: &mut TierState| state.buckets.extend(&directories);
                tiers.edit_state(link.record.id, &add).await?;
                buckets.extend(directories);
            }
        }
        self.names = names_of(&*tiers.store, &buckets).await?;
        for bucket in buckets {
            self.compare(bucket).await?;
        }
        for loss in self.before.lost.clone() {
            self.check_again(loss).await?;
        }
        if !self.is_abandoned() && tiers.obstacle(&link.record).await?.is_none() {
            let CheckTimes { began, keep, .. } = self.times;
            self.note(link.bucket.abort_uploads_before(began.saturating_sub(keep)).await);
        }
        Ok(())
    }

    async fn compare(&mut self, bucket: BucketId) -> Result<(), TierError> {
        let listed = self.listed;
        let mut next = Some(0);
        while let Some(start) = next {
            let mut used = UsedIds::new(start, IDS_MAX);
            let mut pages = self.pages_of(bucket);
            while let Some(versions) = pages.next().await? {
                versions.iter().for_each(|it| used.add(it.remote.nonce));
                if start == 0 {
                    self.count_and_tend(versions).await;
                }
            }
            used.finish();
            if self.is_abandoned() {
                break;
            }
            self.visit_remote(bucket, start, &mut used).await?;
            if used.has_unlisted() {
                self.name_missing(bucket, &used).await?;
            }
            if !self.names.contains_key(&bucket) && self.listed == listed {
                self.gone.insert(bucket);
            }
            next = used.end;
        }
        Ok(())
    }

    fn pages_of(&self, bucket: BucketId) -> MovedPages<'a> {
        MovedPages::new(&*self.tiers.store, (&self.names, bucket), self.link.record.id)
    }

    async fn count_and_tend(&mut self, mut versions: Vec<MovedVersion>) {
        let Self { tiers, link, .. } = *self;
        for version in &versions {
            self.totals.versions += 1;
            self.totals.objects += u64::from(version.is_latest);
            self.totals.bytes += version.size;
        }
        versions.retain(|it| link.record.is_removed() || it.remote.restore_until_micros != 0);
        let tended = stream::iter(versions).map(|version| Box::pin(tend(tiers, link, version)));
        for outcome in tended.buffer_unordered(RESTORES_AT_ONCE).collect::<Vec<_>>().await {
            self.note(outcome);
        }
    }

    /// Goes through the tier's listing of the range of `used`, which begins at `start`.
    async fn visit_remote(
        &mut self,
        bucket: BucketId,
        start: u64,
        used: &mut UsedIds,
    ) -> Result<(), TierError> {
        let link = self.link;
        let directory = link.bucket.root.directory(bucket);
        let after = if start == 0 { String::new() } else { format!("{directory}{start:016x}") };
        let mut cursor = link.bucket.list(&directory, after);
        let mut steps = Vec::new();
        while let Some(group) = cursor.peek().await?.map(str::to_owned) {
            let Some(entry) = RemoteEntry::of(&cursor.take(&group).await?) else { continue };
            if used.end.is_some_and(|end| entry.id.nonce >= end) {
                break;
            }
            // A server may ignore where the listing should start.
            if !used.covers(entry.id.nonce) {
                continue;
            }
            self.listed += 1;
            let is_used = used.visit(entry.id.nonce, entry.size.is_some() && !entry.is_archived);
            match entry.next_step(is_used, self.times) {
                CleanupStep::Leave => {}
                step => steps.push((entry, step)),
            }
            if steps.len() == STEPS_AT_ONCE {
                self.take_steps(bucket, std::mem::take(&mut steps)).await;
            }
        }
        self.take_steps(bucket, steps).await;
        Ok(())
    }

    async fn take_steps(&mut self, bucket: BucketId, steps: Vec<(RemoteEntry, CleanupStep)>) {
        let Self { tiers, link, times, .. } = *self;
        let mut running = Vec::new();
        for (entry, step) in &steps {
            let step = unused::clean_up(tiers, link, &self.names, (bucket, entry), (*step, times));
            running.push(Box::pin(step));
        }
        let outcomes = futures::future::join_all(running).await;
        for ((entry, step), outcome) in steps.iter().zip(outcomes) {
            if self.note(outcome) != Some(true) && *step != CleanupStep::Unmark {
                self.totals.unused += 1;
                self.totals.unused_bytes += entry.size.unwrap_or(0);
            }
        }
    }

    /// Finds the versions whose objects the tier has not listed. Only the first ones are confirmed.
    async fn name_missing(&mut self, bucket: BucketId, used: &UsedIds) -> Result<(), TierError> {
        let link = self.link;
        let mut pages = self.pages_of(bucket);
        while let Some(versions) = pages.next().await? {
            for MovedVersion { name, remote, .. } in versions {
                if remote.is_local || !used.is_unlisted(remote.nonce) {
                    continue;
                }
                if self.lost.len() < LOSSES_MAX {
                    let Err(error) = link.bucket.open(&remote, 0..1).await else {
                        continue;
                    };
                    if !error.is_loss() {
                        return Err(error);
                    }
                    self.lost.push(link.loss((&name, &remote), &error));
                }
                self.totals.missing += 1;
            }
        }
        Ok(())
    }

    /// Keeps an earlier loss until its version is gone or readable, even if the object is listed.
    async fn check_again(&mut self, mut loss: TierLossView) -> Result<(), TierError> {
        // Its bucket may have a new name.
        let directory = |bucket| self.link.bucket.root.directory(bucket);
        let own = self.names.iter().find(|(id, _)| loss.remote_key.starts_with(&directory(**id)));
        loss.bucket = own.map_or(loss.bucket, |(_, name)| name.clone());
        if self.lost.iter().all(|it| it.remote_key != loss.remote_key)
            && let Some((name, remote)) = restore::find_reported(self.tiers, &loss).await?
        {
            match self.link.bucket.verify(&remote).await {
                Err(error) if error.is_loss() => {
                    self.lost.push(self.link.loss((&name, &remote), &error));
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }

    fn is_left_empty(&self) -> bool {
        let is_empty = self.error.is_none() && self.totals.versions == 0 && self.listed == 0;
        self.link.record.is_removed() && is_empty
    }

    fn store_in(&self, state: &mut TierState, is_complete: bool) {
        let CheckTimes { began, day, .. } = self.times;
        let pause = match (is_complete, &self.error) {
            (true, None) => day,
            (true, Some(_)) => day / 4,
            (false, _) => day / 24,
        };
        if state.requests == self.before.requests {
            state.due_micros = self.tiers.now_micros() + pause;
        }
        state.check_error = self.error.clone().unwrap_or_default();
        state.empty_since_micros =
            self.is_left_empty().then(|| state.empty_since_micros.unwrap_or(began));
        // Rules retry every day, so nothing wants to write any more.
        if state.write_error_micros + 2 * day < began {
            state.write_error.clear();
        }
        if is_complete {
            state.check = Some(self.totals.clone());
            state.buckets.retain(|it| !self.gone.contains(it));
            state.lost.retain(|it| !self.before.lost.contains(it));
            for loss in &self.lost {
                if state.wants_loss(loss) {
                    state.lost.push(loss.clone());
                }
            }
        }
    }

    /// Deletes the last traces of a removed tier.
    async fn forget(&self) -> Result<(), TierError> {
        let Self { tiers, link, .. } = *self;
        if !self.is_abandoned() {
            if tiers.obstacle(&link.record).await?.is_some() {
                return Ok(());
            }
            claims::delete_claims(link, &claims::list_claims(tiers, link).await?.own).await?;
        } else if tiers.condition().await?.is_backing_up {
            return Ok(());
        }
        let id = link.record.id;
        tiers.records.change(&|records| _ = records.remove(&id)).await?;
        Ok(tiers.states.change(&|states| _ = states.remove(&id)).await.map(drop)?)
    }
}

/// Does what is due for a version that is being restored, is restored, or is in a removed tier.
async fn tend(tiers: &Tiers, link: &Arc<TierLink>, version: MovedVersion) -> Result<(), TierError> {
    let MovedVersion { name, remote, .. } = &version;
    let body = (name, RemoteId::of(remote));
    if tiers.condition().await?.is_backing_up {
        return Ok(());
    }
    if link.record.is_removed() {
        // Its transition overtook the removal.
        return Ok(restore::bring_back(tiers, link, body, ReturnKind::Recall).await?);
    }
    if remote.restore_until_micros <= tiers.now_micros() {
        let is_open = link.record.phase == TierPhase::Open;
        if is_open && tiers.obstacle(&link.record).await?.is_none() {
            restore::expire_copy(tiers, link, body).await?;
        }
    } else if remote.is_restoring() && !tiers.restoring.lock().contains(&body.1) {
        restore::bring_back(tiers, link, body, ReturnKind::Restore).await?;
    }
    Ok(())
}
