//! Whether a directory is held, mounted or open. The evidence is outside this process, so it
//! survives a restart.

use std::{
    collections::HashSet,
    fs::{self, File},
    io,
    os::fd::AsRawFd as _,
    path::Path,
};

use holdfast_cache_api::{BOOT_ID_PATH, HOLDS_DIRECTORY};

use super::{file::if_present, tree::MODEL};

/// The hexadecimal digits of a directory's name.
pub(super) const ID_DIGITS: usize = 32;

/// The command of `fcntl`, which the crate `libc` lacks.
const F_SETSIG: libc::c_int = 10;

/// The directories that are held or mounted at one moment.
pub(super) struct MountedDirectories {
    /// `None` if the holds cannot be read, so that any directory may have one.
    ids: Option<HashSet<String>>,
}

impl MountedDirectories {
    pub(super) fn read(root: &Path) -> Self {
        let held = read_holds(&root.join(HOLDS_DIRECTORY));
        let held = held.inspect_err(|error| {
            tracing::warn!("no model is evicted, because the holds cannot be read: {error}");
        });
        Self { ids: held.ok().map(|held| held.into_iter().chain(read_mounts()).collect()) }
    }

    pub(super) fn is_in_use(&self, id: &str, gate: &Path) -> bool {
        self.ids.as_ref().is_none_or(|ids| ids.contains(id))
            || if_present(has_open_file(&gate.join(MODEL))).map_or(true, |it| it == Some(true))
    }
}

/// Deletes the holds of an earlier boot, whose mounts are gone.
fn read_holds(directory: &Path) -> io::Result<Vec<String>> {
    let boot_id = fs::read_to_string(BOOT_ID_PATH).ok();
    let boot_id = boot_id.as_deref().map(str::trim);
    let mut ids = Vec::new();
    for entry in if_present(fs::read_dir(directory))?.into_iter().flatten() {
        let path = entry?.path();
        let text = if_present(fs::read_to_string(&path))?.unwrap_or_default();
        let Some((id, boot)) = text.trim().split_once(' ') else { continue };
        if boot_id.is_some_and(|own| own != boot && own.len() == boot.len()) {
            if_present(fs::remove_file(path))?;
        } else {
            ids.push(id.to_owned());
        }
    }
    Ok(ids)
}

/// The directories that are bind-mounted in the namespace of any visible process.
fn read_mounts() -> HashSet<String> {
    let mut ids = HashSet::new();
    for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let Ok(bytes) = fs::read(process.path().join("mountinfo")) else { continue };
        let text = String::from_utf8_lossy(&bytes);
        let found = text.split("/dirs/").skip(1).filter_map(|rest| rest.get(..ID_DIGITS));
        ids.extend(found.map(str::to_owned));
    }
    ids
}

fn has_open_file(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if (kind.is_dir() && has_open_file(&entry.path())?)
            || (kind.is_file() && is_open_elsewhere(&File::open(entry.path())?))
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Linux refuses a write lease while any process, of any user or container, has the file open or
/// mapped. A lease that is granted ends when `file` is closed.
#[expect(unsafe_code, reason = "neither std nor rustix has leases")]
fn is_open_elsewhere(file: &File) -> bool {
    let descriptor = file.as_raw_fd();
    // SAFETY: the descriptor is open, and both commands take an integer. Another open during the
    // lease signals this process, which ignores SIGURG, but would die of the default SIGIO.
    let is_refused = unsafe {
        libc::fcntl(descriptor, F_SETSIG, libc::SIGURG) == 0
            && libc::fcntl(descriptor, libc::F_SETLEASE, libc::F_WRLCK) != 0
    };
    is_refused && io::Error::last_os_error().kind() == io::ErrorKind::WouldBlock
}
