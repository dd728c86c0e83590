//! The manifest: the runs, allocated blocks, counters and floors that make up a drive's state up to
//! a position of its log (docs/internals/drive.md).
//!
//! A *page* is a piece of a volume's allocation bitmap, or of the table of log segments. A *patch*
//! lists later changes to bitmap pages. Both are stored in *slots*, which are fixed-size ranges of
//! a file.
//!
//! This module owns the files and their encoding (docs/internals/format/index.md). The drive
//! supplies their content as a [`Checkpoint`].
//!
//! ```text
//! manifest/0000000000000007.manifest    the older of the two retained manifests
//! manifest/0000000000000008.manifest    the newest
//! manifest/new.tmp                      one being written, or left by a crash
//! manifest/pages                        bitmap pages and patches in 32 KiB slots, copy-on-write
//! manifest/segments                     pages of a long table of log segments, copy-on-write
//! ```
//!
//! Storing a checkpoint takes these steps:
//!
//! 1. Write the changed pages to slots that neither retained manifest refers to, and fdatasync. A
//!    crash leaves unreferenced pages.
//! 2. Write `new.tmp`, fdatasync it, and read it back from the medium. If it differs, nothing
//!    changes (INV-MANIFEST-3). A crash leaves `new.tmp`.
//! 3. Rename it to its number, and fsync the directory. The manifest is now in effect.
//! 4. Remove the third newest manifest. After a crash, the next open removes that manifest and any
//!    unreadable manifests. Only then does the drive delete data that those manifests alone need.
//!
//! INV-MANIFEST-1: nothing that a retained manifest refers to is modified: its runs, its pages, and
//! the log from its position on. If the newest is corrupt, the older one and a longer replay
//! therefore give the same state.
//!
//! INV-MANIFEST-2: both manifests share pages and patches, so corruption there affects both. The
//! lost content is then recomputed from the shard locations in the runs, and later manifests do not
//! refer to the corrupt pages and patches. The scrub reads all pages and patches.

mod format;
#[cfg(test)]
mod harm_tests;
mod page_reader;
mod pages;
pub mod scrub;
mod segments;
mod span;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc};

use holdfast_types::DriveId;

use crate::{
    device::{Access, BLOCK, Disk, DiskError, DiskFile, discard, read_file},
    lsm::{
        checkpoint::{Checkpoint, LogPosition},
        runs::RunId,
    },
    volume::blocks::RecordedBlocks,
};

use self::pages::{MapRefs, PageWriter};

/// The directory of a drive's manifests.
pub(crate) const MANIFEST_DIRECTORY: &str = "manifest";

const TEMPORARY: &str = "manifest/new.tmp";
const PAGES: &str = "manifest/pages";
const SUFFIX: &str = ".manifest";

/// The number of retained manifests.
const KEPT: usize = 2;

/// Why a manifest cannot be opened or stored.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ManifestError {
    /// The device failed.
    #[error("manifest I/O failed: {0}")]
    Disk(#[from] DiskError),
    /// The directory has no manifest.
    #[error("cannot open the manifest: there is none")]
    Absent,
    /// There are manifests, but none can be read.
    #[error("cannot open the manifest: none of {found} can be read ({why})")]
    Unreadable {
        /// How many there are.
        found: usize,
        /// What is wrong with the newest.
        why: String,
    },
    /// A new manifest differs on the medium from what was written. Nothing has changed, and the
    /// caller should store it again.
    #[error("cannot store the manifest: it does not read back as it was written")]
    Garbled,
}

/// What a retained manifest refers to.
#[derive(Debug)]
struct RetainedManifest {
    sequence: u64,
    log: LogPosition,
    runs: BTreeSet<RunId>,
    maps: MapRefs,
    /// The content of `maps`, kept only for the newest manifest.
    volumes: RecordedBlocks,
    segments: segments::SegmentTable,
}

impl RetainedManifest {
    fn of(checkpoint: &Checkpoint, maps: MapRefs, segments: segments::SegmentPages) -> Self {
        let runs = checkpoint.runs.iter().map(|run| run.id).collect();
        let volumes = checkpoint.volumes.clone();
        let segments = segments::SegmentTable { pages: segments, map: checkpoint.segments.clone() };
        Self { sequence: checkpoint.sequence, log: checkpoint.log, runs, maps, volumes, segments }
    }
}

