//! What a seed picks: the shape, the workloads, and waves of faults that overlap.
//!
//! Any number of drives may be offline. An acknowledged write has only one spare shard for certain,
//! so a wave destroys data on at most one drive, which is repaired before the next one is damaged.
//! A disaster goes beyond that, and takes the place of the workloads and the waves.

use std::time::Duration;

use clap::ValueEnum as _;
use rand::{Rng as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;

use super::selection::{Disaster, FaultKind, PoolParity, PoolShape, Selection, Workload};
use crate::torture::{mix::Mix, plan::Shape};

/// How far a clock is off at most. The manual requires that two nodes agree within 10 s.
pub(super) const SKEW_MAX: Duration = Duration::from_secs(4);

/// Without options, one in this many seeds has a disaster.
const DISASTER_EVERY: u64 = 10;

/// Without options, lower seeds have the default parity. Tests rely on the paths that they reach.
const FIRST_SEED_WITH_PARITY: u64 = 1_000;

/// Without options, lower seeds have only the first three disasters, for the same reason.
const FIRST_SEED_WITH_ALL_DISASTERS: u64 = 2_000_000;

/// Each workload with the percentage of seeds that pick it.
const WORKLOADS: [(Workload, u32); 14] = [
    (Workload::Objects, 30),
    (Workload::Uploads, 25),
    (Workload::Copies, 20),
    (Workload::Suspended, 10),
    (Workload::Events, 15),
    (Workload::Versions, 25),
    (Workload::Locks, 20),
    (Workload::Writers, 15),
    (Workload::Lifecycle, 10),
    (Workload::Encryption, 25),
    (Workload::Large, 20),
    (Workload::Buckets, 15),
    (Workload::Pools, 15),
    (Workload::Ingest, 25),
];

/// One fault. Nodes and drives count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    /// Its number in the run, for `--drop-faults`.
    pub number: usize,
    pub kind: FaultKind,
    /// From the start of its wave.
    pub delay: Duration,
    pub length: Duration,
    pub node: usize,
    /// Another node, if there is one.
    pub other: usize,
    pub drive: usize,
    /// Decides the remaining details.
    pub seed: u64,
}

/// One run.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub seed: u64,
    /// The shape of each pool.
    pub shape: Shape,
    pub workloads: Vec<Workload>,
    pub clients: u64,
    /// The operations of a burst.
    pub burst: usize,
    pub mix: Mix,
    /// A wave begins when all faults of the previous one have been repaired.
    pub waves: Vec<Vec<Fault>>,
    /// The tolerated fault of the liveness phase.
    pub lasting: Option<Fault>,
    /// Idle time before the liveness phase, in which tombstones are purged and drives forget.
    pub idle: Duration,
    /// Whether somebody pauses healing before the last fault, and forgets to resume it.
    pub pauses_healing: bool,
    pub disaster: Option<Disaster>,
    /// The length of a day, if the run has rules of its own.
    pub day: Option<Duration>,
}

impl Plan {
    pub(super) fn draw(seed: u64, selection: &Selection) -> Self {
        // Each part has its own stream, so that an option changes only the part that it names.
        let stream = |number| {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            random.set_stream(number);
            random
        };
        let mut random = stream(0);
        let mut plan = Self {
            seed,
            shape: draw_shape(selection, &mut stream(1)),
            workloads: draw_workloads(selection, &mut stream(2)),
            clients: selection.clients.unwrap_or(random.random_range(1..=5)),
            burst: selection.burst.map_or(10, usize::from),
            mix: Mix::default(),
            waves: Vec::new(),
            lasting: None,
            idle: Duration::from_secs(if random.random_ratio(1, 25) { 320 } else { 0 }),
            pauses_healing: stream(6).random_ratio(1, 4),
            disaster: pick_disaster(seed, selection),
            day: None,
        };
        if plan.disaster.is_some() {
            let shape = draw_disaster_shape(selection, &mut stream(1));
            plan = Self { shape, workloads: Vec::new(), clients: 1, ..plan };
        }
        plan.draw_parity(selection, &mut stream(7));
        if plan.disaster.is_some() {
            return plan;
        }
        plan.draw_faults(selection, &mut stream(3));
        // Stream 4 belongs to runs of two clusters, or with a tier.
        plan.draw_rollbacks(selection, &mut stream(5));
        plan.mix = plan.draw_mix(&mut random);
        for fault in plan.waves.iter_mut().flatten().chain(&mut plan.lasting) {
            if selection.drop_faults.contains(&fault.number)
                || selection.without_faults.contains(&fault.kind)
            {
                fault.kind = FaultKind::None;
            }
        }
        plan
    }

    pub(super) fn has(&self, workload: Workload) -> bool {
        self.workloads.contains(&workload)
    }

    /// The nodes of all pools.
    pub(super) fn nodes(&self) -> usize {
        self.shape.nodes * if self.has(Workload::Pools) { 2 } else { 1 }
    }

