//! Bounds connections by the open files that the process may have. Drives and peers keep the greater part of them.

use rustix::process::{Resource, getrlimit, setrlimit};

/// The most connections at a time. Others are closed at once. Each costs a task and its buffers.
pub const CONNECTIONS_MAX: usize = 16_384;

/// Clients may hold one in this many descriptors. Drives and peers need the others: a drive that cannot create a file
/// takes no more writes.
pub const CLIENTS_SHARE: usize = 4;

/// Files and connections that the process may have open now.
#[must_use]
pub fn allowed() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the limit of open files to what the system allows this process, and returns it. A shell's usual 1,024 exists
/// for programs that use `select`.
#[must_use]
pub fn raise_open_files() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let wanted = rustix::process::Rlimit { current: limit.maximum, ..limit };
        // The process also serves with the lower limit, and lets fewer connections in.
        if setrlimit(Resource::Nofile, wanted).is_ok() {
            limit = wanted;
        }
    }
    limit.current.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX)
}

/// The connections that are let in with this many descriptors.
#[must_use]
pub fn connections(open_files: usize) -> usize {
    (open_files / CLIENTS_SHARE).min(CONNECTIONS_MAX)
}

/// Raises the limit of open files, warns when it is low, and returns how many connections it allows.
#[must_use]
pub fn take_all() -> usize {
    let files = raise_open_files();
    let connections = connections(files);
    if connections < CONNECTIONS_MAX {
        let setting = if super::container::is_pod() {
            "LimitNOFILE of the Kubernetes node's container runtime"
        } else {
            "`ulimit -Hn`, LimitNOFILE"
        };
        tracing::warn!(
            files,
            connections,
            "the open file limit is low, which limits concurrent connections; raise it ({setting})"
        );
    }
    connections
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: clients never take most of the descriptors. Method: limits of usual machines.
    #[test]
    fn clients_leave_descriptors_to_drives() {
        let cases = [(256, 64), (1024, 256), (65_536, 16_384), (1 << 20, 16_384)];
        for (files, clients) in cases {
            assert_eq!(connections(files), clients);
        }
    }
}
