//! Stores the engine's quarantine list in the file `quarantine` on every drive of this node, so
//! that a restart does not lose the time since which each version has had too few shards.

use holdfast_drive::device::read_file;
use holdfast_types::view::QuarantineRow;

use crate::drives::{directories::DriveDirectories, file_names::QUARANTINE};

/// The size limit of the file: a full list with the longest keys and reasons.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// The rows in the files of all drives. The engine retries these versions, and drops those that
/// have been restored or deleted. Blocks.
#[must_use]
pub fn load(directories: &DriveDirectories) -> Vec<QuarantineRow> {
    let read = |path: &String| {
        let disk = directories.storage().open(path).ok()?;
        let bytes = read_file(&*disk, QUARANTINE, FILE_BYTES_MAX).ok()?;
        // A corrupt file is ignored, because other drives have copies.
        serde_json::from_slice::<Vec<QuarantineRow>>(&bytes).ok()
    };
    directories.paths().iter().filter_map(read).flatten().collect()
}

/// Writes the rows to every drive of this node. Blocks.
///
/// # Errors When at least one write failed and none succeeded.
pub fn keep(directories: &DriveDirectories, rows: &[QuarantineRow]) -> Result<(), String> {
    let bytes = serde_json::to_vec(rows).map_err(|error| error.to_string())?;
    match directories.keep(QUARANTINE, &bytes) {
        (0, Some(why)) => Err(format!("cannot save the quarantine list: {why}")),
        _ => Ok(()),
    }
}
