//! The files of the log: `log/00000001.seg` and so on, written with zeros before they are used.

use std::sync::Arc;

use crate::device::{
    Access, BLOCK, BLOCK_U64, Disk, DiskError, DiskErrorKind, DiskFile, discard, salvage::tried,
};

/// The folder of the log.
pub(crate) const LOG_FOLDER: &str = "log";

/// Ends the name of a segment.
const SUFFIX: &str = ".seg";

/// The path of a segment.
#[must_use]
pub(crate) fn segment_path(segment: u32) -> String {
    format!("{LOG_FOLDER}/{segment:08}{SUFFIX}")
}

/// Creates a segment of `bytes` zeros.
///
/// 1. Zeros under a temporary name: a crash leaves a file that the next open removes.
/// 2. fdatasync: every later write is an overwrite.
/// 3. Rename and folder fsync: from here the segment exists, whole.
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

/// How the zeros of a new file come about.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Zeros {
    /// They are written: for what is synced often, a little at a time.
    Written,
    /// As [`DiskFile::set_aside`] does it: for what is written much at a time.
    SetAside,
}

/// Creates a file of zeros that exists under its name only when it is whole.
///
/// # Errors
/// When the device fails or is full.
pub(crate) fn create_zeroed(
    disk: &dyn Disk,
    path: &str,
    bytes: u64,
    zeros: Zeros,
) -> Result<Arc<dyn DiskFile>, DiskError> {
    debug_assert!(!path.ends_with(".tmp"), "the next open would remove it");
    let temporary = format!("{path}.tmp");
    discard(disk, &temporary)?;
    let file = disk.create(&temporary, Access::Direct)?;
    let made = match zeros {
        Zeros::Written => file.write_zeros(0, bytes),
        Zeros::SetAside => file.set_aside(0, bytes),
    };
    let named = made.and_then(|()| file.sync()).and_then(|()| disk.rename(&temporary, path));
    if let Err(error) = named {
        // Gives the space back on a full disk; the first error is the one to tell.
        let _ = disk.remove(&temporary);
        return Err(error);
    }
    sync_names(disk, crate::device::folder_of(path))?;
    Ok(file)
}

/// fsync of a folder in which a file has another name. Should it fail, for want of space perhaps, nobody knows which name stays: that
/// is final, and nothing to try again with another number.
fn sync_names(disk: &dyn Disk, folder: &str) -> Result<(), DiskError> {
    disk.sync_dir(folder).map_err(|error| DiskError { kind: DiskErrorKind::Failed, ..error })
}

/// Gives a free segment another number, above all others: numbers rise with the log. What is left of its content has
/// lower batch numbers.
///
/// 1. It is looked at: a lost one keeps its number, for it can be neither renamed nor written.
/// 2. Rename and folder fsync: a crash leaves it under the one number or the other, free.
/// 3. It is opened: from here on it can be written. A first block that cannot be read is written anew, for replay must
///    be able to tell that nothing begins there (INV-LOG-4).
///
/// # Errors
/// When the device fails, or has no room for the new name: it keeps its number. When there is no descriptor for it
/// ([`DiskErrorKind::Exhausted`]): it has the new one. When it is lost ([`DiskError::means_rot`]).
pub(crate) fn renumber_segment(
    disk: &dyn Disk,
    segment: u32,
    number: u32,
) -> Result<Arc<dyn DiskFile>, DiskError> {
    debug_assert!(number > segment, "numbers rise with the log");
    let (free, path) = (segment_path(segment), segment_path(number));
    let looked_at = disk.open(&free, Access::Cached).and_then(|file| file.len());
    if let Some(error) = looked_at.err().filter(DiskError::means_rot) {
        return Err(error);
    }
    disk.rename(&free, &path)?;
    sync_names(disk, LOG_FOLDER)?;
    let file = disk.open(&path, Access::Direct)?;
    let first = file.read_new(0, BLOCK)?;
    if tried(0, &first).1 > 0 {
        file.write_zeros(0, BLOCK_U64)?;
        file.sync()?;
    }
    Ok(file)
}

/// Finds every numbered file with `suffix` in `folder`, and removes unfinished ones.
///
/// The names found are made durable first: a process that died between the rename and the sync of the
/// folder leaves a file that is seen and not safe, and what is synced into it goes with its name when
/// the power does.
///
/// # Errors
/// When the device fails.
pub(crate) fn list_numbered(
    disk: &dyn Disk,
    folder: &str,
    suffix: &str,
) -> Result<Vec<(u32, String)>, DiskError> {
    let mut files = Vec::new();
    for name in disk.list(folder)? {
        let path = format!("{folder}/{name}");
        if name.ends_with(".tmp") {
            discard(disk, &path)?;
        } else if let Some(number) = name.strip_suffix(suffix).and_then(|n| n.parse().ok()) {
            files.push((number, path));
        }
    }
    disk.sync_dir(folder)?;
    Ok(files)
}

/// The numbers of all segments, rising, from the folder alone: there may be a million. Their names are durable.
///
/// # Errors
/// When the device fails.
pub(crate) fn list_segments(disk: &dyn Disk) -> Result<Vec<u32>, DiskError> {
    let files = list_numbered(disk, LOG_FOLDER, SUFFIX)?;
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
        sim::{Mishap, SimDisk},
    };

    /// Goal: a file that an open finds is safe before anything relies on it. The crash test found a
    /// volume that was renamed by a process that died before it synced the folder: the next one put
    /// acknowledged bytes into it, and then the power went, and the volume with it.
    ///
    /// Method: the creation fails at each of its calls; what the next open finds is written and synced;
    /// then the power goes, in many ways.
    #[test]
    fn a_file_found_is_safe() {
        let mut found_once = false;
        for call in 0..8 {
            for seed in 0..8 {
                let disk = SimDisk::new(1 << 20);
                disk.create_dir("volumes").unwrap();
                disk.sync_dir("").unwrap();
                disk.plan(call, Mishap::Fail);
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
