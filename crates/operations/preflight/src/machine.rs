//! Where facts come from. Files are read below a root, so that a folder can stand for a machine; the rest is what only a
//! live system tells.

use std::{
    collections::BTreeSet,
    fs,
    io::{ErrorKind, Read as _},
    net::{IpAddr, SocketAddr},
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

pub use live::Here;

mod live;

/// A fact, or why it is not known, in words.
pub type Known<T> = Result<T, String>;

/// The longest file that is read. A mount table of a thousand containers has a megabyte.
const FILE_BYTES_MAX: u64 = 8 << 20;

/// What a folder's file system says of it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FreeSpace {
    /// The user id of the folder's owner.
    pub owner: u32,
    /// Bytes of the file system, and those that users may still fill.
    pub bytes: u64,
    /// Bytes left.
    pub bytes_free: u64,
    /// Files that can still be made.
    pub inodes_free: u64,
}

/// What came of a program.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProgramOutput {
    /// Whether it ended with code 0.
    pub is_success: bool,
    /// What it printed.
    pub output: String,
    /// The first line of its complaints, or its code.
    pub complaint: String,
}

/// How a port answers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Contact {
    /// Somebody listens.
    Answers,
    /// The machine is there, and nobody listens.
    Refuses,
    /// Neither; the reason.
    Silent(String),
}

/// What no file tells.
pub trait Surroundings: Sync {
    /// Runs a program to its end.
    fn run(&self, command: &[&str]) -> Known<ProgramOutput>;
    /// The addresses of a host name.
    fn resolve(&self, host: &str) -> Known<Vec<IpAddr>>;
    /// Whether a port answers; nothing is sent to it.
    fn contact(&self, address: SocketAddr) -> Contact;
    /// Owner and space of a folder.
    fn room(&self, folder: &str) -> Known<FreeSpace>;
}

/// A machine.
pub struct Computer {
    root: PathBuf,
    surroundings: Box<dyn Surroundings>,
}

impl Computer {
    /// This machine.
    #[must_use]
    pub fn here() -> Self {
        Self::at("/", Box::new(Here))
    }

    /// A machine whose files lie below `root`.
    #[must_use]
    pub fn at(root: impl Into<PathBuf>, surroundings: Box<dyn Surroundings>) -> Self {
        Self { root: root.into(), surroundings }
    }

    /// What no file tells.
    #[must_use]
    pub fn live(&self) -> &dyn Surroundings {
        &*self.surroundings
    }

    /// The first bytes of a file.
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

    /// A file that holds one number.
    ///
    /// # Errors
    /// Why there is none.
    pub fn number(&self, path: &str) -> Known<u64> {
        let text = self.text(path)?;
        text.parse().map_err(|_| format!("{path} contains {text:?}, which is not a number"))
    }

    /// The names in a folder, in order; none when it cannot be read.
    #[must_use]
    pub fn names(&self, folder: &str) -> BTreeSet<String> {
        let entries = fs::read_dir(self.below(folder)).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    /// Where a path leads, links followed, seen from the root.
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
