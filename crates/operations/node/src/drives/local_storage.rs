//! The [`Storage`] of `holdfastd`: directories on this machine's file systems.

use std::{
    collections::{BTreeSet, HashMap},
    fs::{self, File},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::Path,
    sync::Arc,
};

use holdfast_drive::device::{Disk, DiskError, directory_lock::is_taken, real::RealDisk};
use holdfast_types::drive_path::{pool_directory, pool_of_directory, volume_of};

use crate::{
    drives::{
        bitnami_volume, bucket_directories,
        covering_mounts::{self, KnownLocations},
        directory_contents::{DirectoryContents, survey_directory},
        file_names::{ASIDE, SPEED_TEST, is_harmless, is_ours},
        mounts::Mounts,
        path_checks::{
            self, DirectoryRules, MissingDisk, PreviousDrive, check_distinct, is_on_root,
        },
        permissions,
        storage::{FileSystemSpace, Storage},
    },
    failure::FatalError,
};

/// How many times files can be set aside on one drive before an operator has to clean up.
const ASIDE_MAX: u32 = 1000;

/// The name and contents of the file that tests write access. A directory that contains it still
/// counts as blank.
const TRIAL: (&str, [u8; 4096]) = ("layout.proposed.tmp", [0; 4096]);

/// This machine's file systems.
pub struct LocalStorage;

impl Storage for LocalStorage {
    fn open(&self, path: &str) -> Result<Arc<dyn Disk>, DiskError> {
        Ok(Arc::new(RealDisk::new(path)?))
    }

    fn has_drive(&self, path: &str) -> bool {
        Path::new(path).join("identity").exists()
    }

    fn capacity(&self, path: &str, allows_root_disk: bool) -> Option<(u64, u64)> {
        if !allows_root_disk && is_on_root(Path::new(path)) {
            return None;
        }
        let stat = rustix::fs::statvfs(path).ok()?;
        let bytes = stat.f_blocks.saturating_mul(stat.f_frsize);
        Some((fs::metadata(path).ok()?.dev(), bytes)).filter(|_| bytes > 0)
    }

    fn check_writable(&self, path: &str) -> io::Result<()> {
        self.create(path)?;
        let trial = Path::new(path).join(TRIAL.0);
        let mut file = File::create(&trial)?;
        file.write_all(&TRIAL.1)?;
        file.sync_all()?;
        fs::remove_file(&trial)
    }

    fn set_aside(&self, path: &str) -> Result<(), String> {
        let failed =
            |error: std::io::Error| format!("cannot move the files of drive {path} aside: {error}");
        let root = Path::new(path);
        let aside = root.join(ASIDE);
        let free = (1..=ASIDE_MAX).map(|n| aside.join(n.to_string())).find(|to| !to.exists());
        let to = free.ok_or_else(|| {
            format!(
                "{path}/{ASIDE} is full; review its contents and move anything that is still \
                 needed elsewhere"
            )
        })?;
        let mut names = Vec::new();
        for entry in fs::read_dir(root).map_err(failed)? {
            let name = entry.map_err(failed)?.file_name();
            let text = name.to_string_lossy().into_owned();
            if is_ours(&text) {
                names.push(name);
            } else if !is_harmless(&text) {
                return Err(format!(
                    "cannot move the files of drive {path} aside: {text} is not a drive file"
                ));
            }
        }
        fs::DirBuilder::new().recursive(true).mode(0o750).create(&to).map_err(failed)?;
        // The identity file moves first, so that after a crash the directory is surveyed as
        // `Remains`, and never as a drive with missing files.
        names.sort_by_key(|name| name != "identity");
        for name in names {
            fs::rename(root.join(&name), to.join(&name)).map_err(failed)?;
        }
        let disk = RealDisk::new(path).map_err(|error| error.to_string())?;
        disk.sync_dir("").map_err(|error| error.to_string())
    }

    fn oversized_aside(&self, path: &str) -> Vec<String> {
        let is_copy = |entry: &fs::DirEntry| {
            entry.file_type().is_ok_and(|kind| kind.is_dir())
                && entry.file_name().to_string_lossy().parse::<u32>().is_ok()
        };
        let entries = fs::read_dir(Path::new(path).join(ASIDE)).into_iter().flatten().flatten();
        let copies: Vec<_> = entries.filter(is_copy).map(|entry| entry.path()).collect();
        let bytes: u64 = copies.iter().map(|copy| allocated_bytes(copy)).sum();
        let is_oversized = bytes > 0
            && rustix::fs::statvfs(path)
                .is_ok_and(|stat| bytes > stat.f_bavail.saturating_mul(stat.f_frsize));
        if !is_oversized {
            return Vec::new();
        }
        copies.iter().map(|copy| copy.display().to_string()).collect()
    }

    fn pool_directories(&self, volume: &str) -> Vec<String> {
        let entries = fs::read_dir(volume).into_iter().flatten().flatten();
        let pools = entries.filter_map(|entry| pool_of_directory(entry.file_name().to_str()?));
        pools.collect::<BTreeSet<_>>().into_iter().map(|it| pool_directory(volume, it)).collect()
    }

    fn file_system(&self, path: &str) -> Option<FileSystemSpace> {
        let nearest = Path::new(path).ancestors().find(|above| above.exists())?;
        let stat = rustix::fs::statvfs(nearest).ok()?;
        Some(FileSystemSpace {
            device: fs::metadata(nearest).ok()?.dev(),
            capacity_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
            free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        })
    }

