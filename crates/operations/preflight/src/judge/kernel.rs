//! Checks of the processors, the kernel's settings and the clock.

use super::{Finding, OPEN_FILES, single};
use crate::{
    gather::{ClockFacts, Kernel, ProcessorFamily},
    machine::Known,
    report::{Check, CheckVerdict},
};

/// Above this value, Linux swaps out idle memory to grow the page cache.
const SWAPPINESS_MAX: u64 = 10;

/// The burst of connections that a node should take. It is Linux's default since 5.4.
const LISTEN_QUEUE_MIN: u64 = 4096;

/// The clock offset in seconds above which a check fails. Nodes reject each other if their clocks
/// differ by 10 s, so each may be off by half of that.
pub(super) const OFFSET_MAX: f64 = 5.0;
/// The clock offset in seconds above which a check warns. A synchronised clock is off by
/// milliseconds.
pub(super) const OFFSET_USUAL: f64 = 0.5;
/// Steps the clock immediately, with either chrony or systemd-timesyncd.
pub(super) const SET_CLOCK: &str = "chronyc makestep || systemctl restart systemd-timesyncd";

pub(super) fn all(kernel: &Kernel) -> Vec<Check> {
    vec![
        governor(kernel),
        iommu(kernel),
        huge_pages(kernel),
        swappiness(kernel),
        open_files(kernel),
        open_files_of_all(kernel),
        listen_queue(kernel),
    ]
}

fn governor(kernel: &Kernel) -> Check {
    let finding = match &kernel.governors {
        Err(reason) => Finding::unknown(reason),
        Ok(found) => {
            let each = found.iter().map(|(name, count)| format!("{name} on {count} processors"));
            let text = each.collect::<Vec<_>>().join(", ");
            let is_fast = found.keys().all(|name| name == "performance");
            let path = "/sys/devices/system/cpu/cpu*/cpufreq/scaling_governor";
            if is_fast {
                Finding::new(CheckVerdict::Pass, text, "")
            } else {
                Finding::new(CheckVerdict::Warn, text, at_start("governor", path, "performance"))
            }
        }
    };
    let why =
        "requests are short, so a CPU that slows down between them adds latency to the next one";
    single("cpu-governor", why, finding)
}

/// The commands that write a setting under `/sys` now and at every boot.
fn at_start(name: &str, path: &str, value: &str) -> String {
    let file = format!("/etc/tmpfiles.d/holdfast-{name}.conf");
    format!("echo 'w {path} - - - - {value}' > {file}\nsystemd-tmpfiles --create {file}")
}

/// The commands that append a parameter to the kernel's command line. The nodes of a running
/// cluster must then be rebooted one at a time.
pub(super) fn boot_with(parameter: &str) -> String {
    let name = parameter.split('=').next().unwrap_or_default();
    let directory = "/etc/default/grub.d";
    let variable = "GRUB_CMDLINE_LINUX";
    format!(
        "mkdir -p {directory}\n\
         echo '{variable}=\"${variable} {parameter}\"' > {directory}/holdfast-{name}.cfg \
         && update-grub\n\
         # then restart the machines one at a time"
    )
}

fn iommu(kernel: &Kernel) -> Check {
    use crate::gather::Iommu;
    let (wanted, also) = match kernel.family {
        ProcessorFamily::X86 => ("iommu=pt", "iommu.passthrough=1"),
        _ => ("iommu.passthrough=1", "iommu.passthrough=on"),
    };
    let has = |line: &str, wanted: &str| line.split_whitespace().any(|word| word == wanted);
    let named = kernel
        .command_line
        .as_deref()
        .ok()
        .and_then(|line| [wanted, also].into_iter().find(|parameter| has(line, parameter)));
    let finding = match (kernel.iommu, named) {
        (Iommu::Absent, None) => Finding::unknown("no IOMMU is in use here"),
        (_, Some(parameter)) => Finding::new(CheckVerdict::Pass, parameter, ""),
        (Iommu::Passing, None) => {
            Finding::new(CheckVerdict::Pass, "passthrough is the default", "")
        }
        (Iommu::Translating, None) => match &kernel.command_line {
            Ok(_) => {
                let text = format!("{wanted} is not on the kernel's command line");
                Finding::new(CheckVerdict::Warn, text, boot_with(wanted))
            }
            Err(reason) => Finding::unknown(reason),
        },
    };
    let why = "without passthrough, every drive and NIC transfer is mapped and unmapped, which \
               limits throughput";
    single("iommu", why, finding)
}

