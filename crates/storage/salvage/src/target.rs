//! Writes files below the target directory. It follows no symbolic link there, and overwrites
//! nothing (INV-SALVAGE-1).

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Component, Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use holdfast_drive::offline::ScratchSpace;
use rustix::{
    fs::{AtFlags, FileType, FlockOperation, Mode, OFlags},
    io::Errno,
};

use crate::{
    error::{ExtractError, PieceSink, SalvageError},
    names::OWN_DIRECTORY,
};

/// The file that is being written. It gets its name only when all of it was verified.
const PARTIAL: &str = "partial";

/// The locked target directory.
pub(crate) struct TargetDirectory {
    root: File,
    own: File,
    /// The relative path of the directory for this run's reports.
    pub run: String,
}

/// A file to write.
pub(crate) struct OutputFile<'a> {
    /// The paths that it may have, the preferred one first.
    pub paths: &'a [String],
    pub size: u64,
    pub modified_micros: Option<u64>,
}

/// Refuses a target that is inside a drive or contains a drive.
pub(crate) fn check_outside(target: &Path, drives: &[PathBuf]) -> Result<(), SalvageError> {
    let refuse = |cause: String| {
        let cause = format!("cannot write to {}: {cause}", target.display());
        SalvageError::new(cause, "choose a directory that is separate from the drives")
    };
    let absolute = std::path::absolute(target).map_err(|error| refuse(error.to_string()))?;
    let existing = absolute.ancestors().find(|path| path.exists()).unwrap_or(&absolute);
    if absolute.components().skip(existing.iter().count()).any(|it| it == Component::ParentDir) {
        return Err(refuse("it has .. after a directory that does not exist".to_owned()));
    }
    let existing = existing.canonicalize().map_err(|error| refuse(error.to_string()))?;
    // Inodes also reveal a second mount of the same directory.
    let inode = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
    let is_drive = |path: &&Path| {
        path.join("manifest/identity").exists() && path.join("volumes").is_dir()
            || drives.iter().any(|drive| inode(drive) == inode(path))
    };
    if let Some(drive) = existing.ancestors().find(is_drive) {
        return Err(refuse(format!("it is inside drive {}", drive.display())));
    }
    let mut real_paths = drives.iter().flat_map(|drive| drive.canonicalize());
    match real_paths.find(|drive| drive.ancestors().any(|path| inode(path) == inode(target))) {
        Some(drive) => Err(refuse(format!("it contains drive {}", drive.display()))),
        None => Ok(()),
    }
}

/// Creates temporary files in the target. Each is unlinked at once, so it disappears when the run
/// ends.
pub(crate) fn scratch_space(target: &Path) -> Arc<ScratchSpace> {
    let target = target.to_owned();
    ScratchSpace::new(move || {
        fs::create_dir_all(&target)?;
        let path = target.join(format!("{OWN_DIRECTORY}.{}", std::process::id()));
        // A killed run with the same process ID may have left this file behind.
        _ = fs::remove_file(&path);
        let file =
            File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(&path)?;
        Ok(Box::new(file))
    })
}

impl TargetDirectory {
    pub fn open(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        let root = File::open(path)?;
        let own = subdirectory(&root, OWN_DIRECTORY, true)?;
        let locked = rustix::fs::flock(&own, FlockOperation::NonBlockingLockExclusive);
        if locked == Err(Errno::WOULDBLOCK) {
            return Err(io::Error::other("another salvage is writing to it"));
        }
        if file_type(&root, &OWN_DIRECTORY.to_uppercase()).is_some() {
            return Err(io::Error::other("its file system ignores case, so keys would collide"));
        }
        let runs = fs::read_dir(path.join(OWN_DIRECTORY))?.flatten().filter_map(|entry| {
            entry.file_name().to_str()?.strip_prefix("run-")?.parse::<u32>().ok()
        });
        let run = format!("{OWN_DIRECTORY}/run-{}", u64::from(runs.max().unwrap_or(0)) + 1);
        let target = Self { root, own, run };
        target.discard_partial();
        Ok(target)
    }

    /// Creates a file in the directory of this run.
    pub(crate) fn create_report(&self, name: &str) -> io::Result<File> {
        create_new(&self.parent(&format!("{}/{name}", self.run), true)?.0, name)
    }

