//! Lets tests run a rebuild or a refill to its end, without the background schedule.

use std::sync::Arc;

use holdfast_types::{DriveId, SetIndex, view::RebuildView};

use super::{Rebuild, RebuildState, Rebuilds, rebuilding_slots};

impl Rebuilds {
    /// Rebuilds `drive` together with the other new drives of its node, unless that was done.
    pub(crate) async fn rebuild_drive(
        self: &Arc<Self>,
        set: SetIndex,
        drive: DriveId,
    ) -> Result<RebuildView, String> {
        let set = self.membership.sets.at(set).map_err(|error| error.to_string())?;
        let slot = set.membership().slot_of(drive).ok_or("the drive is no member of the set")?;
        let slots = rebuilding_slots(set, set.drives.slot(slot).node).await;
        if slots.contains(&slot) {
            let state = &mut RebuildState::default();
            Box::pin(Rebuild::of_drives(self.clone(), set, slots, state).rebuild(state))
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(self.views.lock().get(&drive).ok_or("the drive is not being rebuilt")?.clone())
    }

    pub(crate) async fn fill_drive(
        self: &Arc<Self>,
        set: SetIndex,
        drive: DriveId,
    ) -> Result<RebuildView, String> {
        let set = self.membership.sets.at(set).map_err(|error| error.to_string())?;
        let slot = set.membership().slot_of(drive).ok_or("the drive is no member of the set")?;
        self.begin(set, slot);
        Rebuild::new(self.clone(), set, vec![slot], Arc::default())
            .shown()
            .fill()
            .await
            .map_err(|error| error.to_string())?;
        Ok(self.views.lock()[&drive].clone())
    }
}
