//! The scrub of the retained manifests and of the pages and patches that they refer to. Both
//! manifests share the pages and patches, and nothing else reads them while the drive runs. The
//! next manifest rewrites corrupt ones from the state in memory.
//!
//! A drive retains its two newest manifests. A *page* is a piece of a volume's allocation bitmap,
//! or of the table of log segments. A *patch* lists later changes to bitmap pages. Both are stored
//! in *slots*, which are fixed-size ranges of a file.

use std::collections::BTreeMap;

use holdfast_types::DriveId;

use crate::{
    device::{Access, Disk, DiskError},
    volume::read::Medium,
};

use super::{
    ManifestStore, RetainedManifest, format,
    pages::PAGE_BYTES,
    path_of,
    segments::{SEGMENTS, SLOT_BYTES},
    span::SlotSpan,
};

/// A position of this scrub. The manifests come first, by number, and then their pages, by slot.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ManifestScrubPosition {
    /// A manifest.
    Manifest(u64),
    /// A bitmap page or a patch.
    Map(u32),
    /// A page of segments.
    Segments(u32),
}

impl Default for ManifestScrubPosition {
    fn default() -> Self {
        Self::Manifest(0)
    }
}

/// The result of one step.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ManifestScrubStep {
    /// Where the next step starts; `None` if everything was read.
    pub next: Option<ManifestScrubPosition>,
    /// Bytes read.
    pub bytes: u64,
    /// The number of corrupt manifests, pages and patches.
    pub unread: usize,
}

impl ManifestStore {
    /// Verifies about `budget` bytes from the medium, starting at `from`. No later manifest reuses
    /// a corrupt page or patch, so nothing refers to it after two more manifests.
    ///
    /// # Errors
    /// When the device fails, or there is no descriptor left.
    pub(crate) fn scrub_step(
        &mut self,
        drive: DriveId,
        from: ManifestScrubPosition,
        budget: u64,
    ) -> Result<ManifestScrubStep, DiskError> {
        let mut looked = ManifestScrubStep::default();
        for (spot, span) in named(&self.kept).range(from..) {
            if looked.bytes >= budget {
                looked.next = Some(*spot);
                break;
            }
            let (pages, segments) = (&mut self.unread.pages, &mut self.unread.segments);
            let (is_right, unread) = match spot {
                ManifestScrubPosition::Manifest(sequence) => {
                    let (is_right, bytes) = reads(&*self.disk, *sequence)?;
                    looked.bytes += bytes;
                    (is_right, pages)
                }
                ManifestScrubPosition::Map(_) => {
                    let file = (&*self.pages, PAGE_BYTES);
                    (span.read(file, Medium::Device, drive)?.is_some(), pages)
                }
                ManifestScrubPosition::Segments(_) => {
                    match self.disk.open(SEGMENTS, Access::Cached) {
                        Err(error) if error.is_not_found() => (false, segments),
                        file => {
                            let file = (&*file?, SLOT_BYTES as usize);
                            (span.read(file, Medium::Device, drive)?.is_some(), segments)
                        }
                    }
                }
            };
            looked.bytes += u64::from(span.bytes);
            if !is_right {
                tracing::warn!(%drive, ?spot, "data referenced by the manifests is corrupt; \
                                               rewriting it");
                looked.unread += 1;
                unread.extend(span.slots);
            }
        }
        Ok(looked)
    }
}

/// The manifests and their pages and patches, each once.
fn named(kept: &[RetainedManifest]) -> BTreeMap<ManifestScrubPosition, SlotSpan<'_>> {
    let mut all = BTreeMap::new();
    for kept in kept {
        let itself = SlotSpan { slots: &[], bytes: 0, checksum: 0 };
        all.insert(ManifestScrubPosition::Manifest(kept.sequence), itself);
        let maps = kept.maps.spans().map(|span| (ManifestScrubPosition::Map(span.slots[0]), span));
        all.extend(maps);
        let segments = kept.segments.pages.values().map(super::segments::SegmentPage::span);
        all.extend(segments.map(|span| (ManifestScrubPosition::Segments(span.slots[0]), span)));
    }
    all
}

/// Whether a manifest is intact on the medium, and its length.
fn reads(disk: &dyn Disk, sequence: u64) -> Result<(bool, u64), DiskError> {
    let read = disk.open(&path_of(sequence), Access::Cached).and_then(|file| {
        let mut bytes = vec![0; file.len()? as usize];
        file.read_medium(0, &mut bytes).map(|()| bytes)
    });
    match read {
        Err(error) if error.means_corruption() => Ok((false, 0)),
        read => read.map(|bytes| (format::is_whole(&bytes), bytes.len() as u64)),
    }
}
