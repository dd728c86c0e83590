//! The operating system and the machine's size, which should be the same on all nodes.

use serde::{Deserialize, Serialize};

use crate::machine::{Computer, Known};

/// The operating system and the size of the machine.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct System {
    /// The distribution and its release.
    pub os: Known<String>,
    /// The kernel's release.
    pub kernel: Known<String>,
    /// The number of online processors.
    pub processors: usize,
    /// Memory in bytes.
    pub memory_bytes: u64,
}

impl System {
    pub(super) fn gather(machine: &Computer) -> Self {
        let about = machine.text("/etc/os-release");
        let lines = machine.text("/proc/cpuinfo").unwrap_or_default();
        let memory = machine.text("/proc/meminfo").unwrap_or_default();
        Self {
            os: about.and_then(|text| {
                pretty_name(&text).ok_or_else(|| "/etc/os-release has no name".to_owned())
            }),
            kernel: machine.text("/proc/sys/kernel/osrelease"),
            processors: lines.lines().filter(|line| line.starts_with("processor")).count(),
            memory_bytes: total(&memory).unwrap_or_default(),
        }
    }
}

/// Returns the name in a line such as `PRETTY_NAME="Debian GNU/Linux 12 (bookworm)"`. The quotes
/// are optional.
fn pretty_name(text: &str) -> Option<String> {
    let name = text.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="))?;
    Some(name.trim_matches(['"', '\'']).to_owned())
}

/// Parses the line `MemTotal:       24545916 kB` into bytes.
fn total(text: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.saturating_mul(1024))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_sizes_are_read() {
        let name = |text: &str| pretty_name(text);
        assert_eq!(name("ID=x\nPRETTY_NAME=\"Debian 12\"\n").as_deref(), Some("Debian 12"));
        assert_eq!(name("PRETTY_NAME=Alpine").as_deref(), Some("Alpine"));
        assert_eq!((name(""), total("MemTotal: lots")), (None, None));
        assert_eq!(total("MemTotal:       4 kB\nMemFree: 1 kB"), Some(4096));
    }
}
