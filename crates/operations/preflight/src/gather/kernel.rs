//! Processors, the kernel's command line and its settings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::machine::{Computer, Known};

const PROCESSORS: &str = "/sys/devices/system/cpu";
const GROUPS: &str = "/sys/kernel/iommu_groups";

/// The processor architecture, which decides the names of some kernel parameters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ProcessorFamily {
    /// 64-bit ARM.
    Arm,
    /// x86-64.
    X86,
    /// Another one.
    Other,
}

/// How the IOMMU treats the DMA transfers of devices.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Iommu {
    /// There is none, or it is off.
    Absent,
    /// Passthrough mode: addresses are not translated.
    Passing,
    /// It translates the addresses of each transfer.
    Translating,
}

/// The kernel and its settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Kernel {
    /// The processor architecture.
    pub family: ProcessorFamily,
    /// The kernel's command line.
    pub command_line: Known<String>,
    /// The number of processors that use each CPU frequency governor.
    pub governors: Known<BTreeMap<String, usize>>,
    /// The current mode of the IOMMU.
    pub iommu: Iommu,
    /// The selected value of `transparent_hugepage/enabled`.
    pub huge_pages: Known<String>,
    /// `vm.swappiness`.
    pub swappiness: Known<u64>,
    /// Whether any swap area is in use.
    pub has_swap: bool,
    /// `fs.nr_open`: the highest limit on open files that a process can have.
    pub open_files: Known<u64>,
    /// `fs.file-max`: the limit on open files for all processes together.
    pub open_files_of_all: Known<u64>,
    /// `net.core.somaxconn`: the limit on the connections that wait to be accepted at one port.
    #[serde(default = "not_reported")]
    pub listen_queue: Known<u64>,
}

fn not_reported() -> Known<u64> {
    Err("the node's release does not report this".to_owned())
}

impl Kernel {
    pub(super) fn gather(machine: &Computer) -> Self {
        let pages = machine.text("/sys/kernel/mm/transparent_hugepage/enabled");
        Self {
            family: family(&machine.text("/proc/cpuinfo").unwrap_or_default()),
            command_line: machine.text("/proc/cmdline"),
            governors: governors(machine),
            iommu: iommu(machine),
            huge_pages: pages.and_then(|text| {
                chosen(&text).ok_or_else(|| {
                    format!("the kernel reports an unknown huge page setting: {text:?}")
                })
            }),
            swappiness: machine.number("/proc/sys/vm/swappiness"),
            has_swap: machine.text("/proc/swaps").is_ok_and(|text| text.lines().count() > 1),
            open_files: machine.number("/proc/sys/fs/nr_open"),
            open_files_of_all: machine.number("/proc/sys/fs/file-max"),
            listen_queue: machine.number("/proc/sys/net/core/somaxconn"),
        }
    }
}

fn family(cpuinfo: &str) -> ProcessorFamily {
    let has = |key: &str| cpuinfo.lines().any(|line| line.starts_with(key));
    match (has("CPU implementer"), has("vendor_id")) {
        (true, _) => ProcessorFamily::Arm,
        (false, true) => ProcessorFamily::X86,
        _ => ProcessorFamily::Other,
    }
}

fn governors(machine: &Computer) -> Known<BTreeMap<String, usize>> {
    let mut found = BTreeMap::new();
    for name in machine.names(PROCESSORS) {
        let number = name.strip_prefix("cpu").unwrap_or_default();
        if number.is_empty() || !number.bytes().all(|byte| byte.is_ascii_digit()) {
            continue;
        }
        let governor = machine.text(&format!("{PROCESSORS}/{name}/cpufreq/scaling_governor"));
        if let Ok(governor) = governor {
            *found.entry(governor).or_default() += 1;
        }
    }
    let reason = "the CPU frequency is controlled by firmware or a hypervisor, not by the kernel";
    if found.is_empty() { Err(reason.to_owned()) } else { Ok(found) }
}

fn iommu(machine: &Computer) -> Iommu {
    let groups = machine.names(GROUPS);
    let mut kinds = groups.iter().map(|group| machine.text(&format!("{GROUPS}/{group}/type")));
    match groups.len() {
        0 => Iommu::Absent,
        _ if kinds.all(|kind| kind.is_ok_and(|kind| kind == "identity")) => Iommu::Passing,
        _ => Iommu::Translating,
    }
}

/// The word in brackets: `always [madvise] never`.
fn chosen(text: &str) -> Option<String> {
    let (_, rest) = text.split_once('[')?;
    Some(rest.split_once(']')?.0.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_settings_are_no_values() {
        assert_eq!(chosen("always [madvise] never").as_deref(), Some("madvise"));
        for odd in ["", "always madvise", "[always", "]x["] {
            assert_eq!(chosen(odd), None, "{odd}");
        }
        assert_eq!(family("\0"), ProcessorFamily::Other);
    }
}
