//! [`SetDrives`]: the membership and health of one set's drives, and the messages to them.
//!
//! A drive is identified by its *slot* in the set, or by the index of the *shard* that it stores
//! for a given key. A key's [`Route`] maps one to the other. `health_view` defines the states up,
//! late, down, away and stuck.
//!
//! | module | holds |
//! |---|---|
//! | `members` | the set's membership, and the node and path of each drive |
//! | `placement` | which drive holds which shard of a key |
//! | `report`, `state` | reports to the set's actor; the state that it owns and publishes |
//! | `health`, `health_view`, `latency` | which drives are down or slow; all deadlines |
//! | `watch`, `liveness` | periodic health checks of drives; probes of silent nodes |
//! | `stall_watch` | whether a late drive is busy or stuck |
//! | `restarts` | whether a drive has just restarted, and the read that then precedes a write |
//! | `messages`, `cork` | one message for each node; many operations in one message |
//! | `spread` | background work in several tasks, each with its own cork |
//! | `read_query` | the parameters of a read, and sending it to all drives |
//! | `preference`, `size_hint` | which drives are queried first, and how many |
//! | `write_budget` | what clients may write while re-encoding or a move needs space |
//! | `missed_entries` | the registers that wait for read repair |
//! | `reasons`, `corruption_reports` | why drives failed a request; reports of unreadable shards |

pub(crate) mod cork;
pub(crate) mod corruption_reports;
pub(crate) mod health;
mod health_view;
mod latency;
pub(crate) mod liveness;
pub(crate) mod members;
pub(crate) mod messages;
mod missed_entries;
pub(crate) mod placement;
pub(crate) mod preference;
pub(crate) mod read_query;
pub(crate) mod reasons;
pub(crate) mod report;
pub(crate) mod restarts;
mod size_hint;
pub(crate) mod spread;
mod stall_watch;
pub(crate) mod state;
pub(crate) mod watch;
pub(crate) mod write_budget;

