//! The watch over a set's drives: it asks those that are down whether they are back, and the others which of them are
//! slow.
//!
//! ```text
//!  a drive went down --every probe_every--> Facts to drives that are down, until they answer --> health
//!                    --every survey_every-> Facts to drives that are up: slow? closed? --> health
//! ```

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};

use holdfast_drive_api::{DriveError, DriveReply, DriveRequest};
use holdfast_types::{DriveState, ErrorClass};
use tokio::{sync::watch, time::Instant};

use crate::task;

use super::{SetDrives, health::Wait};

/// Every so many probes of drives that stay down, all are asked who is in the set.
const HEAR_EVERY: u32 = 10;

/// Starts the watch. It ends with the drives.
pub(super) fn start(drives: &Arc<SetDrives>, went_down: watch::Receiver<()>) {
    let watch = Watch {
        drives: Arc::downgrade(drives),
        went_down,
        probe_every: drives.knobs.probe_every,
        probes: 0,
        survey_every: drives.knobs.background.then_some(drives.knobs.survey_every),
    };
    task::detach(watch.run());
}

struct Watch {
    drives: Weak<SetDrives>,
    went_down: watch::Receiver<()>,
    probe_every: Duration,
    probes: u32,
    /// `None` when nothing runs in the background.
    survey_every: Option<Duration>,
}

impl Watch {
    async fn run(mut self) {
        let mut probe_at: Option<Instant> = None;
        let mut survey_at = self.survey_every.map(task::after);
        loop {
            tokio::select! {
                went_down = self.went_down.changed() => {
                    if went_down.is_err() {
                        return;
                    }
                    probe_at.get_or_insert_with(|| task::after(self.probe_every));
                }
                () = task::sleep_until(survey_at) => {
                    self.survey();
                    survey_at = self.survey_every.map(task::after);
                }
                () = task::sleep_until(probe_at) => {
                    let more = self.probe().await;
                    probe_at = more.then(|| task::after(self.probe_every));
                }
            }
        }
    }

    /// Asks the drives that are up whether they still serve and which are slow, without waiting.
    fn survey(&self) {
        let Some(drives) = self.drives.upgrade() else { return };
        let mut nodes: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for slot in (0..usize::from(drives.n())).filter(|slot| !drives.health.is_down(*slot)) {
            nodes.entry(drives.slot(slot).node).or_default().push(slot);
        }
        for slots in nodes.into_values() {
            let drives = Arc::clone(&drives);
            task::detach(async move {
                let batch = slots.iter().map(|s| (drives.slot(*s).drive, DriveRequest::Facts));
                // Not counted as an answer: facts are told at once, however slow the device is.
                let call =
                    drives.node_of(slots[0]).call(drives.deadline(Wait::Call), batch.collect());
                let answers = tokio::time::timeout(drives.deadline(Wait::Carrier), call).await;
                for (slot, answer) in slots.iter().zip(answers.unwrap_or_default()) {
                    if let Ok(DriveReply::Facts(facts)) = answer {
                        drives.health.set_slow(*slot, facts.state == DriveState::Suspect);
                        if !facts.state.serves() {
                            // Without this, an idle node would not notice that it lost a drive.
                            let class = ErrorClass::Unavailable;
                            let error = DriveError::failed(facts.drive, class, facts.reason);
                            drives.learn(*slot, &Err(error));
                        }
                    }
                }
            });
        }
    }

    /// Asks the drives that are down for their facts. True while some are still down.
    async fn probe(&mut self) -> bool {
        let Some(drives) = self.drives.upgrade() else { return false };
        let down: Vec<usize> =
            (0..usize::from(drives.n())).filter(|slot| drives.health.is_down(*slot)).collect();
        // All at once: drives that hang must not keep one that is back from serving.
        let ask = |slot: usize| {
            let request = vec![(drives.slot(slot).drive, DriveRequest::Facts)];
            let call = drives.node_of(slot).call(self.probe_every, request);
            let answer = tokio::time::timeout(self.probe_every * 2, call);
            async move { (slot, answer.await.ok().and_then(|mut results| results.pop())) }
        };
        for (slot, facts) in futures::future::join_all(down.into_iter().map(ask)).await {
            // A drive that hangs tells its facts, too: while it is suspect it is not back.
            let is_back = |state: DriveState| state.serves() && state != DriveState::Suspect;
            match facts {
                Some(Ok(DriveReply::Facts(facts)))
                    if is_back(facts.state) && drives.health.mark_up(slot) =>
                {
                    tracing::info!(set = %drives.index, drive = %drives.place(slot), "drive is back");
                }
                Some(Ok(DriveReply::Facts(facts))) if facts.state.serves() => {}
                Some(Ok(_) | Err(DriveError::Failed { class: ErrorClass::Unavailable, .. })) => {
                    drives.health.note_away(slot);
                }
                _ => {}
            }
        }
        let more = drives.health.down_count() > 0;
        self.probes += 1;
        if more && self.probes.is_multiple_of(HEAR_EVERY) {
            // Another drive may have taken the slot over, which nobody told.
            drives.hear_members().await;
        }
        more
    }
}
