//! [`ModelFiles`]: which contents are plain files, and which are about to be.

use std::{
    collections::HashMap,
    fs::{self, File},
    io,
    ops::Range,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::PathBuf,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_disk_cache::{CachedBody, DiskCache};
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::timeout};

use super::{
    file::{
        ContentFile, FilePatch, PartialFile, block_count, disk_bytes, file_name, if_present,
        mtime_micros, parse_file_name,
    },
    hash::{ExpectedHash, RunningHash},
};
use crate::{content::NamedContent, limits::BLOCK_BYTES};

/// A hung disk blocks at most this many threads for the proxy's clients.
const READS_AT_ONCE: usize = 32;

/// After this time, the proxy fetches a block from the store instead (INV-CACHE-3).
const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct ModelFiles {
    /// `holdfast-models` in the cache's directory.
    pub(super) root: PathBuf,
    pub(super) disk: Arc<DiskCache>,
    secret: [u8; 32],
    /// It is never locked during I/O.
    table: Mutex<HashMap<NamedContent, ListedFile>>,
    claims: Mutex<HashMap<NamedContent, Weak<FileClaim>>>,
    reads: Arc<Semaphore>,
    partial_count: AtomicU64,
}

/// The times are wall times in microseconds.
#[derive(Clone, Copy)]
pub(super) struct ListedFile {
    pub(super) used_at: u64,
    /// When all blocks were last verified; zero after a restart.
    pub(super) checked_at: u64,
    pub(super) is_suspect: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileState {
    Missing,
    Suspect,
    Intact,
}

/// Reserves the space of a content and keeps it from eviction. All fills of the content share it.
pub(crate) struct FileClaim {
    pub(crate) content: NamedContent,
    /// Locked by the fill that fetches or repairs the content.
    pub(crate) writer: tokio::sync::Mutex<()>,
    partial: Mutex<Option<PartialFile>>,
    partial_bytes: AtomicU64,
    /// The partial file and its length, for peers. Unlike `partial`, it is not locked during I/O.
    readable: Mutex<Option<(Arc<File>, u64)>>,
    files: Arc<ModelFiles>,
}

impl ModelFiles {
    pub(crate) fn new(disk: Arc<DiskCache>, secret: [u8; 32]) -> Arc<Self> {
        Arc::new(Self {
            root: disk.config().directory.join("holdfast-models"),
            disk,
            secret,
            table: Mutex::default(),
            claims: Mutex::default(),
            reads: Arc::new(Semaphore::new(READS_AT_ONCE)),
            partial_count: AtomicU64::new(0),
        })
    }

    pub(crate) fn state(&self, content: NamedContent) -> FileState {
        match self.table.lock().get(&content) {
            None => FileState::Missing,
            Some(file) if file.is_suspect => FileState::Suspect,
            Some(_) => FileState::Intact,
        }
    }

    /// Whether [`Self::read`] would probably succeed.
    pub(crate) fn may_have(&self, content: NamedContent) -> bool {
        self.state(content) == FileState::Intact && !self.disk.is_bypassed()
    }

    /// The verified blocks with these numbers, up to the first that fails. For the proxy.
    pub(crate) async fn read(
        self: &Arc<Self>,
        content: NamedContent,
        numbers: Range<u64>,
    ) -> Vec<Bytes> {
        if !self.may_have(content) {
            return Vec::new();
        }
        let files = self.clone();
        let reading = async move {
            let permit = files.reads.clone().acquire_owned().await.ok()?;
            let read = move || {
                let _permit = permit;
                files.touch(content, files.disk.wall_micros());
                let blocks = files.read_blocks(content, numbers);
                files.disk.record_whole_hit(blocks.iter().map(|it| it.len() as u64).sum());
                blocks
            };
            holdfast_blocking::spawn(read).await.ok()
        };
        let read = timeout(READ_TIMEOUT, reading).await;
        read.inspect_err(|_| self.disk.record_slow_read()).ok().flatten().unwrap_or_default()
    }

    /// A block of a file that is being fetched. It is not verified, because a peer does that.
    pub(crate) async fn read_partial(
        &self,
        content: NamedContent,
        block: Range<u64>,
    ) -> Option<Bytes> {
        let claim = self.claims.lock().get(&content)?.upgrade()?;
        let (file, _) = claim.readable.lock().clone().filter(|(_, length)| block.end <= *length)?;
        let permit = self.reads.clone().acquire_owned().await.ok()?;
        let read = move || {
            let _permit = permit;
            let mut bytes = vec![0; (block.end - block.start) as usize];
            file.read_exact_at(&mut bytes, block.start).ok().map(|()| bytes.into())
        };
        timeout(READ_TIMEOUT, holdfast_blocking::spawn(read)).await.ok()?.ok()?
    }

