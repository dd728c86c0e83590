//! Checks what a power cut has left on a drive.
//!
//! Clients rarely notice damage to one drive, because the cluster reads around it and repairs it.
//! So a copy of the disk is opened and scrubbed on its own, before the node restarts.

use std::sync::Arc;

use anyhow::{Result, anyhow, bail, ensure};
use holdfast_drive::{Drive, DriveOptions, device::sim::SimDisk, drive::run_jobs};
use holdfast_drive_api::{DriveRequest, scrub::ScrubPhase};
use holdfast_types::{ScrubOrder, seam::ManualClock};

/// A scrub of a simulated drive that takes longer is stuck.
const SCRUB_SECONDS_MAX: u32 = 1_000;

/// Fails unless the drive opens, its records agree, and all shards that they name are intact.
pub(crate) fn check_drive(copy: SimDisk, options: DriveOptions, wall_micros: u64) -> Result<()> {
    // The work on a copy must not appear in the logs or among the rare paths.
    let _quiet = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::new());
    let clock = Arc::new(ManualClock::at(wall_micros));
    let mut drive = Drive::open(Arc::new(copy), options, clock.clone())?;
    drive.audit().and_then(|()| drive.audit_claims()).map_err(|why| anyhow!(why))?;
    drive.handle(DriveRequest::Scrub(ScrubOrder::Start), Box::new(drop));
    for _ in 0..SCRUB_SECONDS_MAX {
        clock.advance_micros(1_000_000);
        run_jobs(&mut drive);
        let status = drive.scrub_status();
        if let (ScrubPhase::Idle, Some(pass)) = (status.phase, status.last) {
            ensure!(pass.found == 0, "a scrub found {} corrupt shards", pass.found);
            ensure!(pass.is_complete(), "a scrub could not read everything: {pass:?}");
            return Ok(());
        }
    }
    bail!("a scrub does not finish: {:?}", drive.scrub_status())
}
