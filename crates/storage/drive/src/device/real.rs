//! [`RealDisk`]: a drive's directory on a Linux file system.
//!
//! An [`Access::Direct`] file has two descriptors: one with `O_DIRECT` for aligned writes and reads
//! from the medium, and a cached one with `POSIX_FADV_RANDOM` for everything else. Both descriptors
//! see the same data, even if a small read has prefetched its surroundings. The kernel drops the
//! cached pages before and after a direct write, and the drive reads only ranges that are
//! completely written.
//!
//! If the file system refuses `O_DIRECT`, as tmpfs does on older kernels, everything goes through
//! the cached descriptor. fdatasync makes those writes just as durable.

mod direct;
mod expected_files;
pub(crate) mod read_only;
mod uninit;
mod vectored;

use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind},
    num::NonZeroU64,
    os::unix::fs::{FileExt, MetadataExt as _},
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use bytes::Bytes;
use holdfast_types::DriveIo;
use rustix::{
    buffer::spare_capacity,
    fs::{Advice, FallocateFlags},
    io::Errno,
};

use crate::device::{
    Access, AlignedBuf, BLOCK, BLOCK_U64, DeviceHealth, Disk, DiskError, DiskErrorKind, DiskFile,
    Space,
    bad_sectors::{RawFile, Salvaged, Sectors},
    delay::Delay,
    directory_lock::DirectoryLock,
    traffic::Traffic,
};

use self::{
    direct::{is_aligned, is_exhausted, open_direct, open_medium, read_direct, read_direct_new},
    expected_files::ExpectedFiles,
    vectored::write_pieces,
};

/// Bytes of zeros written at once.
const ZEROS_BYTES: usize = 1 << 20;

/// The directory whose files are probed to find out whether the device can read anything. Log
/// segments are written in full when they are created, so reading any part of one reaches the
/// medium.
const PROBED: &str = "log";

/// The most files that are probed, each at a different offset.
const PROBES_MAX: u64 = 4;

/// The errors with which drivers and file systems report unreadable data. Either the device cannot
/// read it (`EIO`, `ENODATA`, `EREMOTEIO`), or it fails a checksum of the device (`EILSEQ`) or of
/// the file system (`EUCLEAN`, `EBADMSG`).
const MEDIUM_ERRORS: [Errno; 6] =
    [Errno::IO, Errno::NODATA, Errno::REMOTEIO, Errno::ILSEQ, Errno::UCLEAN, Errno::BADMSG];

/// A directory on a local file system.
#[derive(Debug)]
pub struct RealDisk {
    device: Arc<Device>,
    name: String,
}

/// The state that all open files of a [`RealDisk`] share.
#[derive(Debug)]
struct Device {
    root: PathBuf,
    /// The path that reaches the directory through its open descriptor. It is the same as `root` if
    /// there is no `/proc`. All I/O of [`RealDisk`] uses this path. If it used `root` after the
    /// file system was detached, writes would go to the bare mount point and still be acknowledged.
    held: PathBuf,
    /// Owns the descriptor that `held` goes through, and so must live as long as `held` is used.
    claim: Arc<DirectoryLock>,
    sectors: Sectors,
    traffic: Traffic,
    expected: ExpectedFiles,
    /// See [`Space::file_system`].
    file_system: u64,
}

/// An ID for the file system with the device number `device`. It includes the kernel's random boot
/// ID, so it differs between machines, but not between the containers and processes of one machine.
fn file_system_id(device: u64) -> Option<u64> {
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    let boot = u64::from_str_radix(boot.replace('-', "").get(..16)?, 16).ok()?;
    Some(boot ^ device)
}

