//! [`SledIndex`]: the index on a real disk. It is stored in sled, but verifies everything that sled
//! returns (docs/internals/drive.md).
//!
//! The *certificate* stores the log position up to which the index is complete, and a digest of all
//! its records.
//!
//! This module works around these problems of sled 0.34:
//!
//! - A flush is not an fsync, and `flush_async` deadlocks. [`MetaIndex::certify`] therefore flushes
//!   and then syncs every file itself, and background flushes are off.
//! - A truncated file may open as an empty or older database, and a stale leaf passes sled's
//!   checksum. Every record therefore has its own checksum, and all records are verified against
//!   the certificate before the index is used.
//! - A torn snapshot file makes every open fail, and flipped bytes cause panics or endless loops.
//!   Opening therefore runs on a separate thread, which is abandoned if it makes no progress, and
//!   panics are caught. After any failure, the directory is set aside and the index is rebuilt.
//! - Batches and transactions take a process-wide lock, `len()` walks the whole tree, and values
//!   above about 128 KiB go into unsynced files. Writes therefore change one key at a time, and
//!   values are limited to 4 KiB.
//!
//! ```text
//! index/sled/         sled's own files
//! index/certificate   the certificate; the same bytes are in sled under the key 00
//! index.aside/        the last discarded index, kept for diagnosis
//! ```

mod dir;
#[cfg(test)]
mod faults;

use std::{
    ops::Bound,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{RecvTimeoutError, sync_channel},
    },
    time::Duration,
};

use bytes::Bytes;
use holdfast_types::Lsn;
use parking_lot::Mutex;

pub use dir::IndexDir;

use super::{
    IndexError, IndexScanPage, MetaIndex, SCAN_PAGE_MAX,
    record::{self, Certificate, Digest},
};

/// The size of sled's cache. It is small because the operating system caches the file too, and the
/// drive's memory is better spent on the block cache of the runs.
const SLED_CACHE_BYTES: u64 = 24 << 20;

/// The key of the certificate inside sled. It sorts before every key of a drive.
const CERTIFICATE_KEY: &[u8] = &[0];

/// No key of a drive begins with a byte below this.
const KEYS_START: &[u8] = &[1];

/// Calls into sled, and converts its errors and panics into [`IndexError::Failed`].
fn guarded<T>(what: &str, call: impl FnOnce() -> ::sled::Result<T>) -> Result<T, IndexError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(IndexError::Failed { what: format!("{what}: {error}") }),
        Err(_) => Err(IndexError::Failed { what: format!("{what}: it panicked") }),
    }
}

/// An index in sled.
pub struct SledIndex {
    /// The database. It is `None` only while the index is being dropped.
    db: Option<::sled::Db>,
    dir: IndexDir,
    state: Mutex<SledIndexState>,
}

#[derive(Debug, Default)]
struct SledIndexState {
    digest: Digest,
    certified: Option<Lsn>,
}

impl SledIndex {
    /// Creates an empty index, after moving any existing one aside.
    ///
    /// # Errors
    /// [`IndexError`].
    pub fn create(root: &Path) -> Result<Self, IndexError> {
        let dir = IndexDir::new(root);
        dir.set_aside()?;
        dir.prepare()?;
        let db = open_sled(&dir)?;
        Ok(Self { db: Some(db), dir, state: Mutex::default() })
    }

    /// Opens the index, and verifies its certificate, all records and the digest. This runs on a
    /// separate thread, which is abandoned if it makes no progress for `timeout`. Opening sled
    /// itself must finish within one `timeout`.
    ///
    /// # Errors
    /// If the index is missing, damaged or hangs. Replace it with [`Self::create`].
    pub fn open(root: &Path, timeout: Duration) -> Result<Self, IndexError> {
        let dir = IndexDir::new(root);
        with_idle_timeout("sled-open", timeout, move |progress| Self::open_verified(dir, progress))
    }