use std::{
    collections::{BTreeMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use actix::Recipient;
use holdfast_drive_api::{DriveError, Scope, node::Node};
use holdfast_engine_api::StoreError;
use holdfast_erasure::Salt;
use holdfast_jobs::WorkerRunner;
use holdfast_placement::{Layout, SetLayout};
use holdfast_register::{self as register, HolderMask};
use holdfast_types::{
    BucketStamp, ErrorClass, Geometry, NodeIndex, OperationId, Quorum, RegisterKey, SetEpoch,
    SetIndex, ShardIndex, SharedLevel,
    seam::{Clock, Random},
    view::ACCEPT_COMMAND,
};

use crate::{
    knobs::Knobs,
    seams::{EngineContext, NodeTable},
    task,
};

use self::{
    corruption_reports::CorruptionReports,
    health::{SetHealth, Wait},
    members::{LocatedMembership, Members, Slot},
    missed_entries::MissedEntries,
    placement::{Placement, Route},
    report::{Reporter, SetReport},
    restarts::Restarts,
    size_hint::SizeHint,
    stall_watch::LateDrives,
    write_budget::WriteBudget,
};

/// The drives of one set, as its actor published them. Requests reach the drives through this.
pub(crate) struct SetDrives {
    pub(crate) index: SetIndex,
    pub(crate) quorum: Quorum,
    pub(crate) members: Members,
    pub(crate) health: SetHealth,
    pub(crate) nodes: NodeTable,
    pub(crate) local: Option<NodeIndex>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) knobs: Arc<Knobs>,
    /// The highest cluster level that this process has seen.
    pub(crate) level: SharedLevel,
    pub(crate) runner: Arc<WorkerRunner>,
    pub(crate) corruption_reports: CorruptionReports,
    pub(crate) missed_entries: MissedEntries,
    pub(crate) size_hint: SizeHint,
    pub(crate) restarts: Restarts,
    pub(crate) write_budget: WriteBudget,
    late: LateDrives,
    placement: Placement,
    /// When this process last healed anything in the set, on the monotonic clock, or 0 if never.
    healed_micros: AtomicU64,
    /// Whether the set's pool is in service. If it is not, the set's drives are not probed.
    is_active: AtomicBool,
    /// Whether an operator has declared the set permanently lost. Requests for it fail without
    /// being sent.
    is_lost: AtomicBool,
    /// Whether the last probe found a drive that is closed because it has lost writes.
    has_refused_drive: AtomicBool,
    reporter: Reporter,
}

impl SetDrives {
    /// The drives of a set of `layout`, whose changes are reported to `actor`.
    pub(crate) fn new(
        seams: &EngineContext,
        layout: &Arc<Layout>,
        set: &SetLayout,
        actor: Recipient<SetReport>,
    ) -> Arc<Self> {
        let EngineContext { nodes, local, clock, random, knobs, level, runner, .. } = seams.clone();
        Arc::new(Self {
            index: set.index,
            quorum: set.quorum(),
            members: Members::new(set.clone()),
            health: SetHealth::new(set.drives.len(), knobs.clone()),
            restarts: Restarts::new(clock.clone()),
            nodes,
            local,
            clock,
            random,
            knobs,
            level,
            runner,
            corruption_reports: CorruptionReports::default(),
            missed_entries: MissedEntries::default(),
            size_hint: SizeHint::default(),
            late: LateDrives::default(),
            placement: Placement::new(layout.clone(), set.index),
            healed_micros: AtomicU64::new(0),
            is_active: AtomicBool::new(false),
            is_lost: AtomicBool::new(false),
            has_refused_drive: AtomicBool::new(false),
            write_budget: WriteBudget::default(),
            reporter: Reporter::new(actor),
        })
    }

    /// The number of drives in the set, whatever their health.
    pub(crate) fn n(&self) -> u8 {
        self.quorum.n()
    }

    /// The scope of a request for a bucket, under the newest set epoch that is known.
    pub(crate) fn scope(&self, bucket: BucketStamp) -> Scope {
        self.scope_at(bucket, self.members.epoch())
    }

    /// The scope of a request that depends on replies given under `set_epoch`.
    pub(crate) fn scope_at(&self, bucket: BucketStamp, set_epoch: SetEpoch) -> Scope {
        debug_assert!(set_epoch <= self.members.epoch(), "a set's epoch never decreases");
        Scope { bucket, set: self.index, set_epoch, ahead_of_clock: false }
    }

    /// The drive that holds a slot now.
    pub(crate) fn slot(&self, slot: usize) -> Slot {
        self.members.with(|membership| membership.slots[slot].clone())
    }

    /// The node that hosts the drive of a slot.
    pub(crate) fn node_of(&self, slot: usize) -> &Arc<dyn Node> {
        &self.nodes[self.members.with(|membership| membership.slots[slot].node.get())]
    }

    /// The drive's address for logs and error messages, such as `http://node:9000/mnt/x`.
    pub(crate) fn address(&self, slot: usize) -> String {
        format!("{}{}", self.node_of(slot).name(), self.slot(slot).path)
    }

    /// Records that something was just healed in this set.
    pub(crate) fn note_healed(&self) {
        self.healed_micros.store(self.clock.monotonic_micros().max(1), Relaxed);
    }

    /// The time of the last [`Self::note_healed`], on the monotonic clock.
    pub(crate) fn healed_micros(&self) -> Option<u64> {
        Some(self.healed_micros.load(Relaxed)).filter(|micros| *micros > 0)
    }

    /// Whether the set's pool is neither joining nor retired.
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    fn is_lost(&self) -> bool {
        self.is_lost.load(Relaxed)
    }

    pub(crate) fn set_lost(&self, is_lost: bool) {
        self.is_lost.store(is_lost, Relaxed);
    }

    pub(crate) fn set_active(&self, is_active: bool) {
        self.is_active.store(is_active, Relaxed);
    }

    /// The slots of the shards of `key`, and the guard of its writes.
    pub(crate) fn route(&self, key: &RegisterKey) -> Result<Route, StoreError> {
        self.placement.route(key)
    }

    /// The slot of each shard of `key`, by shard index.
    pub(crate) fn order(&self, key: &RegisterKey) -> Result<Vec<usize>, StoreError> {
        self.placement.order(key)
    }

    /// The salts of an operation's shards, by shard index.
    pub(crate) fn salts(&self, route: &Route, operation: OperationId) -> Vec<Salt> {
        let members = self.members.now();
        let drives = route.slots.iter().map(|slot| members.slots[*slot].drive).zip(0..);
        drives.map(|(drive, shard)| Salt { operation, drive, shard: ShardIndex(shard) }).collect()
    }

    /// The salt of one of an operation's shards.
    pub(crate) fn salt(&self, route: &Route, operation: OperationId, shard: u8) -> Salt {
        let drive = self.members.with(|membership| membership.slots[route.slot_of(shard)].drive);
        Salt { operation, drive, shard: ShardIndex(shard) }
    }

    /// The shards whose drives the route allows to be queried.
    pub(crate) fn asked<'a>(&self, route: &'a Route) -> impl Iterator<Item = u8> + use<'a> {
        (0..self.n()).filter(|shard| route.hears(route.slot_of(*shard)))
    }

    /// As [`Self::asked`], but only those whose drives are believed to be up.
    pub(crate) fn up(&self, route: &Route) -> Vec<u8> {
        self.seen(route).up.iter().collect()
    }

    /// The quorums and the drives that are up, as input for a state machine of `holdfast-register`.
    pub(crate) fn seen(&self, route: &Route) -> register::Drives {
        let health = self.health.view();
        let up = self.asked(route).filter(|shard| !health.is_down(route.slot_of(*shard)));
        let up = up.fold(HolderMask::default(), HolderMask::with);
        register::Drives { quorum: self.quorum, up }
    }

    /// How long to wait for a drive of this set; see [`Wait`].
    pub(crate) fn deadline(&self, wait: Wait) -> Duration {
        let local_slots = |membership: &LocatedMembership| {
            let local =
                membership.slots.iter().zip(0..).filter(|(it, _)| Some(it.node) == self.local);
            local.fold(HolderMask::default(), |mask, (_, slot)| mask.with(slot))
        };
        self.health.deadline(wait, || self.members.with(local_slots))
    }

    /// The number of data shards for a new body of `size` bytes, with the drives that can take a
    /// shard now (INV-QUORUM-4).
    pub(crate) fn width(&self, size: u64) -> u8 {
        let without = (0..self.n().into()).filter(|slot| self.health.takes_no_shard(*slot));
        self.quorum.width(size, self.quorum.away().min(without.count() as u8))
    }

    /// Whether a body should be encoded again before it is acknowledged. Drives may have stopped
    /// taking shards since `geometry` was picked, so that the loss of one node would now destroy
    /// the body. `holders` are the shards that were stored (INV-QUORUM-4).
    pub(crate) fn needs_more_parity(
        &self,
        route: &Route,
        geometry: Geometry,
        holders: HolderMask,
    ) -> bool {
        if !geometry.has_data() || self.width(geometry.size) >= geometry.data_shards {
            return false;
        }
        let slots = holders.iter().map(|shard| route.slot_of(shard));
        let usable = slots.filter(|slot| !self.health.takes_no_shard(*slot));
        let nodes: Vec<NodeIndex> = usable.map(|slot| self.slot(slot).node).collect();
        let spare = (nodes.len() as u32).saturating_sub(geometry.data_shards.into());
        nodes.len() >= self.quorum.write().into() && nodes_within(nodes.iter(), spare) == 0
    }

    /// Whether enough drives are up for a write to succeed.
    pub(crate) fn is_writable(&self) -> bool {
        self.n() - self.health.down_count() >= self.quorum.write()
    }

    /// Fails if so many drives are down that no write can succeed.
    ///
    /// Drives that have only stopped replying get up to [`Wait::Call`] to return, so that a brief
    /// overload delays clients instead of failing their requests. If too many drives are known to
    /// be away, this fails at once, with one exception. If some drives have just gone away and
    /// others went earlier, this waits for the next probes. The reason is that in a rolling
    /// restart, the previous node may be back before this process has noticed.
    pub(crate) async fn writable(&self) -> Result<(), StoreError> {
        // A write that is being retried has just reported the drives that failed it.
        self.flush_reports().await;
        if self.is_writable() {
            return Ok(());
        }
        let end = task::after(self.deadline(Wait::Call));
        loop {
            let mut health_changed = std::pin::pin!(self.health.on_change());
            health_changed.as_mut().enable();
            if self.is_writable() {
                return Ok(());
            }
            let may_come_back = self.n() - self.health.view().away_count() >= self.quorum.write();
            let end = if may_come_back { Some(end) } else { self.health.away_confirmed_at() };
            let end = end.unwrap_or_else(|| task::after(Duration::ZERO));
            if tokio::time::timeout_at(end, health_changed).await.is_err() {
                let up = self.n() - self.health.down_count();
                return Err(self.below_quorum(self.quorum.write(), up, &[]));
            }
        }
    }

    /// The error for a 503, which names the set, the unavailable drives and their errors.
    pub(crate) fn below_quorum(&self, need: u8, have: u8, why: &[(usize, String)]) -> StoreError {
        StoreError::BelowQuorum { set: self.index, need, have, detail: self.missing(why) }
    }

    /// As [`Self::below_quorum`], for full drives. While a move is freeing space, the error is
    /// retryable.
    pub(crate) fn full(&self, need: u8, have: u8, why: &[(usize, String)]) -> StoreError {
        let (set, missing) = (self.index, self.missing(why));
        let message =
            format!("set {set} needs {need} drives with free space, but has {have}: {missing}");
        if self.write_budget.is_draining() {
            let message = format!("data is still being moved to another pool, and {message}");
            return StoreError::Overloaded { message };
        }
        StoreError::Full { message }
    }

    fn missing(&self, why: &[(usize, String)]) -> String {
        // An update that is retried collects the same reasons again in every round.
        let mut seen = HashSet::new();
        let distinct = why.iter().filter(|reason| seen.insert(*reason));
        let mut missing: Vec<String> =
            distinct.map(|(slot, what)| format!("{}: {what}", self.address(*slot))).collect();
        for slot in 0..usize::from(self.n()) {
            if self.health.is_down(slot) && !why.iter().any(|(named, _)| *named == slot) {
                missing.push(format!("{}: down", self.address(slot)));
            }
        }
        let is_refused = self.has_refused_drive.load(Relaxed) && self.health.down_count() > 0;
        if is_refused || why.iter().any(|(_, what)| what.contains(HIDDEN)) {
            missing
                .push(format!("drives have lost data, and {ACCEPT_COMMAND} shows how to continue"));
        }
        missing.join("; ")
    }
}

