//! The locked root, and the list of its directories.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, File, TryLockError},
    io::{self, ErrorKind},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use holdfast_cache_api::HOLDS_DIRECTORY;
use ring::rand::{SecureRandom as _, SystemRandom};

use super::{
    file::{if_present, private_file, sync_directory},
    files::ModelFiles,
    tree::{self, ModelManifest, remove_tree, set_mode},
    usage::ID_DIGITS,
};

pub(super) struct ModelCatalog {
    pub(super) files: Arc<ModelFiles>,
    /// By their names, which are random, so that only a hand-out reveals them.
    pub(super) directories: BTreeMap<String, ListedDirectory>,
    lock: File,
}

pub(super) struct ListedDirectory {
    /// It has no entries if it was lost. The directory then only waits for its eviction.
    pub(super) manifest: ModelManifest,
    pub(super) overhead_bytes: u64,
    /// The wall time of the last hand-out, in microseconds.
    pub(super) used_at: u64,
}

impl ModelCatalog {
    /// Creates what is missing of the root, but never its parent, whose disk may be unmounted.
    pub(super) fn open(files: Arc<ModelFiles>) -> io::Result<Self> {
        let root = files.root.clone();
        create_directory(&root, 0o711)?;
        let lock = private_file().open(root.join("lock"))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::other("another process uses it"),
            TryLockError::Error(error) => error,
        })?;
        if let Some(parent) = root.parent() {
            // If another user owns the parent, its mode is that user's decision.
            let _ = set_mode(parent, (fs::metadata(parent)?.mode() & 0o7777) | 0o011);
        }
        remove_tree(&root.join("partial"))?;
        for name in ["files", "partial", HOLDS_DIRECTORY] {
            create_directory(&root.join(name), 0o700)?;
        }
        create_directory(&root.join("dirs"), 0o711)?;
        sync_directory(&root)?;
        let mut catalog = Self { files, directories: BTreeMap::new(), lock };
        catalog.files.load()?;
        let now = catalog.files.disk.wall_micros();
        for entry in fs::read_dir(root.join("dirs"))? {
            let entry = entry?;
            let Ok(id) = entry.file_name().into_string() else { continue };
            let found = tree::read_manifest(&entry.path());
            let (manifest, used_at) = found.unwrap_or_else(|| (ModelManifest::default(), now));
            catalog.files.disk.expect_whole_file(manifest.overhead_bytes());
            catalog.insert(id, manifest, used_at.min(now));
        }
        Ok(catalog)
    }

    /// Whether the path still leads to the locked root.
    pub(super) fn is_in_place(&self) -> bool {
        let identity = |file: fs::Metadata| (file.dev(), file.ino());
        let found = fs::metadata(self.files.root.join("lock")).map(identity);
        matches!((self.lock.metadata().map(identity), found), (Ok(a), Ok(b)) if a == b)
    }

    pub(super) fn gate(&self, id: &str) -> PathBuf {
        self.files.root.join("dirs").join(id)
    }

    /// The directory for `manifest`, unless it was deleted.
    pub(super) fn find(&self, manifest: &ModelManifest) -> Option<String> {
        let mut alike = self.directories.iter().filter(|(_, it)| it.manifest.is_like(manifest));
        alike.find(|(id, _)| self.gate(id).is_dir()).map(|(id, _)| id.clone())
    }

    /// Builds a directory of intact files, and returns its name. It appears with a rename, after
    /// all of it was flushed (INV-CACHE-5).
    pub(super) fn create(&mut self, manifest: &ModelManifest) -> io::Result<String> {
        let mut random = [0; ID_DIGITS / 2];
        SystemRandom::new().fill(&mut random).map_err(|_| io::Error::other("getrandom failed"))?;
        let id = hex::encode(random);
        let building = self.files.root.join("partial/directory");
        remove_tree(&building)?;
        sync_directory(&self.files.root.join("files"))?;
        tree::build(&building, manifest, &self.files)?;
        fs::rename(&building, self.gate(&id))?;
        self.insert(id.clone(), manifest.clone(), self.files.disk.wall_micros());
        sync_directory(&self.files.root.join("dirs"))?;
        Ok(id)
    }

    /// The directory disappears with a rename, so that nobody sees a part of it.
    pub(super) fn remove(&mut self, id: &str) -> io::Result<()> {
        let deleting = self.files.root.join("partial/directory");
        remove_tree(&deleting)?;
        if_present(fs::rename(self.gate(id), &deleting))?;
        if let Some(directory) = self.directories.remove(id) {
            self.files.disk.grow_whole_files(-(directory.overhead_bytes as i64));
        }
        sync_directory(&self.files.root.join("dirs"))?;
        remove_tree(&deleting)
    }

    fn insert(&mut self, id: String, manifest: ModelManifest, used_at: u64) {
        manifest.files().for_each(|(content, _)| self.files.touch(content, used_at));
        let overhead_bytes = manifest.overhead_bytes();
        self.files.disk.grow_whole_files(overhead_bytes as i64);
        self.directories.insert(id, ListedDirectory { manifest, overhead_bytes, used_at });
    }
}

impl Drop for ModelCatalog {
    fn drop(&mut self) {
        let overhead_bytes: u64 = self.directories.values().map(|it| it.overhead_bytes).sum();
        self.files.disk.grow_whole_files(-(overhead_bytes as i64));
        self.files.clear();
    }
}

/// The mode is set again each time, because the umask or a volume's owner may have changed it.
fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => set_mode(path, mode),
    }
}