/// The corrupt slots that retained manifests refer to.
#[derive(Debug, Default)]
struct CorruptSlots {
    pages: BTreeSet<u32>,
    segments: BTreeSet<u32>,
}

impl CorruptSlots {
    fn retain(&mut self, kept: &[RetainedManifest]) {
        if !self.pages.is_empty() {
            let named: BTreeSet<u32> = kept.iter().flat_map(|kept| kept.maps.slots()).collect();
            self.pages.retain(|slot| named.contains(slot));
        }
        let is_named = |slot: &u32| {
            kept.iter()
                .any(|kept| segments::slots(&kept.segments.pages).any(|other| other == *slot))
        };
        self.segments.retain(is_named);
    }
}

/// The manifests of one drive.
pub struct ManifestStore {
    disk: Arc<dyn Disk>,
    pages: Arc<dyn DiskFile>,
    /// Oldest first, at most [`KEPT`].
    kept: Vec<RetainedManifest>,
    /// Files to remove: older ones, and ones that could not be read.
    stale: Vec<u64>,
    /// The highest manifest number that has been used.
    highest: u64,
    unread: CorruptSlots,
}

impl ManifestStore {
    /// Creates the manifest directory of a new drive. The first [`Self::store`] writes the drive's
    /// first manifest, and removes any manifests that an interrupted formatting left.
    ///
    /// # Errors
    /// [`ManifestError::Disk`].
    pub fn create(disk: Arc<dyn Disk>) -> Result<Self, ManifestError> {
        disk.create_dir(MANIFEST_DIRECTORY)?;
        let pages = match disk.open(PAGES, Access::Cached) {
            Err(error) if error.is_not_found() => disk.create(PAGES, Access::Cached)?,
            other => other?,
        };
        let stale = list(&*disk)?;
        let highest = stale.last().copied().unwrap_or(0);
        let unread = CorruptSlots::default();
        Ok(Self { disk, pages, kept: Vec::new(), stale, highest, unread })
    }

    /// Opens the newest readable manifest. Its allocated blocks and its segment usage may have to
    /// be recomputed: see [`Self::lacks_blocks`] and [`Self::lacks_segments`].
    ///
    /// # Errors
    /// [`ManifestError::Absent`] on a blank drive, [`ManifestError::Unreadable`] if no manifest can
    /// be read, and [`ManifestError::Disk`] if the device fails.
    pub fn open(disk: Arc<dyn Disk>, drive: DriveId) -> Result<(Self, Checkpoint), ManifestError> {
        let mut sequences = list(&*disk)?;
        if sequences.is_empty() {
            return Err(ManifestError::Absent);
        }
        let pages = match disk.open(PAGES, Access::Cached) {
            Err(error) if error.is_not_found() => disk.create(PAGES, Access::Cached)?,
            other => other?,
        };
        sequences.reverse();
        let (found, highest) = (sequences.len(), sequences[0]);
        let mut newest: Option<Checkpoint> = None;
        let mut kept = Vec::new();
        let mut stale = Vec::new();
        let mut why = String::new();
        for sequence in sequences {
            if kept.len() == KEPT {
                stale.push(sequence);
                continue;
            }
            match load(&*disk, drive, sequence)? {
                Ok((checkpoint, refs, segments)) => {
                    kept.push(RetainedManifest::of(&checkpoint, refs, segments));
                    newest.get_or_insert(checkpoint);
                }
                Err(reason) => {
                    tracing::warn!(drive = %drive, sequence, reason, "a manifest is unreadable");
                    stale.push(sequence);
                    if why.is_empty() {
                        why = reason;
                    }
                }
            }
        }
        kept.reverse();
        let mut checkpoint = newest.ok_or(ManifestError::Unreadable { found, why })?;
        let mut store = Self { disk, pages, kept, stale, highest, unread: CorruptSlots::default() };
        store.read_tables(&mut checkpoint)?;
        Ok((store, checkpoint))
    }

