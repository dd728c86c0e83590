//! A local directory as the source of a commit.

use std::{collections::BTreeMap, fmt::Display, fs, io::ErrorKind, path::Path};

use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use holdfast_hub_format::{CommitFile, CommitList, is_git_path};
use holdfast_hub_source::{ContentSource, ContentStream, HashingReader, blob_hash};
use holdfast_remote::s3::CallError;
use ignore::gitignore::{Gitignore, GitignoreBuilder};
use tokio_util::io::ReaderStream;

use super::{FILES_AT_ONCE, commands::HubPushArgs, note};
use crate::tables::bytes;

/// A file of this size or more is identified by its SHA-256, as in Git LFS. Commit IDs depend on
/// this value.
const LFS_BYTES_MIN: u64 = 10 << 20;

/// The specification of Git LFS limits a pointer to this size.
const POINTER_BYTES_MAX: u64 = 1_024;

const READ_BYTES: usize = 1 << 20;

/// The metadata directory of `hf download`, which is never published.
const DOWNLOAD_METADATA: &str = ".cache/huggingface";

/// The hidden names that are published, because Hugging Face's clients, Zarr or PyTorch's
/// distributed checkpoints read them. Others, such as `.env`, often contain secrets.
const HIDDEN_IN_USE: [&str; 9] = [
    ".gitattributes",
    ".gitignore",
    ".huggingface.yaml",
    ".eval_results",
    ".zarray",
    ".zattrs",
    ".zgroup",
    ".zmetadata",
    ".metadata",
];

pub(super) struct LocalDirectory<'a>(pub(super) &'a HubPushArgs);