fn huge_pages(kernel: &Kernel) -> Check {
    let finding = match kernel.huge_pages.as_deref() {
        Err(reason) => Finding::unknown(reason),
        Ok("always") => {
            let path = "/sys/kernel/mm/transparent_hugepage/enabled";
            Finding::new(CheckVerdict::Warn, "always", at_start("huge-pages", path, "madvise"))
        }
        Ok(other) => Finding::new(CheckVerdict::Pass, other, ""),
    };
    let why = "with `always`, threads stall during memory compaction and the node uses more memory \
         than planned";
    single("huge-pages", why, finding)
}

fn swappiness(kernel: &Kernel) -> Check {
    let finding = match &kernel.swappiness {
        _ if !kernel.has_swap => Finding::new(CheckVerdict::Pass, "no swap is configured", ""),
        Err(reason) => Finding::unknown(reason),
        Ok(value) if *value <= SWAPPINESS_MAX => {
            Finding::new(CheckVerdict::Pass, value.to_string(), "")
        }
        Ok(value) => Finding::new(CheckVerdict::Warn, value.to_string(), set("vm.swappiness", 1)),
    };
    let why =
        "requests need the data that a node keeps in memory, and reading it from swap delays them";
    single("swappiness", why, finding)
}

/// The commands that set a `sysctl` now and at every boot.
fn set(name: &str, value: u64) -> String {
    let file = format!("/etc/sysctl.d/90-holdfast-{}.conf", name.replace('.', "-"));
    format!("echo '{name} = {value}' > {file}\nsysctl -p {file}")
}

fn at_least(value: &Known<u64>, least: u64, otherwise: CheckVerdict, name: &str) -> Finding {
    match value {
        Err(reason) => Finding::unknown(reason),
        Ok(value) if *value >= least => {
            Finding::new(CheckVerdict::Pass, format!("{name} is {value}"), "")
        }
        Ok(value) => Finding::new(otherwise, format!("{name} is {value}"), set(name, least)),
    }
}

fn open_files(kernel: &Kernel) -> Check {
    let finding = at_least(&kernel.open_files, OPEN_FILES, CheckVerdict::Fail, "fs.nr_open");
    let why = "the service requests a limit of 1,048,576 open files and does not start if the \
               kernel allows fewer";
    single("open-files", why, finding)
}

fn open_files_of_all(kernel: &Kernel) -> Check {
    let finding =
        at_least(&kernel.open_files_of_all, 2 * OPEN_FILES, CheckVerdict::Warn, "fs.file-max");
    let why =
        "a node with many clients can use up the file handles that the rest of the machine needs";
    single("open-files-of-all", why, finding)
}

fn listen_queue(kernel: &Kernel) -> Check {
    let finding =
        at_least(&kernel.listen_queue, LISTEN_QUEUE_MIN, CheckVerdict::Warn, "net.core.somaxconn");
    let why = "when more clients connect at once than the queue holds, the others wait a second \
               or longer";
    single("listen-queue", why, finding)
}

pub(super) fn clock(clock: &ClockFacts) -> Check {
    let offset = clock.offset.map(|offset| format!("off by {:.3} ms", offset.abs() * 1_000.0));
    let text = |state: &str| match &offset {
        Some(offset) => format!("{state}, {offset}"),
        None => state.to_owned(),
    };
    let off = clock.offset.unwrap_or_default().abs();
    let finding = match &clock.is_kept {
        Err(reason) => Finding::unknown(reason),
        Ok(false) => {
            let keep = "apt-get install --yes chrony\nchronyc waitsync 30 && chronyc tracking";
            Finding::new(CheckVerdict::Fail, text("not synchronised with a time server"), keep)
        }
        Ok(true) if off > OFFSET_MAX => {
            Finding::new(CheckVerdict::Fail, text("synchronised"), SET_CLOCK)
        }
        Ok(true) if off > OFFSET_USUAL => {
            Finding::new(CheckVerdict::Warn, text("synchronised"), SET_CLOCK)
        }
        Ok(true) => Finding::new(CheckVerdict::Pass, text("synchronised"), ""),
    };
    let why = "nodes reject each other if their clocks differ by 10 s, and request signatures \
               depend on the time";
    single("clock", why, finding)
}
