//! [`Headroom`]: keeps a move from using the space that clients need in its target.
//!
//! A *window*, the range of keys that is moved next, gets only the keys that fit ([`WindowSpace`]),
//! and no window is open while the move waits for space. Clients and the moves of other buckets
//! fill the same set, so each copy also reserves its space. Between two measurements, a node uses
//! only its share of the available space, so the shares shrink as the set fills up.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_placement::MOVE_FREE_PERCENT;
use holdfast_types::SetIndex;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    set::{
        Set,
        sets::Sets,
        space::{DriveBytes, SetSpace},
    },
    task,
};

/// A measurement is used for this long at most.
const MEASUREMENT_AGE_MAX: Duration = Duration::from_secs(1);

/// The wait before a node that has used up its share measures again.
const MEASUREMENT_PAUSE: Duration = Duration::from_millis(100);

/// The space that this node's moves may use, by target set.
#[derive(Default)]
pub(super) struct Headroom(Mutex<HashMap<SetIndex, Arc<TargetSpace>>>);

#[derive(Default)]
struct TargetSpace {
    measured: tokio::sync::Mutex<Option<SpaceMeasurement>>,
    /// The copies in progress, which the drives may not have counted yet.
    in_flight: Mutex<DriveBytes>,
}

#[derive(Clone, Copy)]
struct SpaceMeasurement {
    expires: Instant,
    /// The space that the set had available for moves.
    spare: DriveBytes,
    /// The space of this node's copies that were in flight at the measurement or have started
    /// since.
    taken: DriveBytes,
    fullest_slot: usize,
}

/// The space of one copy in progress.
pub(super) struct ReservedSpace(Arc<TargetSpace>, DriveBytes);

impl Drop for ReservedSpace {
    fn drop(&mut self) {
        let mut in_flight = self.0.in_flight.lock();
        *in_flight = in_flight.minus(self.1);
    }
}

impl Headroom {
    /// Reserves the space for a body of `size` bytes in `set`.
    ///
    /// # Errors
    /// [`StoreError::Full`] if the body would leave clients too little space, and
    /// [`StoreError::BelowQuorum`] if too few drives reply.
    pub(super) async fn reserve(
        &self,
        sets: &Sets,
        set: &Set,
        size: u64,
    ) -> Result<ReservedSpace, StoreError> {
        let target = self.target(set);
        let mut measured = target.measured.lock().await;
        loop {
            let current = target.refresh(sets, set, &mut measured).await?;
            let needed = DriveBytes::of_body(set, size);
            if !needed.fits_in(current.spare) {
                return Err(too_full(sets, set, current.fullest_slot));
            }
            let share = current.spare.divided_by(sets.layout().nodes.len() as u64);
            // A body that is larger than the share is copied alone.
            if current.taken.total == 0 || needed.fits_in(share.minus(current.taken)) {
                current.taken = current.taken.plus(needed);
                let mut in_flight = target.in_flight.lock();
                *in_flight = in_flight.plus(needed);
                return Ok(ReservedSpace(target.clone(), needed));
            }
            *measured = None;
            tokio::time::sleep(MEASUREMENT_PAUSE).await;
        }
    }

    fn target(&self, set: &Set) -> Arc<TargetSpace> {
        self.0.lock().entry(set.index()).or_default().clone()
    }
}

/// The space that the keys of one source set need in a window that is being planned.
pub(super) struct WindowSpace<'a> {
    headroom: &'a Headroom,
    sets: &'a Sets,
    /// The number of source sets, which share the targets' space.
    sources: u64,
    start: &'a Bytes,
    needed: HashMap<SetIndex, DriveBytes>,
}

impl<'a> WindowSpace<'a> {
    /// For a window that begins at the key `start`.
    pub(super) fn new(
        headroom: &'a Headroom,
        sets: &'a Sets,
        sources: u64,
        start: &'a Bytes,
    ) -> Self {
        Self { headroom, sets, sources, start, needed: HashMap::new() }
    }

    /// Adds a version of `key`. Returns false if the window has to end before that key.
    ///
    /// # Errors
    /// [`StoreError::Full`] if the window would then be empty, and [`StoreError::BelowQuorum`] if
    /// too few drives reply.
    pub(super) async fn add(
        &mut self,
        set: &Set,
        key: &Bytes,
        size: u64,
    ) -> Result<bool, StoreError> {
        let target = self.headroom.target(set);
        let current = *target.refresh(self.sets, set, &mut *target.measured.lock().await).await?;
        let needed = self.needed.entry(set.index()).or_default();
        *needed = needed.plus(DriveBytes::of_body(set, size));
        if key > self.start {
            // If the target shares its disks with another pool, clients' writes to that pool use
            // the same free space, so the window gets only half of it.
            let shares = if disk_partner(self.sets, set).is_some() { 2 } else { 1 };
            return Ok(needed.fits_in(current.spare.divided_by(shares * self.sources)));
        }
        match needed.fits_in(current.spare) {
            true => Ok(true),
            false => Err(too_full(self.sets, set, current.fullest_slot)),
        }
    }
}

impl TargetSpace {
    async fn refresh<'m>(
        &self,
        sets: &Sets,
        set: &Set,
        measured: &'m mut Option<SpaceMeasurement>,
    ) -> Result<&'m mut SpaceMeasurement, StoreError> {
        let current = match measured.filter(|it| !task::until(it.expires).is_zero()) {
            Some(current) => current,
            None => self.measure(sets, set).await?,
        };
        Ok(measured.insert(current))
    }

    async fn measure(&self, sets: &Sets, set: &Set) -> Result<SpaceMeasurement, StoreError> {
        set.drives.writable().await?;
        let taken = *self.in_flight.lock();
        let space = SetSpace::measure(set, set.quorum().write()).await?;
        let mut spare = space.spare(MOVE_FREE_PERCENT);
        if let Some(partner) = disk_partner(sets, set) {
            // The space that is kept for clients is a percentage of the whole disk, including the
            // data of the other pool's drive on that disk.
            let partner = sets.at(partner)?;
            let drives =
                SetSpace::of_slots(partner, (0..partner.drives.n().into()).collect()).await;
            let used = drives.0.iter().map(|(_, facts)| facts.used_bytes).max().unwrap_or(0);
            spare.total = spare.total.saturating_sub(used / 100 * MOVE_FREE_PERCENT);
        }
        Ok(SpaceMeasurement {
            expires: task::after(MEASUREMENT_AGE_MAX),
            spare,
            taken,
            fullest_slot: space.fullest_slot(),
        })
    }
}

/// If another pool shares its disks with the pool of `set`, returns one set of that other pool. Any
/// will do, because a pool's sets are about equally full.
fn disk_partner(sets: &Sets, set: &Set) -> Option<SetIndex> {
    let layout = sets.layout();
    let pool = layout.disk_partner(layout.pool_of(set.index())?)?;
    Some(layout.remaining_sets(pool).next()?.index)
}

fn too_full(sets: &Sets, set: &Set, slot: usize) -> StoreError {
    let index = set.index();
    let pool = sets.layout().pool_of(index).unwrap_or_default();
    let drive = set.drives.address(slot);
    let message = format!(
        "the move waits for free space in set {index} of pool {pool}, because the last \
         {MOVE_FREE_PERCENT}% are kept for clients' writes (the fullest drive is {drive}); add \
         capacity with `adminctl pool add`, run `adminctl pool cancel`, or delete objects"
    );
    StoreError::Full { message }
}