    /// Reads the pages of the newest readable manifest. Those of the older one are not needed.
    fn read_tables(&mut self, checkpoint: &mut Checkpoint) -> Result<(), DiskError> {
        let (Some(last), drive) = (self.kept.last_mut(), checkpoint.drive) else { return Ok(()) };
        (checkpoint.volumes, self.unread.pages) =
            page_reader::read(&*self.pages, drive, &last.maps)?;
        last.volumes = checkpoint.volumes.clone();
        if !last.segments.pages.is_empty() {
            (checkpoint.segments, self.unread.segments) =
                segments::load(&*self.disk, drive, &last.segments.pages)?;
            last.segments.map = checkpoint.segments.clone();
        }
        if self.lacks_blocks() || self.lacks_segments() {
            tracing::error!(%drive, unread = ?self.unread, "manifest pages are corrupt; \
                 recomputing their contents");
        }
        Ok(())
    }

    /// Whether a bitmap page or patch is corrupt, so that the stored allocation is incomplete.
    #[must_use]
    pub fn lacks_blocks(&self) -> bool {
        !self.unread.pages.is_empty()
    }

    /// Whether a page of the segment table is corrupt, so that the stored table is incomplete.
    #[must_use]
    pub fn lacks_segments(&self) -> bool {
        !self.unread.segments.is_empty()
    }

    /// The number that the next checkpoint must have. It is above all that have been used.
    #[must_use]
    pub const fn next_sequence(&self) -> u64 {
        self.highest + 1
    }

    /// Durably removes the manifests that are not retained. Call it before deleting anything that
    /// only they refer to, because an unreadable manifest may be readable at the next open and take
    /// effect. If a manifest with a higher number than `newest` is too damaged to be removed,
    /// `newest` is stored again under an even higher number.
    ///
    /// # Errors
    /// As [`Self::store`].
    pub(crate) fn remove_stale(&mut self, newest: &mut Checkpoint) -> Result<(), ManifestError> {
        let is_any = !self.stale.is_empty();
        match self.unlink_stale() {
            Err(error)
                if error.means_corruption() && !self.lacks_blocks() && !self.lacks_segments() =>
            {
                newest.sequence = self.next_sequence();
                self.store(newest)?;
            }
            unlinked => unlinked?,
        }
        if is_any {
            self.disk.sync_dir(MANIFEST_DIRECTORY).map_err(DiskError::of_sync)?;
        }
        Ok(())
    }

    /// Removes the stale manifests. A manifest that cannot be removed stays in the list, unless its
    /// file is missing, or is damaged and older than the newest retained manifest.
    fn unlink_stale(&mut self) -> Result<(), DiskError> {
        let newest = self.kept.last().map_or(0, |kept| kept.sequence);
        while let Some(&sequence) = self.stale.last() {
            // A damaged file may be impossible to remove. That matters only if its number is above
            // those of the retained manifests, because it would take effect if it became readable.
            let is_harmless = |error: &DiskError| {
                error.means_corruption() && (error.is_not_found() || sequence < newest)
            };
            match self.disk.remove(&path_of(sequence)) {
                Err(error) if is_harmless(&error) => {}
                removed => removed?,
            }
            self.stale.pop();
        }
        Ok(())
    }

    /// Stores a checkpoint durably, and removes the manifest that is then the third newest.
    ///
    /// # Errors
    /// - [`ManifestError::Disk`]: the old or the new manifest is in effect. The caller must fence
    ///   the drive, unless the disk is full or the process is out of file descriptors.
    /// - [`ManifestError::Garbled`]: the old manifest is in effect.
    ///
    /// # Panics
    /// When the checkpoint's number is not [`Self::next_sequence`].
    pub fn store(&mut self, checkpoint: &Checkpoint) -> Result<(), ManifestError> {
        assert_eq!(checkpoint.sequence, self.next_sequence(), "manifests are numbered in order");
        let (drive, unread) = (checkpoint.drive, &self.unread);
        let kept = self.kept.iter().map(|kept| &kept.maps);
        let who = (drive, checkpoint.sequence);
        let writer = PageWriter::new(&*self.pages, who, kept, &unread.pages);
        let last = self.kept.last().map(|kept| (&kept.maps, &kept.volumes));
        let refs = writer.write(&checkpoint.volumes, last)?;
        let kept = self.kept.iter().map(|kept| &kept.segments);
        let segments = &checkpoint.segments;
        let segments = segments::store(&*self.disk, drive, segments, kept, &unread.segments)?;
        let bytes = format::encode(checkpoint, &refs, &segments);
        discard(&*self.disk, TEMPORARY)?;
        let file = self.disk.create(TEMPORARY, Access::Cached)?;
        file.write_at(0, &bytes)?;
        file.sync()?;
        if !reads_back(&*file, &bytes)? {
            return Err(ManifestError::Garbled);
        }
        self.disk.rename(TEMPORARY, &path_of(checkpoint.sequence))?;
        self.disk.sync_dir(MANIFEST_DIRECTORY).map_err(DiskError::of_sync)?;
        if let Some(last) = self.kept.last_mut() {
            last.volumes = RecordedBlocks::default();
        }
        self.highest = checkpoint.sequence;
        self.kept.push(RetainedManifest::of(checkpoint, refs, segments));
        while self.kept.len() > KEPT {
            self.stale.push(self.kept.remove(0).sequence);
        }
        self.unread.retain(&self.kept);
        Ok(self.unlink_stale()?)
    }

