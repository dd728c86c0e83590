//! Finds out the resources of this process: memory, processors, and the capacity of its drives. Missing or odd system
//! files are ignored, and never keep a node from starting.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, sync::Arc, time::Duration};

use holdfast_drive::{DriveOptions, device::open_files::open_files_max};
use holdfast_types::{amount::show_bytes, view::SizesView};
use parking_lot::Mutex;

use crate::{
    config::{Config, Role},
    drives::path_checks::is_on_root,
    system::{
        open_files,
        sizing::{MachineResources, Sizes, TransferSizes},
    },
};

/// The control groups of a process.
const OWN_GROUPS: &str = "/proc/self/cgroup";

/// Where control groups are mounted.
const GROUPS: &str = "/sys/fs/cgroup";

/// The memory that is assumed when the system does not say.
const MEMORY_UNKNOWN: u64 = 2 << 30;

/// A lower limit than this is none, for no such process runs in less.
const LIMIT_BYTES_MIN: u64 = 64 << 20;

/// A device has this long to say its size.
const CAPACITY_TIMEOUT: Duration = Duration::from_secs(3);

/// Memory that the process may use, and where the limit comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemoryLimit {
    /// Bytes.
    pub bytes: u64,
    /// `machine`, `container` or `setting`.
    pub of: &'static str,
}

/// The memory for the process: what an operator sets, or what there is.
#[must_use]
pub fn memory(set: Option<u64>) -> MemoryLimit {
    let found = memory_by(&|path| fs::read_to_string(path).ok());
    match set {
        Some(bytes) if bytes > found.bytes => {
            tracing::warn!(
                "HOLDFAST_MEMORY is {}, but the {} has only {}; using the smaller value",
                show_bytes(bytes),
                found.of,
                show_bytes(found.bytes)
            );
            found
        }
        Some(bytes) => MemoryLimit { bytes, of: "setting" },
        None => found,
    }
}

/// The transfer sizes, for connections that are made before the drives are measured.
pub(crate) fn transfer_sizes(config: &Config) -> TransferSizes {
    TransferSizes::of(memory(None).bytes.min(config.memory_bytes.unwrap_or(u64::MAX)))
}

/// The smallest of what the machine has and what any control group around the process allows.
fn memory_by(read: &dyn Fn(&str) -> Option<String>) -> MemoryLimit {
    let machine = read("/proc/meminfo").as_deref().and_then(total_of);
    let bytes = machine.unwrap_or(MEMORY_UNKNOWN);
    match limit(&read(OWN_GROUPS).unwrap_or_default(), read) {
        Some(limit) if limit < bytes || machine.is_none() => {
            MemoryLimit { bytes: limit, of: "container" }
        }
        _ => MemoryLimit { bytes, of: "machine" },
    }
}

/// `MemTotal:       24545916 kB`
fn total_of(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    (kib > 0).then(|| kib.saturating_mul(1024))
}

