//! The implementation of [`TierService`]: the commands of operators, lifecycle jobs and clients.

use holdfast_engine_api::{StoreError, api::IsDue, remote_body::VersionName};
use holdfast_macros::dyn_async;
use holdfast_services::tiers::{RECALL_JOB, RestoreOutcome, TierService, TransitionOutcome};
use holdfast_types::{
    ClusterLevel,
    view::{JobView, TierPause, TierPhase, TierSettings, TierView},
};

use crate::{
    claims,
    error::TierError,
    moved::{MovedPages, MovedVersion, names_of},
    recall::TIER_ID,
    records::{TierRecord, TierRecords, TierState, find_record},
    restore,
    suitability::{normalize, try_out},
    tiers::{Tiers, no_such_tier},
    transition,
};

/// Each tier has connections and metrics on every node.
const TIERS_MAX: usize = 64;

#[dyn_async]
impl TierService for Tiers {
    async fn list(&self) -> Result<Vec<TierView>, StoreError> {
        let records = self.records.read().await?;
        if records.is_empty() {
            return Ok(Vec::new());
        }
        self.states.read().await?;
        let mut views = Vec::new();
        for record in records.values() {
            views.push(self.view(record).await?);
        }
        views.sort_by_cached_key(|it| (it.settings.name.clone(), it.phase as u8));
        Ok(views)
    }

    async fn add(&self, settings: TierSettings, secret_key: &str) -> Result<TierView, StoreError> {
        self.store.require_level(ClusterLevel::RECORDS, "a tier").await?;
        let mut record = TierRecord {
            id: self.config.random.next_u64(),
            settings: normalize(settings).map_err(invalid)?,
            created_micros: self.now_micros(),
            losses: self.store.losses(),
            ..TierRecord::default()
        };
        record.sealed_key = self.seal(&record, secret_key).await?;
        let name = &record.settings.name;
        let check_room = |records: &TierRecords| {
            if find_record(records, name).is_some_and(|it| !it.is_removed()) {
                return Err(invalid(format!("tier {name} exists already")));
            }
            let is_full = records.len() >= TIERS_MAX;
            if is_full {
                Err(invalid(format!("a cluster has at most {TIERS_MAX} tiers")))
            } else {
                Ok(())
            }
        };
        check_room(&*self.records.read().await?)?;
        let tier = self.connect(&record, secret_key).map_err(refusal)?;
        try_out(&tier, &*self.store, self.draw_id()).await.map_err(refusal)?;
        let insert = |records: &mut TierRecords| {
            check_room(records).map(|()| records.insert(record.id, record.clone()))
        };
        self.records.try_change(insert).await?;
        self.wake_worker.notify_one();
        self.view(&record).await
    }

    async fn edit(
        &self,
        settings: TierSettings,
        secret_key: Option<&str>,
    ) -> Result<TierView, StoreError> {
        let old = self.record(&settings.name).await?;
        let name = old.settings.name.clone();
        let settings = normalize(TierSettings { name, ..settings }).map_err(invalid)?;
        let mut new = TierRecord { settings, ..old.clone() };
        let key = match secret_key {
            Some(key) => key.to_owned(),
            None => self.secret_key(&old).await.map_err(refusal)?,
        };
        new.sealed_key = self.seal(&new, &key).await?;
        self.try_settings(&new, &key).await.map_err(refusal)?;
        let [before, after] = [&old, &new].map(|it| &it.settings);
        if (&before.endpoints, &before.bucket, &before.prefix)
            != (&after.endpoints, &after.bucket, &after.prefix)
        {
            self.check_has_data(&new, &key).await.map_err(refusal)?;
        }
        let replace = |record: &mut TierRecord| {
            (record.settings, record.sealed_key) = (new.settings.clone(), new.sealed_key.clone());
        };
        self.edit_record(new.id, &replace).await?;
        self.note_working(new.id).await?;
        self.view(&new).await
    }

    async fn has_secret_key(&self, name: &str, secret_key: &str) -> Result<bool, StoreError> {
        let opened = self.record(name).await?.open_secret(self.users.keys().await?);
        Ok(opened.is_some_and(|(key, _)| key == secret_key))
    }

    async fn verify(&self, name: &str) -> Result<(), StoreError> {
        let record = self.record(name).await?;
        let tried = async { self.try_settings(&record, &self.secret_key(&record).await?).await };
        tried.await.map_err(|error| error.of_tier(name))?;
        self.note_working(record.id).await
    }

    async fn recall(&self, name: &str) -> Result<JobView, StoreError> {
        let record = self.record(name).await?;
        if record.is_removed() {
            return Err(no_such_tier(name));
        }
        self.edit_record(record.id, &|it| change_phase(it, TierPhase::Open, TierPhase::Closed))
            .await?;
        let id = &record.text_id();
        let is_same = |job: &JobView| job.kind == RECALL_JOB && job.argument(TIER_ID) == id;
        let mut jobs = self.jobs.list().await?.jobs.into_iter();
        if let Some(running) = jobs.find(|job| is_same(job) && !job.has_ended()) {
            return Ok(running);
        }
        let arguments = [("tier", &*record.settings.name), (TIER_ID, id)];
        self.jobs.start(self.jobs.draft(RECALL_JOB, "", &arguments)).await
    }