    /// Stores the bytes that `produce` yields, and returns the file's path. Nothing is written if
    /// the file at the preferred path has these bytes already. `produce` may be called twice.
    pub fn store(
        &self,
        file: &OutputFile<'_>,
        produce: &mut dyn FnMut(PieceSink<'_>) -> Result<(), ExtractError>,
    ) -> Result<String, ExtractError> {
        if let Some(path) = file.paths.first()
            && let Some(existing) = self.open_existing(path)
            && existing.metadata()?.len() == file.size
            && has_content(existing, produce)?
        {
            return Ok(path.clone());
        }
        let mut partial = create_new(&self.own, PARTIAL)?;
        let stored = produce(&mut |piece| Ok(partial.write_all(piece)?)).and_then(|()| {
            if let Some(micros) = file.modified_micros {
                // An error is ignored, because the report also has the modification time.
                _ = partial.set_modified(SystemTime::UNIX_EPOCH + Duration::from_micros(micros));
            }
            Ok(self.publish(file.paths)?)
        });
        if stored.is_err() {
            self.discard_partial();
        }
        stored
    }

    /// Moves the file at `path`, if there is one, into `replaced` in the directory of this run.
    pub(crate) fn displace(&self, path: &str) -> io::Result<()> {
        let Ok((from, name)) = self.parent(path, false) else { return Ok(()) };
        if file_type(&from, name) == Some(FileType::RegularFile) {
            let (to, _) = self.parent(&format!("{}/replaced/{path}", self.run), true)?;
            rustix::fs::renameat(from, name, to, name)?;
        }
        Ok(())
    }

    /// Makes all files durable.
    pub fn sync(&self) -> io::Result<()> {
        Ok(rustix::fs::syncfs(&self.root)?)
    }

    /// Gives the partial file the first of `paths` that is not blocked or invalid.
    fn publish(&self, paths: &[String]) -> io::Result<String> {
        const UNUSABLE_NAME: [Errno; 6] = [
            Errno::EXIST,
            Errno::NOTDIR,
            Errno::LOOP,
            Errno::NAMETOOLONG,
            Errno::INVAL,
            Errno::ILSEQ,
        ];
        for path in paths {
            self.displace(path)?;
            let renamed =
                self.parent(path, true).and_then(|(to, name)| match file_type(&to, name) {
                    Some(_) => Err(Errno::EXIST),
                    None => rustix::fs::renameat(&self.own, PARTIAL, to, name),
                });
            match renamed {
                Ok(()) => return Ok(path.clone()),
                Err(error) if UNUSABLE_NAME.contains(&error) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(io::Error::other(format!("a link or directory is in the way of {paths:?}")))
    }

    fn open_existing(&self, path: &str) -> Option<File> {
        let (directory, name) = self.parent(path, false).ok()?;
        file_type(&directory, name).filter(|kind| *kind == FileType::RegularFile)?;
        open_at(&directory, name, OFlags::RDONLY).ok()
    }

    /// Opens the directory of `path`, and returns it with the file's name.
    fn parent<'p>(&self, path: &'p str, create: bool) -> Result<(File, &'p str), Errno> {
        let mut names = path.split('/');
        let file = names.next_back().unwrap_or_default();
        let first = subdirectory(&self.root, names.next().unwrap_or("."), create)?;
        Ok((names.try_fold(first, |above, name| subdirectory(&above, name, create))?, file))
    }

    /// An error is ignored here, because the creation of the next file then fails too.
    fn discard_partial(&self) {
        _ = rustix::fs::unlinkat(&self.own, PARTIAL, AtFlags::empty());
    }
}

fn has_content(
    mut file: File,
    produce: &mut dyn FnMut(PieceSink<'_>) -> Result<(), ExtractError>,
) -> Result<bool, ExtractError> {
    let mut is_equal = true;
    let mut buffer = Vec::new();
    produce(&mut |piece| {
        buffer.resize(piece.len(), 0);
        is_equal = is_equal && file.read_exact(&mut buffer).is_ok() && buffer == piece;
        Ok(())
    })?;
    Ok(is_equal)
}

fn open_at(directory: &File, name: &str, flags: OFlags) -> Result<File, Errno> {
    let flags = flags | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(directory, name, flags, Mode::RUSR | Mode::WUSR).map(File::from)
}

fn create_new(directory: &File, name: &str) -> io::Result<File> {
    Ok(open_at(directory, name, OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL)?)
}

fn subdirectory(above: &File, name: &str, create: bool) -> Result<File, Errno> {
    match open_at(above, name, OFlags::DIRECTORY) {
        Err(Errno::NOENT) if create => {
            rustix::fs::mkdirat(above, name, Mode::RWXU)?;
            open_at(above, name, OFlags::DIRECTORY)
        }
        opened => opened,
    }
}

fn file_type(directory: &File, name: &str) -> Option<FileType> {
    let status = rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW).ok()?;
    Some(FileType::from_raw_mode(status.st_mode))
}