/// How many nodes can fail in the worst case without the loss of more than `spare` drives. `nodes`
/// has the node of each drive.
pub(crate) fn nodes_within(nodes: impl Iterator<Item = impl Ord>, spare: u32) -> u32 {
    let mut by_node = BTreeMap::new();
    nodes.for_each(|node| *by_node.entry(node).or_insert(0) += 1);
    let mut counts: Vec<u32> = by_node.into_values().collect();
    counts.sort_unstable();
    let left = counts.iter().rev().scan(spare, |left, count| {
        *left = left.checked_sub(*count)?;
        Some(())
    });
    left.count() as u32
}

/// The reason given for a drive that cannot list a range of keys because of corruption.
pub(crate) const HIDDEN: &str = "its metadata is corrupt";

/// Describes a drive's error for logs and error messages, with its kind and its cause.
pub(crate) fn describe(error: &DriveError) -> String {
    match error {
        DriveError::Refused { refusal, .. } => format!("refused: {refusal}"),
        DriveError::Failed { class, message, .. } => match class {
            ErrorClass::Unavailable => format!("down: {message}"),
            ErrorClass::TimedOut => format!("timed out: {message}"),
            ErrorClass::Full => format!("full: {message}"),
            ErrorClass::Overloaded => format!("overloaded: {message}"),
            _ => message.clone(),
        },
    }
}
