//! Gives each of the node's directories a seat, and deletes the drives that a widening has emptied.
//!
//! A *widening* moves a pool's objects to a new pool on the same disks.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use holdfast_placement::Layout;
use holdfast_types::drive_path::volume_of;

use crate::{drives::directory_contents::DirectoryContents, reconciler::Reconciler};

/// The drives of a retired pool stay open this long, so that gateways and other nodes learn of the
/// retirement before those drives stop responding.
const CLOSE_DELAY: Duration = Duration::from_secs(4);

impl Reconciler {
    /// Updates the list of directories. Returns those whose files are to be deleted.
    pub(super) async fn follow_directories(&mut self, layout: &Layout) -> Vec<String> {
        self.sizes.follow(layout, self.me);
        let count = layout.pools.iter().filter(|pool| pool.is_deletable).count();
        if count > self.history.deletable_pools {
            self.history.deletable_pools = count;
            self.history.close_at = Some(Instant::now() + CLOSE_DELAY);
        }
        if self.history.close_at.is_some_and(|at| Instant::now() < at) {
            return Vec::new();
        }
        let layout = layout.clone();
        let me = self.me;
        self.blocking(move |directories| directories.follow(&layout, me)).await
    }

    /// Adds and removes seats to match the directories. Then deletes the files in each `deletable`
    /// directory that has no seat any more, unless the files may still be needed.
    pub(super) async fn update_seats(&mut self, layout: &Layout, mut deletable: Vec<String>) {
        let paths = self.directories.paths();
        let seats = self.drives.seats();
        self.sizes.include(&paths);
        let has_seat = |path: &str| seats.iter().any(|seat| seat.path == path);
        for path in &paths {
            if !has_seat(path) {
                self.drives.add_seat((self.new_seat)(layout, path)).await;
            }
        }
        for (at, seat) in seats.iter().enumerate() {
            if !seat.path.is_empty() && !paths.contains(&seat.path) && !seat.is_busy {
                self.drives.remove_seat(at).await;
            }
        }
        self.history.undeleted = None;
        deletable.retain(|path| !has_seat(path));
        if deletable.is_empty() {
            return;
        }
        // Keep the files unless all sets work. If only some disks were rolled back to snapshots,
        // the layout on the other disks may describe a move whose result is lost. The old drives
        // then have the only copy.
        if let Some(why) = self.engine.membership.set_below_quorum().await {
            self.history.undeleted = Some(format!(
                "the files of the retired drive {} are kept until all sets work: {why}",
                deletable[0]
            ));
            return;
        }
        for path in deletable {
            if self.may_have_lost_objects(&path).await {
                self.history.undeleted = Some(format!(
                    "the files of the retired drive {path} are kept, because they may have \
                     objects that `adminctl drive accept` gave up; copy what you need with \
                     `holdfastd salvage`, then empty that directory, except for any `pool@` \
                     subdirectories"
                ));
                continue;
            }
            let layout = layout.clone();
            let deleted = self.blocking(move |it| it.delete_drive(&path, &layout)).await;
            self.history.undeleted = deleted.err().or(self.history.undeleted.take());
        }
    }

    /// Whether `adminctl drive accept` is in progress, or has accepted a loss since the retired
    /// drive at `path` last served. If so, the drives that its objects moved to may have been
    /// rolled back.
    async fn may_have_lost_objects(&self, path: &str) -> bool {
        // Read the markers of an unfinished `adminctl drive accept` before the memberships, because
        // the markers are removed after the set epoch has been raised.
        let is_marked =
            self.blocking(|it| it.paths().iter().any(|path| it.is_being_accepted(path))).await;
        self.engine.membership.hear().await;
        let path = path.to_owned();
        let document = match self.blocking(move |it| it.contents(&path)).await {
            DirectoryContents::Formatted { document, .. } => document,
            DirectoryContents::Remains => None,
            _ => return false,
        };
        let earlier = document.as_ref().map(|it| &*it.layout);
        is_marked || self.engine.membership.has_accepted_loss_since(earlier)
    }

    /// See [`crate::drives::covering_mounts::KnownLocations::in_use`].
    pub(super) fn volumes_in_use(&self, layout: &Layout) -> Option<BTreeSet<String>> {
        let paths = self.directories.paths();
        let mut volumes = BTreeSet::new();
        for slot in layout.active_sets().flat_map(|set| &set.drives) {
            if slot.node == self.me {
                volumes.insert(volume_of(&slot.path).to_owned());
            }
            let last = self.incarnations.place_of(layout, slot.drive);
            if let Some((_, last)) = last.filter(|(node, _)| *node == self.me) {
                paths.iter().find(|path| volume_of(path) == volume_of(&last))?;
                volumes.insert(volume_of(&last).to_owned());
            }
        }
        Some(volumes)
    }
}
