//! All sets of the newest known layout. Sets and nodes are added while the engine runs.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_drive_api::{DriveReply, DriveRequest, DriveResult};
use holdfast_engine_api::StoreError;
use holdfast_placement::{Layout, PoolState};
use holdfast_register::bucket::Ownership;
use holdfast_types::{
    BallotClock, BucketEpoch, BucketStamp, DriveId, NodeIndex, OperationId, SetIndex, WriterId,
};
use parking_lot::{Mutex, RwLock};

use crate::{
    body::{admission::Admission, cache::ReadCache},
    drives::{describe, members::MembershipChanges},
    latest::Latest,
    seams::{Connect, EngineContext},
    task,
};

use super::{Set, actor::SetActor, owed::RecorderSlot};

/// How long an operator's query waits for a node. A healthy node replies in milliseconds.
pub(crate) const FACTS_WAIT: Duration = Duration::from_secs(3);

/// Each drive's reply, or the reason why there is none.
pub(crate) type DriveResults = BTreeMap<DriveId, Result<DriveReply, String>>;

/// The record that says which set stores the registry.
#[derive(Clone, Debug)]
pub(crate) struct RegistryHome {
    /// The set that stores this record.
    pub(crate) record_at: SetIndex,
    /// The epoch of the registry's stamp.
    pub(crate) epoch: u64,
    /// Which set stores the registry. The value has a single range that covers all keys, and the
    /// map number of that range is used as the set's index.
    pub(crate) ownership: Ownership,
}

impl RegistryHome {
    /// Assumes that the registry is in `set` and has never moved. If the registry has moved, the
    /// drives of `set` refuse requests that carry this record's stamp.
    pub(super) fn assumed(set: SetIndex) -> Self {
        Self { record_at: set, epoch: 0, ownership: Ownership::uniform(set.0.into()) }
    }

    pub(crate) fn set(&self) -> SetIndex {
        SetIndex(self.ownership.map_of(b"") as u16)
    }

    pub(crate) const fn stamp(&self) -> BucketStamp {
        BucketStamp { epoch: BucketEpoch(self.epoch), ..BucketStamp::REGISTRY }
    }
}

/// All sets of a layout.
pub(crate) struct Sets {
    pub(crate) seams: EngineContext,
    pub(crate) changes: MembershipChanges,
    pub(crate) cache: Arc<ReadCache>,
    pub(crate) recorder: RecorderSlot,
    /// The cached location of the registry. If it is outdated, drives refuse its stamp.
    pub(super) home: RwLock<RegistryHome>,
    known: Latest<KnownSets>,
    /// Locked while a layout is adopted.
    connect: Mutex<Arc<Connect>>,
    admission: Arc<Admission>,
    ballots: Arc<BallotClock>,
}

/// A layout and its sets.
struct KnownSets {
    layout: Arc<Layout>,
    every: Vec<Set>,
    active: Vec<Set>,
}

impl Sets {
    /// Starts the sets of `layout`, and picks the writer ID of their ballots. Must be called within
    /// a tokio runtime.
    pub(crate) fn new(
        seams: EngineContext,
        layout: Arc<Layout>,
        admission: Arc<Admission>,
        connect: Arc<Connect>,
    ) -> Self {
        let writer = WriterId::draw(seams.random.as_ref());
        let none = KnownSets { layout: layout.clone(), every: Vec::new(), active: Vec::new() };
        let mut sets = Self {
            changes: MembershipChanges::default(),
            cache: Arc::new(ReadCache::new(seams.knobs.read_cache_bytes)),
            recorder: RecorderSlot::default(),
            home: RwLock::new(RegistryHome::assumed(layout.registry)),
            known: Latest::new(none),
            connect: Mutex::new(connect),
            admission,
            ballots: Arc::new(BallotClock::new(writer, seams.clock.clone())),
            seams,
        };
        sets.known = Latest::new(sets.launch(layout));
        sets
    }

    /// Adopts the pools, maps and nodes of `other` that this process does not know yet. Must be
    /// called within a tokio runtime.
    pub(crate) fn adopt(&self, other: &Layout) {
        let connect = self.connect.lock();
        let known = self.layout();
        let is_of_cluster = other.cluster == known.cluster;
        let merged = known.clone().merged(other);
        // Newer memberships alone are ignored here, because the sets' actors keep track of them.
        let is_newer = merged.generation > known.generation;
        if !is_of_cluster || (!is_newer && merged.nodes == known.nodes) {
            return;
        }
        let registry = merged.registry;
        self.seams.nodes.extend_to(&merged.nodes, &**connect);
        self.known.replace(self.launch(Arc::new(merged)));
        if is_newer {
            // Check the registry's cached location here. If it names a retired set, no drive is
            // left to refuse the outdated stamp.
            let mut home = self.home.write();
            let is_active = |set| self.layout().state_of(set) == Some(PoolState::Active);
            if registry != known.registry || !is_active(home.record_at) || !is_active(home.set()) {
                *home = RegistryHome::assumed(registry);
            }
            tracing::info!(generation = other.generation, "adopted a new layout");
        }
        self.changes.note();
    }

