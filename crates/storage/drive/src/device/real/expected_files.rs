//! Notices data files that another program has deleted.
//!
//! An open descriptor keeps such a file readable and writable until it is closed. Without this
//! check, a scrub would find nothing wrong, and writes would be acknowledged and then lost.

use std::{
    collections::BTreeSet,
    io,
    ops::Bound::{Excluded, Unbounded},
    path::Path,
};

use parking_lot::Mutex;

/// The directories of the data files. Their files are checked because they stay open for a long
/// time.
const DIRECTORIES: [&str; 3] = ["log/", "volumes/", "runs/"];

/// The number of names that one call checks. With a call every second, checking the 15,000 volumes
/// of a large drive takes four minutes.
const NAMES_PER_CHECK: usize = 64;

/// The data files that were opened, and that the drive has not removed.
#[derive(Debug, Default)]
pub(super) struct ExpectedFiles(Mutex<ExpectedNames>);

#[derive(Debug, Default)]
struct ExpectedNames {
    names: BTreeSet<String>,
    /// The next check continues after this name.
    checked: String,
}

impl ExpectedFiles {
    /// Adds a data file that was just opened, unless the drive has removed it since.
    pub(super) fn add(&self, root: &Path, path: &str) {
        if is_data_file(path) {
            let mut expected = self.0.lock();
            if !expected.names.contains(path) && root.join(path).exists() {
                expected.names.insert(path.to_owned());
            }
        }
    }

    /// Runs `call`, which removes the name `from` or renames it to `to`. If `from` is a data file,
    /// no check runs meanwhile.
    pub(super) fn change_name(
        &self,
        from: &str,
        to: Option<&str>,
        call: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        if !is_data_file(from) {
            return call();
        }
        let mut expected = self.0.lock();
        expected.names.remove(from);
        call()?;
        expected.names.extend(to.filter(|to| is_data_file(to)).map(str::to_owned));
        Ok(())
    }

    /// Checks the next few names, and returns the first whose file is gone.
    pub(super) fn find_deleted(&self, root: &Path) -> Option<String> {
        let mut expected = self.0.lock();
        let later = expected.names.range::<str, _>((Excluded(&*expected.checked), Unbounded));
        let count = NAMES_PER_CHECK.min(expected.names.len());
        let names: Vec<String> = later.chain(&expected.names).take(count).cloned().collect();
        expected.checked = names.last().cloned().unwrap_or_default();
        names.into_iter().find(|name| matches!(root.join(name).try_exists(), Ok(false)))
    }
}

fn is_data_file(path: &str) -> bool {
    DIRECTORIES.iter().any(|directory| path.starts_with(directory))
}
