//! Restarts the process with `exec`.
//!
//! The new program keeps the process ID, arguments and environment. systemd, a container engine and
//! a shell therefore all see one continuing process, so their restart policies do not matter.

use std::{
    env,
    ffi::OsString,
    io,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::Command,
};

/// The path and arguments that a program was started with.
#[derive(Debug, Clone)]
pub struct Program {
    path: PathBuf,
    name: OsString,
    arguments: Vec<OsString>,
}

impl Program {
    /// This process's program. Call it at startup, because Linux reports a different path once an
    /// upgrade has replaced the file.
    #[must_use]
    pub fn of_this_process() -> Self {
        let mut arguments = env::args_os();
        let name = arguments.next().unwrap_or_else(|| "holdfastd".into());
        let path = env::current_exe().unwrap_or_else(|_| PathBuf::from(&name));
        Self { path, name, arguments: arguments.collect() }
    }

    /// The path of the executable.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces this process, including all of its threads, with the program that is now at the
    /// path. Returns only if that fails.
    #[must_use]
    pub fn start_again(&self) -> io::Error {
        Command::new(&self.path).arg0(&self.name).args(&self.arguments).exec()
    }
}