impl RealDisk {
    /// Opens the directory `root`, which must exist. No other process can use it while the value
    /// lives (INV-DISK-1).
    ///
    /// # Errors
    /// If `root` is not a directory, cannot be opened or locked, or is in use by another process.
    pub fn new(root: impl Into<PathBuf>) -> Result<Self, DiskError> {
        let root = root.into();
        let name = root.display().to_string();
        let found = fs::metadata(&root).map_err(|e| failed("open", &name, &e))?;
        if !found.is_dir() {
            let message = "not a directory";
            return Err(DiskError::new(DiskErrorKind::Failed, "open", &name, message));
        }
        let claim = DirectoryLock::of(&root).map_err(|e| match e.kind() {
            ErrorKind::ResourceBusy => {
                let message =
                    "another process is using it; find it with `fuser -v` and stop one of them";
                DiskError::new(DiskErrorKind::Failed, "open", &name, message)
            }
            _ => failed("open", &name, &e),
        })?;
        let held = claim.path().unwrap_or_else(|| root.clone());
        let (sectors, traffic, expected) = Default::default();
        let file_system = file_system_id(found.dev()).unwrap_or_default();
        let device =
            Arc::new(Device { root, held, claim, sectors, traffic, expected, file_system });
        Ok(Self { device, name })
    }

    fn at(&self, path: &str) -> PathBuf {
        self.device.at(path)
    }

    fn open_with(
        &self,
        path: &str,
        access: Access,
        options: &OpenOptions,
        call: &'static str,
    ) -> Result<Arc<dyn DiskFile>, DiskError> {
        let file = self.device.open_with(path, access, options, call)?;
        self.device.expected.add(&self.device.held, path);
        Ok(Arc::new(Salvaged(file)))
    }
}

impl Device {
    fn at(&self, path: &str) -> PathBuf {
        if path.is_empty() { self.held.clone() } else { self.held.join(path) }
    }

    fn open_with(
        self: &Arc<Self>,
        path: &str,
        access: Access,
        options: &OpenOptions,
        call: &'static str,
    ) -> Result<RealFile, DiskError> {
        let full = self.at(path);
        let cached = options.open(&full).map_err(|e| not_opened(call, path, &e))?;
        let direct = match access {
            Access::Cached => None,
            Access::Direct => {
                // Reads are correct even if the file system rejects the advice.
                let _ = rustix::fs::fadvise(&cached, 0, None, Advice::Random);
                open_direct(&full).map_err(|e| not_opened(call, path, &e))?
            }
        };
        let (medium, path) = (OnceLock::new(), path.to_owned());
        Ok(RealFile { cached, direct, access, medium, path, device: self.clone() })
    }

    /// Whether the device still works: at least one of a few probed blocks is readable.
    fn reads(self: &Arc<Self>) -> bool {
        let names = match names_in(&self.at(PROBED)) {
            Ok(names) => names,
            // Neither an unformatted drive nor a lack of descriptors shows that the device failed.
            Err(error) => return error.kind() == ErrorKind::NotFound || is_exhausted(&error),
        };
        let mut probes = names.iter().zip(1..=PROBES_MAX);
        names.is_empty() || probes.any(|(name, n)| self.reads_at(&format!("{PROBED}/{name}"), n))
    }

    /// Whether the block at the fraction `n` / ([`PROBES_MAX`] + 1) of a file's length is readable.
    fn reads_at(self: &Arc<Self>, path: &str, n: u64) -> bool {
        let opened =
            self.open_with(path, Access::Direct, OpenOptions::new().read(true).write(true), "open");
        let read = opened.and_then(|file| {
            let at = file.len()? / (PROBES_MAX + 1) * n / BLOCK_U64 * BLOCK_U64;
            file.read_medium(at, &mut [0; BLOCK])
        });
        // A lack of descriptors does not show that the device failed.
        read.map_or_else(|error| error.kind == DiskErrorKind::Exhausted, |()| true)
    }
}

/// The sorted names in a directory.
fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for item in fs::read_dir(directory)? {
        names.push(item?.file_name().to_string_lossy().into_owned());
    }
    names.sort_unstable();
    Ok(names)
}

