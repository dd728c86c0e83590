//! Rebuilding a drive that took a slot over (`docs/internals/protocol.md`): indexes are compared,
//! what it lacks is settled and installed, and when a last comparison shows nothing missing, it
//! counts.
//!
//! ```text
//! urgent  registers with fewer good shards than the loss of this drive alone explains
//! all     the others
//! proof   everything once more: counts good shards, repairs what came in between -> Rebuilt, or again
//! ```
//!
//! Resumable without notes: what is there already is not brought again. It uses what the drives and the network can give,
//! and makes way for clients (`throttle`); an operator may bound its bytes a second.

mod fill;
#[cfg(test)]
mod in_tests;
mod key_repair;

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use holdfast_drive_api::{DriveReply, DriveRequest, DriveResult, Gap, MemberRequest, Standing};
use holdfast_macros::dyn_async;
use holdfast_types::{
    DriveId, NodeIndex, RegisterKey, SetEpoch, SetIndex,
    view::{RebuildView, ShortView},
};
use parking_lot::Mutex;

use crate::{
    drives::{describe, messages::outdated},
    error::StoreError,
    multipart::Uploads,
    set::{
        Set,
        actor::repairs::{NextPass, RepairJob},
        membership::{Membership, Stands},
    },
    task,
};

use super::{
    census::Census,
    compare::{Compared, Comparison},
    quarantine::{Quarantine, QuarantinedVersion},
    stamps::Stamps,
    throttle::Throttle,
};

/// Versions that a proof lists as short; the others it counts.
const SHORT_MAX: usize = 100;

/// The first wait before a rebuild that could not be completed is tried again. Ranges of rot often wait for other drives to
/// come back or to be filled first, and each try reads and compares them anew: for them it doubles with each try.
const AGAIN: Duration = Duration::from_secs(2);

/// The longest wait for ranges of rot.
const FILL_AGAIN_MAX: Duration = Duration::from_secs(60);

/// The rebuilds of a node's drives, and how fast they may go.
pub struct Rebuilds {
    membership: Arc<Membership>,
    uploads: Arc<Uploads>,
    quarantine: Arc<Quarantine>,
    throttle: Arc<Throttle>,
    running: Mutex<BTreeMap<DriveId, RebuildView>>,
}

/// What a drive lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lack {
    /// Everything: it took a slot over.
    All,
    /// What its ranges of rot hide.
    Ranges,
}

/// Which registers a pass works on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RebuildPass {
    Urgent,
    All,
    Proof,
}

/// What a pass came to.
#[derive(Default)]
struct RebuildTally {
    left: u64,
    error: String,
}

/// What came of one register.
enum Repaired {
    /// It is whole on the drive; as many bytes were brought.
    Whole(u64),
    /// Every drive has answered, and together they cannot restore it: nobody can, now or later.
    Lost(Census, StoreError),
    /// It or its bucket has been deleted.
    Void,
}

/// One rebuild.
struct Rebuild {
    all: Arc<Rebuilds>,
    set: Set,
    slot: usize,
    drive: DriveId,
    stamps: Stamps,
    /// The registers that are brought: all, or the ranges that are filled.
    over: Vec<Gap>,
}

impl Rebuilds {
    pub(crate) fn new(
        membership: Arc<Membership>,
        uploads: Arc<Uploads>,
        quarantine: Arc<Quarantine>,
        throttle: Arc<Throttle>,
    ) -> Self {
        Self { membership, uploads, quarantine, throttle, running: Mutex::default() }
    }

    /// Has the actor of each set check the drives of `node` regularly, until the engine is gone.
    pub(crate) fn start(self: &Arc<Self>, node: NodeIndex) {
        let rebuilds = Arc::downgrade(self);
        self.membership.sets.start_in_every_set(move |set| {
            let check = RebuildCheck { rebuilds: rebuilds.clone(), node, set: set.index() };
            set.schedule_repair(Box::new(check));
        });
    }

    /// Starts the rebuild of a drive that needs one, or the filling of its ranges of rot, and completes what a
    /// crash left undone.
    async fn look_after(self: &Arc<Self>, stands: &Stands) {
        let Stands { set, slot, standing, unfilled } = stands;
        let (slot, member) = (*slot, set.drives.slot(*slot));
        match standing {
            Standing::Rebuilding if self.begin(set, slot) => {
                task::detach(run(Arc::downgrade(self), set.clone(), slot, Lack::All));
            }
            Standing::Counting if member.rebuilding => {
                if let Err(error) = self.membership.note_rebuilt(set, member.drive).await {
                    tracing::warn!(drive = %member.drive, %error, "cannot record that a drive is \
                         rebuilt");
                }
            }
            // A set of one has nobody to fill it from.
            Standing::Counting if *unfilled > 0 && set.drives.n() > 1 && self.begin(set, slot) => {
                task::detach(run(Arc::downgrade(self), set.clone(), slot, Lack::Ranges));
            }
            _ => {}
        }
    }

