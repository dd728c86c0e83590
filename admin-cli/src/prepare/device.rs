//! Inspects block devices and mount points.

use std::{
    fs::{self, File},
    io::{ErrorKind, Read as _, Seek as _, SeekFrom},
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::Path,
};

use holdfast_preflight::{
    Computer,
    gather::DiskFacts,
    machine::Known,
    prepare::{DiskContents, MountPointState},
};
use rustix::fs::{major, minor};

/// The bytes that are checked at each end of a disk. File systems, volumes and partition tables
/// have their signatures in the first or last mebibyte. If a partition table was deleted, the first
/// partition's signature remains right after the first mebibyte.
const EDGE: u64 = 4 << 20;

/// The number of equal parts into which a disk is divided for sampling. `SAMPLE` bytes are checked
/// at each boundary between two parts, because data need not have a signature.
const SAMPLES: u64 = 256;
const SAMPLE: u64 = 4 << 10;

/// Returns a disk's name in `/sys/block`, given any path to the disk.
///
/// # Errors
/// If the path is not a whole disk.
pub(super) fn name_of(machine: &Computer, path: &Path) -> Known<String> {
    let shown = path.display();
    let real = fs::canonicalize(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            format!("{shown} does not exist; run `lsblk --nodeps` to list the disks")
        }
        _ => format!("{shown}: {error}"),
    })?;
    let found = fs::metadata(&real).map_err(|error| format!("{shown}: {error}"))?;
    if !found.file_type().is_block_device() {
        return Err(format!("{shown} is not a disk; run `lsblk --nodeps` to list the disks"));
    }
    // A device file can have any name, so the disk is identified by its device number.
    let number = format!("{}:{}", major(found.rdev()), minor(found.rdev()));
    let mut names = machine.names("/sys/block").into_iter();
    names
        .find(|name| machine.text(&format!("/sys/block/{name}/dev")).as_ref() == Ok(&number))
        .ok_or_else(|| format!("{shown} is not a whole disk; pass the disk, not a partition"))
}

/// Finds out what a disk contains.
///
/// # Errors
/// If the disk cannot be read.
pub(super) fn contents(machine: &Computer, disk: &DiskFacts) -> Known<DiskContents> {
    let path = format!("/dev/{}", disk.name);
    let file = File::open(&path).map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied => "only root can read disks; run this with sudo".to_owned(),
        _ => format!("cannot open {path}: {error}"),
    })?;
    if is_empty(file).map_err(|error| format!("cannot read {path}: {error}"))? {
        return Ok(DiskContents::Nothing);
    }
    let run = machine.live().run(&["blkid", "--probe", "--output", "export", &path])?;
    let value =
        |key: &str| run.output.lines().find_map(|line| line.strip_prefix(key)).map(str::to_owned);
    Ok(match (value("TYPE="), value("LABEL="), value("PTTYPE=")) {
        (Some(kind), Some(label), _) => DiskContents::Labelled { kind, label },
        (Some(kind), None, _) => DiskContents::Other(format!("{kind} without a label")),
        (None, _, Some(table)) => DiskContents::Other(format!("a partition table ({table})")),
        (None, ..) => DiskContents::Other("unrecognized data".to_owned()),
    })
}

/// Whether both ends of a device and the samples between them are all 0x00 or all 0xff, as on a new
/// or discarded disk.
pub(super) fn is_empty(mut file: File) -> std::io::Result<bool> {
    let end = file.seek(SeekFrom::End(0))?;
    let edges = [(0, EDGE), (end.saturating_sub(EDGE), EDGE)];
    let between = (1..SAMPLES).map(|part| (end / SAMPLES * part, SAMPLE));
    let (mut first, mut bytes) = (None, Vec::new());
    for (start, length) in edges.into_iter().chain(between) {
        bytes.clear();
        file.seek(SeekFrom::Start(start))?;
        (&mut file).take(length).read_to_end(&mut bytes)?;
        let blank = *first.get_or_insert(bytes.first().copied().unwrap_or_default());
        if ![0, 0xff].contains(&blank) || bytes.iter().any(|byte| *byte != blank) {
            return Ok(false);
        }
    }
    Ok(end > 0)
}

/// The directory at a mount point; `None` when there is none.
pub(super) fn point(path: &str) -> Option<MountPointState> {
    let first_entry = fs::read_dir(path).and_then(|mut entries| entries.next().transpose());
    let has_failed = first_entry.as_ref().is_err_and(|error| {
        let ordinary = [ErrorKind::NotFound, ErrorKind::PermissionDenied, ErrorKind::NotADirectory];
        !ordinary.contains(&error.kind())
    });
    let owner = fs::metadata(path).ok().map(|found| found.uid()).or(has_failed.then_some(0))?;
    // A directory that cannot be listed may have files.
    Some(MountPointState { owner, has_files: !matches!(first_entry, Ok(None)), has_failed })
}

/// Whether the source of an fstab line names a disk or one of its partitions, by a path or by a
/// tag such as `UUID=` (fstab(5)).
pub(super) fn is_source_of(machine: &Computer, source: &str, disk: &DiskFacts) -> bool {
    let mut devices = disk.partitions.iter().chain([&disk.name]).map(|name| format!("/dev/{name}"));
    let path = source.strip_prefix("ID=").map(|id| format!("/dev/disk/by-id/{id}"));
    if let Some(real) = machine.real(path.as_deref().unwrap_or(source)) {
        return devices.any(|device| device == real);
    }
    // Without udev, the links in /dev/disk do not exist.
    let link = source.strip_prefix("/dev/disk/by-").and_then(|link| link.split_once('/'));
    let Some((tag, value)) = link.or(source.split_once('=')) else { return false };
    let key = match tag.to_ascii_uppercase().as_str() {
        "LABEL" => "LABEL",
        "UUID" => "UUID",
        "PARTLABEL" => "PART_ENTRY_NAME",
        "PARTUUID" => "PART_ENTRY_UUID",
        _ => return false,
    };
    let value = value.trim_matches('\'');
    devices.any(|device| {
        let command = ["blkid", "--probe", "--output", "value", "--match-tag", key, &device];
        let Ok(run) = machine.live().run(&command) else { return false };
        let found = run.output.trim_end_matches('\n');
        let is_same_id = key.ends_with("UUID") && found.eq_ignore_ascii_case(value);
        !found.is_empty() && (found == value || is_same_id)
    })
}

#[cfg(test)]
mod tests {
    use std::{io::Write as _, os::unix::fs::FileExt as _};

    use super::*;

    /// A disk is empty only if it reads as all zeros or all ones. A single other byte near either
    /// end, or in a sampled block, counts as data.
    #[test]
    fn a_byte_is_data() {
        let size = 3 * EDGE;
        let made = |fill: u8, byte_at: Option<u64>| {
            let mut file = tempfile::tempfile().expect("a file");
            file.write_all(&vec![fill; usize::try_from(size).expect("it is small")]).expect("room");
            if let Some(at) = byte_at {
                file.write_all_at(b"x", at).expect("room");
            }
            is_empty(file).expect("a file")
        };
        assert!(made(0, None) && made(0xff, None));
        assert!(!made(0x20, None));
        for at in [0, 1 << 20, EDGE - 1, size - EDGE, size - 1, size / SAMPLES * 128] {
            assert!(!made(0, Some(at)), "{at}");
        }
        assert!(!is_empty(tempfile::tempfile().expect("a file")).expect("a file"), "no medium");
    }
}