    fn delete_drive(&self, path: &str) -> io::Result<()> {
        let is_empty = delete_drive_files(path)?;
        if is_empty && volume_of(path) != path { fs::remove_dir(path) } else { Ok(()) }
    }

    fn delete_aside(&self, directory: &str) -> io::Result<()> {
        if delete_drive_files(directory)? { fs::remove_dir(directory) } else { Ok(()) }
    }

    fn prepare(
        &self,
        paths: &[String],
        rules: DirectoryRules,
    ) -> Result<BTreeSet<String>, FatalError> {
        bitnami_volume::check(self, paths)?;
        // A node without drives fails below if a disk is missing and waiting cannot help. A node
        // that has a drive starts without its missing drives.
        let has_requests =
            |path: &str| rules.takes_buckets && bucket_directories::has_only_bucket_requests(path);
        let has_files = |path: &str| {
            survey_directory(self, path) != DirectoryContents::Blank && !has_requests(path)
        };
        let past = |path: &str| PreviousDrive::of_new(path, paths);
        let missing = path_checks::missing(paths, rules, past, has_files);
        let made =
            paths.iter().filter(|path| past(path) == PreviousDrive::NoDirectory).cloned().collect();
        if !paths.iter().any(|path| self.has_drive(path) && !missing.contains_key(path)) {
            let lost = |path: &&String| missing.get(*path).is_some_and(|why| !why.may_come);
            if let Some(path) = paths.iter().find(lost) {
                let FatalError { cause, cure, .. } = missing[path].why.clone();
                let failure = FatalError::new(format!("cannot use drive {path}: {cause}"), cure);
                return Err(failure.in_setting("HOLDFAST_VOLUMES"));
            }
            for path in paths.iter().filter(|path| !missing.contains_key(*path)) {
                // A directory that cannot be created is later reported as missing.
                let _ = self.create(path);
            }
        }
        check_distinct(paths)?;
        if !paths.is_empty() && paths.iter().all(|path| is_taken(path)) {
            let failure = FatalError::new(
                format!("cannot use drive {}: another process is using it", paths[0]),
                "stop that process (`fuser -v DIRECTORY` shows it), or give this node its own \
                 directories",
            );
            return Err(failure.in_setting("HOLDFAST_VOLUMES"));
        }
        for path in paths.iter().filter(|path| rules.takes_buckets && !missing.contains_key(*path))
        {
            take_buckets(volume_of(path))?;
        }
        for (path, warning) in path_checks::warnings(paths, rules, past, has_files) {
            tracing::warn!("drive {path}: {warning}");
        }
        Ok(made)
    }

    fn create(&self, path: &str) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o750).create(path)
    }

    fn remove_speed_test(&self, path: &str) {
        let file = Path::new(path).join(SPEED_TEST);
        // Remove the file only if it is empty, because a directory that is not a drive may contain
        // a user's file of this name.
        if fs::symlink_metadata(&file).is_ok_and(|found| found.is_file() && found.len() == 0) {
            let _ = fs::remove_file(file);
        }
    }

    fn is_locked(&self, path: &str) -> bool {
        is_taken(path)
    }

    fn permission_obstacle(&self, path: &str) -> Option<FatalError> {
        permissions::access_obstacle(path)
    }

    fn mounts(&self) -> Option<Mounts> {
        Some(Mounts::read())
    }

    fn missing_disks(
        &self,
        paths: &[String],
        rules: DirectoryRules,
        past: &dyn Fn(&str) -> PreviousDrive,
        has_files: &dyn Fn(&str) -> bool,
    ) -> HashMap<String, MissingDisk> {
        path_checks::missing(paths, rules, past, has_files)
    }

    fn mount_obstacle(&self, path: &str, known: Option<&KnownLocations>) -> Option<FatalError> {
        covering_mounts::check(path, known)
    }
}

/// Deletes a drive's own files in a directory. Returns whether the directory is then empty.
fn delete_drive_files(directory: &str) -> io::Result<bool> {
    let mut entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    let count = entries.len();
    entries.retain(|entry| is_ours(&entry.file_name().to_string_lossy()));
    // Subdirectories are deleted first, then files such as the layout, and the identity last, so
    // that the files that a crash leaves are still recognized as this drive's.
    entries.sort_by_key(|entry| (entry.file_name() == "identity", !entry.path().is_dir()));
    for entry in &entries {
        if entry.file_name() == "identity" {
            File::open(directory)?.sync_all()?;
        }
        match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    Ok(entries.len() == count)
}

/// Records the empty directories in `path` as requests to create buckets (see
/// [`bucket_directories`]), if `path` has a drive or is otherwise blank.
fn take_buckets(path: &str) -> Result<(), FatalError> {
    let is_drive = LocalStorage.has_drive(path) || !LocalStorage.pool_directories(path).is_empty();
    if !is_drive && !bucket_directories::has_only_bucket_requests(path) {
        return Ok(());
    }
    match bucket_directories::take(path) {
        Ok(()) => Ok(()),
        // Recording the requests can fail on a full disk. The drive still works with the
        // directories left in its root.
        Err(error) if is_drive => {
            tracing::warn!(path, %error, "cannot turn empty directories into buckets");
            Ok(())
        }
        Err(error) => Err(FatalError::new(
            format!(
                "cannot use drive {path}: its empty directories cannot be turned into buckets: \
                 {error}"
            ),
            "give this user write access there, or remove the empty directories and create the \
             buckets with an S3 client",
        )),
    }
}

/// The space that the files below a directory take. Links are not followed.
fn allocated_bytes(directory: &Path) -> u64 {
    let bytes = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => allocated_bytes(&entry.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(bytes).sum()
}
