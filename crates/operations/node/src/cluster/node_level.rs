//! This node's *mark*: the cluster level that it writes to its drives' identity files. The node
//! refuses peers that do not support that level.
//!
//! The mark rises before the stored cluster level does, so a drive never holds a format that is
//! newer than the level in its identity file (INV-LEVEL-1).

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use holdfast_drive::{Identity, host::supervisor::NodeHandle};
use holdfast_types::{ClusterId, ClusterLevel, SharedLevel};

use crate::drives::storage::Storage;

/// Open drives have this long to write the mark. This time is shorter than the deadline of the
/// peer's call that asks for the mark.
const MARK_TIMEOUT: Duration = Duration::from_secs(8);

/// The time between two checks of the drives.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// The level of this node.
pub struct NodeLevel {
    /// The directories, from which the marks are read before the drives are open.
    pub storage: Arc<dyn Storage>,
    /// The mark, which is shared with the drives and the fabric.
    pub level: SharedLevel,
    /// The drives, once they are open. A drive that opens later writes the mark as it opens.
    pub drives: OnceLock<NodeHandle>,
}

impl NodeLevel {
    /// The highest mark on the drives of `cluster` at `paths`.
    pub async fn read_drives(&self, paths: Vec<String>, cluster: ClusterId) -> ClusterLevel {
        let storage = self.storage.clone();
        let read =
            move || paths.iter().filter_map(|path| level_of_drive(&*storage, path, cluster)).max();
        let highest = holdfast_blocking::spawn(read).await.expect("reading does not panic");
        highest.unwrap_or_default()
    }

    /// Raises the level, and waits until every open drive is durably marked with it.
    ///
    /// # Errors
    /// When this build does not support `level`, or some drives are not marked in time.
    pub async fn mark(&self, level: ClusterLevel) -> Result<(), String> {
        if level > ClusterLevel::NEWEST {
            return Err(format!("its release does not support level {level}; upgrade it"));
        }
        self.level.raise(level);
        let marked = async {
            while !self.unmarked(level).is_empty() {
                tokio::time::sleep(CHECK_EVERY).await;
            }
        };
        tokio::time::timeout(MARK_TIMEOUT, marked).await.map_err(|_| {
            format!(
                "cannot write the new level to {}; fix these drives, or take them offline with \
                 `adminctl drive offline`",
                self.unmarked(level).join(", ")
            )
        })
    }

    /// The paths of the open drives whose mark is below `level`.
    fn unmarked(&self, level: ClusterLevel) -> Vec<String> {
        let seats = self.drives.get().map(NodeHandle::metrics).unwrap_or_default().into_iter();
        let unmarked = seats.filter(|seat| {
            seat.facts.state.serves() && seat.drive.as_ref().is_some_and(|it| it.level < level)
        });
        unmarked.map(|seat| seat.facts.path).collect()
    }
}

/// The level that the drive at `path` is marked with, if it belongs to `cluster`. Blocks.
fn level_of_drive(storage: &dyn Storage, path: &str, cluster: ClusterId) -> Option<ClusterLevel> {
    let disk = storage.open(path).ok()?;
    let (identity, level) = Identity::load_with_level(&*disk).ok()??;
    (identity.cluster == cluster).then_some(level)
}