    fn draw_parity(&mut self, selection: &Selection, random: &mut ChaCha8Rng) {
        let choices = match &selection.parities[..] {
            [] if self.seed >= FIRST_SEED_WITH_PARITY => PoolParity::value_variants(),
            given => given,
        };
        let half = self.shape.quorum.n() / 2;
        let parity = match choices.choose(random) {
            None | Some(PoolParity::Default) => return,
            Some(PoolParity::One) if self.disaster.is_none() => 1,
            Some(PoolParity::One | PoolParity::Node) => half.min(self.shape.drives as u8),
            Some(PoolParity::Half) => half,
        };
        self.shape = self.shape.with_parity(parity).expect("it is from 1 to half of the set");
    }

    fn draw_mix(&self, random: &mut ChaCha8Rng) -> Mix {
        let has_skew = self.waves.iter().flatten().any(|fault| fault.kind == FaultKind::Skew);
        let extra_keys = if self.has(Workload::Pools) { 3 } else { 0 };
        Mix {
            keys: random.random_range(1..=5) + extra_keys,
            versioned_keys: random.random_range(1..=2) + extra_keys as u64,
            size_percentiles: if self.has(Workload::Large) { [20, 98] } else { [85, 99] },
            large_upload_percent: if self.has(Workload::Uploads) { 0.3 } else { 0.0 },
            has_copies: self.has(Workload::Copies),
            has_encryption: self.has(Workload::Encryption),
            is_suspended: self.has(Workload::Suspended),
            has_locks: self.has(Workload::Locks),
            compliance_max: Duration::from_secs(6),
            has_version_reads: !self.has(Workload::Writers),
            skew: if has_skew { SKEW_MAX } else { Duration::ZERO },
        }
    }

    fn draw_faults(&mut self, selection: &Selection, random: &mut ChaCha8Rng) {
        use FaultKind::{Corrupt, Hang, Hold, Kill, Partition, Reset, Rollback, Wipe};
        let mut kinds = selection.faults.clone();
        if kinds.is_empty() {
            // With few kinds in a run, each of them repeats and meets the others.
            let count = random.random_range(2..=6);
            let mut all = FaultKind::value_variants()[1..].to_vec();
            all.retain(|kind| *kind != Rollback);
            kinds.extend(all.choose_multiple(random, count));
        }
        kinds.retain(|kind| self.nodes() > 1 || ![Hold, Partition, Reset].contains(kind));
        let at_once = selection.overlap.unwrap_or(random.random_range(1..=3));
        let mut number = 0;
        for _ in 0..random.random_range(2..=3) {
            let mut possible = kinds.clone();
            let mut wave = Vec::new();
            for _ in 0..random.random_range(1..=at_once) {
                let kind = possible.choose(random).copied().unwrap_or(FaultKind::None);
                if [Corrupt, Wipe, Rollback].contains(&kind) {
                    possible.retain(|kind| ![Corrupt, Wipe, Rollback].contains(kind));
                }
                if kind == Corrupt {
                    // Only the scrub after the last wave repairs it for certain.
                    kinds.clone_from(&possible);
                }
                wave.push(self.draw_fault(number, kind, [Wipe, Rollback].contains(&kind), random));
                number += 1;
            }
            self.waves.push(wave);
        }
        let spares_a_node = self.shape.away() >= self.shape.drives;
        let mut tolerated = if spares_a_node { vec![Kill, Hold, Hang] } else { vec![Hang] };
        tolerated.retain(|kind| selection.faults.is_empty() || selection.faults.contains(kind));
        let kind = tolerated.choose(random).filter(|_| random.random());
        self.lasting = kind.map(|kind| self.draw_fault(number, *kind, true, random));
    }

    /// Turns half of the wipes that the seed has picked into rollbacks.
    fn draw_rollbacks(&mut self, selection: &Selection, random: &mut ChaCha8Rng) {
        // One of two pools may get no write, and its drives would lose nothing.
        let has_pools = self.has(Workload::Pools);
        let is_free = selection.faults.is_empty() && selection.replication.is_empty() && !has_pools;
        for fault in self.waves.iter_mut().flatten() {
            fault.kind = match fault.kind {
                FaultKind::Wipe if is_free && random.random() => FaultKind::Rollback,
                FaultKind::Rollback if has_pools => FaultKind::Wipe,
                kind => kind,
            };
        }
    }