    /// The intact files, each with the time of its last use.
    pub(crate) fn intact(&self) -> Vec<(NamedContent, u64)> {
        let table = self.table.lock();
        let intact = table.iter().filter(|(_, file)| !file.is_suspect);
        intact.map(|(content, file)| (*content, file.used_at)).collect()
    }

    /// A corrupt block makes its file suspect.
    pub(super) fn read_blocks(&self, content: NamedContent, numbers: Range<u64>) -> Vec<Bytes> {
        let Ok(blocks) = self.place(content).read_blocks(numbers.clone()) else {
            return Vec::new();
        };
        if blocks.len() < numbers.count() {
            self.mark_suspect(content);
        }
        blocks
    }

    pub(super) fn place(&self, content: NamedContent) -> ContentFile {
        ContentFile { content, path: self.root.join("files").join(file_name(content)) }
    }

    pub(super) fn body(&self, content: NamedContent) -> CachedBody {
        content.body(&self.secret, &(0..content.size))
    }

    pub(super) fn list(&self) -> HashMap<NamedContent, ListedFile> {
        self.table.lock().clone()
    }

    pub(super) fn touch(&self, content: NamedContent, wall_micros: u64) {
        self.table.lock().entry(content).and_modify(|it| it.used_at = it.used_at.max(wall_micros));
    }

    pub(super) fn mark_checked(&self, content: NamedContent, wall_micros: u64) {
        self.table.lock().entry(content).and_modify(|file| file.checked_at = wall_micros);
    }

    /// The inode of a file that looks intact. Any other file is marked as suspect or missing.
    pub(super) fn inspect(&self, content: NamedContent) -> io::Result<Option<u64>> {
        if self.state(content) != FileState::Intact {
            return Ok(None);
        }
        let place = self.place(content);
        match if_present(fs::symlink_metadata(&place.path))? {
            None => self.set(content, None),
            Some(found) if place.is_suspect(&found) => self.mark_suspect(content),
            Some(found) => return Ok(Some(found.ino())),
        }
        Ok(None)
    }