    /// The rebuilds of this node's drives since it was started.
    #[must_use]
    pub fn views(&self) -> Vec<RebuildView> {
        self.running.lock().values().cloned().collect()
    }

    /// Holds rebuilding, or lets it go on.
    pub fn pause(&self, paused: bool) {
        self.throttle.pause(paused);
    }

    /// Bounds what rebuilding brings, over all drives of this node; 0: no bound.
    pub fn limit(&self, bytes_per_second: u64) {
        self.throttle.limit(bytes_per_second);
    }

    /// Whether rebuilding is held, and its bound in bytes a second.
    #[must_use]
    pub fn bounds(&self) -> (bool, u64) {
        self.throttle.bounds()
    }

    /// True when no rebuild of the slot's drive is under way.
    fn begin(&self, set: &Set, slot: usize) -> bool {
        let member = set.drives.slot(slot);
        let mut running = self.running.lock();
        if running.get(&member.drive).is_some_and(|view| view.phase != "done") {
            return false;
        }
        let view = RebuildView {
            set: set.index().0.into(),
            drive: member.drive.to_string(),
            node: set.drives.node_of(slot).name().to_owned(),
            path: member.path.to_string(),
            phase: "starting".to_owned(),
            ..RebuildView::default()
        };
        running.insert(member.drive, view);
        true
    }
}

/// Finds the drives of one node and set that need a rebuild, and starts it.
struct RebuildCheck {
    rebuilds: Weak<Rebuilds>,
    node: NodeIndex,
    set: SetIndex,
}

#[dyn_async]
impl RepairJob for RebuildCheck {
    async fn pass(&mut self, _: bool) -> NextPass {
        let Some(rebuilds) = self.rebuilds.upgrade() else { return NextPass::Never };
        let set = &rebuilds.membership.sets.every()[self.set.get()];
        if !set.drives.is_active() {
            return NextPass::Usual;
        }
        for stands in Membership::standings(set, self.node).await {
            rebuilds.look_after(&stands).await;
        }
        NextPass::Usual
    }
}

/// Works until the drive has what it lacks, is replaced, or its pool is retired.
async fn run(rebuilds: Weak<Rebuilds>, set: Set, slot: usize, lack: Lack) {
    let drive = set.drives.slot(slot).drive;
    match lack {
        Lack::All => tracing::info!(set = %set.index(), %drive, "rebuilding a drive"),
        Lack::Ranges => tracing::info!(set = %set.index(), %drive, "restoring corrupt key ranges"),
    }
    let mut wait = AGAIN;
    loop {
        let Some(rebuilds) = rebuilds.upgrade() else { return };
        if set.drives.slot(slot).drive != drive || !set.drives.is_active() {
            rebuilds.running.lock().remove(&drive);
            return;
        }
        let rebuild = Rebuild::new(rebuilds, &set, slot, drive);
        match rebuild.attempt(lack).await {
            Ok(0) => return,
            // Rot that was met since.
            Ok(_) => {}
            Err(why) => {
                tracing::debug!(%drive, ?lack, why, "rebuild: will retry");
                rebuild.note(|view| view.error = why);
            }
        }
        drop(rebuild);
        tokio::time::sleep(wait).await;
        if lack == Lack::Ranges {
            wait = (2 * wait).min(FILL_AGAIN_MAX);
        }
    }
}

impl Rebuild {
    /// Of all registers.
    fn new(all: Arc<Rebuilds>, set: &Set, slot: usize, drive: DriveId) -> Self {
        let over = vec![Gap { first: Bytes::new(), end: None }];
        Self { all, set: set.for_repair(), slot, drive, stamps: Stamps::default(), over }
    }

    fn note(&self, change: impl FnOnce(&mut RebuildView)) {
        let now = self.set.drives.clock.monotonic_micros();
        if let Some(view) = self.all.running.lock().get_mut(&self.drive) {
            change(view);
            view.progressed(now);
        }
    }