    /// `in_last_pool` keeps the fault away from a pool that retires.
    fn draw_fault(
        &self,
        number: usize,
        kind: FaultKind,
        in_last_pool: bool,
        random: &mut ChaCha8Rng,
    ) -> Fault {
        let count = if in_last_pool { self.shape.nodes } else { self.nodes() };
        let first = self.nodes() - count + 1;
        let index = random.random_range(0..count);
        // Some faults end before they are noticed, and some outlast the nodes' timeouts.
        let longest_ms = [300, 300, 3_000, 3_000, 14_000][random.random_range(0..5)];
        let latest_ms = [50, 1_500][random.random_range(0..2)];
        Fault {
            number,
            kind,
            delay: Duration::from_millis(random.random_range(0..latest_ms)),
            length: Duration::from_millis(random.random_range(0..longest_ms)),
            node: first + index,
            other: first + (index + random.random_range(1..count.max(2))) % count,
            drive: random.random_range(1..=self.shape.drives),
            seed: random.random(),
        }
    }
}

fn pick_disaster(seed: u64, selection: &Selection) -> Option<Disaster> {
    let (all, turn) = if selection.is_free() && seed.is_multiple_of(DISASTER_EVERY) {
        let all = Disaster::value_variants();
        (if seed < FIRST_SEED_WITH_ALL_DISASTERS { &all[..3] } else { all }, seed / DISASTER_EVERY)
    } else {
        (&selection.disasters[..], seed)
    };
    Some(all[(turn as usize).checked_rem(all.len())?])
}

/// With 4 nodes of 4 drives, the most common cluster, a lost node leaves no spare shard.
fn draw_disaster_shape(selection: &Selection, random: &mut ChaCha8Rng) -> Shape {
    let usual = match random.random_range(0..100) {
        0..60 => PoolShape::FourByFour,
        60..75 => PoolShape::ThreeByTwo,
        75..90 => PoolShape::ThreeByOne,
        _ => PoolShape::FourByOne,
    };
    selected_shape(selection, usual, random)
}

fn draw_shape(selection: &Selection, random: &mut ChaCha8Rng) -> Shape {
    let usual = match random.random_range(0..100) {
        0..50 => PoolShape::FourByOne,
        50..60 => PoolShape::ThreeByOne,
        60..72 => PoolShape::OneByFour,
        72..90 => PoolShape::ThreeByTwo,
        _ => PoolShape::FourByFour,
    };
    selected_shape(selection, usual, random)
}

fn selected_shape(selection: &Selection, usual: PoolShape, random: &mut ChaCha8Rng) -> Shape {
    match selection.shapes.choose(random).unwrap_or(&usual) {
        PoolShape::FourByOne => Shape::of(4, 1),
        PoolShape::OneByFour => Shape::of(1, 4),
        PoolShape::ThreeByOne => Shape::of(3, 1),
        PoolShape::ThreeByTwo => Shape::of(3, 2),
        PoolShape::FourByFour => Shape::of(4, 4),
    }
}

fn draw_workloads(selection: &Selection, random: &mut ChaCha8Rng) -> Vec<Workload> {
    use Workload::{
        Buckets, Copies, Events, Ingest, Lifecycle, Locks, Objects, Suspended, Uploads, Versions,
        Writers,
    };
    let mut picked = selection.workloads.clone();
    if picked.is_empty() {
        let drawn = WORKLOADS.iter().filter(|(_, percent)| random.random_ratio(*percent, 100));
        picked.extend(drawn.map(|(workload, _)| *workload));
    }
    let families: [(Workload, &[Workload]); 2] = [
        (Objects, &[Uploads, Copies, Suspended, Events]),
        (Versions, &[Locks, Writers, Lifecycle]),
    ];
    picked.retain(|workload| !selection.without_workloads.contains(workload));
    for (base, variants) in families {
        if selection.without_workloads.contains(&base) {
            picked.retain(|workload| !variants.contains(workload));
        } else if !picked.contains(&base) && variants.iter().any(|it| picked.contains(it)) {
            picked.push(base);
        }
    }
    let with_clients = [Objects, Versions, Buckets, Ingest];
    if !with_clients.iter().any(|workload| picked.contains(workload)) {
        picked.extend(with_clients.iter().find(|it| !selection.without_workloads.contains(it)));
    }
    picked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_most_one_drive_has_lost_data_at_a_time() {
        for seed in 0..2_000 {
            let mut corrupt = 0;
            for wave in Plan::draw(seed, &Selection::default()).waves {
                let count = |kind| wave.iter().filter(|fault| fault.kind == kind).count();
                corrupt += count(FaultKind::Corrupt);
                assert!(
                    corrupt + count(FaultKind::Wipe) + count(FaultKind::Rollback) <= 1,
                    "seed {seed}"
                );
            }
        }
    }

    #[test]
    fn dropping_a_fault_or_clients_keeps_the_other_faults() {
        let fewer = Selection { drop_faults: vec![0], clients: Some(1), ..Selection::default() };
        for seed in (0..50_u64).filter(|seed| !seed.is_multiple_of(DISASTER_EVERY)) {
            let mut expected = Plan::draw(seed, &Selection::default()).waves;
            expected[0][0].kind = FaultKind::None;
            assert_eq!(Plan::draw(seed, &fewer).waves, expected);
        }
    }
}
