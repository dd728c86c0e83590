//! [`SetActor`]: the owner of one erasure set's changing state and background work at this node.
//!
//! ```text
//! requests --reports, settles, deletes--> mailbox --> SetActor --> probes, batches, repairs
//!    |  ^                                                |
//!    |  `------ SetDrives: membership, health <--publishes
//!    `--> reads, writes and bodies go straight to the drives
//! ```
//!
//! | module | the actor owns |
//! |---|---|
//! | this one | membership and drive health, and when drives are probed |
//! | `batches` | the settles and deletes that wait for their batch |
//! | `repairs` | when the set is resolved, healed, purged and rebuilt |
//! | `context` | its task, mailbox and timers |
//!
//! Handlers only decide in memory. Everything that waits for a drive runs in a task of its own and
//! hands its result back, so a drive that hangs never holds up the mailbox.

mod batches;
mod context;
pub(crate) mod repairs;

use std::sync::{Arc, Weak};

use actix::{Actor, Addr, Handler, dev::channel::channel};
use holdfast_placement::{Layout, SetLayout};

use crate::{
    background::SET_ACTOR,
    drives::{SetDrives, members::MembershipChanges, report::SetReport, state::SetState, watch},
    seams::EngineContext,
    task,
};

pub(super) use self::batches::DeleteBatcher;

use self::{batches::Batches, context::TaskContext};

/// After this many probes of drives that stay down, all drives are queried for the membership,
/// because another drive may have taken over the slot.
const PROBES_PER_MEMBERSHIP_QUERY: u32 = 10;

/// The actor of one erasure set. It ends when the last handle of its set is dropped.
pub(crate) struct SetActor {
    drives: Weak<SetDrives>,
    state: SetState,
    /// Whether a probe is scheduled or in progress.
    is_probing: bool,
    probes: u32,
    batches: Batches,
}

impl SetActor {
    /// Starts the actor of `set`. Returns its address, and the `SetDrives` in which it publishes
    /// the membership and drive health. Must be called within a tokio runtime.
    pub(super) fn launch(
        seams: &EngineContext,
        layout: &Arc<Layout>,
        set: &SetLayout,
        changes: &MembershipChanges,
    ) -> (Addr<Self>, Arc<SetDrives>) {
        // `do_send` ignores the capacity. Admission control limits the number of messages.
        let (sender, mailbox) = channel(0);
        let address = Addr::new(sender);
        let ctx = TaskContext::new();
        let drives = SetDrives::new(seams, layout, set, address.clone().recipient());
        let actor = Self {
            drives: Arc::downgrade(&drives),
            state: SetState::new(&drives, changes.clone()),
            is_probing: false,
            probes: 0,
            batches: Batches::default(),
        };
        if seams.knobs.background {
            ctx.run_later(seams.knobs.survey_every, Self::survey);
        }
        task::detach(ctx.run(actor, mailbox, seams.runner.clone()));
        (address, drives)
    }

    fn survey(&mut self, ctx: &mut TaskContext<Self>) {
        let Some(drives) = self.drives.upgrade() else { return };
        ctx.run_later(drives.clock.align_pause(drives.knobs.survey_every), Self::survey);
        if drives.is_active() {
            watch::survey(&drives);
        }
    }

    fn schedule_probe(&mut self, drives: &SetDrives, ctx: &TaskContext<Self>) {
        if self.state.has_drives_down() && !self.is_probing {
            self.is_probing = true;
            ctx.run_later(drives.knobs.probe_every, Self::probe);
        }
    }

    fn probe(&mut self, ctx: &mut TaskContext<Self>) {
        let Some(drives) = self.drives.upgrade() else { return };
        self.probes = self.probes.wrapping_add(1);
        let queries_membership = self.probes.is_multiple_of(PROBES_PER_MEMBERSHIP_QUERY);
        let runner = drives.runner.clone();
        let probing = async move {
            if !drives.is_active() {
                return;
            }
            watch::probe(&drives).await;
            if queries_membership && drives.health.down_count() > 0 {
                // The query waits for silent nodes, and must not delay the next probe.
                let runner = drives.runner.clone();
                let query = async move { drop(drives.fetch_membership().await) };
                task::detach(async move { drop(runner.catch_panic(SET_ACTOR, query).await) });
            }
        };
        // Catch a panic, because without further probes a drive that is down would never count as
        // up again.
        let probing = async move { runner.catch_panic(SET_ACTOR, probing).await };
        ctx.spawn(probing, |_, actor, ctx| {
            actor.is_probing = false;
            if let Some(drives) = actor.drives.upgrade() {
                actor.schedule_probe(&drives, ctx);
            }
        });
    }
}

impl Actor for SetActor {
    type Context = TaskContext<Self>;
}

impl Handler<SetReport> for SetActor {
    type Result = ();

    fn handle(&mut self, report: SetReport, ctx: &mut Self::Context) {
        let Some(drives) = self.drives.upgrade() else { return };
        self.state.apply(&drives, report);
        self.schedule_probe(&drives, ctx);
    }
}
