//! Names of the files in a drive's folder (docs/internals/format/identity.md).

/// The incarnations of all drives of the cluster.
pub(crate) const INCARNATIONS: &str = "opens";

/// Objects that cannot be restored.
pub(crate) const QUARANTINE: &str = "quarantine";

/// The layout in force.
pub(crate) const LAYOUT: &str = "layout";
/// A second copy, for a node whose only drive has a corrupt layout.
pub(crate) const LAYOUT_COPY: &str = "manifest/layout";
/// The proposed layout. A drive keeps it until it is formatted.
pub(crate) const PROPOSED: &str = "layout.proposed";

/// The file of a test of speed. It has its name for a moment.
pub const SPEED_TEST: &str = "speed-test";

/// The folder for the files of a drive that lost its memory. Only people read them.
pub(crate) const ASIDE: &str = "aside";

/// Names that a blank folder may have: those that file systems and interrupted first steps leave, files that were set
/// aside, and what keeps an empty folder in a project's repository, or a desktop puts into each that it shows.
const HARMLESS: [&str; 7] =
    ["lost+found", "layout.proposed.tmp", ASIDE, ".gitkeep", ".gitignore", ".keep", ".DS_Store"];

/// Names that a drive's files have.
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

/// Whether a directory with a file of this name still counts as empty. Test runners such as pytest
/// keep a lock file in their temporary directories.
pub(crate) fn is_harmless(name: &str) -> bool {
    let is_lock = matches!(name.rsplit_once('.'), Some((_, "lock" | "lck" | "lockfile")));
    is_lock || name == "LOCK" || HARMLESS.contains(&name)
}

/// Whether a name is one that a drive's files have.
#[must_use]
pub fn is_ours(name: &str) -> bool {
    OURS.contains(&name.strip_suffix(".tmp").unwrap_or(name))
}
