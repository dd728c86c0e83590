//! Keeps the engine's record of versions that cannot be restored on every drive of the node, in the file `quarantine`
//! of each drive's folder. So a restart does not lose since when they are short of shards.

use holdfast_drive::device::read_file;
use holdfast_types::view::QuarantineRow;

use crate::drives::{file_names::QUARANTINE, folders::Folders};

/// The most bytes of the file: a thousand rows with the longest keys and reasons.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The rows of all folders' files. The engine tries these versions again, and drops those that are whole or gone by
/// now. Blocks.
#[must_use]
pub fn load(folders: &Folders) -> Vec<QuarantineRow> {
    let read = |path: &String| {
        let disk = folders.storage().open(path).ok()?;
        let bytes = read_file(&*disk, QUARANTINE, FILE_BYTES_MAX).ok()?;
        // A damaged file is ignored, for other drives have it, too.
        serde_json::from_slice::<Vec<QuarantineRow>>(&bytes).ok()
    };
    folders.paths().iter().filter_map(read).flatten().collect()
}

/// Writes the rows to every drive of this node. Blocks.
///
/// # Errors
/// When no drive could keep it.
pub fn keep(folders: &Folders, rows: &[QuarantineRow]) -> Result<(), String> {
    let bytes = serde_json::to_vec(rows).map_err(|error| error.to_string())?;
    match folders.keep(QUARANTINE, &bytes) {
        (0, Some(why)) => Err(format!("cannot save the quarantine list: {why}")),
        _ => Ok(()),
    }
}
