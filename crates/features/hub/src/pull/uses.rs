//! When each commit was last used, for prunes and evictions.
//!
//! Within seconds, every process reports its uses to one node, the *keeper*. The keeper has the
//! exact times in memory, and stores them less often.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use holdfast_engine_api::replication::SiteSetting;
use holdfast_hub_format::{CommitUses, Repository};

use super::{cache_pins::read_pins, calls::OwnerCall, documents::UseRecord, state::HubNode};
use crate::response::HubResult;

/// How often the sender looks for new uses. If the last batch already named all their commits, the
/// next batch is delayed until `REPEAT_MICROS` after the last.
const SEND_TICK: Duration = Duration::from_millis(50);
const REPEAT_MICROS: u64 = 2_000_000;

/// The stored times may lag by this much, plus `LAG_MICROS_PER_ENTRY` for each stored entry. The
/// share of time that is spent on writing them is then the same for any number of entries.
const LAG_MICROS: u64 = 5_000_000;
const LAG_MICROS_PER_ENTRY: u64 = 50_000;

const ENTRIES_MAX: usize = 20_000;

/// The most uses in one call, so that they fit in its body.
const SENT_MAX: usize = 500;

/// Notes that a client uses a commit now.
pub(crate) fn note_use(hub: &Arc<HubNode>, repository: &Repository, commit: &str) {
    let mut unsent = hub.unsent_uses.lock();
    if unsent.is_none() {
        tokio::spawn(send_uses(hub.clone()));
    }
    let now = hub.bucket.clock.wall_micros();
    unsent.get_or_insert_default().insert(repository.files_prefix(commit), now);
}

async fn send_uses(hub: Arc<HubNode>) {
    let mut last = BTreeMap::new();
    let mut repeat_at = 0;
    loop {
        let may_repeat = hub.now_micros() >= repeat_at;
        let batch: BTreeMap<String, u64> = {
            let mut slot = hub.unsent_uses.lock();
            let unsent = slot.get_or_insert_default();
            if may_repeat && unsent.is_empty() {
                *slot = None;
                return;
            }
            let is_due = may_repeat || unsent.keys().any(|it| !last.contains_key(it));
            let count = if is_due { SENT_MAX } else { 0 };
            std::iter::from_fn(|| unsent.pop_first()).take(count).collect()
        };
        if !batch.is_empty() {
            if hub.ask::<()>(OwnerCall::Used(batch.clone())).await.is_err() {
                merge(hub.unsent_uses.lock().get_or_insert_default(), &batch);
            }
            last = batch;
            repeat_at = hub.now_micros() + REPEAT_MICROS;
        }
        tokio::time::sleep(SEND_TICK).await;
    }
}

/// Serves [`OwnerCall::Used`].
pub(super) async fn record_uses(hub: &HubNode, uses: BTreeMap<String, u64>) -> HubResult<()> {
    merge(&mut hub.uses.lock(), &uses);
    if hub.use_record.read().await?.term == 0 {
        begin_record(hub).await?;
    }
    let stored = &hub.use_record.read().await?.used_at;
    let lag = LAG_MICROS + LAG_MICROS_PER_ENTRY * stored.len() as u64;
    if uses.iter().all(|(name, at)| stored.get(name).is_some_and(|stored| *at < stored + lag)) {
        return Ok(());
    }
    let unstored = hub.uses.lock().clone();
    let store = |record: &mut UseRecord| {
        merge(&mut record.used_at, &unstored);
        while record.used_at.len() > ENTRIES_MAX {
            let oldest = record.used_at.values().min().copied().unwrap_or(0);
            record.used_at.retain(|_, at| *at > oldest);
            record.known_since = record.known_since.max(oldest);
        }
    };
    hub.use_record.change(&store).await?;
    hub.uses.lock().retain(|name, at| unstored.get(name) != Some(at));
    Ok(())
}

pub(super) async fn all_uses(hub: &HubNode) -> HubResult<UseRecord> {
    let mut unstored = hub.unsent_uses.lock().clone().unwrap_or_default();
    merge(&mut unstored, &hub.uses.lock());
    let mut record = Arc::unwrap_or_clone(hub.use_record.read().await?);
    merge(&mut record.used_at, &unstored);
    Ok(record)
}

/// Sets `known_since`, the time from which the record is complete. That happens at the first
/// use, and again after the primary site has changed.
async fn begin_record(hub: &HubNode) -> HubResult<()> {
    let term = SiteSetting::of(&hub.bucket.settings().await?.texts).map_or(1, |it| it.term.max(1));
    if term > hub.use_record.read().await?.term {
        let now = hub.bucket.clock.wall_micros();
        let restart = |record: &mut UseRecord| {
            record.term = term;
            record.known_since = now;
        };
        hub.use_record.change(&restart).await?;
    }
    Ok(())
}

/// Serves [`OwnerCall::Uses`].
pub(super) async fn uses_of(hub: &HubNode, repository: &Repository) -> HubResult<CommitUses> {
    begin_record(hub).await?;
    let record = all_uses(hub).await?;
    let prefix = repository.prefix();
    let used_at = record.used_at.iter().filter_map(|(name, at)| {
        Some((name.strip_prefix(&prefix)?.trim_end_matches('/').to_owned(), at / 1_000_000))
    });
    let used_at = used_at.collect();
    let cache_pins = read_pins(&hub.bucket, repository).await?;
    Ok(CommitUses { used_at, known_since: record.known_since / 1_000_000, cache_pins })
}

fn merge(all: &mut BTreeMap<String, u64>, new: &BTreeMap<String, u64>) {
    for (name, at) in new {
        let known = all.entry(name.clone()).or_default();
        *known = (*known).max(*at);
    }
}
