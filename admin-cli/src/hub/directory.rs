//! A local directory as the source of a commit.

use std::{
    collections::BTreeMap,
    fmt::Display,
    fs,
    path::{Path, PathBuf},
};

use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use holdfast_hub_format::{CommitFile, CommitList};
use holdfast_remote::s3::CallError;
use tokio_util::io::ReaderStream;

use super::{
    commands::FilePatterns,
    content::{ContentSource, ContentStream, FILES_AT_ONCE, HashingReader, blob_hash},
    note,
};
use crate::tables::bytes;

/// Larger files are identified by SHA-256, as Git LFS files are. Commit IDs depend on this value.
const LFS_BYTES_MIN: u64 = 10 << 20;

const READ_BYTES: usize = 1 << 20;

/// The bookkeeping of `git clone` and `hf download`.
const LEFT_OUT: [&str; 2] = [".git", ".cache/huggingface"];

pub(super) struct LocalDirectory(pub(super) PathBuf);

impl LocalDirectory {
    /// Finds and hashes the selected files.
    pub(super) async fn list(&self, patterns: &FilePatterns) -> Result<CommitList, CallError> {
        let mut sizes = BTreeMap::new();
        self.walk("", patterns, &mut sizes)?;
        patterns.check(&sizes)?;
        note(&format!("hashing {} files, {}", sizes.len(), bytes(sizes.values().sum())));
        let files = stream::iter(sizes).map(|(path, size)| self.describe(path, size));
        Ok(CommitList::new(files.buffer_unordered(FILES_AT_ONCE).try_collect().await?))
    }

    fn walk(
        &self,
        prefix: &str,
        patterns: &FilePatterns,
        sizes: &mut BTreeMap<String, u64>,
    ) -> Result<(), CallError> {
        let directory = self.0.join(prefix);
        for entry in fs::read_dir(&directory).map_err(|why| unreadable(&directory, why))? {
            let entry = entry.map_err(|why| unreadable(&directory, why))?;
            let on_disk = entry.path();
            let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
            if LEFT_OUT.iter().any(|name| Path::new(&path).ends_with(name)) {
                note(&format!("left out {path}"));
            } else if on_disk.is_symlink() && self.is_loop(&path) {
                note(&format!("left out {path}, which links to a directory that contains it"));
            } else if on_disk.is_dir() {
                self.walk(&format!("{path}/"), patterns, sizes)?;
            } else if patterns.selects(&path) {
                let metadata = fs::metadata(&on_disk).map_err(|why| unreadable(&on_disk, why))?;
                if !metadata.is_file() || entry.file_name().to_str().is_none() {
                    let why = "it is not a regular file with a UTF-8 name; --exclude it";
                    return Err(unreadable(&on_disk, why));
                }
                sizes.insert(path, metadata.len());
            }
        }
        Ok(())
    }

    fn is_loop(&self, link: &str) -> bool {
        let Ok(target) = self.0.join(link).canonicalize() else { return false };
        let mut parents = Path::new(link).ancestors().skip(1);
        parents.any(|it| self.0.join(it).canonicalize().is_ok_and(|it| it.starts_with(&target)))
    }

    async fn describe(&self, path: String, size: u64) -> Result<(String, CommitFile), CallError> {
        let is_lfs = size >= LFS_BYTES_MIN;
        let hash = HashingReader::new(self, &path, size, is_lfs).finish().await?;
        let sha256 = is_lfs.then(|| hash.clone());
        let mut file = CommitFile { size, oid: hash, sha256, etag: String::new() };
        if let Some(pointer) = file.lfs_pointer() {
            file.oid = blob_hash(&pointer);
        }
        Ok((path, file))
    }
}

impl ContentSource for LocalDirectory {
    fn read<'a>(&'a self, path: &'a str) -> ContentStream<'a> {
        let path = self.0.join(path);
        tokio::fs::File::open(path.clone())
            .map_ok(|file| ReaderStream::with_capacity(file, READ_BYTES))
            .try_flatten_stream()
            .map_err(move |why| unreadable(&path, why))
            .boxed_local()
    }
}

fn unreadable(path: &Path, why: impl Display) -> CallError {
    CallError::Invalid(format!("cannot read {}: {why}", path.display()))
}
