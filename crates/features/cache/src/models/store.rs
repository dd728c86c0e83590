//! [`ModelStore`]: hands out directories, reserves space for them, and keeps them in order.

use std::{
    collections::{HashMap, HashSet},
    io,
    ops::Bound,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use holdfast_types::amount::show_bytes;
use parking_lot::Mutex;

use super::{
    catalog::ModelCatalog,
    eviction::{EvictionGoal, EvictionPlan, ModelLoad, NAMES_MAX},
    file::{block_count, disk_bytes},
    files::{FileClaim, FileState, ModelFiles},
    tree::{self, MODEL, ModelManifest},
};
use crate::content::NamedContent;

/// All blocks of a file are verified again after a day, and after each start.
const CHECK_EVERY_MICROS: u64 = 86_400_000_000;

/// A round verifies 32 MiB, so that a round each second covers 2.7 TB a day.
const CHECKED_BLOCKS_PER_ROUND: u64 = 64;

/// A round looks at the size and mtime of about this many files, on average.
const INSPECTED_FILES_PER_ROUND: usize = 256;

/// The pause of the eviction after it has spared a directory, because that reads all mount tables.
const SPARED_PAUSE_MICROS: u64 = 60_000_000;

pub(crate) struct ModelStore {
    files: Arc<ModelFiles>,
    /// Locked during every change to the directories. `None` while there is no root.
    catalog: Mutex<Option<ModelCatalog>>,
    allows_plaintext: bool,
    cursors: Mutex<UpkeepCursors>,
    pub(crate) directory_count: AtomicU64,
    pub(crate) evicted_count: AtomicU64,
}

#[derive(Default)]
struct UpkeepCursors {
    evicts_at_micros: u64,
    /// The last inspected directory, and the rounds until the next one.
    inspected: String,
    idle_rounds: usize,
    /// The file that is being verified, and its next block.
    checked: Option<(NamedContent, u64)>,
}

pub(crate) struct HandedDirectory {
    pub(crate) id: String,
    pub(crate) model: PathBuf,
    pub(crate) is_private: bool,
}

pub(crate) enum ReserveError {
    NoSpace(String),
    /// It needs an eviction, which must wait until the cache has read its pins after a start.
    AwaitsPins,
    Disk(io::Error),
}

/// A file of a directory that is suspect or missing.
pub(crate) struct DamagedFile {
    pub(crate) claim: Arc<FileClaim>,
    /// The file's path and its model, for messages.
    pub(crate) name: String,
    pub(crate) source: String,
}

impl ModelStore {
    pub(crate) fn new(files: Arc<ModelFiles>, allows_plaintext: bool) -> Self {
        Self {
            files,
            catalog: Mutex::default(),
            allows_plaintext,
            cursors: Mutex::default(),
            directory_count: AtomicU64::new(0),
            evicted_count: AtomicU64::new(0),
        }
    }

    pub(crate) fn root(&self) -> &Path {
        &self.files.root
    }

    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.files.disk.stats().capacity_bytes
    }

    /// The disk space of all files.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.files.list().into_keys().map(disk_bytes).sum()
    }

    /// The directory with these contents, which is built if necessary. `None` unless all its files
    /// look intact. The caller must have had each of them authorized (INV-CACHE-5).
    pub(crate) fn hand_out(&self, manifest: &ModelManifest) -> io::Result<Option<HandedDirectory>> {
        self.with_catalog(|catalog| {
            let mut is_whole = true;
            for (content, _) in manifest.files() {
                is_whole &= self.files.inspect(content)?.is_some();
            }
            if !is_whole {
                return Ok(None);
            }
            let id = match catalog.find(manifest) {
                Some(id) => id,
                None if self.make_space(catalog, manifest)?.is_err() => return Ok(None),
                None => catalog.create(manifest)?,
            };
            let gate = catalog.gate(&id);
            if !tree::restore(&gate, manifest, &self.files)? {
                return Ok(None);
            }
            let now = self.files.disk.wall_micros();
            tree::record_hand_out(&gate, now)?;
            catalog.directories.entry(id.clone()).and_modify(|it| it.used_at = now);
            manifest.files().for_each(|(content, _)| self.files.touch(content, now));
            let is_private = tree::is_private(&gate)?;
            Ok(Some(HandedDirectory { id, model: gate.join(MODEL), is_private }))
        })
    }

    /// Evicts as much as the directory needs, or nothing if that is not possible. Returns a claim
    /// for each of its contents.
    pub(crate) fn reserve(
        &self,
        manifest: &ModelManifest,
    ) -> Result<Vec<Arc<FileClaim>>, ReserveError> {
        let reserved = self.with_catalog(|catalog| {
            let contents: HashSet<_> = manifest.files().map(|(content, _)| content).collect();
            let claim = |()| contents.into_iter().map(|it| self.files.claim(it)).collect();
            Ok(self.make_space(catalog, manifest)?.map(claim))
        });
        reserved.map_err(ReserveError::Disk)?
    }

    /// One round of eviction and verification. Returns the files to repair. After a repair has
    /// failed, the damaged directories are evicted unless they are in use.
    pub(crate) fn upkeep(&self, has_repair_failed: bool) -> io::Result<Vec<DamagedFile>> {
        let mut cursors = self.cursors.lock();
        if !self.root().is_dir() {
            *self.catalog.lock() = None;
            self.directory_count.store(0, Relaxed);
            return Ok(Vec::new());
        }
        self.with_catalog(|catalog| {
            self.files.disk.answer_warming(|bytes| self.make_way(catalog, bytes)).transpose()?;
            self.evict(catalog, &mut cursors, has_repair_failed)?;
            self.inspect_next(catalog, &mut cursors)
        })?;
        self.check_blocks(&mut cursors);
        self.with_catalog(|catalog| self.find_damage(catalog))
    }

    /// Shows a fault in the cache's report and its log.
    pub(crate) fn report(&self, text: String) {
        self.files.disk.report_fault(text);
    }

    /// Like [`Self::report`], but `adminctl cache status` shows it for a day.
    pub(crate) fn report_repair(&self, text: String) {
        self.files.disk.report_repair(text);
    }

    fn with_catalog<T>(
        &self,
        work: impl FnOnce(&mut ModelCatalog) -> io::Result<T>,
    ) -> io::Result<T> {
        let mut slot = self.catalog.lock();
        let catalog = match slot.take().filter(ModelCatalog::is_in_place) {
            Some(open) => slot.insert(open),
            None => slot.insert(ModelCatalog::open(self.files.clone())?),
        };
        let outcome = work(catalog);
        self.directory_count.store(catalog.directories.len() as u64, Relaxed);
        outcome
    }

    /// The inner error says why the directory does not fit.
    fn make_space(
        &self,
        catalog: &mut ModelCatalog,
        manifest: &ModelManifest,
    ) -> io::Result<Result<(), ReserveError>> {
        let no_space = |why: String| Ok(Err(ReserveError::NoSpace(why)));
        let own: HashSet<_> = manifest.files().map(|(content, _)| content).collect();
        let own_bytes = own.iter().fold(0_u64, |sum, it| sum.saturating_add(disk_bytes(*it)));
        let disk = &self.files.disk;
        let capacity_bytes = self.capacity_bytes();
        let is_stored = |content: &NamedContent| self.files.state(*content) != FileState::Missing;
        let is_new = catalog.find(manifest).is_none();
        if !is_new && own.iter().all(is_stored) {
            return Ok(Ok(()));
        }
        if own_bytes > capacity_bytes {
            return no_space(self.describe_shortage(own_bytes, capacity_bytes));
        }
        let mut coming = self.files.claimed();
        coming.extend(own);
        let space =
            disk.shared_space(&Vec::from_iter(coming.iter().map(|it| self.files.body(*it))));
        let mut load = ModelLoad::of(catalog, &coming);
        if is_new {
            let names = manifest.entries.len() as u64 + 1;
            load = load.plus(ModelLoad { bytes: manifest.overhead_bytes(), names });
        }
        let excess = load.minus(ModelLoad { bytes: space.limit_bytes, names: NAMES_MAX });
        if excess == ModelLoad::default() {
            return Ok(Ok(()));
        }
        if space.awaits_pins {
            return Ok(Err(ReserveError::AwaitsPins));
        }
        let goal = EvictionGoal { excess, ..EvictionGoal::default() };
        let plan = EvictionPlan::new(catalog, &goal, &coming);
        if plan.excess.bytes > 0 {
            let available_bytes = own_bytes.saturating_sub(plan.excess.bytes);
            return no_space(self.describe_shortage(own_bytes, available_bytes));
        }
        if plan.excess.names > 0 {
            let why = "the cache's directories have too many files; exclude some, or retry later";
            return no_space(why.to_owned());
        }
        self.evicted_count.fetch_add(plan.carry_out(catalog)?, Relaxed);
        Ok(Ok(()))
    }

    pub(crate) fn describe_shortage(&self, needed_bytes: u64, available_bytes: u64) -> String {
        let capacity_bytes = self.capacity_bytes();
        let fix = if capacity_bytes < self.files.disk.config().capacity_bytes {
            "free some space on the cache's disk, or lower HOLDFAST_CACHE_MIN_FREE"
        } else {
            "raise HOLDFAST_CACHE_SIZE"
        };
        let [needed, available, capacity] =
            [needed_bytes, available_bytes, capacity_bytes].map(show_bytes);
        if needed_bytes > capacity_bytes {
            return format!(
                "it needs {needed}, and the cache has {capacity}; exclude files, or {fix}"
            );
        }
        format!(
            "it needs {needed}, and only {available} of the cache's {capacity} are not pinned, in \
             use, or handed out in the last ten minutes; exclude files, stop or forget another \
             model, or {fix}"
        )
    }

    /// Evicts as much as the pins and `wanted_bytes` of blocks need, or nothing if that is not
    /// possible.
    fn make_way(&self, catalog: &mut ModelCatalog, wanted_bytes: u64) -> io::Result<()> {
        let coming = self.files.claimed();
        let bodies = Vec::from_iter(coming.iter().map(|it| self.files.body(*it)));
        let limit_bytes = self.files.disk.shared_space(&bodies).limit_bytes;
        let limit = ModelLoad { bytes: limit_bytes.saturating_sub(wanted_bytes), names: NAMES_MAX };
        let excess = ModelLoad::of(catalog, &coming).minus(limit);
        let goal = EvictionGoal { excess, ..EvictionGoal::default() };
        let plan = EvictionPlan::new(catalog, &goal, &coming);
        if plan.excess.bytes == 0 {
            self.evicted_count.fetch_add(plan.carry_out(catalog)?, Relaxed);
        }
        Ok(())
    }

    fn evict(
        &self,
        catalog: &mut ModelCatalog,
        cursors: &mut UpkeepCursors,
        forbids_damage: bool,
    ) -> io::Result<()> {
        let disk = &self.files.disk;
        let now = disk.wall_micros();
        if (now + 1..=now + SPARED_PAUSE_MICROS).contains(&cursors.evicts_at_micros) {
            return Ok(());
        }
        let coming = self.files.claimed();
        let space =
            disk.shared_space(&Vec::from_iter(coming.iter().map(|it| self.files.body(*it))));
        if space.awaits_pins {
            return Ok(());
        }
        let limit = ModelLoad { bytes: space.limit_bytes, names: NAMES_MAX };
        let expiry_micros = u64::try_from(disk.expiry().as_micros()).unwrap_or(u64::MAX);
        let goal = EvictionGoal {
            excess: ModelLoad::of(catalog, &coming).minus(limit),
            expired_before: now.saturating_sub(expiry_micros),
            unwanted_before: disk.take_shortage().unwrap_or(0),
            forbids_plaintext: !self.allows_plaintext,
            forbids_damage,
        };
        let plan = EvictionPlan::new(catalog, &goal, &coming);
        if plan.has_spared {
            cursors.evicts_at_micros = now + SPARED_PAUSE_MICROS;
        }
        self.evicted_count.fetch_add(plan.carry_out(catalog)?, Relaxed);
        Ok(())
    }

    /// Notices the files of one directory that were written to, truncated, replaced or deleted.
    fn inspect_next(
        &self,
        catalog: &mut ModelCatalog,
        cursors: &mut UpkeepCursors,
    ) -> io::Result<()> {
        if let Some(rounds) = cursors.idle_rounds.checked_sub(1) {
            cursors.idle_rounds = rounds;
            return Ok(());
        }
        let later = (Bound::Excluded(cursors.inspected.clone()), Bound::Unbounded);
        let next = catalog.directories.range::<String, _>(later).next();
        let Some((id, directory)) = next.or(catalog.directories.first_key_value()) else {
            return Ok(());
        };
        cursors.inspected.clone_from(id);
        cursors.idle_rounds = directory.manifest.entries.len() / INSPECTED_FILES_PER_ROUND;
        let gate = catalog.gate(id);
        if gate.try_exists()? {
            tree::restore(&gate, &directory.manifest, &self.files).map(drop)
        } else {
            catalog.remove(&cursors.inspected)
        }
    }

    fn check_blocks(&self, cursors: &mut UpkeepCursors) {
        let now = self.files.disk.wall_micros();
        let mut due = self.files.list();
        due.retain(|_, file| !file.is_suspect && file.checked_at + CHECK_EVERY_MICROS <= now);
        for _ in 0..CHECKED_BLOCKS_PER_ROUND {
            let begun = cursors.checked.take().filter(|(content, _)| due.contains_key(content));
            let oldest = || Some((*due.iter().min_by_key(|(_, file)| file.checked_at)?.0, 0));
            let Some((content, number)) = begun.or_else(oldest) else { return };
            let is_intact = {
                // An eviction would take the open file for a loader's.
                let _no_eviction = self.catalog.lock();
                !self.files.read_blocks(content, number..number + 1).is_empty()
            };
            if is_intact && number + 1 < block_count(content) {
                cursors.checked = Some((content, number + 1));
                continue;
            }
            if is_intact {
                self.files.mark_checked(content, now);
            }
            due.remove(&content);
        }
    }

    /// Leaves out the files that a fill has claimed, and deletes those that no directory needs.
    fn find_damage(&self, catalog: &ModelCatalog) -> io::Result<Vec<DamagedFile>> {
        let claimed: HashSet<_> = self.files.claimed().into_iter().collect();
        let listed = self.files.list();
        let mut damaged = HashMap::new();
        for directory in catalog.directories.values() {
            for (content, entry) in directory.manifest.files() {
                if listed.get(&content).is_none_or(|it| it.is_suspect)
                    && !claimed.contains(&content)
                {
                    let name = format!("{:?} of {:?}", entry.path, directory.manifest.model);
                    damaged.insert(content, (name, entry.source.clone()));
                }
            }
        }
        for (content, file) in listed {
            if file.is_suspect && !claimed.contains(&content) && !damaged.contains_key(&content) {
                self.files.remove(content)?;
            }
        }
        let claim = |(content, (name, source))| DamagedFile {
            claim: self.files.claim(content),
            name,
            source,
        };
        Ok(damaged.into_iter().map(claim).collect())
    }
}
