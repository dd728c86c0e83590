//! [`WindowSpace`]: gives a *window*, the range of keys that is moved next, only the keys that fit
//! in their targets. No window is open while the move waits for space.

use std::collections::HashMap;

use bytes::Bytes;
use holdfast_engine_api::StoreError;
use holdfast_types::{SetIndex, amount::show_bytes};

use crate::set::{Set, space::DriveBytes};

use super::Moves;

/// A key that does not fit is skipped if it needs more than this percentage of a drive. If a
/// smaller key does not fit, the set is full, and the keys after it would not fit either.
const LARGE_KEY_PERCENT: u64 = 2;

/// Why no window can begin at a key.
pub(super) enum NoWindow {
    /// The key is too large for now, but the keys after it may fit. This has the message.
    LargeKey(String),
    Failed(StoreError),
}

impl From<StoreError> for NoWindow {
    fn from(error: StoreError) -> Self {
        Self::Failed(error)
    }
}

/// The space that all versions of a key need, because they move together.
pub(super) struct KeySpace<'a> {
    pub(super) name: Bytes,
    pub(super) target: &'a Set,
    /// The size of the versions, without parity.
    pub(super) bytes: u64,
    needed: DriveBytes,
}

impl<'a> KeySpace<'a> {
    pub(super) fn new(name: Bytes, target: &'a Set) -> Self {
        Self { name, target, bytes: 0, needed: DriveBytes::default() }
    }

    pub(super) fn add_version(&mut self, size: u64) {
        self.bytes += size;
        self.needed = self.needed.plus(DriveBytes::of_body(self.target, size));
    }
}

/// The space that the keys of one source set need in a window that is being planned.
pub(super) struct WindowSpace<'a> {
    moves: &'a Moves,
    /// The number of source sets, which share the targets' space.
    sources: u64,
    start: &'a Bytes,
    needed: HashMap<SetIndex, DriveBytes>,
}

impl<'a> WindowSpace<'a> {
    /// For a window that begins at the key `start`.
    pub(super) fn new(moves: &'a Moves, sources: u64, start: &'a Bytes) -> Self {
        Self { moves, sources, start, needed: HashMap::new() }
    }

    /// Adds a key. Returns false if the window has to end before that key.
    ///
    /// # Errors
    /// If the window would then be empty, or too few drives reply.
    pub(super) async fn add(&mut self, key: &KeySpace<'_>) -> Result<bool, NoWindow> {
        if key.needed == DriveBytes::default() {
            return Ok(true);
        }
        let Moves { sets, headroom, .. } = self.moves;
        let index = key.target.index();
        let space = headroom.measure(key.target).await?;
        let needed = self.needed.entry(index).or_default();
        *needed = needed.plus(key.needed);
        if key.name > self.start {
            // If the target shares its disks with another pool, clients' writes to that pool use
            // the same free space, so the window gets only half of it.
            let layout = sets.layout();
            let partner = layout.pool_of(index).and_then(|pool| layout.disk_partner(pool));
            let shares = if partner.is_some() { 2 } else { 1 };
            return Ok(needed.fits_in(space.spare.divided_by(shares * self.sources)));
        }
        if needed.fits_in(space.spare) {
            return Ok(true);
        }
        if needed.total <= space.drive_bytes / 100 * LARGE_KEY_PERCENT {
            return Err(headroom.too_full(sets, key.target, space.fullest_slot).into());
        }
        Err(NoWindow::LargeKey(format!(
            "the move waits for free space in set {index}, because this key moves with all its \
             versions ({}), which need {} on each drive",
            show_bytes(key.bytes),
            show_bytes(needed.total)
        )))
    }
}