impl LocalDirectory<'_> {
    /// Finds and hashes the selected files.
    pub(super) async fn list(&self) -> Result<CommitList, CallError> {
        let mut sizes = BTreeMap::new();
        self.walk("", &[&self.read_rules("", ".git/info/exclude")?], &mut sizes)?;
        self.0.selection.check(&sizes)?;
        note(&format!("hashing {} files, {}", sizes.len(), bytes(sizes.values().sum())));
        let files = stream::iter(sizes).map(|(path, size)| self.describe(path, size));
        Ok(CommitList::new(files.buffer_unordered(FILES_AT_ONCE).try_collect().await?))
    }

    fn walk(
        &self,
        prefix: &str,
        outer_rules: &[&Gitignore],
        sizes: &mut BTreeMap<String, u64>,
    ) -> Result<(), CallError> {
        let directory = self.0.directory.join(prefix);
        let own_rules = self.read_rules(prefix, ".gitignore")?;
        let rules = [&[&own_rules], outer_rules].concat();
        let patterns = self.0.selection.patterns();
        for entry in fs::read_dir(&directory).map_err(|why| unreadable(&directory, why))? {
            let entry = entry.map_err(|why| unreadable(&directory, why))?;
            let on_disk = entry.path();
            let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
            if is_git_path(&path) || Path::new(&path).ends_with(DOWNLOAD_METADATA) {
                note(&format!("left out {path}"));
            } else if is_ignored(&rules, &path, on_disk.is_dir()) {
                note(&format!("left out {path}, which Git ignores; --no-ignore includes it"));
            } else if self.is_hidden(&path) {
                note(&format!("left out {path}, which is hidden; --hidden '{path}' includes it"));
            } else if on_disk.is_symlink() && self.is_loop(&path) {
                note(&format!("left out {path}, which links to a directory that contains it"));
            } else if on_disk.is_dir() {
                self.walk(&format!("{path}/"), &rules, sizes)?;
            } else if patterns.selects(&path) {
                let metadata = fs::metadata(&on_disk).map_err(|why| unreadable(&on_disk, why))?;
                if !metadata.is_file() || entry.file_name().to_str().is_none() {
                    let why = "it is not a regular file with a UTF-8 name; --exclude it";
                    return Err(unreadable(&on_disk, why));
                }
                if metadata.len() <= POINTER_BYTES_MAX {
                    refuse_lfs_pointer(&on_disk)?;
                }
                sizes.insert(path, metadata.len());
            }
        }
        Ok(())
    }

    /// Reads one file of ignore rules. Rules from above the pushed directory are never read,
    /// because projects usually ignore their own models.
    fn read_rules(&self, prefix: &str, name: &str) -> Result<Gitignore, CallError> {
        let file = self.0.directory.join(prefix).join(name);
        let absent = [ErrorKind::NotFound, ErrorKind::NotADirectory];
        let content = match fs::read(&file) {
            _ if self.0.no_ignore => Vec::new(),
            Err(error) if absent.contains(&error.kind()) => Vec::new(),
            content => content.map_err(|why| unreadable(&file, why))?,
        };
        let mut rules = GitignoreBuilder::new(format!("/{prefix}"));
        for line in String::from_utf8_lossy(&content).trim_start_matches('\u{feff}').lines() {
            let invalid = |why| unreadable(&file, format!("{why}; fix it, or pass --no-ignore"));
            rules.add_line(None, line).map_err(invalid)?;
        }
        rules.build().map_err(|why| unreadable(&file, why))
    }

    /// Whether the last element of `path` is a hidden name that is not published.
    fn is_hidden(&self, path: &str) -> bool {
        let name = path.rsplit('/').next().unwrap_or(path);
        let directory = format!("{path}/");
        name.starts_with('.')
            && !HIDDEN_IN_USE.contains(&name)
            && !self.0.hidden.iter().any(|it| it.matches(path) || it.matches(&directory))
    }

    fn is_loop(&self, link: &str) -> bool {
        let Ok(target) = self.0.directory.join(link).canonicalize() else { return false };
        let mut parents = Path::new(link).ancestors().skip(1);
        parents.any(|it| {
            self.0.directory.join(it).canonicalize().is_ok_and(|it| it.starts_with(&target))
        })
    }

    async fn describe(&self, path: String, size: u64) -> Result<(String, CommitFile), CallError> {
        let is_lfs = size >= LFS_BYTES_MIN;
        let hash = HashingReader::new(self, &path, size, is_lfs).finish().await?;
        let sha256 = is_lfs.then(|| hash.clone());
        let mut file = CommitFile { size, oid: hash, sha256, ..CommitFile::default() };
        if let Some(pointer) = file.lfs_pointer() {
            file.oid = blob_hash(&pointer);
        }
        Ok((path, file))
    }
}

impl ContentSource for LocalDirectory<'_> {
    fn read<'a>(&'a self, path: &'a str, _size: u64) -> ContentStream<'a> {
        let path = self.0.directory.join(path);
        tokio::fs::File::open(path.clone())
            .map_ok(|file| ReaderStream::with_capacity(file, READ_BYTES))
            .try_flatten_stream()
            .map_err(move |why| unreadable(&path, why))
            .boxed()
    }
}

/// The first set of rules that matches decides, so `rules` starts with the innermost directory.
fn is_ignored(rules: &[&Gitignore], path: &str, is_directory: bool) -> bool {
    let mut matches = rules.iter().map(|rules| rules.matched(format!("/{path}"), is_directory));
    matches.find(|found| !found.is_none()).is_some_and(|found| found.is_ignore())
}

fn refuse_lfs_pointer(file: &Path) -> Result<(), CallError> {
    let content = fs::read(file).map_err(|why| unreadable(file, why))?;
    let text = String::from_utf8_lossy(&content);
    if text.starts_with("version https://git-lfs.github.com/spec/") && text.contains("\noid ") {
        return Err(CallError::Invalid(format!(
            "{} is a Git LFS pointer instead of the file itself; run `git lfs pull`, or leave it \
             out with --exclude",
            file.display()
        )));
    }
    Ok(())
}

fn unreadable(path: &Path, why: impl Display) -> CallError {
    CallError::Invalid(format!("cannot read {}: {why}", path.display()))
}
