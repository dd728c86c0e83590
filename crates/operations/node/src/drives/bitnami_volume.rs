//! Notices a container that has the volume of Bitnami's MinIO image, but no volume for its drives.
//! Its owner expects the objects in that volume, and would lose them with the container.

use std::path::Path;

use crate::{
    drives::{
        mounts::{DirectoryLocation, Mounts},
        storage::Storage,
    },
    failure::FatalError,
    system::container,
};

const ROOT: &str = "/bitnami";

/// The image's only drive, and the first of several.
const DRIVES: [&str; 2] = ["/bitnami/minio/data", "/bitnami/minio/data-0"];

/// The number of hexadecimal digits in the name of an anonymous volume.
const ANONYMOUS_DIGITS: usize = 64;

/// Checks the directories of a starting node. An existing store only gets a warning, because an
/// operator who recreated the container after an error would lose it.
///
/// # Errors
/// [`FatalError`] if a new store would be lost with a container that has Bitnami's volume.
pub(super) fn check(storage: &dyn Storage, paths: &[String]) -> Result<(), FatalError> {
    if !container::is_container() {
        return Ok(());
    }
    let mounts = Mounts::read();
    let locate = |path: &str| mounts.locate(Path::new(path));
    let is_bitnami = |at: &DirectoryLocation| at.point.starts_with(ROOT);
    let Some(unused) = DRIVES.into_iter().filter_map(locate).find(is_bitnami) else {
        return Ok(());
    };
    let is_lost =
        |path: &&String| locate(path).is_some_and(|at| !is_bitnami(&at) && is_temporary(&at));
    let Some(path) = paths.iter().find(is_lost) else { return Ok(()) };
    let cause = format!(
        "the volume at {} is not used, and {path} is lost when the container is recreated",
        unused.point.display()
    );
    if paths.iter().any(|path| storage.has_drive(path)) {
        tracing::warn!("{cause}; stop the container, and copy its files to a named volume");
        return Ok(());
    }
    Err(FatalError::new(
        format!("cannot create a new store: {cause}"),
        "mount an empty named volume at /data (`-v holdfast-data:/data`); to import MinIO's \
         objects, set HOLDFAST_IMPORT_FROM to its data directory in the old volume",
    ))
}

/// Whether a directory is in the container's writable layer, or in an anonymous volume.
fn is_temporary(at: &DirectoryLocation) -> bool {
    let is_generated = |name: &str| {
        name.len() == ANONYMOUS_DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    at.point == Path::new("/") || at.within.split('/').any(is_generated)
}
