//! Tests of `RealDisk`, on the file system of the temporary directory.

use crate::device::{read_file, replace_file};

use super::*;

/// A process without free file descriptors gets `Exhausted`, which does not fence the drive, and it
/// can still sync the directory. The test reruns itself in a child process with a low limit.
#[test]
fn a_process_without_descriptors_blames_no_device() {
    const CHILD: &str = "HOLDFAST_TEST_WITHOUT_DESCRIPTORS";
    if std::env::var_os(CHILD).is_none() {
        let name = "device::real::tests::a_process_without_descriptors_blames_no_device";
        let me = std::env::current_exe().unwrap();
        let limited = "ulimit -n 64 && exec \"$0\" --exact \"$1\"";
        let mut child = std::process::Command::new("sh");
        child.args(["-c", limited]).arg(me).arg(name).env(CHILD, "1");
        let output = child.output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && said.contains("1 passed"), "{said}");
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(directory.path()).unwrap();
    disk.create("a", Access::Direct).unwrap();
    let mut taken: Vec<File> = std::iter::from_fn(|| File::open("/dev/null").ok()).collect();
    let kind =
        |outcome: Result<Arc<dyn DiskFile>, DiskError>| outcome.map(|_| ()).unwrap_err().kind;
    assert_eq!(kind(disk.create("b", Access::Cached)), DiskErrorKind::Exhausted);
    assert_eq!(kind(disk.open("a", Access::Direct)), DiskErrorKind::Exhausted);
    disk.sync_dir("").unwrap();
    taken.pop();
    // A direct file needs two descriptors. Failing to get the second must not be mistaken for a
    // file system without direct I/O.
    assert_eq!(kind(disk.open("a", Access::Direct)), DiskErrorKind::Exhausted);
    taken.pop();
    disk.open("a", Access::Direct).unwrap();
}

/// A disk keeps using the directory that it opened, even if another directory takes its name.
/// Otherwise, a drive whose disk is unmounted would write into the mount point below it.
#[test]
fn a_directory_stays_the_one_that_was_opened() {
    let directory = tempfile::tempdir().unwrap();
    let name = directory.path().join("d1");
    let away = directory.path().join("away");
    fs::create_dir(&name).unwrap();
    let disk = RealDisk::new(&name).unwrap();
    fs::rename(&name, &away).unwrap();
    fs::create_dir(&name).unwrap();
    replace_file(&disk, "id", b"one").unwrap();
    disk.create_dir("log").unwrap();
    assert_eq!(disk.list("").unwrap(), ["id", "log"]);
    assert_eq!(fs::read_dir(&name).unwrap().count(), 0);
    assert_eq!(fs::read(away.join("id")).unwrap(), b"one");
}

/// Files can be created, listed, replaced and removed, and direct and cached writes read back.
#[test]
fn a_directory_keeps_what_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(directory.path()).unwrap();
    disk.create_dir("log").unwrap();
    let file = disk.create("log/a", Access::Direct).unwrap();
    assert_eq!(
        disk.create("log/a", Access::Direct).map(|_| ()).unwrap_err().kind,
        DiskErrorKind::Exists
    );
    file.write_zeros(0, 3 * BLOCK_U64).unwrap();
    let mut buf = AlignedBuf::zeroed(BLOCK);
    buf.fill(9);
    file.write_at(BLOCK_U64, &buf).unwrap();
    file.sync().unwrap();
    let mut back = vec![1; 2 * BLOCK];
    file.read_at(0, &mut back).unwrap();
    assert_eq!((back[0], back[BLOCK], back[2 * BLOCK - 1]), (0, 9, 9));
    assert_eq!(file.read_at(3 * BLOCK_U64, &mut back).unwrap_err().kind, DiskErrorKind::Short);
    let mut unaligned = [0; 100];
    file.read_medium(BLOCK_U64 + 50, &mut unaligned).unwrap();
    assert_eq!(unaligned, [9; 100]);
    assert!(file.read_medium(3 * BLOCK_U64 - 50, &mut unaligned).is_err());
    replace_file(&disk, "id", b"one").unwrap();
    replace_file(&disk, "id", b"two").unwrap();
    assert_eq!(read_file(&disk, "id", 10).unwrap(), b"two");
    assert_eq!(disk.list("").unwrap(), ["id", "log"]);
    disk.remove("log/a").unwrap();
    assert!(disk.open("log/a", Access::Cached).map(|_| ()).unwrap_err().is_not_found());
    assert!(disk.space().unwrap().capacity_bytes > 0);
}

/// Reads into memory that was not zeroed return all bytes of their range or fail, also where the
/// file ends within a block, and beyond 4 GiB.
#[test]
fn reads_into_new_memory_never_return_more_than_the_file_has() {
    let directory = tempfile::tempdir().unwrap();
    let file = RealDisk::new(directory.path()).unwrap().create("a", Access::Direct).unwrap();
    let bytes: Vec<u8> = (0..2 * BLOCK + 100).map(|at| (at % 251) as u8).collect();
    let start = 5 << 30;
    file.write_at(start, &bytes).unwrap();
    for (from, len) in [(0, BLOCK), (7, BLOCK), (BLOCK, BLOCK + 100), (2 * BLOCK + 99, 1)] {
        let offset = start + from as u64;
        let expected = &bytes[from..from + len];
        // Some file systems cannot read without waiting.
        assert!(file.try_read_new(offset, len).unwrap().is_none_or(|read| read == expected));
        assert!(file.read_medium_new(offset, len).unwrap() == expected, "{from}+{len}");
        let too_long = bytes.len() - from + 1;
        assert_eq!(file.try_read_new(offset, too_long), Ok(None));
        assert_eq!(file.read_medium_new(offset, too_long).unwrap_err().kind, DiskErrorKind::Short);
    }
}