    async fn resume(&self, name: &str) -> Result<(), StoreError> {
        let record = self.record(name).await?;
        if self.config.exchange.may_be_copy().await? {
            let message = format!(
                "{}; if its original is gone for good, first run `adminctl backup finish \
                 --resume-replication`",
                TierPause::Restored.cause()
            );
            return Err(StoreError::InvalidRequest { message });
        }
        let take_over = async {
            let link = self.link(&record).await?;
            claims::delete_claims(&link, &claims::list_claims(self, &link).await?.foreign).await?;
            claims::probe(self, &link).await
        };
        take_over.await.map_err(|error| error.of_tier(name))?;
        let losses = self.store.losses();
        let open = |record: &mut TierRecord| {
            record.losses = record.losses.max(losses);
            change_phase(record, TierPhase::Closed, TierPhase::Open);
        };
        self.edit_record(record.id, &open).await?;
        self.request_check(record.id).await
    }

    async fn remove(&self, name: &str, abandon: bool) -> Result<(), StoreError> {
        let record = self.record(name).await?;
        if let Some(first) = self.first_moved(record.id, 1).await?.pop() {
            let message = format!(
                "tier {name} has data, such as {}/{}; run `adminctl tier recall {name}`, or delete \
                 those versions",
                first.name.bucket,
                String::from_utf8_lossy(&first.name.key)
            );
            return Err(StoreError::InvalidRequest { message });
        }
        // A version that arrives after this scan stays readable, and a check brings it back
        // (INV-TIER-6).
        let remove = |record: &mut TierRecord| {
            let is_abandoned = abandon || record.phase == TierPhase::Abandoned;
            record.phase = if is_abandoned { TierPhase::Abandoned } else { TierPhase::Removed };
        };
        self.edit_record(record.id, &remove).await?;
        self.request_check(record.id).await
    }

    async fn transition(
        &self,
        version: &VersionName,
        tier: &str,
        is_due: &IsDue<'_>,
    ) -> Result<TransitionOutcome, StoreError> {
        transition::move_out(self, version, tier, is_due).await
    }

    async fn restore(
        &self,
        version: &VersionName,
        days: u32,
    ) -> Result<RestoreOutcome, StoreError> {
        restore::request_restore(self, version, days).await
    }
}

impl Tiers {
    /// The newest record of a tier, by its name or ID.
    async fn record(&self, name: &str) -> Result<TierRecord, StoreError> {
        find_record(&*self.records.read().await?, name).cloned().ok_or_else(|| no_such_tier(name))
    }

    async fn edit_record(
        &self,
        id: u64,
        edit: &(dyn Fn(&mut TierRecord) + Sync),
    ) -> Result<(), StoreError> {
        self.records.change(&|records| records.get_mut(&id).into_iter().for_each(edit)).await?;
        // The cached copy shows a change only after a read.
        self.records.read().await.map(drop)
    }

    async fn view(&self, record: &TierRecord) -> Result<TierView, StoreError> {
        let view = TierView {
            id: record.text_id(),
            settings: record.settings.clone(),
            phase: record.phase,
            created_micros: record.created_micros,
            ..TierView::default()
        };
        if record.phase == TierPhase::Abandoned {
            return Ok(view);
        }
        let state = self.with_state(record.id, TierState::clone).await?;
        let read_error = state.failed_read.map(|it| it.error).unwrap_or_default();
        let TierState { error, write_error, unsuitable, check, check_error, lost, .. } = state;
        let write_error = if unsuitable.is_empty() { write_error } else { unsuitable };
        let check_error = if check_error.is_empty() { read_error } else { check_error };
        let pause = self.pause(record).await?;
        Ok(TierView { pause, error, write_error, check, check_error, lost, ..view })
    }

    /// Tries an existing tier. A cluster that may be a copy only reads (INV-TIER-4).
    async fn try_settings(&self, record: &TierRecord, key: &str) -> Result<(), TierError> {
        let tier = self.connect(record, key)?;
        match self.condition().await?.may_be_copy {
            true => tier.names_in(&tier.root.claims()).await.map(drop),
            false => try_out(&tier, &*self.store, self.draw_id()).await,
        }
    }

    /// Fails unless a new location has some of the tier's objects, if there are any.
    async fn check_has_data(&self, record: &TierRecord, key: &str) -> Result<(), TierError> {
        let tier = self.connect(record, key)?;
        // The check that follows compares all objects.
        for first in self.first_moved(record.id, usize::MAX).await? {
            if let Err(error) = tier.open(&first.remote, 0..1).await {
                let key = tier.root.object_of(&first.remote);
                let why = format!("{key}: {error}; copy the tier's data to the new location");
                return Err(TierError::Unsuitable(why));
            }
        }
        Ok(())
    }

    /// The first version in the tier of each bucket that has any, for at most `limit` buckets.
    async fn first_moved(&self, id: u64, limit: usize) -> Result<Vec<MovedVersion>, StoreError> {
        let names = names_of(&*self.store, &self.state(id).await?.buckets).await?;
        let mut found = Vec::new();
        for bucket in names.keys() {
            let mut pages = MovedPages::new(&*self.store, (&names, *bucket), id);
            while found.len() < limit
                && let Some(versions) = pages.next().await?
            {
                if let Some(first) = versions.into_iter().next() {
                    found.push(first);
                    break;
                }
            }
        }
        Ok(found)
    }

    /// Clears the errors that a successful try has disproved, and has the rest checked.
    async fn note_working(&self, id: u64) -> Result<(), StoreError> {
        let clear = |state: &mut TierState| {
            state.error.clear();
            state.write_error.clear();
            state.unsuitable.clear();
        };
        self.edit_state(id, &clear).await?;
        self.request_check(id).await
    }
}

fn change_phase(record: &mut TierRecord, from: TierPhase, to: TierPhase) {
    if record.phase == from {
        record.phase = to;
    }
}

fn invalid(message: String) -> StoreError {
    StoreError::InvalidArgument { message }
}

/// The error for settings that do not work.
fn refusal(error: TierError) -> StoreError {
    match error {
        TierError::Local(error) => error,
        error => invalid(format!("cannot use the tier: {error}")),
    }
}
