//! All sets of a layout, and which of them a key lives in.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use holdfast_drive_api::{DriveReply, DriveRequest, DriveResult};
use holdfast_placement::Layout;
use holdfast_types::{
    BallotClock, DriveId, NodeIndex, OperationId, RegisterKey, SetIndex, WriterId,
};

use crate::{
    body::{admission::Admission, cache::ReadCache},
    drives::{describe, members::MembershipChanges},
    error::StoreError,
    seams::Seams,
};

use super::{Set, actor::SetActor};

/// An operator waits this long for a node; a healthy one answers in milliseconds.
pub(crate) const FACTS_WAIT: Duration = Duration::from_secs(3);

/// What each drive answered, or why it did not.
pub(crate) type DriveResults = BTreeMap<DriveId, Result<DriveReply, String>>;

/// All sets of a layout.
pub(crate) struct Sets {
    pub(crate) seams: Seams,
    pub(crate) layout: Arc<Layout>,
    pub(crate) changes: MembershipChanges,
    all: Vec<Set>,
}

impl Sets {
    /// The sets of `layout`, with ballots of a writer of their own. Must be called within a tokio runtime.
    pub(crate) fn new(seams: Seams, layout: Arc<Layout>, admission: &Arc<Admission>) -> Self {
        let writer = WriterId::draw(seams.random.as_ref());
        let ballots = Arc::new(BallotClock::new(writer, seams.clock.clone()));
        let changes = MembershipChanges::default();
        let cache = Arc::new(ReadCache::new(seams.knobs.read_cache_bytes));
        let make = |set| {
            let (actor, drives) = SetActor::launch(&seams, &layout, set, &changes);
            let generation = layout.generation;
            Set::new(actor, drives, admission.clone(), cache.clone(), ballots.clone(), generation)
        };
        let all: Vec<Set> = layout.sets().map(make).collect();
        assert!(
            all.iter().enumerate().all(|(at, set)| set.index().get() == at),
            "sets are numbered in layout order"
        );
        Self { seams, layout, changes, all }
    }

    /// All of them, by index.
    pub(crate) fn all(&self) -> &[Set] {
        &self.all
    }

    /// The set that a key lives in.
    ///
    /// # Panics
    /// When the key's name is malformed: keys are made by [`RegisterKey`]'s constructors, and what
    /// comes from drives is checked where it comes in.
    pub(crate) fn of(&self, key: &RegisterKey) -> &Set {
        let set = self.layout.set_of(key).expect("keys are made by RegisterKey's constructors");
        &self.all[set.index.get()]
    }

    /// The set of the registries.
    pub(crate) fn first(&self) -> &Set {
        &self.all[self.layout.first_set().index.get()]
    }

    /// The set that somebody named.
    pub(crate) fn at(&self, index: SetIndex) -> Result<&Set, StoreError> {
        let unknown =
            || StoreError::InvalidArgument { message: format!("there is no set {index}") };
        self.all.get(index.get()).ok_or_else(unknown)
    }

    /// A fresh operation id.
    pub(crate) fn draw_operation(&self) -> OperationId {
        OperationId::draw(self.seams.random.as_ref())
    }

    /// Wall time, for Last-Modified and for deadlines that other nodes read.
    pub(crate) fn now_micros(&self) -> u64 {
        self.seams.clock.wall_micros()
    }

    /// The name of the node that this process is; empty when it has no drives.
    pub(crate) fn local_name(&self) -> String {
        let local = self.seams.local.and_then(|node| self.seams.nodes.get(node.get()));
        local.map_or_else(String::new, |node| node.name().to_owned())
    }

    /// Learns the newest memberships from the drives that are there.
    pub(crate) async fn hear_memberships(&self) {
        join_all(self.all.iter().map(|set| set.drives.hear_members())).await;
    }

    /// Asks every drive, one message a node, however ill it is thought to be.
    pub(crate) async fn ask_every_drive(&self, request: &DriveRequest) -> DriveResults {
        let mut by_node: BTreeMap<NodeIndex, Vec<DriveId>> = BTreeMap::new();
        for set in &self.all {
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