/// The bytes that this thread has read from devices, or 0 if the system does not count them.
fn bytes_from_devices() -> usize {
    let counters = fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
    let read = counters.lines().find_map(|line| line.strip_prefix("read_bytes: "));
    read.map_or(0, |bytes| bytes.parse().unwrap())
}

/// `read_medium` bypasses the page cache for any range, even in a file that was written through the
/// cache.
///
/// The test checks the kernel's count of bytes read from devices. A non-blocking read would not
/// show what is cached, because it starts a read-ahead that may finish in time.
#[test]
fn the_medium_is_read_past_the_cache() {
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(directory.path()).unwrap();
    let file = disk.create("run", Access::Cached).unwrap();
    let bytes: Vec<u8> = (0..5 * BLOCK + 100).map(|n| (n / 100) as u8).collect();
    file.write_at(0, &bytes).unwrap();
    file.sync().unwrap();
    let forgotten = File::open(directory.path().join("run")).unwrap();
    rustix::fs::fadvise(&forgotten, 0, None, Advice::DontNeed).unwrap();
    let before = bytes_from_devices();
    file.read_at(0, &mut vec![0; bytes.len()]).unwrap();
    // An in-memory file system never reads from a device.
    let can_tell = bytes_from_devices() - before >= bytes.len();
    let check = |at: usize, read: &mut [u8]| {
        let before = bytes_from_devices();
        file.read_medium(at as u64, read).unwrap();
        assert!(!can_tell || bytes_from_devices() - before >= read.len(), "cached at {at}");
        assert!(*read == bytes[at..at + read.len()], "wrong at {at}");
    };
    check(BLOCK + 50, &mut [0; 2 * BLOCK - 43]);
    check(4 * BLOCK + 9, &mut [0; BLOCK + 91]);
    let mut aligned = AlignedBuf::zeroed(2 * BLOCK);
    check(0, &mut aligned);
    let over_the_end = file.read_medium(4 * BLOCK_U64, &mut aligned);
    assert_eq!(over_the_end.unwrap_err().kind, DiskErrorKind::Short);
    let behind = file.read_medium(5 * BLOCK_U64, &mut [0; 101]);
    assert_eq!(behind.unwrap_err().kind, DiskErrorKind::Short);
}

/// Only a medium error during a read counts as a bad sector. Other errors mean a failed device.
///
/// The probe of the device succeeds without a log and with a readable segment, and fails if the
/// only segment returns no data.
#[test]
fn a_bad_place_is_told_from_a_failed_device() {
    let kind = |errno: Errno| not_read("read", "f", &errno.into()).kind;
    assert!(MEDIUM_ERRORS.into_iter().all(|errno| kind(errno) == DiskErrorKind::Unreadable));
    assert_eq!([Errno::NODEV, Errno::NXIO, Errno::NOMEM].map(kind), [DiskErrorKind::Failed; 3]);
    assert_eq!(failed("write", "f", &Errno::IO.into()).kind, DiskErrorKind::Failed);
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(directory.path()).unwrap();
    assert!(disk.device.reads());
    let segment = crate::log::segment::segment_path(1);
    disk.create_dir(PROBED).unwrap();
    disk.create(&segment, Access::Direct).unwrap().write_zeros(0, 8 * BLOCK_U64).unwrap();
    assert!(disk.device.reads());
    fs::write(directory.path().join(&segment), "").unwrap();
    assert!(!disk.device.reads());
}

/// A rename clears the bad sectors that are recorded under either name. Otherwise, a drive that
/// reuses a segment under a new number would report the sector until the node restarts.
#[test]
fn bad_sectors_are_forgotten_with_the_names_of_their_files() {
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(directory.path()).unwrap();
    for name in ["a", "b"] {
        ["a", "b"].iter().for_each(|name| fs::write(directory.path().join(name), "it").unwrap());
        disk.device.sectors.lose(&failed("read", name, &Errno::IO.into()), 0);
        assert_eq!(disk.health().bad_sectors, 1);
        disk.rename("a", "b").unwrap();
        assert_eq!((disk.health().bad_sectors, disk.health().failure), (0, None), "{name}");
    }
}

/// A data file that another program deletes is noticed, even among more files than one check
/// covers, but not one that the drive itself has removed or renamed.
#[test]
fn a_deleted_data_file_is_a_failure_of_the_device() {
    let directory = tempfile::tempdir().unwrap();
    let disk = RealDisk::new(directory.path()).unwrap();
    disk.create_dir("volumes").unwrap();
    for number in 100..200 {
        disk.create(&format!("volumes/{number}"), Access::Cached).unwrap();
    }
    let failure = || {
        disk.space().unwrap();
        disk.space().unwrap();
        disk.health().failure
    };
    disk.remove("volumes/100").unwrap();
    disk.rename("volumes/101", "volumes/renamed").unwrap();
    assert_eq!(failure(), None);
    fs::remove_file(directory.path().join("volumes/renamed")).unwrap();
    assert_eq!(failure().unwrap(), "another program has deleted its file volumes/renamed");
}
