//! The sources of facts about a machine. Files are read relative to a root directory, so that tests
//! can use a directory as a machine. Everything that needs a live system goes through
//! [`LiveProbes`].

use std::{
    collections::BTreeSet,
    fs,
    io::{ErrorKind, Read as _},
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

pub use live::LocalProbes;

mod live;

/// A fact, or a message that says why it is unknown.
pub type Known<T> = Result<T, String>;

/// The most bytes that are read from a file. A mount table with a thousand containers has 1 MB.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// The owner of a directory, and the free space of its file system.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FreeSpace {
    /// The user ID of the directory's owner.
    pub owner: u32,
    /// The size of the file system.
    pub bytes: u64,
    /// The bytes that unprivileged users can still write.
    pub bytes_free: u64,
    /// The number of files that can still be created.
    pub inodes_free: u64,
}

/// The result of running a program.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProgramOutput {
    /// Whether it exited with status 0.
    pub is_success: bool,
    /// Its standard output.
    pub output: String,
    /// The first non-empty line of its standard error. Without such a line, its exit status.
    pub complaint: String,
}

/// The result of connecting to a TCP port.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PortStatus {
    /// A server accepted the connection.
    Answers,
    /// The connection was refused, so the machine is reachable but nothing listens on the port.
    Refuses,
    /// The connection timed out or failed in another way, with this error.
    Silent(String),
}

/// The probes that need a live system.
pub trait LiveProbes: Sync {
    /// Runs a program and waits for it to exit.
    fn run(&self, command: &[&str]) -> Known<ProgramOutput>;
    /// The addresses of a host name.
    fn resolve(&self, host: &str) -> Known<Vec<IpAddr>>;
    /// Connects to a port without sending any data.
    fn contact(&self, address: SocketAddr) -> PortStatus;
    /// The owner of a directory and the free space of its file system.
    fn room(&self, directory: &str) -> Known<FreeSpace>;
}

/// A machine to inspect: its files and its live probes.
pub struct Computer {
    root: PathBuf,
    surroundings: Box<dyn LiveProbes>,
}

impl Computer {
    /// This machine.
    #[must_use]
    pub fn here() -> Self {
        Self::at("/", Box::new(LocalProbes))
    }

    /// A machine whose files are under `root`.
    #[must_use]
    pub fn at(root: impl Into<PathBuf>, surroundings: Box<dyn LiveProbes>) -> Self {
        Self { root: root.into(), surroundings }
    }

    /// The probes that need a live system.
    #[must_use]
    pub fn live(&self) -> &dyn LiveProbes {
        &*self.surroundings
    }

    /// The contents of a file, truncated to `FILE_BYTES_MAX`.
    ///
    /// # Errors
    /// Why it cannot be read.
    pub fn bytes(&self, path: &str) -> Known<Vec<u8>> {
        let mut bytes = Vec::new();
        let read = fs::File::open(self.below(path))
            .and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        match read {
            Ok(_) => Ok(bytes),
            Err(error) => Err(match error.kind() {
                ErrorKind::NotFound => format!("{path} does not exist"),
                ErrorKind::PermissionDenied => {
                    format!("only root can read {path}; run this with sudo")
                }
                _ => format!("cannot read {path}: {error}"),
            }),
        }
    }

    /// A file's text without the white space around it.
    ///
    /// # Errors
    /// Why it cannot be read.
    pub fn text(&self, path: &str) -> Known<String> {
        let bytes = self.bytes(path)?;
        Ok(String::from_utf8_lossy(&bytes).trim().to_owned())
    }

    /// Reads a file that contains one number.
    ///
    /// # Errors
    /// Why the file cannot be read or parsed.
    pub fn number(&self, path: &str) -> Known<u64> {
        let text = self.text(path)?;
        text.parse().map_err(|_| format!("{path} contains {text:?}, which is not a number"))
    }

    /// The names of a directory's entries; empty if it cannot be read.
    #[must_use]
    pub fn names(&self, directory: &str) -> BTreeSet<String> {
        let entries = fs::read_dir(self.below(directory)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    /// Resolves the symbolic links in a path. The result is an absolute path as the inspected
    /// machine sees it, without the `root` directory in front.
    #[must_use]
    pub fn real(&self, path: &str) -> Option<String> {
        let root = fs::canonicalize(&self.root).ok()?;
        let real = fs::canonicalize(self.below(path)).ok()?;
        let inside = real.strip_prefix(root).ok()?;
        Some(Path::new("/").join(inside).to_str()?.to_owned())
    }

    fn below(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }
}
