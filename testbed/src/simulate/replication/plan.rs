//! What a seed picks for two clusters.

use std::time::Duration;

use rand::{Rng as _, SeedableRng as _, seq::IndexedRandom as _};
use rand_chacha::ChaCha8Rng;

use super::incident::{Incident, case_of};
use crate::simulate::{
    plan::Plan,
    selection::{FaultKind, PoolShape, Replication, Selection, WanFaultKind, Workload},
};

/// The waves of faults in a run.
pub(super) const WAVES: usize = 2;

/// The faults of the second cluster are numbered from here, and those of the WAN from twice this.
const FAULT_NUMBERS: usize = 100;

/// The faults that last through all waves.
const LASTING: [WanFaultKind; 2] = [WanFaultKind::NodeCut, WanFaultKind::NodeStall];

/// A fault of the network between the clusters.
#[derive(Clone, Copy, Debug)]
pub(super) struct WanFault {
    pub number: usize,
    pub kind: WanFaultKind,
    pub length: Duration,
    /// The side that a one-way cut makes unreachable.
    pub side: usize,
}

/// A node of the first side whose requests do not reach the other side.
#[derive(Clone, Copy, Debug)]
pub(super) struct IsolatedNode {
    pub number: usize,
    pub kind: WanFaultKind,
    /// Counted from 1.
    pub node: usize,
}

/// One run.
#[derive(Clone, Debug)]
pub(in crate::simulate) struct PairPlan {
    pub sides: [Plan; 2],
    pub(super) seed: u64,
    /// The value of `--replication` that this seed takes.
    pub(super) kind: Replication,
    /// The same, or the setup in which the incident happens.
    pub(super) mode: Replication,
    pub(super) incident: Option<Incident>,
    pub(super) wan_faults: [WanFault; WAVES],
    pub(super) isolated: Option<IsolatedNode>,
    /// Whether one body is large enough for the sender's second queue.
    pub(super) has_large_body: bool,
    /// Whether the bucket without versions has versioning suspended, instead of never enabled.
    pub(super) is_suspended: bool,
    /// Whether faults begin only when there is a recovery point. A failover needs one.
    pub(super) waits_for_first_copy: bool,
}

impl PairPlan {
    pub(in crate::simulate) fn draw(seed: u64, selection: &Selection) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        // `Plan` uses the first streams.
        random.set_stream(4);
        let kinds = &selection.replication;
        let kind = kinds[seed as usize % kinds.len()];
        let (mode, incident) = case_of(kind, seed as usize / kinds.len());
        let mut plan = Self {
            seed,
            kind,
            mode,
            incident,
            isolated: None,
            sides: [draw_side(seed, 0, selection), draw_side(!seed, FAULT_NUMBERS, selection)],
            has_large_body: random.random_ratio(1, 6),
            is_suspended: random.random_ratio(1, 3) && mode != Replication::Mirror,
            waits_for_first_copy: random.random_ratio(4, 5)
                || [Replication::Switch, Replication::Promote].contains(&mode),
            wan_faults: std::array::from_fn(|wave| {
                draw_wan_fault(wave, mode, selection, &mut random)
            }),
        };
        plan.isolated = draw_isolated(plan.sides[0].nodes(), selection, &mut random);
        plan.sides.iter_mut().for_each(|side| side.mix.is_suspended = plan.is_suspended);
        if let Some(incident) = incident {
            plan.prepare_for(incident);
        }
        plan
    }

    fn prepare_for(&mut self, incident: Incident) {
        // An incident has a long outage of its own.
        self.wan_faults.iter_mut().for_each(|fault| fault.length /= 2);
        for fault in self.sides.iter_mut().flat_map(|side| side.waves.iter_mut().flatten()) {
            // The rollback of one drive needs a burst of writes to lose.
            if fault.kind == FaultKind::Rollback {
                fault.kind = FaultKind::Wipe;
            }
        }
        match incident {
            Incident::Full | Incident::Unreadable => {
                self.sides[0].workloads.push(Workload::Lifecycle);
            }
            // The faults are drawn already, so they hit only the pool that stays.
            Incident::Abandon(remedy) => {
                self.sides[remedy.losing_side()].workloads.push(Workload::Pools);
            }
            Incident::Expire => self.sides[0].workloads.push(Workload::Lifecycle),
            Incident::Restore(_) | Incident::Mistake | Incident::Rename => {}
        }
    }

    /// Whether the run fills the drives of a node, which counts from 1 through both sides.
    pub(in crate::simulate) fn fills_drives(&self, node: usize) -> bool {
        self.incident == Some(Incident::Full) && node > self.sides[0].nodes()
    }

    /// How far any clock is off at most, in microseconds.
    pub(super) fn skew_micros(&self) -> u64 {
        self.sides[0].mix.skew.max(self.sides[1].mix.skew).as_micros() as u64
    }
}

