//! Derives the limit for client connections from the process's open file limit. Most file
//! descriptors are reserved for drives and peers.

use rustix::process::{Resource, getrlimit, setrlimit};

/// The largest value of the limit for client connections. Each connection costs a task and buffers.
pub const CONNECTIONS_MAX: usize = 16_384;

/// Clients may hold one in this many descriptors. Drives and peers need the rest, because a drive
/// that cannot create a file accepts no more writes.
pub const CLIENTS_SHARE: usize = 4;

/// The current soft limit for open files and connections.
#[must_use]
pub fn allowed() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Raises the soft limit for open files to the hard limit, and returns the resulting soft limit.
/// The usual soft limit of 1,024 matters only to programs that use `select`.
#[must_use]
pub fn raise_open_files() -> usize {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let wanted = rustix::process::Rlimit { current: limit.maximum, ..limit };
        // If this fails, the process runs with the lower limit and accepts fewer connections.
        if setrlimit(Resource::Nofile, wanted).is_ok() {
            limit = wanted;
        }
    }
    limit.current.and_then(|files| usize::try_from(files).ok()).unwrap_or(usize::MAX)
}

/// The connection limit for a process with this many descriptors.
#[must_use]
pub fn connections(open_files: usize) -> usize {
    (open_files / CLIENTS_SHARE).min(CONNECTIONS_MAX)
}

/// Raises the open file limit, warns if it is low, and returns the connection limit.
#[must_use]
pub fn raise_connection_limit() -> usize {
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

    /// With the usual open file limits, clients get at most a quarter of the descriptors.
    #[test]
    fn clients_leave_descriptors_to_drives() {
        let cases = [(256, 64), (1024, 256), (65_536, 16_384), (1 << 20, 16_384)];
        for (files, clients) in cases {
            assert_eq!(connections(files), clients);
        }
    }
}