    /// Brings what the drive lacks; the number of ranges that are still to be filled.
    async fn attempt(&self, lack: Lack) -> Result<usize, String> {
        match lack {
            Lack::All => self.rebuild().await.map(|()| 0),
            Lack::Ranges => self.fill().await,
        }
    }

    /// All passes; the drive counts when they have shown that nothing is missing.
    async fn rebuild(&self) -> Result<(), String> {
        for pass in [RebuildPass::Urgent, RebuildPass::All] {
            self.pass(pass).await.map_err(|error| error.to_string())?;
        }
        let epoch = self.prove().await?;
        self.conclude(epoch).await.map_err(|error| error.to_string())
    }

    /// Everything once more; the epoch under which nothing is missing.
    async fn prove(&self) -> Result<SetEpoch, String> {
        let epoch = self.set.drives.members.epoch();
        let proof = self.pass(RebuildPass::Proof).await.map_err(|error| error.to_string())?;
        if proof.left > 0 {
            return Err(format!("{} versions are not restored yet: {}", proof.left, proof.error));
        }
        Ok(epoch)
    }

    /// The proof is there: the drive counts, then the register says so.
    async fn conclude(&self, epoch: SetEpoch) -> Result<(), StoreError> {
        self.ask(MemberRequest::Rebuilt(epoch)).await?;
        self.note(|view| "done".clone_into(&mut view.phase));
        if let Some(view) = self.all.running.lock().get(&self.drive) {
            tracing::info!(
                set = view.set,
                drive = view.drive,
                versions = view.versions,
                whole = view.whole,
                short = view.short_count,
                bytes = view.bytes,
                seconds = view.seconds,
                "a drive is rebuilt"
            );
        }
        self.all.membership.note_rebuilt(&self.set, self.drive).await
    }

    /// Asks the drive itself.
    async fn ask(&self, request: MemberRequest) -> Result<DriveReply, StoreError> {
        let drives = &self.set.drives;
        let asked = vec![(self.slot, DriveRequest::Member(request))];
        let silent = || drives.below_quorum(1, 0, &[(self.slot, "no response".to_owned())]);
        let (slot, result) = drives.ask_slots(asked).await.into_iter().next().ok_or_else(silent)?;
        if let Some(current) = outdated(&result) {
            return Err(StoreError::SetChanged { current });
        }
        result.map_err(|error| drives.below_quorum(1, 0, &[(slot, describe(&error))]))
    }

    /// One comparison of all indexes, and what it asks for.
    async fn pass(&self, pass: RebuildPass) -> Result<RebuildTally, StoreError> {
        let registers = self.registers().await;
        self.note(|view| {
            let phase = match pass {
                RebuildPass::Urgent => "urgent",
                RebuildPass::All => "all",
                RebuildPass::Proof => "proof",
            };
            phase.clone_into(&mut view.phase);
            (view.seen, view.registers) = (0, registers);
            (view.versions, view.whole, view.short_count) = (0, 0, 0);
            view.short.clear();
            view.error.clear();
        });
        let mut tally = RebuildTally::default();
        for over in &self.over {
            self.pass_over(pass, over.clone(), &mut tally).await?;
        }
        Ok(tally)
    }

    async fn pass_over(
        &self,
        pass: RebuildPass,
        over: Gap,
        tally: &mut RebuildTally,
    ) -> Result<(), StoreError> {
        let mut comparison = Comparison::new(&self.set, over);
        loop {
            let batch = comparison.next().await;
            if batch.is_empty() {
                break;
            }
            let seen = batch.len() as u64;
            let usual = self.usual_margin();
            let due: Vec<Compared> = match pass {
                RebuildPass::Urgent => batch
                    .into_iter()
                    .filter(|c| c.is_lacking(self.slot) && c.margin() < usual)
                    .collect(),
                RebuildPass::All => batch.into_iter().filter(|c| c.is_lacking(self.slot)).collect(),
                RebuildPass::Proof => batch,
            };
            // Those with nothing to bring; the others as they are done.
            self.note(|view| view.seen += seen - due.len() as u64);
            let shown = due.into_iter().map(|c| (comparison.is_shown(&c), c)).collect::<Vec<_>>();
            let work = stream::iter(shown).map(|(is_shown, compared)| async move {
                let repaired = match compared.is_lacking(self.slot) {
                    true => {
                        let _turn = self.all.throttle.turn().await;
                        self.repair(&compared).await
                    }
                    false => Ok(Repaired::Whole(0)),
                };
                let repaired = match repaired {
                    Err(error) if is_shown => self.judge_failed(&compared, error).await,
                    repaired => repaired,
                };
                (compared, repaired)
            });
            let mut work = Box::pin(work.buffer_unordered(self.set.drives.knobs.rebuilt_at_once));
            while let Some((compared, repaired)) = work.next().await {
                self.tell(pass, &comparison, &compared, repaired, tally);
                self.note(|view| view.seen += 1);
            }
        }
        comparison.check(self.slot)
    }

