//! Empty folders in the root of a drive that ask for buckets. With MinIO a bucket is a folder, and files that start it
//! make some before: `mkdir -p /data/uploads && minio server /data`. Without this such a folder is refused as not empty.
//!
//! ```text
//! DRIVE/uploads -- take --> DRIVE/aside/buckets/uploads -- the bucket is there, settle --> gone
//! ```
//!
//! Folders are only ever removed by rmdir(2), which spares those that hold anything. The wish outlives a crash in
//! `aside`, which blank drives may have. The next `mkdir` of a bucket that is there changes nothing.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use holdfast_s3_gateway::is_new_bucket_name;

use crate::drives::{
    expected_mounts,
    file_names::{ASIDE, is_harmless, is_ours},
    mounts::Mounts,
};

/// The folder in `aside` that keeps the wishes until the buckets are there.
const REQUESTED: &str = "buckets";

/// Folders beyond these many are left for the next start. Nobody asks for more buckets by hand.
const REQUESTED_MAX: usize = 1000;

/// Whether a folder has nothing but folders that ask for buckets, so that a drive can be made there.
#[must_use]
pub fn is_all(path: &str) -> bool {
    let Ok(names) = names_in(Path::new(path)) else { return false };
    let mut others = names.iter().filter(|name| !is_harmless(name)).peekable();
    others.peek().is_some() && others.all(|name| asks(&Path::new(path).join(name), name))
}

/// Moves the wishes of a drive's root to `aside`.
///
/// # Errors
/// When the file system fails.
pub fn take(path: &str) -> io::Result<()> {
    let root = Path::new(path);
    let names = match names_in(root) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        names => names?,
    };
    let asking = names.iter().filter(|name| asks(&root.join(name), name));
    for name in asking.take(REQUESTED_MAX) {
        // A crash in between leaves both, and the next start goes on.
        fs::create_dir_all(requests(path).join(name))?;
        if fs::remove_dir(root.join(name)).is_err() {
            // Something was put into it just now.
            settle(path, name);
        }
    }
    Ok(())
}

/// The buckets that are asked for.
#[must_use]
pub fn requested(path: &str) -> Vec<String> {
    let mut names = names_in(&requests(path)).unwrap_or_default();
    names.retain(|name| is_new_bucket_name(name));
    names
}

/// Forgets a wish.
pub fn settle(path: &str, name: &str) {
    let (requests, aside) = (requests(path), Path::new(path).join(ASIDE));
    // Of these folders the ones that hold anything stay.
    for folder in [requests.join(name), requests, aside] {
        if fs::remove_dir(&folder).is_err() {
            return;
        }
    }
}

fn requests(path: &str) -> PathBuf {
    Path::new(path).join(ASIDE).join(REQUESTED)
}

fn names_in(folder: &Path) -> io::Result<Vec<String>> {
    let name =
        |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    fs::read_dir(folder)?.map(name).collect()
}

/// Whether a folder asks for a bucket: it is empty and has a bucket's name. A mount point is no wish, also while its disk
/// is missing: whoever mounts something there has other plans for it.
fn asks(folder: &Path, name: &str) -> bool {
    let is_folder = || fs::symlink_metadata(folder).is_ok_and(|found| found.is_dir());
    let is_empty = || fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_none());
    let is_point = || {
        let Some(at) = Mounts::read().locate(folder) else { return true };
        at.place == at.point || expected_mounts::awaited(&at, &expected_mounts::planned()).is_some()
    };
    !is_ours(name) && is_new_bucket_name(name) && is_folder() && is_empty() && !is_point()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: only empty folders with a bucket's name become buckets, and nothing else is touched. Method: a root with
    /// those alone, then beside each kind of file that is something else.
    #[test]
    fn empty_folders_ask_for_buckets() {
        let dir = tempfile::tempdir().expect("a folder");
        let (root, path) = (dir.path(), dir.path().display().to_string());
        assert!(!is_all(&path), "nobody asks");
        for name in ["uploads", "media", "lost+found"] {
            fs::create_dir(root.join(name)).expect("made");
        }
        assert!(is_all(&path));
        take(&path).expect("taken");
        take(&path).expect("nothing to do");
        let mut requests = requested(&path);
        requests.sort();
        assert_eq!(requests, ["media", "uploads"]);
        assert!(!root.join("uploads").exists() && root.join("lost+found").exists());

        for name in ["media", "full", "log", "Capital", "minio", ".minio.sys"] {
            fs::create_dir(root.join(name)).expect("made");
        }
        fs::create_dir(root.join("disk")).expect("made");
        fs::write(root.join(".holdfast-disk"), "a drive was mounted there").expect("written");
        fs::write(root.join("full/thesis.tex"), "precious").expect("written");
        std::os::unix::fs::symlink(root.join("media"), root.join("link")).expect("linked");
        assert!(!is_all(&path));
        take(&path).expect("one more wish, which is known");
        assert_eq!(requested(&path).len(), 2);
        for name in ["full/thesis.tex", "log", "Capital", "minio", ".minio.sys", "disk", "link"] {
            assert!(fs::symlink_metadata(root.join(name)).is_ok(), "{name} is not ours to move");
        }

        fs::create_dir_all(root.join("aside/1")).expect("made");
        requests.iter().for_each(|name| settle(&path, name));
        assert_eq!(requested(&path), [""; 0]);
        assert!(root.join("aside/1").exists() && !root.join("aside/buckets").exists());
    }
}
