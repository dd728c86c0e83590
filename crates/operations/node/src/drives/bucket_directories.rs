//! Treats an empty directory in the root of a drive as a request to create a bucket.
//!
//! In MinIO a bucket is a directory, so startup scripts often create such directories first:
//! `mkdir -p /data/uploads && minio server /data`. Without this module, `/data` would be refused
//! because it is not empty.
//!
//! ```text
//! DRIVE/uploads --take--> DRIVE/aside/buckets/uploads --bucket exists, settle--> removed
//! ```
//!
//! Directories are removed only with rmdir(2), which fails for one that is not empty. Requests wait
//! in `aside`, where they survive a crash and do not keep the drive's directory from counting as
//! blank. Requesting a bucket that already exists has no effect.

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

/// The directory in `aside` that keeps the requests until their buckets exist.
const REQUESTED: &str = "buckets";

/// The most requests that are moved to `aside` in one call of [`take`]. The others are left for the
/// next start.
const REQUESTED_MAX: usize = 1000;

/// Whether a directory contains bucket requests and otherwise counts as empty, so that a drive can
/// be created there.
#[must_use]
pub(crate) fn has_only_bucket_requests(path: &str) -> bool {
    let Ok(names) = names_in(Path::new(path)) else { return false };
    let mut others = names.iter().filter(|name| !is_harmless(name)).peekable();
    others.peek().is_some() && others.all(|name| asks(&Path::new(path).join(name), name))
}

/// Moves the bucket requests from a drive's root to `aside`.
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
        // A crash between these two steps leaves both directories, and the next start repeats them.
        fs::create_dir_all(requests(path).join(name))?;
        if fs::remove_dir(root.join(name)).is_err() {
            // The directory is not empty any more, so it is not a request.
            settle(path, name);
        }
    }
    Ok(())
}

/// The names of the requested buckets.
#[must_use]
pub fn requested(path: &str) -> Vec<String> {
    let mut names = names_in(&requests(path)).unwrap_or_default();
    names.retain(|name| is_new_bucket_name(name));
    names
}

/// Removes the request for a bucket.
pub fn settle(path: &str, name: &str) {
    let (requests, aside) = (requests(path), Path::new(path).join(ASIDE));
    // The parent directories are removed too, unless they contain something else.
    for directory in [requests.join(name), requests, aside] {
        if fs::remove_dir(&directory).is_err() {
            return;
        }
    }
}

fn requests(path: &str) -> PathBuf {
    Path::new(path).join(ASIDE).join(REQUESTED)
}

fn names_in(directory: &Path) -> io::Result<Vec<String>> {
    let name =
        |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    fs::read_dir(directory)?.map(name).collect()
}

/// Whether a directory requests a bucket: it is empty, and has a valid bucket name that a drive
/// does not use for its own files. A mount point is never a request, even while its disk is not
/// mounted.
fn asks(directory: &Path, name: &str) -> bool {
    let is_directory = || fs::symlink_metadata(directory).is_ok_and(|found| found.is_dir());
    let is_empty = || fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none());
    let is_point = || {
        let Some(at) = Mounts::read().locate(directory) else { return true };
        at.place == at.point || expected_mounts::awaited(&at, &expected_mounts::planned()).is_some()
    };
    !is_ours(name) && is_new_bucket_name(name) && is_directory() && is_empty() && !is_point()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: only empty directories with a bucket's name become buckets, and nothing else is
    /// touched. Method: a root with only those, then with each other kind of file beside them.
    #[test]
    fn empty_directories_ask_for_buckets() {
        let dir = tempfile::tempdir().expect("a folder");
        let (root, path) = (dir.path(), dir.path().display().to_string());
        assert!(!has_only_bucket_requests(&path), "nobody asks");
        for name in ["uploads", "media", "lost+found"] {
            fs::create_dir(root.join(name)).expect("made");
        }
        assert!(has_only_bucket_requests(&path));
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
        assert!(!has_only_bucket_requests(&path));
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