    /// Starts the actors of the sets that are new in `layout`.
    fn launch(&self, layout: Arc<Layout>) -> KnownSets {
        let mut every = self.every().to_vec();
        for set in layout.sets().skip(every.len()) {
            assert_eq!(set.index.get(), every.len(), "sets are numbered in layout order");
            let (actor, drives) = SetActor::launch(&self.seams, &layout, set, &self.changes);
            let admission = self.admission.clone();
            let cache = self.cache.clone();
            let ballots = self.ballots.clone();
            every.push(Set::new(actor, drives, admission, cache, ballots, self.recorder.clone()));
        }
        for set in &every {
            set.drives.set_active(layout.state_of(set.index()) == Some(PoolState::Active));
            set.drives.set_lost(layout.is_lost(set.index()));
        }
        let active = every.iter().filter(|set| set.drives.is_active()).cloned().collect();
        KnownSets { layout, every, active }
    }

    /// The newest known layout. Its memberships may be outdated.
    pub(crate) fn layout(&self) -> &Layout {
        &self.known.get().layout
    }

    /// The sets that are in service. A set's position in the slice is not its index.
    pub(crate) fn all(&self) -> &[Set] {
        &self.known.get().active
    }

    /// The sets by index, including those of joining and retired pools.
    pub(crate) fn every(&self) -> &[Set] {
        &self.known.get().every
    }

    /// How many times an operator has given up a set, or accepted its loss of writes.
    pub(crate) fn losses(&self) -> usize {
        let accepted: u64 = self.every().iter().map(|set| set.drives.members.losses()).sum();
        self.layout().losses.len() + accepted as usize
    }

    /// Calls `start` once for each set: now for the known ones, and later for those that a newer
    /// layout adds. Must be called within a tokio runtime.
    pub(crate) fn start_in_every_set(self: &Arc<Self>, start: impl Fn(&Set) + Send + 'static) {
        let mut changes = self.changes.subscribe();
        let known = self.every();
        known.iter().for_each(&start);
        let mut started = known.len();
        let sets = Arc::downgrade(self);
        task::detach(async move {
            while changes.changed().await.is_ok() {
                let Some(sets) = sets.upgrade() else { return };
                let known = sets.every();
                known[started..].iter().for_each(&start);
                started = known.len();
            }
        });
    }

    /// The set of a key that has never moved.
    #[cfg(test)]
    pub(crate) fn of(&self, key: &holdfast_types::RegisterKey) -> &Set {
        let set = self.layout().set_of(key).expect("keys are made by RegisterKey's constructors");
        &self.every()[set.index.get()]
    }

    /// The set in which the registry begins.
    #[cfg(test)]
    pub(crate) fn first(&self) -> &Set {
        &self.every()[0]
    }

    /// The set with this index, which may come from a request and so may not exist.
    pub(crate) fn at(&self, index: SetIndex) -> Result<&Set, StoreError> {
        let unknown =
            || StoreError::InvalidArgument { message: format!("there is no set {index}") };
        self.every().get(index.get()).ok_or_else(unknown)
    }

    /// A new random operation ID.
    pub(crate) fn draw_operation(&self) -> OperationId {
        OperationId::draw(self.seams.random.as_ref())
    }

    /// Wall time, for Last-Modified and for deadlines that other nodes read.
    pub(crate) fn now_micros(&self) -> u64 {
        self.seams.clock.wall_micros()
    }

    /// The name of this node; empty if the process has no drives.
    pub(crate) fn local_name(&self) -> String {
        let local = self.seams.local.and_then(|node| self.seams.nodes.get(node.get()));
        local.map_or_else(String::new, |node| node.name().to_owned())
    }

    /// Fetches the newest memberships from the online drives.
    pub(crate) async fn fetch_memberships(&self) {
        join_all(self.all().iter().map(|set| set.drives.fetch_membership())).await;
    }

    /// Sends `request` to every drive of the active sets, whatever its health, in one message for
    /// each node.
    pub(crate) async fn ask_every_drive(&self, request: &DriveRequest) -> DriveResults {
        let mut by_node: BTreeMap<NodeIndex, Vec<DriveId>> = BTreeMap::new();
        for set in self.all() {
            for slot in &set.drives.members.now().slots {
                by_node.entry(slot.node).or_default().push(slot.drive);
            }
        }
        let calls = by_node.into_iter().map(|(node, drives)| {
            let node = self.seams.nodes[node.get()].clone();
            async move {
                let batch = drives.iter().map(|drive| (*drive, request.clone())).collect();
                let call = node.call(FACTS_WAIT, batch);
                let answers = tokio::time::timeout(FACTS_WAIT * 2, call).await.unwrap_or_default();
                let mut answers = answers.into_iter();
                let each = |drive| (drive, answer_of(answers.next()));
                drives.into_iter().map(each).collect::<Vec<_>>()
            }
        });
        join_all(calls).await.into_iter().flatten().collect()
    }
}

fn answer_of(answer: Option<DriveResult>) -> Result<DriveReply, String> {
    match answer {
        Some(Ok(reply)) => Ok(reply),
        Some(Err(error)) => Err(describe(&error)),
        None => Err("no response from its node".to_owned()),
    }
}