/// Classifies an error from opening or creating a file.
fn not_opened(call: &'static str, path: &str, error: &io::Error) -> DiskError {
    if is_exhausted(error) {
        let message = format!("{error}; raise the limit of open files (`ulimit -n`, LimitNOFILE)");
        return DiskError::new(DiskErrorKind::Exhausted, call, path, message);
    }
    not_read(call, path, error)
}

/// Classifies an error from reading. It must not be used for writes and syncs, whose errors never
/// count as corruption.
fn not_read(call: &'static str, path: &str, error: &io::Error) -> DiskError {
    let is_of = |errno: &Errno| error.raw_os_error() == Some(errno.raw_os_error());
    if MEDIUM_ERRORS.iter().any(is_of) {
        return DiskError::new(DiskErrorKind::Unreadable, call, path, error.to_string());
    }
    failed(call, path, error)
}

fn failed(call: &'static str, path: &str, error: &io::Error) -> DiskError {
    let kind = match error.kind() {
        ErrorKind::NotFound => DiskErrorKind::NotFound,
        ErrorKind::AlreadyExists => DiskErrorKind::Exists,
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => DiskErrorKind::Full,
        ErrorKind::UnexpectedEof => DiskErrorKind::Short,
        _ => DiskErrorKind::Failed,
    };
    DiskError::new(kind, call, path, error.to_string())
}

impl Disk for RealDisk {
    fn name(&self) -> &str {
        &self.name
    }

    fn delay(&self) -> Delay {
        Delay::default()
    }

    fn local_path(&self) -> Option<&Path> {
        Some(&self.device.root)
    }

    fn open(&self, path: &str, access: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        let opened =
            self.open_with(path, access, OpenOptions::new().read(true).write(true), "open");
        opened.map_err(|error| self.device.sectors.not_opened(error, || self.device.reads()))
    }

    fn create(&self, path: &str, access: Access) -> Result<Arc<dyn DiskFile>, DiskError> {
        let mut options = OpenOptions::new();
        let made =
            self.open_with(path, access, options.read(true).write(true).create_new(true), "create");
        // Creating a file is a write, so none of its errors counts as corruption.
        made.map_err(|error| match error.kind {
            DiskErrorKind::Unreadable => DiskError { kind: DiskErrorKind::Failed, ..error },
            _ => error,
        })
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), DiskError> {
        let rename = || fs::rename(self.at(from), self.at(to));
        let renamed = self.device.expected.change_name(from, Some(to), rename);
        renamed.map_err(|e| failed("rename", from, &e))?;
        // Any bad sectors of the file will be found again under its new name.
        [from, to].iter().for_each(|path| self.device.sectors.removed(path));
        Ok(())
    }

    fn remove(&self, path: &str) -> Result<(), DiskError> {
        // Removing a file reads its inode, which may be unreadable.
        let remove = || fs::remove_file(self.at(path));
        let removed = self.device.expected.change_name(path, None, remove);
        removed.map_err(|e| not_read("remove", path, &e))?;
        self.device.sectors.removed(path);
        Ok(())
    }

    fn list(&self, directory: &str) -> Result<Vec<String>, DiskError> {
        names_in(&self.at(directory)).map_err(|e| failed("list", directory, &e))
    }

    fn create_dir(&self, directory: &str) -> Result<(), DiskError> {
        fs::create_dir_all(self.at(directory))
            .map_err(|e| failed("create directory", directory, &e))
    }

    fn sync_dir(&self, directory: &str) -> Result<(), DiskError> {
        let synced = match File::open(self.at(directory)) {
            Ok(dir) => dir.sync_all(),
            // No descriptor is left to open the directory. Renames must still become durable, so
            // sync the file system through the lock's descriptor.
            Err(error) if is_exhausted(&error) => self.device.claim.sync_file_system(),
            Err(error) => Err(error),
        };
        synced.map_err(|e| failed("sync directory", directory, &e))
    }

