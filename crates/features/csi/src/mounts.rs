//! Mounts the cache's directories for pods, and keeps a hold for each mount.
//!
//! A hold is written before its mount and deleted after it, so a crash leaves at most a hold
//! without a mount. The plugin is root and the cache is not, so no path within the cache's
//! directory may follow a symbolic link.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::{fd::OwnedFd, unix::ffi::OsStrExt},
    path::{Component, Path, PathBuf},
};

use holdfast_cache_api::{BOOT_ID_PATH, HOLDS_DIRECTORY};
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use rustix::{
    fs::{
        AtFlags, CWD, Dir, Mode, OFlags, ResolveFlags, StatxAttributes, StatxFlags, fchmod, open,
        openat, openat2, statx, unlinkat,
    },
    io::Errno,
};

use crate::syscalls;

/// A model's files are in `ROOT/dirs/ID/model`, below the cache's directory.
const ROOT: &str = "holdfast-models";
/// A hold's name is this prefix and its target's escaped path below the pods' directory.
const HOLD_PREFIX: &str = "csi-";
const ESCAPED: &AsciiSet = &CONTROLS.add(b'/').add(b'%');

/// A mount point below the kubelet's directory of pods.
#[derive(Clone)]
pub(crate) struct MountTarget {
    path: PathBuf,
    hold_name: String,
}

impl MountTarget {
    /// `None` unless `path` is below `pods_directory`.
    pub(crate) fn below(pods_directory: &Path, path: &Path) -> Option<Self> {
        let rest = path.strip_prefix(pods_directory).ok().filter(|rest| leads_down(rest))?;
        let rest: PathBuf = rest.components().collect();
        let escaped = percent_encode(rest.as_os_str().as_bytes(), ESCAPED);
        Some(Self {
            hold_name: format!("{HOLD_PREFIX}{escaped}"),
            path: pods_directory.join(&rest),
        })
    }

    pub(crate) fn is_mounted(&self) -> io::Result<bool> {
        match statx(CWD, &self.path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty()) {
            Ok(found) => Ok(found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)),
            Err(Errno::NOENT) => Ok(false),
            Err(error) => Err(explain("cannot inspect", &self.path, &error.into())),
        }
    }
}

/// The volumes of this machine. All methods block.
pub(crate) struct PodMounts {
    pub cache_directory: PathBuf,
    pub pods_directory: PathBuf,
}

impl PodMounts {
    /// Mounts `directory`, which the cache has named, unless `target` is mounted already.
    pub(crate) fn mount(&self, directory: &Path, target: &MountTarget) -> io::Result<()> {
        if target.is_mounted()? {
            return Ok(());
        }
        let (id, relative) = locate(directory).ok_or_else(|| {
            io::Error::other("the cache has named a path that is not a model's; check --cache")
        })?;
        let source = self.open_below(&relative).map_err(|error| {
            io::Error::other(format!(
                "cannot open the model in {}: {error}; --cache-dir must be the cache's \
                 HOLDFAST_CACHE_DIR",
                self.cache_directory.display()
            ))
        })?;
        self.write_hold(target, id)
            .map_err(|error| explain("cannot write a hold in", &self.cache_directory, &error))?;
        let mounted = fs::create_dir_all(&target.path)
            .and_then(|()| syscalls::bind_read_only(&source, &target.path));
        mounted.map_err(|error| {
            // The kubelet does not unpublish a volume that has failed.
            let _ = self.unmount(target);
            io::Error::other(format!(
                "cannot mount {}: {error}; the plugin needs Linux 5.12 and a privileged container",
                target.path.display()
            ))
        })
    }

    /// Removes whatever exists of the mount, the mount point and the hold.
    pub(crate) fn unmount(&self, target: &MountTarget) -> io::Result<()> {
        while target.is_mounted()? {
            syscalls::unmount(&target.path)
                .map_err(|error| explain("cannot unmount", &target.path, &error))?;
        }
        unless_missing(fs::remove_dir(&target.path))
            .map_err(|error| explain("cannot remove", &target.path, &error))?;
        unless_missing(self.delete_hold(target))
            .map_err(|error| explain("cannot delete a hold in", &self.cache_directory, &error))
    }

    /// Deletes the holds whose mounts are gone, as after a crash or a manual `umount`.
    pub(crate) fn release_stale_holds(&self) {
        let release = || -> io::Result<()> {
            for entry in Dir::new(self.open_holds()?)? {
                let name = entry?.file_name().to_string_lossy().into_owned();
                let Some(escaped) = name.strip_prefix(HOLD_PREFIX) else { continue };
                let rest = percent_decode_str(escaped).decode_utf8_lossy();
                let path = self.pods_directory.join(&*rest);
                if let Some(target) = MountTarget::below(&self.pods_directory, &path)
                    && !target.is_mounted()?
                {
                    self.delete_hold(&target)?;
                }
            }
            Ok(())
        };
        if let Err(error) = unless_missing(release()) {
            tracing::warn!("cannot release the models of former pods: {error}");
        }
    }

    fn write_hold(&self, target: &MountTarget, id: &str) -> io::Result<()> {
        let boot_id = fs::read_to_string(BOOT_ID_PATH)?;
        unless_missing(self.delete_hold(target))?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
        let file = openat(self.open_holds()?, &target.hold_name, flags, Mode::empty())?;
        // The cache's user must read it, whatever the umask is.
        fchmod(&file, Mode::from_raw_mode(0o644))?;
        File::from(file).write_all(format!("{id} {}", boot_id.trim()).as_bytes())
    }

    fn delete_hold(&self, target: &MountTarget) -> io::Result<()> {
        Ok(unlinkat(self.open_holds()?, &target.hold_name, AtFlags::empty())?)
    }

    fn open_holds(&self) -> io::Result<OwnedFd> {
        self.open_below(&Path::new(ROOT).join(HOLDS_DIRECTORY))
    }

    fn open_below(&self, relative: &Path) -> io::Result<OwnedFd> {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let top = open(&self.cache_directory, flags, Mode::empty())?;
        let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
        Ok(openat2(top, relative, flags, Mode::empty(), resolve)?)
    }
}

/// The ID of a model's directory, and its path below the cache's directory. The cache may see that
/// directory at another path.
fn locate(directory: &Path) -> Option<(&str, PathBuf)> {
    let directories = format!("{ROOT}/dirs/");
    let (_, rest) = directory.to_str()?.split_once(&directories)?;
    let (id, inner) = rest.split_once('/')?;
    let is_model = leads_down(Path::new(rest)) && Path::new(inner).starts_with("model");
    is_model.then(|| (id, Path::new(&directories).join(rest)))
}

/// Whether `path` is relative, not empty, and without `..`.
fn leads_down(path: &Path) -> bool {
    path.file_name().is_some() && path.components().all(|it| matches!(it, Component::Normal(_)))
}

fn unless_missing(outcome: io::Result<()>) -> io::Result<()> {
    outcome
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn explain(what: &str, path: &Path, error: &io::Error) -> io::Error {
    io::Error::other(format!("{what} {}: {error}", path.display()))
}
