//! A small XFS file system for each drive of a cluster, so that a run can fill them.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};
use rustix::fs::{FallocateFlags, fallocate, statvfs};

/// The size of an image, which is sparse. XFS needs at least 300 MiB.
const IMAGE_BYTES: u64 = 1 << 30;

/// The `HOLDFAST_SCALE` of such drives: with it their reserve is 8 MiB.
pub(crate) const SCALE: &str = "1/32";

/// What [`SmallDrives::fill`] leaves free on each: the reserve, and a few seconds of writes.
const FREE_BYTES: u64 = 12 << 20;

/// The file that takes up the rest.
const BALLAST: &str = "ballast";

/// Mounted file systems. They are unmounted and deleted when this is dropped.
pub struct SmallDrives {
    mounts: Vec<PathBuf>,
}

impl SmallDrives {
    /// Mounts a new file system at each of `drives`.
    pub fn mount(drives: impl Iterator<Item = PathBuf>) -> Result<Self> {
        let mut all = Self { mounts: Vec::new() };
        for drive in drives {
            let image = drive.with_extension("img");
            fs::create_dir_all(&drive)?;
            File::create(&image)?.set_len(IMAGE_BYTES)?;
            run(Command::new("mkfs.xfs").arg("-q").arg(&image))?;
            run(Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&drive))?;
            all.mounts.push(drive);
        }
        Ok(all)
    }

    /// Takes nearly all free space away.
    pub fn fill(&self) -> Result<()> {
        for drive in &self.mounts {
            let space = statvfs(drive)?;
            let bytes = (space.f_bavail * space.f_frsize).saturating_sub(FREE_BYTES);
            let ballast = File::create(drive.join(BALLAST))?;
            fallocate(&ballast, FallocateFlags::empty(), 0, bytes).context("fill a drive")?;
        }
        Ok(())
    }

    /// Gives the space back.
    pub fn release(&self) -> Result<()> {
        let remove = |drive: &PathBuf| fs::remove_file(drive.join(BALLAST));
        self.mounts.iter().try_for_each(remove).context("free a drive")
    }
}

impl Drop for SmallDrives {
    fn drop(&mut self) {
        for drive in &self.mounts {
            if let Err(error) = unmount(drive) {
                eprintln!("testbed: {error:#}");
            }
        }
    }
}

fn unmount(drive: &Path) -> Result<()> {
    run(Command::new("umount").arg("--lazy").arg(drive))?;
    Ok(fs::remove_file(drive.with_extension("img"))?)
}

fn run(command: &mut Command) -> Result<()> {
    let context = format!("run {command:?}; full drives need root, loop devices and xfsprogs");
    let output = command.output().with_context(|| context.clone())?;
    if !output.status.success() {
        bail!("{context}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