    /// Also checks for files that another program has deleted. The check is here because an open
    /// drive calls this method every second on an I/O thread.
    fn space(&self) -> Result<Space, DiskError> {
        if let Some(path) = self.device.expected.find_deleted(&self.device.held) {
            self.device.sectors.give_up(format!("another program has deleted its file {path}"));
        }
        let stat = rustix::fs::statvfs(&self.device.held)
            .map_err(|e| failed("statvfs", &self.name, &io::Error::from(e)))?;
        Ok(Space {
            capacity_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
            free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
            // btrfs has no fixed number of inodes, and reports 0 free of 0.
            free_inodes: (stat.f_files > 0).then_some(stat.f_favail),
            file_system: self.device.file_system,
        })
    }

    fn health(&self) -> DeviceHealth {
        self.device.sectors.health()
    }

    fn io(&self) -> DriveIo {
        self.device.traffic.counted()
    }
}

/// One open file.
#[derive(Debug)]
struct RealFile {
    cached: File,
    direct: Option<File>,
    access: Access,
    /// For a file without `direct`: a descriptor for reads that bypass the cache, opened on first
    /// use.
    medium: OnceLock<Option<File>>,
    path: String,
    device: Arc<Device>,
}

/// A small read of a segment or volume prefetches the aligned range of this size around it, because
/// records that were written together are often read together. The device still does only one read,
/// which takes a few microseconds longer. Sorted runs are not prefetched, because neighbouring
/// blocks hold other keys.
const AROUND_BYTES: u64 = 32 << 10;

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// `FALLOC_FL_WRITE_ZEROES` of Linux 6.17: the device clears the blocks by itself, and they count
/// as written.
const WRITE_ZEROES: FallocateFlags = FallocateFlags::from_bits_retain(0x80);

impl RealFile {
    /// Reads through a descriptor that bypasses the cache; `None` if the file system cannot.
    fn with_direct<T>(
        &self,
        read: impl FnOnce(&File) -> io::Result<T>,
    ) -> Result<Option<T>, DiskError> {
        let medium = || self.medium.get_or_init(|| open_medium(&self.cached)).as_ref();
        match self.direct.as_ref().or_else(medium).map(read).transpose() {
            // Some file systems open with O_DIRECT and refuse at the read.
            Err(e) if e.kind() == ErrorKind::InvalidInput => Ok(None),
            read => read.map_err(|e| not_read("read", &self.path, &e)),
        }
    }

    /// Evicts clean pages, so that they are read again. The range is widened to whole blocks,
    /// because the kernel does not evict a page that is only partly within the range.
    fn evict(&self, offset: u64, len: usize) {
        let start = offset / BLOCK_U64 * BLOCK_U64;
        let len = NonZeroU64::new((offset + len as u64).next_multiple_of(BLOCK_U64) - start);
        let _ = rustix::fs::fadvise(&self.cached, start, len, Advice::DontNeed);
    }

    /// Calls fallocate; false if the file system or its device does not support this mode.
    fn allocate(&self, how: FallocateFlags, offset: u64, len: u64) -> Result<bool, DiskError> {
        match rustix::fs::fallocate(&self.cached, how, offset, len) {
            Ok(()) => Ok(true),
            Err(Errno::OPNOTSUPP | Errno::INVAL | Errno::NOSYS) => Ok(false),
            Err(error) => Err(failed("fallocate", &self.path, &error.into())),
        }
    }
}

impl RawFile for RealFile {
    fn path(&self) -> &str {
        &self.path
    }

    fn sectors(&self) -> &Sectors {
        &self.device.sectors
    }

    fn traffic(&self) -> &Traffic {
        &self.device.traffic
    }

    fn is_device_readable(&self) -> bool {
        self.device.reads()
    }
}

