//! The segment files of the log, `log/00000001.seg` and so on. A new segment is filled with zeros,
//! and a reused one keeps its old content.
//!
//! A segment is *free* if nothing in it is needed any more. A file is *lost* if it is missing or
//! its inode cannot be read.

use std::sync::Arc;

use crate::device::{
    Access, BLOCK, BLOCK_U64, Disk, DiskError, DiskErrorKind, DiskFile, bad_sectors::tried, discard,
};

/// The directory of the log.
pub(crate) const LOG_DIRECTORY: &str = "log";

const SUFFIX: &str = ".seg";

#[must_use]
pub(crate) fn segment_path(segment: u32) -> String {
    format!("{LOG_DIRECTORY}/{segment:08}{SUFFIX}")
}

/// Creates a segment of `bytes` zeros.
///
/// 1. Write zeros under a temporary name. After a crash, the next open removes that file.
/// 2. Call fdatasync, so that every later write only overwrites allocated blocks.
/// 3. Rename the file and fsync the directory. The complete segment exists from here on.
///
/// # Errors
/// When the device fails or is full.
pub(crate) fn create_segment(
    disk: &dyn Disk,
    segment: u32,
    bytes: u64,
) -> Result<Arc<dyn DiskFile>, DiskError> {
    create_zeroed(disk, &segment_path(segment), bytes, Zeros::Written)
}

/// How a new file gets its zeros.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Zeros {
    /// The zeros are written. For files with many small, synced writes.
    Written,
    /// The space is allocated with [`DiskFile::preallocate`]. For files with large writes.
    SetAside,
}

/// Creates a file of zeros, which gets its name only once it is complete.
///
/// # Errors
/// When the device fails or is full.
pub(crate) fn create_zeroed(
    disk: &dyn Disk,
    path: &str,
    bytes: u64,
    zeros: Zeros,
) -> Result<Arc<dyn DiskFile>, DiskError> {
    debug_assert!(!path.ends_with(".tmp"), "a segment is not named *.tmp, which opening deletes");
    let temporary = format!("{path}.tmp");
    discard(disk, &temporary)?;
    let file = disk.create(&temporary, Access::Direct)?;
    let made = match zeros {
        Zeros::Written => file.write_zeros(0, bytes),
        Zeros::SetAside => file.preallocate(0, bytes),
    };
    let named = made.and_then(|()| file.sync()).and_then(|()| disk.rename(&temporary, path));
    if let Err(error) = named {
        // Frees the space on a full disk. The first error is the one to report.
        let _ = disk.remove(&temporary);
        return Err(error);
    }
    sync_names(disk, crate::device::directory_of(path))?;
    Ok(file)
}

/// Syncs a directory after a rename. If that fails, even for lack of space, it is unknown which
/// name survives a crash. The error is therefore final: the caller must not retry the rename with
/// another file number. Unlike with [`DiskError::of_sync`], that includes a sync that never ran,
/// because the rename has already happened.
fn sync_names(disk: &dyn Disk, directory: &str) -> Result<(), DiskError> {
    disk.sync_dir(directory).map_err(|error| DiskError { kind: DiskErrorKind::Failed, ..error })
}