    fn open_verified(dir: IndexDir, progress: &AtomicU64) -> Result<Self, IndexError> {
        let certificate = Certificate::from_bytes(&dir.read_certificate()?)?;
        let db = open_sled(&dir)?;
        progress.fetch_add(1, Ordering::Relaxed);
        let index = Self { db: Some(db), dir, state: Mutex::default() };
        let inside = guarded("get certificate", || index.db().get(CERTIFICATE_KEY))?;
        if inside.as_deref() != Some(&certificate.to_bytes()[..]) {
            let what = "the certificate inside sled is another one".to_owned();
            return Err(IndexError::Mismatch { what });
        }
        let digest = index.digest_of_all(progress)?;
        if digest != certificate.digest {
            let what = format!("certified {:?}, found {digest:?}", certificate.digest);
            return Err(IndexError::Mismatch { what });
        }
        *index.state.lock() = SledIndexState { digest, certified: Some(certificate.lsn) };
        Ok(index)
    }

    /// Reads and verifies every record.
    fn digest_of_all(&self, progress: &AtomicU64) -> Result<Digest, IndexError> {
        let mut digest = Digest::default();
        let mut start = KEYS_START.to_vec();
        loop {
            let page = self.raw_page(&start, None, SCAN_PAGE_MAX)?;
            for (key, stored) in &page {
                record::open(key, stored)?;
                digest.add(stored);
            }
            progress.fetch_add(1, Ordering::Relaxed);
            match page.last() {
                Some((last, _)) if page.len() == SCAN_PAGE_MAX => {
                    start.clear();
                    start.extend_from_slice(last);
                    start.push(0);
                }
                _ => return Ok(digest),
            }
        }
    }

    /// Reads up to `limit` undecoded records, and checks that their keys ascend and are in the
    /// range.
    fn raw_page(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<(::sled::IVec, ::sled::IVec)>, IndexError> {
        let start = start.max(KEYS_START);
        if end.is_some_and(|end| end <= start) {
            return Ok(Vec::new());
        }
        let range = (Bound::Included(start), end.map_or(Bound::Unbounded, Bound::Excluded));
        let page: Vec<_> = guarded("scan", || {
            self.db().range::<&[u8], _>(range).take(limit).collect::<::sled::Result<_>>()
        })?;
        let rises = page.windows(2).all(|pair| pair[0].0 < pair[1].0);
        let inside = |key: &[u8]| key >= start && end.is_none_or(|end| key < end);
        let fits = |side: Option<&(::sled::IVec, _)>| side.is_none_or(|(key, _)| inside(key));
        if !rises || !fits(page.first()) || !fits(page.last()) {
            return Err(IndexError::damaged("a scan returned keys out of order"));
        }
        Ok(page)
    }

    fn db(&self) -> &::sled::Db {
        self.db.as_ref().expect("the database is taken only on drop")
    }

    /// Replaces or removes the record of `key`, unless the stored one is newer.
    fn change(&self, key: &[u8], lsn: Lsn, new: Option<&[u8]>) -> Result<(), IndexError> {
        assert!(key >= KEYS_START, "keys of a drive begin with a keyspace");
        let mut state = self.state.lock();
        let held = guarded("get", || self.db().get(key))?;
        if let Some(held) = &held {
            if record::open(key, held)?.lsn() > lsn {
                return Ok(());
            }
        } else if new.is_none() {
            return Ok(());
        }
        let replaced = match new {
            Some(record) => guarded("insert", || self.db().insert(key, record))?,
            None => guarded("remove", || self.db().remove(key))?,
        };
        if replaced != held {
            return Err(IndexError::damaged("sled replaced another record than it had shown"));
        }
        if let Some(held) = &held {
            state.digest.subtract(held);
        }
        if let Some(record) = new {
            state.digest.add(record);
        }
        Ok(())
    }
}

impl MetaIndex for SledIndex {
    fn put(&self, key: &[u8], lsn: Lsn, value: &[u8]) -> Result<(), IndexError> {
        self.change(key, lsn, Some(&record::seal(key, lsn, value)))
    }

    fn remove(&self, key: &[u8], lsn: Lsn) -> Result<(), IndexError> {
        self.change(key, lsn, None)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        limit: usize,
    ) -> Result<IndexScanPage, IndexError> {
        let limit = limit.min(SCAN_PAGE_MAX);
        let page = self.raw_page(start, end, limit + 1)?;
        let more = page.len() > limit;
        let mut items = Vec::with_capacity(page.len());
        for (key, stored) in page.iter().take(limit) {
            items.push((Bytes::copy_from_slice(key), record::open(key, stored)?));
        }
        Ok(IndexScanPage { items, more })
    }

