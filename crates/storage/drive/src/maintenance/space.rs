//! [`SpaceUpkeep`]: measures the file system's free space, creates and deletes volumes, and punches
//! holes into them.

use crate::{
    device::{self, DiskError},
    state::core::Core,
};

use super::job::Job;

/// The interval at which free space is measured, and at which work is retried on a full device.
pub(crate) const SPACE_MICROS: u64 = 1_000_000;

/// Runs at most one measurement and one job on the volumes at a time.
#[derive(Default)]
pub(crate) struct SpaceUpkeep {
    is_measuring: bool,
    /// When the last measurement started, on the monotonic clock.
    asked_at: u64,
    /// The size of all volumes at that time.
    volume_bytes: u64,
    /// Whether a job on the volumes is in progress.
    has_volume_job: bool,
    /// After a failure, no volume is created and no hole is punched before this time on the
    /// monotonic clock.
    volume_after: u64,
    /// The number of volumes deleted since the drive was opened.
    pub volumes_deleted: u64,
}

/// The outcome of a job.
pub(crate) enum SpaceOutcome {
    Space(Result<device::Space, DiskError>),
    Volume(Result<(), DiskError>),
    /// The result of punching holes. On success, it has the file system's free bytes and the size
    /// of all volumes.
    Released(Result<(u64, u64), DiskError>),
}

impl SpaceUpkeep {
    /// The job that measures free space, if it is due. The call can hang with the device, so it
    /// must not run on the thread of the drive's actor, which may serve other drives too
    /// (INV-ACTOR-1).
    pub fn ask(&mut self, core: &Core) -> Option<Job<SpaceOutcome>> {
        let now = core.micros();
        // A node's drives measure in the same tick, in which its other periodic work runs too.
        let is_due = now / SPACE_MICROS > self.asked_at / SPACE_MICROS;
        if self.is_measuring || !is_due {
            return None;
        }
        (self.is_measuring, self.asked_at) = (true, now);
        self.volume_bytes = core.volumes.total_bytes();
        let disk = core.disk.clone();
        Some(Job::new("ask for space", move || SpaceOutcome::Space(disk.space())))
    }

    /// The next job on the volumes. In order of priority, it punches holes, creates a volume before
    /// it is needed, deletes an empty volume, or deduplicates the block maps.
    pub(crate) fn volume_job(&mut self, core: &Core) -> Option<Job<SpaceOutcome>> {
        if self.has_volume_job {
            return None;
        }
        let volumes = core.volumes.clone();
        let waits = core.micros() < self.volume_after;
        if let Some(job) = self.release_job(core) {
            return Some(job);
        }
        // After a refused upload, the drive reports that it is full until its volumes grow.
        let is_due = volumes.has_refused_upload() || (volumes.wants_more() && !core.shares_disk());
        if is_due && !core.is_tight() && !waits {
            self.has_volume_job = true;
            return Some(Job::new("write volume", move || {
                SpaceOutcome::Volume(volumes.grow_ahead())
            }));
        }
        let Some(surplus) = volumes.surplus(core.is_tight()) else { return self.share_job(core) };
        if !volumes.take_out(surplus) {
            return None;
        }
        self.has_volume_job = true;
        self.volumes_deleted += 1;
        let remove = move || SpaceOutcome::Volume(volumes.remove_file(surplus));
        Some(Job::new("give volume back", remove))
    }

    /// The job that punches holes, which gives free blocks of volumes back to the file system. It
    /// is due if the file system needs the space, or if some holes may still occupy space.
    pub(crate) fn release_job(&mut self, core: &Core) -> Option<Job<SpaceOutcome>> {
        let floor =
            core.floor_to_restore().or_else(|| core.volumes.has_assumed_holes().then_some(0))?;
        if self.has_volume_job || core.micros() < self.volume_after {
            return None;
        }
        self.has_volume_job = true;
        let volumes = core.volumes.clone();
        Some(Job::new("punch holes", move || {
            SpaceOutcome::Released(volumes.release(floor).map(|free| (free, volumes.total_bytes())))
        }))
    }

    /// The job that deduplicates the block maps in memory, once for each manifest. The allocator's
    /// map is nearly equal to the map of the blocks that records refer to. The two share their
    /// equal *leaves*, which are pieces of 65,536 blocks. Each change makes a private copy of a
    /// leaf, and this job shares the equal ones again.
    fn share_job(&mut self, core: &Core) -> Option<Job<SpaceOutcome>> {
        let last = &core.saved.last;
        if core.volumes.is_shared(last.sequence) {
            return None;
        }
        let (volumes, recorded) = (core.volumes.clone(), last.volumes.clone());
        self.has_volume_job = true;
        Some(Job::new("share maps of volumes", move || {
            volumes.share(&recorded);
            SpaceOutcome::Volume(Ok(()))
        }))
    }

    /// Handles the outcome of a job.
    pub fn done(&mut self, core: &mut Core, outcome: SpaceOutcome) {
        match outcome {
            SpaceOutcome::Space(space) => {
                assert!(self.is_measuring, "only a running space measurement can complete");
                self.is_measuring = false;
                if space.is_ok() {
                    core.room.measured_volume_bytes = self.volume_bytes;
                }
                // After an error, keep the old values. Such a device will fail its writes too.
                core.room.device = space.unwrap_or(core.room.device);
            }
            SpaceOutcome::Released(released) => {
                if let Ok((free_bytes, volume_bytes)) = released {
                    core.room.device.free_bytes = free_bytes;
                    core.room.measured_volume_bytes = volume_bytes;
                    core.share_space();
                }
                self.done(core, SpaceOutcome::Volume(released.map(drop)));
            }
            SpaceOutcome::Volume(changed) => {
                assert!(self.has_volume_job, "only a running volume job can complete");
                self.has_volume_job = false;
                if core.check_disk_result(changed).is_none() {
                    self.volume_after = core.micros() + SPACE_MICROS;
                }
            }
        }
    }
}