    /// What the loss of this drive alone leaves a version of full width.
    fn usual_margin(&self) -> i32 {
        let quorum = self.set.drives.quorum;
        i32::from(quorum.n()) - 1 - i32::from(quorum.data_shards(0))
    }

    /// Registers of the fullest drive: about how many there are.
    async fn registers(&self) -> u64 {
        let all = (0..usize::from(self.set.drives.n())).map(|slot| (slot, DriveRequest::Facts));
        let answers = self.set.drives.ask_slots(all.collect()).await;
        let count = |result: DriveResult| match result {
            Ok(DriveReply::Facts(facts)) => facts.registers,
            _ => 0,
        };
        answers.into_iter().map(|(_, result)| count(result)).max().unwrap_or(0)
    }

    /// Counts what came of a register.
    fn tell(
        &self,
        pass: RebuildPass,
        comparison: &Comparison,
        compared: &Compared,
        repaired: Result<Repaired, StoreError>,
        tally: &mut RebuildTally,
    ) {
        match repaired {
            Ok(Repaired::Void) => {}
            Ok(Repaired::Whole(bytes)) => {
                let short = (pass == RebuildPass::Proof).then(|| self.short(comparison, compared));
                self.note(|view| {
                    view.bytes += bytes;
                    view.restored += u64::from(bytes > 0);
                    match short {
                        Some(Some(short)) => {
                            view.versions += 1;
                            view.short_count += 1;
                            if view.short.len() < SHORT_MAX {
                                view.short.push(short);
                            }
                        }
                        Some(None) => {
                            view.versions += 1;
                            view.whole += 1;
                        }
                        None => {}
                    }
                });
            }
            Ok(Repaired::Lost(census, error)) => self.tell_lost(pass, compared, &census, &error),
            Err(error) => {
                tracing::debug!(key = ?compared.key, %error, "rebuild: key deferred");
                tally.left += 1;
                tally.error = format!("{}: {error}", display_name(&compared.key));
            }
        }
    }

    /// A version that nobody can restore does not keep the drive from counting: it is on record instead.
    fn tell_lost(
        &self,
        pass: RebuildPass,
        compared: &Compared,
        census: &Census,
        error: &StoreError,
    ) {
        let key = display_name(&compared.key);
        let why = format!("too few shards are left to restore it: {error}");
        if let Some(head) = compared.head().filter(|_| pass == RebuildPass::Proof) {
            let now = self.set.drives.clock.wall_micros();
            let entry = QuarantinedVersion::new(head.operation, now, census, why.clone());
            self.all.quarantine.enter(compared.key.clone(), compared.version, entry);
        }
        self.note(|view| {
            view.versions += 1;
            view.short_count += 1;
            if pass == RebuildPass::Proof && view.short.len() < SHORT_MAX {
                view.short.push(ShortView { key, good: u32::from(census.good), why });
            }
        });
    }

    /// What a version still lacks on other drives, and why.
    fn short(&self, comparison: &Comparison, compared: &Compared) -> Option<ShortView> {
        let head = compared.head()?;
        let whole = compared.whole(head.operation);
        let lacking = (0..usize::from(self.set.drives.n()))
            .filter(|slot| *slot != self.slot && !whole.contains(slot));
        let why: Vec<String> = lacking
            .map(|slot| {
                let cause =
                    comparison.silence(slot, compared).unwrap_or("its shard is not there yet");
                format!("{}: {cause}", self.set.drives.place(slot))
            })
            .collect();
        if why.is_empty() {
            return None;
        }
        let key = display_name(&compared.key);
        let good = u32::from(self.set.drives.n()) - why.len() as u32;
        Some(ShortView { key, good, why: why.join("; ") })
    }
}

/// A register as an operator knows it.
pub(super) fn display_name(key: &RegisterKey) -> String {
    match key.upload_parts() {
        Ok((name, _, Some(part))) => {
            format!("{}, part {part} of an upload", String::from_utf8_lossy(&name))
        }
        Ok((name, _, None)) => format!("{}, an upload", String::from_utf8_lossy(&name)),
        Err(_) => String::from_utf8_lossy(&key.name).into_owned(),
    }
}