    /// 1. The certificate is inserted into sled, and sled is flushed.
    /// 2. All of sled's files and directories are synced. After a crash here, the content does not
    ///    match the certificate file, so the index cannot be opened.
    /// 3. The certificate file is replaced, which makes the index valid again.
    fn certify(&self, lsn: Lsn) -> Result<(), IndexError> {
        let mut state = self.state.lock();
        let certificate = Certificate { lsn, digest: state.digest }.to_bytes();
        guarded("insert certificate", || self.db().insert(CERTIFICATE_KEY, &certificate[..]))?;
        guarded("flush", || self.db().flush())?;
        self.dir.sync_files()?;
        self.dir.write_certificate(&certificate)?;
        debug_assert_eq!(self.dir.read_certificate().as_deref(), Ok(&certificate[..]));
        state.certified = Some(lsn);
        Ok(())
    }

    fn certified(&self) -> Option<Lsn> {
        self.state.lock().certified
    }
}

impl Drop for SledIndex {
    fn drop(&mut self) {
        let db = self.db.take();
        // A corrupt sled database may panic again when it is dropped.
        if catch_unwind(AssertUnwindSafe(|| drop(db))).is_err() {
            tracing::warn!(index = %self.dir, "sled panicked while it was closed");
        }
    }
}

impl std::fmt::Debug for SledIndex {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SledIndex({}, {:?})", self.dir, self.state.lock())
    }
}

/// Opens sled's files, and retries while they are locked. A database that was just closed can keep
/// its lock a moment longer, until its background thread ends.
fn open_sled(dir: &IndexDir) -> Result<::sled::Db, IndexError> {
    let config = ::sled::Config::new()
        .path(dir.sled())
        .cache_capacity(SLED_CACHE_BYTES)
        .flush_every_ms(None)
        .mode(::sled::Mode::HighThroughput);
    let mut tries = 1;
    loop {
        match guarded("open", || config.open()) {
            Err(IndexError::Failed { what }) if is_locked(&what) && tries < LOCK_TRIES => {
                tries += 1;
                std::thread::sleep(LOCK_WAIT);
            }
            other => return other,
        }
    }
}

/// The number of attempts to get sled's lock. With [`LOCK_WAIT`] between them, they take two
/// seconds.
const LOCK_TRIES: u32 = 40;
const LOCK_WAIT: Duration = Duration::from_millis(50);

fn is_locked(what: &str) -> bool {
    what.contains("could not acquire lock")
}

/// Runs `work` on a separate thread, and waits for its result. If its progress counter does not
/// change for `timeout`, the thread is abandoned. It may then hang in sled forever, so `work` must
/// own nothing that other threads wait for.
///
/// # Errors
/// The error of `work`, or [`IndexError::Stalled`] after a timeout. [`IndexError::Failed`] if
/// `work` panics or its thread cannot be started.
pub(crate) fn with_idle_timeout<T: Send + 'static>(
    name: &str,
    timeout: Duration,
    work: impl FnOnce(&AtomicU64) -> Result<T, IndexError> + Send + 'static,
) -> Result<T, IndexError> {
    let progress = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&progress);
    let (answer, answered) = sync_channel(1);
    let body = move || {
        let done = catch_unwind(AssertUnwindSafe(|| work(&counter)));
        let panicked = || IndexError::Failed { what: "it panicked".to_owned() };
        // Sending fails if the thread was abandoned.
        let _ = answer.send(done.unwrap_or_else(|_| Err(panicked())));
    };
    let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(body);
    spawned
        .map_err(|error| IndexError::Failed { what: format!("cannot start a thread: {error}") })?;
    let mut seen = 0;
    loop {
        match answered.recv_timeout(timeout) {
            Ok(done) => return done,
            Err(RecvTimeoutError::Disconnected) => {
                return Err(IndexError::Failed { what: "its thread ended".to_owned() });
            }
            Err(RecvTimeoutError::Timeout) => {
                let now = progress.load(Ordering::Relaxed);
                if now == seen {
                    let waited_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
                    return Err(IndexError::Stalled { waited_ms });
                }
                seen = now;
            }
        }
    }
}
