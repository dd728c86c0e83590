//! Finds the memory and processors of this process. Missing or malformed system files are ignored,
//! and never keep a node from starting.

use std::{fs, path::Path};

/// The control groups of a process.
const OWN_GROUPS: &str = "/proc/self/cgroup";

/// Where control groups are mounted.
const GROUPS: &str = "/sys/fs/cgroup";

/// The memory that is assumed if the system does not report it.
const MEMORY_UNKNOWN: u64 = 2 << 30;

/// A memory limit below this is ignored as malformed, because no node can run in less memory.
const LIMIT_BYTES_MIN: u64 = 64 << 20;

/// Memory that the process may use, and where the limit comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemoryLimit {
    /// The limit in bytes.
    pub bytes: u64,
    /// `machine`, `container` or `setting`.
    pub of: &'static str,
}

/// cgroup v1 reports "no limit" as a number just below 2^63.
const UNLIMITED_MIN: u64 = 1 << 62;

/// The memory that the machine and the control groups allow this process.
pub fn memory() -> MemoryLimit {
    memory_by(&|path| fs::read_to_string(path).ok())
}

/// The minimum of the machine's memory and the limits of all control groups that contain the
/// process.
fn memory_by(read: &dyn Fn(&str) -> Option<String>) -> MemoryLimit {
    let machine = read("/proc/meminfo").as_deref().and_then(total_of);
    let bytes = machine.unwrap_or(MEMORY_UNKNOWN);
    match limit(&read(OWN_GROUPS).unwrap_or_default(), read) {
        Some(limit) if limit < machine.unwrap_or(UNLIMITED_MIN) => {
            MemoryLimit { bytes: limit, of: "container" }
        }
        _ => MemoryLimit { bytes, of: "machine" },
    }
}

/// Parses the line `MemTotal:       24545916 kB` into bytes.
fn total_of(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    (kib > 0).then(|| kib.saturating_mul(1024))
}

/// The smallest memory limit of the control groups in `groups` and their ancestors, in cgroup v1
/// and v2. `groups` has a line for each hierarchy, such as `4:memory:/docker/abc` or
/// `0::/system.slice/holdfast.service`. In a container, the path may be the host's and not exist.
/// The container's own group is then mounted at the root.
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
            let directory = around.to_string_lossy();
            let directory = directory.trim_end_matches('/');
            let found = files.iter().filter_map(|file| read(&format!("{mount}{directory}/{file}")));
            limits.extend(found.filter_map(|text| text.trim().parse::<u64>().ok()));
        }
    }
    // For no limit, cgroup v1 reports 2^63 minus a page. The caller discards that value.
    limits.into_iter().filter(|limit| *limit >= LIMIT_BYTES_MIN).min()
}

/// Processors that the process may use, by its control groups and affinity.
#[must_use]
pub fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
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

    /// A container's limit is found with cgroup v1 and v2, in nested groups, and when the container
    /// sees its host's path.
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

    /// Files that are missing, empty, truncated or malformed are ignored.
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

    #[test]
    fn no_limit_is_not_taken_for_the_memory_of_an_unknown_machine() {
        let unlimited =
            [(OWN_GROUPS, "4:memory:/"), ("/sys/fs/cgroup/memory/memory.limit_in_bytes", NONE)];
        assert_eq!(found(&unlimited).bytes, MEMORY_UNKNOWN);
    }
}