/// The smallest limit of the named control groups and those around them, of both versions. `groups` has a line for each
/// hierarchy, `4:memory:/docker/abc` or `0::/system.slice/holdfast.service`. Within a container the path may be the
/// host's, which does not exist there. The container's own group is then mounted at the root.
fn limit(groups: &str, read: &dyn Fn(&str) -> Option<String>) -> Option<u64> {
    let mut limits = Vec::new();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (fields.next(), fields.next()) else { continue };
        let (mount, files): (String, &[&str]) = match controllers {
            "" => (GROUPS.to_owned(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (format!("{GROUPS}/memory"), &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        for around in Path::new(path).ancestors().filter(|path| !path.as_os_str().is_empty()) {
            let folder = around.to_string_lossy();
            let folder = folder.trim_end_matches('/');
            let found = files.iter().filter_map(|file| read(&format!("{mount}{folder}/{file}")));
            limits.extend(found.filter_map(|text| text.trim().parse::<u64>().ok()));
        }
    }
    // Version 1 writes 2^63 less a page when there is no limit. The machine has less.
    limits.into_iter().filter(|limit| *limit >= LIMIT_BYTES_MIN).min()
}

/// Processors that the process may use, by its control groups and affinity.
#[must_use]
pub fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The capacity of each of `paths`, or its part when several share a device. A device that does not say, because it
/// hangs or is not mounted, counts as its siblings do.
async fn capacities(paths: &[String], allow_root_disk: bool) -> Vec<u64> {
    let asked = paths.iter().cloned().map(|path| async move {
        let ask = tokio::task::spawn_blocking(move || capacity(&path, allow_root_disk));
        tokio::time::timeout(CAPACITY_TIMEOUT, ask).await.ok()?.ok()?
    });
    shared(&futures::future::join_all(asked).await)
}

/// The device of a folder, and its size in bytes.
fn capacity(path: &str, allow_root_disk: bool) -> Option<(u64, u64)> {
    if !allow_root_disk && is_on_root(Path::new(path)) {
        return None;
    }
    let stat = rustix::fs::statvfs(path).ok()?;
    let bytes = stat.f_blocks.saturating_mul(stat.f_frsize);
    Some((fs::metadata(path).ok()?.dev(), bytes)).filter(|_| bytes > 0)
}

/// Folders on one device share its bytes.
fn shared(found: &[Option<(u64, u64)>]) -> Vec<u64> {
    let part = |(device, bytes): (u64, u64)| {
        let sharing = found.iter().flatten().filter(|(other, _)| *other == device).count();
        bytes / sharing.max(1) as u64
    };
    let usual = found.iter().flatten().copied().map(part).max().unwrap_or_default();
    found.iter().map(|one| one.map_or(usual, part)).collect()
}

/// The sizes of this node and of its drives. A drive's sizes follow from its capacity, which is measured whenever a drive
/// is about to be opened: disks are mounted late, and exchanged while the node runs.
pub struct NodeSizes {
    /// The machine. Its drives have the capacities that were measured last.
    machine: Mutex<MachineResources>,
    /// The node's URL.
    node: String,
    paths: Vec<String>,
    allow_root_disk: bool,
}

impl NodeSizes {
    /// The sizes for `node`, whose drives are at `paths`.
    pub async fn new(config: &Config, node: &str, paths: &[String]) -> Arc<Self> {
        let memory = memory(config.memory_bytes);
        let machine = MachineResources {
            memory_bytes: memory.bytes,
            memory_of: memory.of,
            processors: processors(),
            drives: vec![0; paths.len()],
            requests: config.requests,
            read_cache_bytes: config.read_cache_bytes,
            scale: config.scale,
        };
        let allow_root_disk = !matches!(config.role, Role::Server { allow_root_disk: false, .. });
        let sizes = Self {
            machine: Mutex::new(machine),
            node: node.to_owned(),
            paths: paths.to_vec(),
            allow_root_disk,
        };
        sizes.measure().await;
        let now = sizes.current();
        if config.read_cache_bytes.is_some_and(|bytes| bytes > now.read_cache_bytes) {
            tracing::warn!(
                "HOLDFAST_READ_CACHE is more than a quarter of the node's memory; using {}",
                show_bytes(now.read_cache_bytes)
            );
        }
        tracing::info!(
            memory = show_bytes(memory.bytes),
            of = memory.of,
            processors = now.machine.processors,
            requests = now.requests,
            bodies = show_bytes(now.body_bytes),
            read_cache = show_bytes(now.read_cache_bytes),
            all_bounds = show_bytes(now.bounded_bytes()),
            "node limits"
        );
        Arc::new(sizes)
    }

    /// Measures the drives' capacities again.
    pub async fn measure(&self) {
        let drives = capacities(&self.paths, self.allow_root_disk).await;
        self.machine.lock().drives = drives;
    }

    /// The sizes by what was measured last.
    #[must_use]
    pub fn current(&self) -> Sizes {
        Sizes::of(self.machine.lock().clone())
    }

    /// The options for the drive at index `at` of the paths, which is about to be opened. The log reports them.
    #[must_use]
    pub fn opening(&self, at: usize) -> DriveOptions {
        let drive = self.current().drives[at];
        tracing::info!(
            path = self.paths[at],
            capacity = show_bytes(drive.capacity_bytes),
            segments = show_bytes(drive.segment_bytes),
            volumes = show_bytes(drive.volumes.max),
            memtable = show_bytes(drive.overlay_bytes),
            cache = show_bytes(drive.cache_bytes),
            "drive limits"
        );
        drive.options()
    }

    /// The sizes as operators see them.
    #[must_use]
    pub fn view(&self) -> SizesView {
        let mut view = self.current().view(&self.node, &self.paths);
        view.open_files_max = open_files::allowed();
        view.drives.iter_mut().for_each(|drive| drive.open_files_max = open_files_max() as u64);
        view
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const MEMINFO: (&str, &str) = ("/proc/meminfo", "MemTotal:       16777216 kB\nMemFree: 1 kB\n");
    const NONE: &str = "9223372036854771712";

    fn found(files: &[(&str, &str)]) -> MemoryLimit {
        let read = |path: &str| {
            files.iter().find(|(name, _)| *name == path).map(|(_, text)| (*text).to_owned())
        };
        memory_by(&read)
    }

    /// Goal: a container's limit is found in every form. Method: the files of both versions, of nested groups, and of a
    /// container that sees its host's path.
    #[test]
    fn containers_have_the_memory_they_are_given() {
        let container = |bytes| MemoryLimit { bytes, of: "container" };
        let v1 = [
            MEMINFO,
            (OWN_GROUPS, "3:cpuset:/\n4:memory:/docker/abc\n0::/docker/abc\n"),
            ("/sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes", "1073741824\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", NONE),
        ];
        assert_eq!(found(&v1), container(GIB));
        let v1_within = [
            MEMINFO,
            (OWN_GROUPS, "4:cpu,memory:/docker/abc\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "2147483648"),
        ];
        assert_eq!(found(&v1_within), container(2 * GIB));
        let v2 = [
            MEMINFO,
            (OWN_GROUPS, "0::/a.slice/b.service\n"),
            ("/sys/fs/cgroup/a.slice/b.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/a.slice/memory.max", "4294967296\n"),
            ("/sys/fs/cgroup/a.slice/memory.high", "3221225472\n"),
        ];
        assert_eq!(found(&v2), container(3 * GIB));
        let v2_within =
            [MEMINFO, (OWN_GROUPS, "0::/\n"), ("/sys/fs/cgroup/memory.max", "1073741824")];
        assert_eq!(found(&v2_within), container(GIB));
    }

    /// Goal: missing and odd files are ignored. Method: files that are empty, cut, of zeros or of letters.
    #[test]
    fn odd_files_say_nothing() {
        let machine = MemoryLimit { bytes: 16 * GIB, of: "machine" };
        assert_eq!(found(&[MEMINFO]), machine);
        for groups in ["", "4", "4:memory", "::::", "4:memory:/x", "0::", "\u{0}", "0::/../.."] {
            for limit in ["", "max", "-1", "0", "4096", "1e9", NONE, "99999999999999999999"] {
                let files = [
                    MEMINFO,
                    (OWN_GROUPS, groups),
                    ("/sys/fs/cgroup/memory/x/memory.limit_in_bytes", limit),
                    ("/sys/fs/cgroup/memory/memory.limit_in_bytes", limit),
                    ("/sys/fs/cgroup/memory.max", limit),
                ];
                assert_eq!(found(&files), machine, "{groups:?} {limit:?}");
            }
        }
        assert_eq!(found(&[]).bytes, MEMORY_UNKNOWN);
        assert_eq!(found(&[("/proc/meminfo", "MemTotal: lots")]).bytes, MEMORY_UNKNOWN);
    }

    /// Goal: four folders on one disk are not four disks, and a drive that does not say its size counts as its siblings
    /// do.
    #[test]
    fn folders_on_one_device_share_it() {
        assert_eq!(shared(&[Some((1, 1000)); 4]), [250; 4]);
        assert_eq!(shared(&[Some((1, 1000)), None, Some((2, 900))]), [1000, 1000, 900]);
        assert_eq!(shared(&[None, None]), [0, 0]);
    }

    /// The story: drives that were mounted after the start had the sizes of drives of 0 bytes until the next restart.
    /// Method: a drive whose folder comes after the sizes were asked for.
    #[tokio::test]
    async fn a_drive_has_the_sizes_of_what_is_there_when_it_is_opened() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("d1").display().to_string();
        let machine = MachineResources {
            memory_bytes: 16 * GIB,
            memory_of: "machine",
            processors: 2,
            drives: vec![0],
            requests: None,
            read_cache_bytes: None,
            // Drives of tests are small: with this scale the caches of two capacities differ.
            scale: 1024,
        };
        let paths = vec![path.clone()];
        let (machine, node) = (Mutex::new(machine), "n1".to_owned());
        let sizes = NodeSizes { machine, node, paths, allow_root_disk: true };
        sizes.measure().await;
        let missing = sizes.opening(0);
        assert_eq!(sizes.view().drives[0].capacity_bytes, 0);
        fs::create_dir(&path).expect("mounted");
        sizes.measure().await;
        let there = sizes.opening(0);
        assert!(there.run_cache_bytes > missing.run_cache_bytes, "{there:?}");
        assert!(sizes.view().drives[0].capacity_bytes > 0);
        let view = sizes.view();
        let of_drive = view.drives[0].open_files_max;
        assert!(of_drive > 0 && view.open_files_max > 0, "{of_drive} of {}", view.open_files_max);
    }
}