impl DiskFile for RealFile {
    fn len(&self) -> Result<u64, DiskError> {
        let found = self.cached.metadata().map_err(|e| not_read("stat", &self.path, &e))?;
        Ok(found.len())
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        if self.access == Access::Direct && buf.len() as u64 <= AROUND_BYTES / 2 {
            let (start, len) =
                (offset / AROUND_BYTES * AROUND_BYTES, NonZeroU64::new(AROUND_BYTES));
            // The read below is correct whether or not the advice is taken.
            let _ = rustix::fs::fadvise(&self.cached, start, len, Advice::WillNeed);
        }
        self.cached.read_exact_at(buf, offset).map_err(|e| not_read("read", &self.path, &e))
    }

    fn read_new(&self, offset: u64, len: usize) -> Result<Vec<u8>, DiskError> {
        let mut bytes = Vec::with_capacity(len);
        // `pread` fills all spare capacity, so it is used only if that is exactly the length
        // wanted.
        while bytes.capacity() == len && bytes.len() < len {
            let at = offset + bytes.len() as u64;
            match rustix::io::pread(&self.cached, spare_capacity(&mut bytes), at) {
                Ok(0) | Err(_) => break,
                Ok(_) => {}
            }
        }
        // `read_at` reads whatever is still missing, or reports the error.
        let read = bytes.len();
        bytes.resize(len, 0);
        if read < len {
            self.read_at(offset + read as u64, &mut bytes[read..])?;
        }
        Ok(bytes)
    }

    fn read_medium(&self, offset: u64, buf: &mut [u8]) -> Result<(), DiskError> {
        if self.with_direct(|direct| read_direct(direct, offset, buf))?.is_some() {
            return Ok(());
        }
        self.evict(offset, buf.len());
        self.read_at(offset, buf)
    }

    fn read_medium_new(&self, offset: u64, len: usize) -> Result<Bytes, DiskError> {
        if let Some(bytes) = self.with_direct(|direct| read_direct_new(direct, offset, len))? {
            return Ok(bytes);
        }
        self.evict(offset, len);
        self.read_new(offset, len).map(Bytes::from)
    }

    fn try_read_new(&self, offset: u64, len: usize) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(uninit::read_without_waiting(&self.cached, offset, len))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        self.write_pieces_at(offset, &[bytes])
    }

    fn write_pieces_at(&self, offset: u64, pieces: &[&[u8]]) -> Result<(), DiskError> {
        let aligned = pieces.iter().all(|piece| is_aligned(offset, piece));
        let file = self.direct.as_ref().filter(|_| aligned).unwrap_or(&self.cached);
        match write_pieces(file, offset, pieces) {
            // Some file systems open with O_DIRECT and refuse at the write.
            Err(e) if aligned && e.kind() == ErrorKind::InvalidInput => {
                write_pieces(&self.cached, offset, pieces)
            }
            other => other,
        }
        .map_err(|e| failed("write", &self.path, &e))
    }

    fn write_zeros(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        if self.allocate(WRITE_ZEROES, offset, len)? {
            return Ok(());
        }
        let zeros = AlignedBuf::zeroed(ZEROS_BYTES.min(len as usize));
        let mut at = offset;
        while at < offset + len {
            let step = (offset + len - at).min(zeros.len() as u64);
            self.write_at(at, &zeros[..step as usize])?;
            at += step;
        }
        Ok(())
    }

    fn preallocate(&self, offset: u64, len: u64) -> Result<(), DiskError> {
        let is_done = self.allocate(WRITE_ZEROES, offset, len)?
            || self.allocate(FallocateFlags::empty(), offset, len)?;
        if is_done { Ok(()) } else { self.write_zeros(offset, len) }
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<bool, DiskError> {
        self.allocate(FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, len)
    }

    fn allocated_bytes(&self) -> Result<u64, DiskError> {
        let found = self.cached.metadata().map_err(|e| not_read("stat", &self.path, &e))?;
        Ok(found.blocks() * STAT_BLOCK_BYTES)
    }

    fn sync(&self) -> Result<(), DiskError> {
        self.cached.sync_data().map_err(|e| failed("fdatasync", &self.path, &e))
    }
}

#[cfg(test)]
mod tests;