    /// Replaces the list with the files on the disk, and deletes checksums without a file.
    pub(super) fn load(&self) -> io::Result<()> {
        self.clear();
        let now = self.disk.wall_micros();
        for entry in fs::read_dir(self.root.join("files"))? {
            let entry = entry?;
            let path = entry.path();
            if let Some(content) = entry.file_name().to_str().and_then(parse_file_name) {
                let found = entry.metadata()?;
                let is_suspect = self.place(content).is_suspect(&found);
                let used_at = mtime_micros(&found).min(now);
                self.disk.expect_whole_file(disk_bytes(content));
                self.set(content, Some(ListedFile { used_at, checked_at: 0, is_suspect }));
            } else if path.extension().is_some() && !path.with_extension("").try_exists()? {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    pub(super) fn clear(&self) {
        self.list().into_keys().for_each(|content| self.set(content, None));
    }

    pub(super) fn remove(&self, content: NamedContent) -> io::Result<()> {
        self.place(content).remove()?;
        self.set(content, None);
        Ok(())
    }

    pub(super) fn claim(self: &Arc<Self>, content: NamedContent) -> Arc<FileClaim> {
        let mut claims = self.claims.lock();
        claims.get(&content).and_then(Weak::upgrade).unwrap_or_else(|| {
            let claim = Arc::new(FileClaim {
                content,
                writer: tokio::sync::Mutex::default(),
                partial: Mutex::default(),
                partial_bytes: AtomicU64::new(0),
                readable: Mutex::default(),
                files: self.clone(),
            });
            claims.insert(content, Arc::downgrade(&claim));
            claim
        })
    }

    pub(super) fn claimed(&self) -> Vec<NamedContent> {
        let mut claims = self.claims.lock();
        claims.retain(|_, claim| claim.strong_count() > 0);
        claims.keys().copied().collect()
    }

    fn mark_suspect(&self, content: NamedContent) {
        // Without the mark on the disk, the check after a restart finds the block again.
        let _ = self.place(content).mark_suspect();
        let mut table = self.table.lock();
        if let Some(file) = table.get_mut(&content) {
            file.is_suspect = true;
            self.disk.set_whole(self.body(content), false);
        }
    }

    /// Changes the list, and the disk cache's account of it.
    fn set(&self, content: NamedContent, file: Option<ListedFile>) {
        let mut table = self.table.lock();
        let old = match file {
            Some(file) => table.insert(content, file),
            None => table.remove(&content),
        };
        self.disk.set_whole(self.body(content), file.is_some_and(|file| !file.is_suspect));
        let growth = i64::from(file.is_some()) - i64::from(old.is_some());
        self.disk.grow_whole_files(growth * disk_bytes(content) as i64);
    }

    fn set_intact(&self, content: NamedContent) {
        let now = self.disk.wall_micros();
        self.set(content, Some(ListedFile { used_at: now, checked_at: now, is_suspect: false }));
    }
}

/// A fill can be cancelled while one of these calls runs, so each leaves a state to resume from.
impl FileClaim {
    pub(crate) fn state(&self) -> FileState {
        self.files.state(self.content)
    }

    pub(crate) fn done_bytes(&self) -> u64 {
        match self.state() {
            FileState::Intact => self.content.size,
            FileState::Missing | FileState::Suspect => self.partial_bytes.load(Relaxed),
        }
    }

    /// The offset from which bytes are needed.
    pub(crate) fn resume(&self, hash: Option<&ExpectedHash>) -> io::Result<u64> {
        let mut partial = self.partial.lock();
        if let Some(partial) = &*partial {
            return Ok(partial.length);
        }
        let number = self.files.partial_count.fetch_add(1, Relaxed);
        let path = self.files.root.join("partial").join(number.to_string());
        let created =
            PartialFile::create(path.clone(), hash.map(|it| it.start(self.content.size)))?;
        *self.readable.lock() = Some((Arc::new(File::open(path)?), 0));
        *partial = Some(created);
        Ok(0)
    }

    pub(crate) fn append(&self, offset: u64, blocks: &[Bytes]) -> io::Result<()> {
        let mut partial = self.partial.lock();
        let partial = partial.as_mut().filter(|it| it.length == offset).ok_or_else(overtaken)?;
        for block in blocks {
            partial.append(self.content, block)?;
            self.account(partial.length);
        }
        if let Some((_, length)) = &mut *self.readable.lock() {
            *length = partial.length;
        }
        Ok(())
    }

    /// The hash of the appended bytes, if one was started.
    pub(crate) fn digits(&self) -> Option<String> {
        self.partial.lock().as_ref()?.hash.as_ref().map(RunningHash::digits)
    }

    pub(crate) fn discard(&self) {
        let mut partial = self.partial.lock();
        *partial = None;
        *self.readable.lock() = None;
        self.account(0);
    }

    pub(crate) fn commit(&self) -> io::Result<()> {
        let mut partial = self.partial.lock();
        let complete =
            partial.take_if(|it| it.length == self.content.size).ok_or_else(overtaken)?;
        let outcome =
            complete.commit(&self.files.place(self.content), self.files.disk.wall_micros());
        self.account(0);
        let outcome = outcome.map(|()| self.files.set_intact(self.content));
        *self.readable.lock() = None;
        outcome
    }

    /// Reads a suspect file, and returns its corrupt ranges, each of at most `range_bytes`. `None`
    /// if the file turns out to be missing.
    pub(crate) fn begin_repair(
        &self,
        range_bytes: u64,
    ) -> io::Result<Option<(FilePatch, Vec<Range<u64>>)>> {
        let place = self.files.place(self.content);
        let Some(patch) = if_present(place.open_patch())? else {
            self.files.set(self.content, None);
            return Ok(None);
        };
        let mut ranges: Vec<Range<u64>> = Vec::new();
        for number in 0..block_count(self.content) {
            if !place.read_blocks(number..number + 1)?.is_empty() {
                continue;
            }
            let block = self.content.block_at(number * BLOCK_BYTES);
            let is_before =
                |it: &&mut Range<u64>| it.end == block.start && block.end - it.start <= range_bytes;
            match ranges.last_mut().filter(is_before) {
                Some(last) => last.end = block.end,
                None => ranges.push(block),
            }
        }
        Ok(Some((patch, ranges)))
    }

    pub(crate) fn finish_repair(&self, patch: &FilePatch) -> io::Result<()> {
        patch.finish(self.files.disk.wall_micros())?;
        self.files.set_intact(self.content);
        Ok(())
    }

    fn account(&self, partial_bytes: u64) {
        let before = self.partial_bytes.swap(partial_bytes, Relaxed);
        self.files.disk.grow_whole_files(partial_bytes as i64 - before as i64);
    }
}

impl Drop for FileClaim {
    fn drop(&mut self) {
        self.account(0);
    }
}

fn overtaken() -> io::Error {
    io::Error::other("an earlier fill has written to the file meanwhile")
}