    /// The lowest log segment that a replay from a retained manifest may need. Lower segments
    /// matter only for their inline shards.
    #[must_use]
    pub(crate) fn first_segment(&self) -> u32 {
        self.kept.iter().map(|kept| kept.log.first_segment()).min().unwrap_or(0)
    }

    /// Whether a retained manifest refers to `run`.
    #[must_use]
    pub fn names(&self, run: RunId) -> bool {
        self.kept.iter().any(|kept| kept.runs.contains(&run))
    }
}

impl std::fmt::Debug for ManifestStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kept: Vec<u64> = self.kept.iter().map(|kept| kept.sequence).collect();
        write!(f, "ManifestStore(kept {kept:?}, stale {:?})", self.stale)
    }
}

/// The newest intact manifest, without its pages. If `drive` is given, the manifests of other
/// drives are skipped.
pub(crate) fn newest_readable(disk: &dyn Disk, drive: Option<DriveId>) -> Option<Checkpoint> {
    list(disk).ok()?.into_iter().rev().find_map(|sequence| {
        let bytes = read_file(disk, &path_of(sequence), u64::MAX).ok()?;
        let (checkpoint, ..) = format::decode(&bytes).ok()?;
        drive.is_none_or(|drive| drive == checkpoint.drive).then_some(checkpoint)
    })
}

fn path_of(sequence: u64) -> String {
    format!("{MANIFEST_DIRECTORY}/{sequence:016x}{SUFFIX}")
}

/// The numbers of the manifest files, in ascending order.
fn list(disk: &dyn Disk) -> Result<Vec<u64>, DiskError> {
    let names = match disk.list(MANIFEST_DIRECTORY) {
        Err(error) if error.is_not_found() => return Ok(Vec::new()),
        other => other?,
    };
    let number = |name: &String| u64::from_str_radix(name.strip_suffix(SUFFIX)?, 16).ok();
    let mut numbers: Vec<u64> = names.iter().filter_map(number).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Whether the medium holds these bytes.
fn reads_back(file: &dyn DiskFile, written: &[u8]) -> Result<bool, DiskError> {
    let mut read = vec![0; written.len()];
    match file.read_medium(0, &mut read) {
        Err(error) if error.means_corruption() => Ok(false),
        other => other.map(|()| read == written),
    }
}

/// Reads one manifest without its pages. The inner error says why it cannot be used.
fn load(
    disk: &dyn Disk,
    drive: DriveId,
    sequence: u64,
) -> Result<Result<(Checkpoint, MapRefs, segments::SegmentPages), String>, DiskError> {
    let bytes = match read_file(disk, &path_of(sequence), u64::MAX) {
        Err(error) if error.means_corruption() => return Ok(Err(error.to_string())),
        other => other?,
    };
    let decoded = match format::decode(&bytes) {
        Err(error) => return Ok(Err(error.to_string())),
        Ok(decoded) => decoded,
    };
    let found = (decoded.0.drive, decoded.0.sequence);
    if found != (drive, sequence) {
        return Ok(Err(format!("it is manifest {} of {}", found.1, found.0)));
    }
    Ok(Ok(decoded))
}

/// Pads with zeros to whole blocks. For a partial block the kernel would first read the rest, so a
/// bad sector there would make every write to it fail.
fn fill_blocks(bytes: &mut Vec<u8>) {
    bytes.resize(bytes.len().next_multiple_of(BLOCK), 0);
}
