//! Lists the keys of a bucket on all drives, in the order of S3.
//!
//! A directory `a` can be both the object `a` and the parent of `a/b`, and `a-b` sorts between the
//! two. Each directory therefore has two entries in the sort order: the object `a`, and the subtree
//! `a/`.

use std::{
    collections::BTreeMap,
    fs::{self, DirEntry},
    io,
    path::Path,
    sync::Arc,
};

use crate::{
    MinioDrives, MinioError, MinioKey,
    layout::{MinioSet, is_absent},
    versions::read_key,
    xl_meta::{DIRECTORY_SUFFIX, METADATA_FILE},
};

/// The most entries of one directory that are held in memory. A larger directory is scanned
/// repeatedly.
const BATCH_ENTRIES: usize = 400_000;

/// The files that need no report. macOS leaves the last one in shared directories.
const EXPECTED_FILES: [&str; 3] = [METADATA_FILE, "xl.meta.bkp", ".DS_Store"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WalkKind {
    Object,
    File,
    Subtree,
}

/// The name and kind of an entry. The name is relative to the entry's directory.
type WalkEntry = (String, WalkKind);

/// The keys of a bucket that have a version or a problem.
pub struct MinioKeyWalk {
    sets: Arc<[MinioSet]>,
    bucket: String,
    prefix: String,
    batch_entries: usize,
    /// From the bucket down to the current directory.
    stack: Vec<WalkDirectory>,
}

#[derive(Default)]
struct WalkDirectory {
    /// The directory's path below the bucket. It is empty or ends with a slash.
    path: String,
    /// The indexes of the sets that have it.
    sets: Vec<usize>,
    /// The next entries, each with the sets that have it.
    batch: BTreeMap<WalkEntry, Vec<usize>>,
    /// The last entry of the previous batch.
    after: Option<WalkEntry>,
    is_last_batch: bool,
}

impl MinioKeyWalk {
    /// Starts at the first key with `prefix`. Nothing is read until that key is taken.
    #[must_use]
    pub fn new(drives: &MinioDrives, bucket: &str, prefix: &str) -> Self {
        let sets = (0..drives.sets.len()).collect();
        Self {
            sets: drives.sets.clone(),
            bucket: bucket.to_owned(),
            prefix: prefix.to_owned(),
            batch_entries: BATCH_ENTRIES,
            stack: vec![WalkDirectory { sets, ..WalkDirectory::default() }],
        }
    }

    /// Fills the next batch. Fails if so many drives of a set are unreadable that the batch may
    /// lack entries.
    fn fill_batch(&self, directory: &mut WalkDirectory) -> Result<(), MinioError> {
        directory.is_last_batch = true;
        let mut outcome = Ok(());
        for index in directory.sets.clone() {
            let set = &self.sets[index];
            let mut readable = set.drives.len();
            for drive in set.drives.values() {
                let path = drive.join(&self.bucket).join(&directory.path);
                let Err(error) = self.scan_drive(&path, index, directory) else { continue };
                readable -= usize::from(!is_absent(&error));
                if readable < set.half() {
                    outcome = outcome.and(Err(MinioError::io(&path, &error)));
                }
            }
        }
        directory.after = directory.batch.keys().next_back().cloned();
        outcome
    }

    fn scan_drive(&self, path: &Path, set: usize, directory: &mut WalkDirectory) -> io::Result<()> {
        let wanted = self.prefix.get(directory.path.len()..).unwrap_or_default();
        for found in fs::read_dir(path)? {
            for entry in entries_of(&found?)? {
                let (name, kind) = &entry;
                let is_wanted = name.starts_with(wanted)
                    || (*kind == WalkKind::Subtree && wanted.starts_with(name.as_str()));
                if !is_wanted || Some(&entry) <= directory.after.as_ref() {
                    continue;
                }
                let sets = directory.batch.entry(entry).or_default();
                if !sets.contains(&set) {
                    sets.push(set);
                }
                if directory.batch.len() > self.batch_entries {
                    directory.batch.pop_last();
                    directory.is_last_batch = false;
                }
            }
        }
        Ok(())
    }

    /// The problem with a file, unless it is a shard of an object.
    fn check_file(&self, path: &str, sets: &[usize]) -> Option<MinioError> {
        let names: Vec<_> = path.rsplitn(3, '/').collect();
        let why = match names[..] {
            ["xl.json", ..] => {
                return Some(MinioError::Unsupported("it is in MinIO's first format".to_owned()));
            }
            [name, _, key] if name.starts_with("part.") => {
                let metadata = Path::new(&self.bucket).join(key).join(METADATA_FILE);
                let mut drives = sets.iter().flat_map(|index| self.sets[*index].drives.values());
                if drives.any(|drive| drive.join(&metadata).exists()) {
                    return None;
                }
                "it is a shard of an object that has no xl.meta"
            }
            _ => "it is a plain file or link, which MinIO does not serve; upload it with a client",
        };
        Some(MinioError::Leftover(why.to_owned()))
    }
}

impl Iterator for MinioKeyWalk {
    type Item = MinioKey;

    fn next(&mut self) -> Option<MinioKey> {
        loop {
            let mut directory = self.stack.pop()?;
            if directory.batch.is_empty()
                && !directory.is_last_batch
                && let Err(error) = self.fill_batch(&mut directory)
            {
                let found = problem(directory.path.clone(), error);
                self.stack.push(directory);
                return Some(found);
            }
            let Some(((name, kind), sets)) = directory.batch.pop_first() else { continue };
            let path = format!("{}{name}", directory.path);
            self.stack.push(directory);
            match kind {
                WalkKind::Subtree => {
                    self.stack.push(WalkDirectory { path, sets, ..WalkDirectory::default() });
                }
                WalkKind::File => {
                    if let Some(error) = self.check_file(&path, &sets) {
                        return Some(problem(path, error));
                    }
                }
                WalkKind::Object => {
                    let key = read_key(sets.iter().map(|at| &self.sets[*at]), &self.bucket, &path);
                    if !key.versions.is_empty() || !key.problems.is_empty() {
                        return Some(key);
                    }
                }
            }
        }
    }
}

fn entries_of(found: &DirEntry) -> io::Result<Vec<WalkEntry>> {
    let name = found.file_name();
    Ok(match name.to_str() {
        Some(name) if found.file_type()?.is_dir() => {
            let key = name.strip_suffix(DIRECTORY_SUFFIX).map(|name| format!("{name}/"));
            let key = key.unwrap_or_else(|| name.to_owned());
            vec![(key, WalkKind::Object), (format!("{name}/"), WalkKind::Subtree)]
        }
        Some(name) if EXPECTED_FILES.contains(&name) => Vec::new(),
        _ => vec![(name.to_string_lossy().into_owned(), WalkKind::File)],
    })
}

fn problem(key: String, error: MinioError) -> MinioKey {
    MinioKey { key, versions: Vec::new(), problems: vec![(String::new(), error)] }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each key has an empty `xl.meta`, so it is listed with a problem.
    #[test]
    fn keys_come_in_order_with_any_batch_size_and_prefix() {
        let keys = ["a", "a-b", "a/", "a/b", "a/b/c", "a/c", "a0", "b", "é/x"];
        let top = tempfile::tempdir().unwrap();
        let sets = ["0", "1"]
            .map(|name| MinioSet { size: 1, drives: [(0, top.path().join(name))].into() });
        for (at, key) in keys.into_iter().enumerate() {
            let name = if key == "a/" { "a__XLDIR__" } else { key };
            let directory = sets[at % 2].drives[&0].join("bucket").join(name);
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join(METADATA_FILE), "").unwrap();
        }
        let sets = sets.into();
        let drives = MinioDrives {
            deployment_id: String::new(),
            warnings: Vec::new(),
            pool_doubt: None,
            sets,
        };
        for batch_entries in [1, 2, 3, 99] {
            for prefix in ["", "a", "a/", "a/b", "a/b/", "é", "z"] {
                let mut walk = MinioKeyWalk::new(&drives, "bucket", prefix);
                walk.batch_entries = batch_entries;
                let expected: Vec<_> =
                    keys.into_iter().filter(|it| it.starts_with(prefix)).collect();
                assert_eq!(walk.map(|found| found.key).collect::<Vec<_>>(), expected);
            }
        }
    }
}