fn draw_side(seed: u64, first_number: usize, selection: &Selection) -> Plan {
    use PoolShape::{FourByOne, OneByFour, ThreeByOne};
    let dropped = selection.drop_faults.iter().filter_map(|it| it.checked_sub(first_number));
    // Two clusters cost twice the CPU time, so each gets fewer nodes, faults and requests.
    let mut smaller = Selection {
        workloads: vec![Workload::Versions],
        drop_faults: dropped.collect(),
        clients: selection.clients.or(Some(2)),
        burst: selection.burst.or(Some(4)),
        overlap: selection.overlap.or(Some(2)),
        ..selection.clone()
    };
    if smaller.shapes.is_empty() {
        smaller.shapes = vec![OneByFour, OneByFour, OneByFour, OneByFour, ThreeByOne, FourByOne];
    }
    smaller.without_faults.push(FaultKind::Corrupt);
    let mut plan = Plan::draw(seed, &smaller);
    plan.waves.truncate(WAVES);
    plan.waves.iter_mut().flatten().for_each(|fault| fault.number += first_number);
    plan
}

fn draw_isolated(
    nodes: usize,
    selection: &Selection,
    random: &mut ChaCha8Rng,
) -> Option<IsolatedNode> {
    let number = 2 * FAULT_NUMBERS + WAVES;
    // Stalls take minutes to time out, which multiplies the cost of a run.
    let usual =
        (selection.wan_faults.is_empty() && random.random()).then_some(WanFaultKind::NodeCut);
    let mut kinds = LASTING.to_vec();
    kinds.retain(|kind| usual == Some(*kind) || selection.wan_faults.contains(kind));
    let kind = *kinds.choose(random)?;
    // The first node runs the cluster's workers.
    let node = if random.random() { 1 } else { random.random_range(1..=nodes) };
    let is_possible = nodes > 1 && !selection.drop_faults.contains(&number);
    is_possible.then_some(IsolatedNode { number, kind, node })
}

fn draw_wan_fault(
    wave: usize,
    mode: Replication,
    selection: &Selection,
    random: &mut ChaCha8Rng,
) -> WanFault {
    use WanFaultKind::{Cut, Late, Lossy, OneWayCut, Stall, VeryLate};
    let number = 2 * FAULT_NUMBERS + wave;
    // Waiting until tombstones are purged doubles a run's cost.
    let weights = [(Cut, 2), (OneWayCut, 3), (Stall, 2), (Lossy, 3), (Late, 5), (VeryLate, 1)];
    let usual = weights.choose_weighted(random, |it| it.1).expect("the weights are positive").0;
    // A mirror's destination has no rules against late requests.
    let is_unsafe = mode == Replication::Mirror && [Late, VeryLate].contains(&usual);
    let usual = if is_unsafe { Lossy } else { usual };
    let kind = selection.wan_faults.choose(random).copied().unwrap_or(usual);
    // A cut outlasts the 10 s in which a tombstone refuses replicas, and the retry after them.
    let seconds = if [Cut, OneWayCut].contains(&kind) { 25..40 } else { 5..20 };
    let is_dropped = selection.drop_faults.contains(&number) || LASTING.contains(&kind);
    WanFault {
        number,
        kind: if is_dropped { WanFaultKind::None } else { kind },
        length: Duration::from_secs(random.random_range(seconds)),
        side: random.random_range(0..2),
    }
}
