//! Names of the files in a drive's directory (docs/internals/format/identity.md).

use holdfast_types::drive_path::pool_of_directory;

/// The open counts and last locations of all drives of the cluster.
pub(crate) const INCARNATIONS: &str = "opens";

/// The list of object versions that cannot be restored.
pub(crate) const QUARANTINE: &str = "quarantine";

/// The current layout.
pub(crate) const LAYOUT: &str = "layout";
/// A second copy of the layout, for a node whose only drive has a corrupt layout.
pub(crate) const LAYOUT_COPY: &str = "manifest/layout";
/// The proposed layout. Formatting renames it to [`LAYOUT`].
pub(crate) const PROPOSED: &str = "layout.proposed";

/// The file that a speed test writes. It is unlinked right after it is created.
pub const SPEED_TEST: &str = "speed-test";

/// The directory for the files of amnesic or replaced drives, which are kept for the operator, and
/// for requests to create buckets.
pub(crate) const ASIDE: &str = "aside";

/// Names that a blank directory may contain: leftovers of file systems and of an interrupted
/// proposal, files that were set aside, Git placeholders, and desktop metadata.
const HARMLESS: [&str; 7] =
    ["lost+found", "layout.proposed.tmp", ASIDE, ".gitkeep", ".gitignore", ".keep", ".DS_Store"];

/// The names of a drive's own files and directories.
const OURS: [&str; 11] = [
    "identity",
    LAYOUT,
    PROPOSED,
    INCARNATIONS,
    QUARANTINE,
    "log",
    "volumes",
    "runs",
    "manifest",
    "index",
    "index.aside",
];

/// Whether a directory with a file of this name still counts as empty. Lock files are ignored,
/// because test runners such as pytest keep one in their temporary directories. A pool's
/// subdirectory is ignored, because it is surveyed separately.
pub(crate) fn is_harmless(name: &str) -> bool {
    let is_lock = matches!(name.rsplit_once('.'), Some((_, "lock" | "lck" | "lockfile")));
    is_lock || name == "LOCK" || HARMLESS.contains(&name) || pool_of_directory(name).is_some()
}

/// Whether a name is that of a drive's own file or directory, or of its temporary file.
#[must_use]
pub fn is_ours(name: &str) -> bool {
    OURS.contains(&name.strip_suffix(".tmp").unwrap_or(name))
}