/// Prepares a free segment for reuse by renaming it to a number above all others, because segment
/// numbers increase along the log. Its old content is harmless, because its batch numbers are lower
/// than those of all future batches.
///
/// 1. Check the file. A lost file keeps its number, because it can be neither renamed nor written.
/// 2. Rename it and fsync the directory. After a crash it is free under either number.
/// 3. Open it for writing. An unreadable first block is overwritten with zeros, because replay must
///    be able to tell that no batch starts there (INV-LOG-4).
///
/// # Errors
/// - There is no space for the new name. The segment keeps its number.
/// - The device fails. The segment may have either number.
/// - No file descriptor is left ([`DiskErrorKind::Exhausted`]). The segment has the new number.
/// - The file is lost ([`DiskError::means_corruption`]).
pub(crate) fn renumber_segment(
    disk: &dyn Disk,
    segment: u32,
    number: u32,
) -> Result<Arc<dyn DiskFile>, DiskError> {
    debug_assert!(number > segment, "segment numbers increase");
    let (free, path) = (segment_path(segment), segment_path(number));
    let looked_at = disk.open(&free, Access::Cached).and_then(|file| file.len());
    if let Some(error) = looked_at.err().filter(DiskError::means_corruption) {
        return Err(error);
    }
    disk.rename(&free, &path)?;
    sync_names(disk, LOG_DIRECTORY)?;
    let file = disk.open(&path, Access::Direct)?;
    let first = file.read_new(0, BLOCK)?;
    if tried(0, &first).1 > 0 {
        file.write_zeros(0, BLOCK_U64)?;
        file.sync()?;
    }
    Ok(file)
}

/// Finds every numbered file with `suffix` in `directory`, and removes unfinished ones.
///
/// The names are made durable before they are returned. A process that died between a rename and
/// the directory sync leaves a visible file whose name a power cut can still undo. Any data that
/// was synced into that file would be lost with the name.
///
/// # Errors
/// When the device fails.
pub(crate) fn list_numbered(
    disk: &dyn Disk,
    directory: &str,
    suffix: &str,
) -> Result<Vec<(u32, String)>, DiskError> {
    let mut files = Vec::new();
    for name in disk.list(directory)? {
        let path = format!("{directory}/{name}");
        if name.ends_with(".tmp") {
            discard(disk, &path)?;
        } else if let Some(number) = name.strip_suffix(suffix).and_then(|n| n.parse().ok()) {
            files.push((number, path));
        }
    }
    disk.sync_dir(directory)?;
    Ok(files)
}

/// The numbers of all segments in ascending order, with their names made durable. No segment is
/// opened, because there may be a million.
///
/// # Errors
/// When the device fails.
pub(crate) fn list_segments(disk: &dyn Disk) -> Result<Vec<u32>, DiskError> {
    let files = list_numbered(disk, LOG_DIRECTORY, SUFFIX)?;
    let mut numbers: Vec<u32> = files.into_iter().map(|(number, _)| number).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use holdfast_types::seam::SeededRandom;

    use super::*;
    use crate::device::{
        BLOCK_U64,
        sim::{InjectedFault, SimDisk},
    };

    /// A file that `list_numbered` returns survives a power cut, even if the process that renamed
    /// it died before it synced the directory. Otherwise, acknowledged bytes could be lost with the
    /// file's name.
    ///
    /// The test makes each call of the creation fail in turn. It then writes and syncs the file
    /// that it finds, and cuts the power with several seeds.
    #[test]
    fn a_file_found_is_safe() {
        let mut found_once = false;
        for call in 0..8 {
            for seed in 0..8 {
                let disk = SimDisk::new(1 << 20);
                disk.create_dir("volumes").unwrap();
                disk.sync_dir("").unwrap();
                disk.plan(call, InjectedFault::Fail);
                let _ = create_zeroed(&disk, "volumes/1.vol", BLOCK_U64, Zeros::Written);
                disk.plan_nothing();
                let Some((_, path)) = list_numbered(&disk, "volumes", ".vol").unwrap().pop() else {
                    continue;
                };
                let file = disk.open(&path, Access::Direct).unwrap();
                found_once = true;
                file.write_at(0, &crate::device::AlignedBuf::zeroed(crate::device::BLOCK)).unwrap();
                file.sync().unwrap();
                let random: Arc<dyn holdfast_types::seam::Random> =
                    Arc::new(SeededRandom::new(seed));
                disk.crash(&*random);
                assert_eq!(disk.list("volumes").unwrap(), ["1.vol"], "call {call}, seed {seed}");
            }
        }
        assert!(found_once);
    }
}
