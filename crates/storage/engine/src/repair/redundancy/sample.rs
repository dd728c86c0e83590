//! Reads a random sample of the shards that the indexes list, because an index does not notice
//! that the bytes behind it are gone.

use futures::future::join_all;
use holdfast_engine_api::StoreError;
use holdfast_register::HolderMask;
use holdfast_types::{limits::INLINE_SHARD_BYTES_MAX, view::ShardState};

use crate::{
    body::stored::RegisterLocator,
    repair::{
        compare::ComparedRegister,
        copies::EntryCopies,
        stamps::{StampCache, with_register},
    },
    set::Set,
};

/// A pass samples the first pages until it has this many small and this many large bodies. After
/// that, it samples one of each size from every page.
const FIRST_SAMPLES: usize = 32;

/// Picks and reads the samples of one pass.
pub(super) struct ShardSampler<'a> {
    set: &'a Set,
    /// The numbers of small and of large bodies picked so far. They are counted separately, because
    /// small shards are in the log and large ones in the volumes.
    picked: [usize; 2],
    /// By slot: the reads that found the shard intact or corrupt, minus the reads that failed.
    balance: Vec<i64>,
}

/// The results of the samples of one page.
#[derive(Default)]
pub(super) struct SampleResult {
    pub(super) shards: u64,
    pub(super) corrupt: u64,
    pub(super) corrupt_slots: HolderMask,
}

impl<'a> ShardSampler<'a> {
    pub(super) fn new(set: &'a Set) -> Self {
        Self { set, picked: [0; 2], balance: vec![0; usize::from(set.drives.n())] }
    }

    /// The number of drives on which most reads failed, so that their data is unknown.
    pub(super) fn unread_drives(&self) -> u8 {
        self.balance.iter().filter(|balance| **balance < 0).count() as u8
    }

    pub(super) fn pick(&mut self, page: &[ComparedRegister]) -> Vec<ComparedRegister> {
        let mut kinds = [Vec::new(), Vec::new()];
        for compared in page {
            if let Some(head) = compared.head().filter(|it| it.settled && it.data_shards > 0) {
                let is_large =
                    head.body_bytes > INLINE_SHARD_BYTES_MAX * u64::from(head.data_shards);
                kinds[usize::from(is_large)].push(compared);
            }
        }
        let mut samples = Vec::new();
        for (kind, mut left) in kinds.into_iter().enumerate() {
            let wanted = FIRST_SAMPLES.saturating_sub(self.picked[kind]).max(1);
            let count = wanted.min(left.len());
            self.picked[kind] += count;
            for _ in 0..count {
                let at = self.set.drives.random.next_u64() % left.len() as u64;
                samples.push(left.swap_remove(at as usize).clone());
            }
        }
        samples
    }

    pub(super) async fn read(&mut self, samples: Vec<ComparedRegister>) -> SampleResult {
        let stamps = &StampCache::default();
        let mut result = SampleResult::default();
        for ComparedRegister { key, version, held } in samples {
            let states = match with_register(self.set, stamps, &key, version, read_stripe).await {
                Ok(states) => states.unwrap_or_default(),
                Err(_) => held.iter().map(|(slot, _)| (*slot, ShardState::Unknown)).collect(),
            };
            for (slot, state) in states {
                if state == ShardState::Unknown {
                    self.balance[slot] -= 1;
                    continue;
                }
                self.balance[slot] += 1;
                result.shards += 1;
                if state == ShardState::Missing {
                    result.corrupt += 1;
                    result.corrupt_slots = result.corrupt_slots.with(slot as u8);
                }
            }
        }
        result
    }
}

/// Verifies one random stripe on every drive that claims to have its shard. Returns the states by
/// slot.
async fn read_stripe(
    register: RegisterLocator,
) -> Result<Option<Vec<(usize, ShardState)>>, StoreError> {
    let Some(EntryCopies { head, .. }) = EntryCopies::read(&register).await? else {
        return Ok(None);
    };
    let random = &register.drives.random;
    let part = random.next_u64() % head.entry.parts.len().max(1) as u64;
    let body = match head.entry.parts.get(part as usize) {
        Some(part) => register.clone().part(part),
        None => register.clone().own(&head.entry),
    };
    if !body.geometry.has_data() {
        return Ok(None);
    }
    let block = random.next_u64() % body.geometry.stripe_count();
    let reads: Vec<_> = head.shards.iter().map(|shard| body.probe(shard, block)).collect();
    let states = join_all(reads).await;
    let mut holders = head.shards;
    if states.contains(&ShardState::Missing) {
        // A missing shard need not be corrupt, because a concurrent overwrite, delete or
        // re-encoding may have freed it. Check that the entry is unchanged.
        let now = EntryCopies::read(&register).await?;
        let Some(now) = now.filter(|now| now.head.entry == head.entry) else { return Ok(None) };
        holders = now.head.holders;
    }
    let states = head.shards.iter().zip(states).filter(|(shard, _)| holders.has(*shard));
    Ok(Some(states.map(|(shard, state)| (body.slot_of(shard), state)).collect()))
}
