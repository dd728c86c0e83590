//! What a seed picks for a cluster with a tier.

use std::time::Duration;

use rand::{Rng as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;

use crate::simulate::{
    plan::Plan,
    selection::{FaultKind, PoolShape, Selection, TierFaultKind, Workload},
};

/// The length of a day. A node can then stall for longer than an unused remote object is kept.
pub(super) const DAY: Duration = Duration::from_secs(3);

/// The waves of faults in a run.
const WAVES: usize = 2;

/// The faults of the tier are numbered from here.
const FIRST_FAULT_NUMBER: usize = 100;

/// A fault of the tier.
#[derive(Clone, Copy, Debug)]
pub(super) struct TierFault {
    pub number: usize,
    pub kind: TierFaultKind,
    pub length: Duration,
}

/// One run.
#[derive(Clone, Debug)]
pub(in crate::simulate) struct TierPlan {
    pub cluster: Plan,
    pub(super) faults: [TierFault; WAVES],
    /// Whether one body is large enough for a multipart upload to the tier.
    pub(super) has_large_body: bool,
    /// Whether the operator recalls the tier's data during the last wave.
    pub(super) recalls_under_faults: bool,
    /// Whether the tier loses an object of which the drives have a restored copy.
    pub(super) loses_restored_object: bool,
    /// Whether the run ends with the removal of the tier, instead of the deletion of versions.
    pub(super) removes_tier: bool,
}

impl TierPlan {
    pub(in crate::simulate) fn draw(seed: u64, selection: &Selection) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        // `Plan` uses the other streams.
        random.set_stream(4);
        Self {
            cluster: draw_cluster(seed, selection, random.random_ratio(1, 12)),
            has_large_body: random.random_ratio(1, 10),
            recalls_under_faults: random.random_ratio(1, 3),
            loses_restored_object: random.random_ratio(1, 4),
            removes_tier: seed.is_multiple_of(2),
            faults: std::array::from_fn(|wave| {
                let number = FIRST_FAULT_NUMBER + wave;
                let kind = selection.tiers.choose(&mut random).copied();
                let kind = kind.filter(|_| !selection.drop_faults.contains(&number));
                // Versions become due at midnight, and each fault includes one.
                let length = random.random_range(DAY * 5 / 4..DAY * 3);
                TierFault { number, kind: kind.unwrap_or(TierFaultKind::None), length }
            }),
        }
    }
}

fn draw_cluster(seed: u64, selection: &Selection, has_pools: bool) -> Plan {
    use FaultKind::{
        Blackout, Full, Hang, Hold, Kill, Partition, PowerCut, Skew, Slow, Stop, Wipe,
    };
    let mut smaller = Selection {
        workloads: vec![Workload::Versions],
        clients: selection.clients.or(Some(3)),
        burst: selection.burst.or(Some(4)),
        overlap: selection.overlap.or(Some(2)),
        ..selection.clone()
    };
    if smaller.shapes.is_empty() {
        // Several nodes cost several times the CPU time.
        smaller.shapes = vec![PoolShape::OneByFour; 6];
        if has_pools {
            smaller.workloads.push(Workload::Pools);
        } else {
            smaller.shapes.push(PoolShape::ThreeByOne);
        }
    }
    if smaller.faults.is_empty() {
        smaller.faults = [Kill, PowerCut].repeat(3);
        smaller.faults.extend([Blackout, Stop, Hang, Hold, Partition, Skew, Slow, Full, Wipe]);
    }
    let mut plan = Plan { day: Some(DAY), ..Plan::draw(seed, &smaller) };
    plan.waves.truncate(WAVES);
    plan
}
