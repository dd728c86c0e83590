//! Blocks of a drive's files that hold bytes of live shards, and the damage done to them.
//!
//! Corruption of dead bytes is never detected, and a drive has dead bytes even if nothing was
//! deleted: an interrupted upload or an earlier encoding leaves them. The cluster therefore says
//! which shards are live, and a shard is chosen only if exactly one place on the drive can be it.
//! Extent headers are left alone, because no shard is lost with one.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, OpenOptions},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail};
use holdfast_drive::volume::extent::ExtentHeader;
use holdfast_types::Geometry;
use memchr::memmem;
use rand::{Rng, seq::SliceRandom as _};
use serde::Serialize;

use crate::bench::content::Content;

/// Bytes of a block.
const BLOCK: usize = 4096;

/// A file is read so many bytes at a time.
const READ_BYTES: usize = 256 * BLOCK;

/// A shard that a drive is known to hold.
pub(crate) struct LiveShard {
    /// The key of its object, which has a single part.
    pub key: String,
    /// Its index. Data shards come first.
    pub index: u8,
    /// The current encoding of the object.
    pub geometry: Geometry,
    /// Whether it is stored in the log.
    pub is_inline: bool,
}

impl LiveShard {
    /// The bytes of a data shard of an object with one stripe.
    fn payload(&self, content: &Content) -> Vec<u8> {
        let body = content.of(&self.key, self.geometry.size).into_vec();
        let mut shards = body.chunks(self.geometry.payload_len(0) as usize);
        shards.nth(self.index.into()).unwrap_or_default().to_vec()
    }

    /// The blocks of `file` that lie entirely within the `len` bytes at `offset`.
    fn victims(&self, file: &Path, offset: usize, len: usize) -> Vec<Victim> {
        let victim = |block| Victim { file: file.to_owned(), block, shard: self.key.clone() };
        (offset.div_ceil(BLOCK)..(offset + len) / BLOCK).map(victim).collect()
    }
}

/// A block of a live shard.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Victim {
    file: PathBuf,
    block: usize,
    /// Tells the drive's shards apart.
    shard: String,
}

/// What was done.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Damage {
    /// Blocks of which a bit flipped.
    pub flipped: usize,
    /// Blocks that read as zeros.
    pub zeroed: usize,
    /// Blocks that stand in each other's place.
    pub swapped: usize,
    /// Of all these, blocks of the log; the others are of volumes.
    pub in_log: usize,
    /// Shards they are of.
    #[serde(skip)]
    pub shards: usize,
}

impl Damage {
    /// Blocks that are other ones now.
    pub const fn blocks(&self) -> usize {
        self.flipped + self.zeroed + self.swapped
    }

    /// Adds what was done to another drive.
    pub fn add(&mut self, other: Self) {
        self.flipped += other.flipped;
        self.zeroed += other.zeroed;
        self.swapped += other.swapped;
        self.in_log += other.in_log;
        self.shards += other.shards;
    }
}

/// Blocks of the `live` shards that are in the volumes of the drive at `path`.
pub(crate) fn in_volumes(path: &Path, live: &[LiveShard]) -> Result<Vec<Victim>> {
    let mut extents = Vec::new();
    for file in files(&path.join("volumes"))? {
        each_block(&file, |block, bytes| {
            if let Ok(header) = ExtentHeader::decode(bytes) {
                extents.push((header, file.clone(), (block + 1) * BLOCK));
            }
        })?;
    }
    let mut found = Vec::new();
    for shard in live.iter().filter(|shard| !shard.is_inline) {
        let places = extents.iter().filter(|(header, ..)| {
            header.key.name == shard.key.as_bytes()
                && header.geometry.data_shards == shard.geometry.data_shards
        });
        if let [(_, file, offset)] = places.collect::<Vec<_>>()[..] {
            found.extend(shard.victims(file, *offset, shard.geometry.shard_len() as usize));
        }
    }
    Ok(found)
}

/// Blocks of the `live` data shards that are in the log of the drive at `path`.
pub(crate) fn in_log(path: &Path, live: &[LiveShard], content: &Content) -> Result<Vec<Victim>> {
    let mut segments = Vec::new();
    for file in files(&path.join("log"))? {
        let mut written = Vec::new();
        each_block(&file, |block, bytes| {
            written.extend_from_slice(&vec![0; block * BLOCK - written.len()]);
            written.extend_from_slice(bytes);
        })?;
        segments.push((file, written));
    }
    let mut found = Vec::new();
    for shard in live.iter().filter(|it| it.is_inline && it.index < it.geometry.data_shards) {
        let payload = shard.payload(content);
        let places = segments.iter().flat_map(|(file, written)| {
            memmem::find_iter(written, &payload).map(move |offset| (file, offset))
        });
        if let [(file, offset)] = places.collect::<Vec<_>>()[..] {
            found.extend(shard.victims(file, offset, payload.len()));
        }
    }
    Ok(found)
}

/// Changes `count` of `victims`.
pub fn damage(mut victims: Vec<Victim>, count: usize, random: &mut impl Rng) -> Result<Damage> {
    let all: BTreeSet<Victim> = victims.iter().cloned().collect();
    victims.shuffle(random);
    let mut done: BTreeSet<Victim> = BTreeSet::new();
    let (mut damage, mut touched) = (Damage::default(), BTreeMap::new());
    for victim in victims {
        if damage.blocks() == count {
            break;
        }
        if done.contains(&victim) {
            continue;
        }
        let next = Victim { block: victim.block + 1, ..victim.clone() };
        let twin = damage.blocks() + 2 <= count && all.contains(&next) && !done.contains(&next);
        let file = match touched.entry(victim.file.clone()) {
            std::collections::btree_map::Entry::Occupied(there) => there.into_mut(),
            std::collections::btree_map::Entry::Vacant(place) => place.insert(open(&victim.file)?),
        };
        let at = (victim.block * BLOCK) as u64;
        match random.random_range(0..3) {
            0 => {
                flip(file, at, random)?;
                damage.flipped += 1;
            }
            1 if twin && swap(file, at)? => {
                damage.swapped += 2;
                done.insert(next);
            }
            _ => {
                file.write_all_at(&[0; BLOCK], at)?;
                damage.zeroed += 1;
            }
        }
        done.insert(victim);
    }
    if damage.blocks() != count {
        bail!("only {} blocks hold live bytes, of {count}", all.len());
    }
    damage.shards = done.iter().map(|victim| &victim.shard).collect::<BTreeSet<_>>().len();
    touched.values().try_for_each(File::sync_all)?;
    Ok(damage)
}

/// Flips a bit of a byte that is not zero: what lies behind a shard's end is.
fn flip(file: &File, at: u64, random: &mut impl Rng) -> Result<()> {
    let mut bytes = [0; BLOCK];
    file.read_exact_at(&mut bytes, at)?;
    let live: Vec<usize> = (0..BLOCK).filter(|place| bytes[*place] != 0).collect();
    let place = *live.get(random.random_range(0..live.len().max(1))).context("a block of zeros")?;
    bytes[place] ^= 1 << random.random_range(0..8);
    file.write_all_at(&bytes, at)?;
    Ok(())
}

/// Swaps a block with the next; false when they hold the same.
fn swap(file: &File, at: u64) -> Result<bool> {
    let (mut one, mut other) = ([0; BLOCK], [0; BLOCK]);
    file.read_exact_at(&mut one, at)?;
    file.read_exact_at(&mut other, at + BLOCK as u64)?;
    if one == other {
        return Ok(false);
    }
    file.write_all_at(&other, at)?;
    file.write_all_at(&one, at + BLOCK as u64)?;
    Ok(true)
}

fn open(path: &Path) -> Result<File> {
    let file = OpenOptions::new().read(true).write(true).open(path);
    file.with_context(|| format!("open {}", path.display()))
}

fn files(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(folder);
    let entries = entries.with_context(|| format!("read {}", folder.display()))?;
    let mut paths = Vec::new();
    for entry in entries {
        let path = entry?.path();
        // A file that is still being made has another name until it is whole.
        if path.extension().is_some_and(|end| end == "vol" || end == "seg") {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

/// Shows `look` the blocks of a file that are not all zeros, with their numbers.
fn each_block(path: &Path, mut look: impl FnMut(usize, &[u8])) -> Result<()> {
    let file = File::open(path).with_context(|| format!("open {}", path.display()))?;
    let blocks = file.metadata()?.len() as usize / BLOCK;
    let (mut buffer, mut block) = (vec![0; READ_BYTES], 0);
    while block < blocks {
        let now = (blocks - block).min(READ_BYTES / BLOCK);
        let piece = &mut buffer[..now * BLOCK];
        file.read_exact_at(piece, (block * BLOCK) as u64)?;
        let written =
            piece.chunks_exact(BLOCK).zip(block..).filter(|(bytes, _)| *bytes != [0; BLOCK]);
        written.for_each(|(bytes, at)| look(at, bytes));
        block += now;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use holdfast_types::{BucketId, DriveId, OperationId, RegisterKey, ShardIndex};
    use rand::SeedableRng as _;
    use rand_chacha::ChaCha8Rng;

    use super::*;

    /// The second shard of an object of twelve blocks.
    fn shard(key: &str, data_shards: u8, is_inline: bool) -> LiveShard {
        let geometry = Geometry::new(data_shards, 4, 12 * BLOCK as u64);
        LiveShard { key: key.to_owned(), index: 1, geometry, is_inline }
    }

    /// A header and eight blocks, of which the last ones are left from an older extent.
    fn extent(key: &str, data_shards: u8) -> Vec<u8> {
        let mut bytes = vec![0; 9 * BLOCK];
        ChaCha8Rng::seed_from_u64(1).fill(&mut bytes[..]);
        let header = ExtentHeader {
            operation: OperationId(1),
            drive: DriveId(1),
            shard: ShardIndex(1),
            ordinal: 0,
            geometry: shard(key, data_shards, false).geometry,
            key: RegisterKey::object(BucketId(1), key.as_bytes().to_vec()),
        };
        header.write_to(&mut bytes);
        bytes
    }

    fn drive_with(file: &str, bytes: &[u8]) -> tempfile::TempDir {
        let drive = tempfile::tempdir().expect("temporary directory");
        let file = drive.path().join(file);
        fs::create_dir(file.parent().expect("a directory")).expect("create");
        fs::write(file, bytes).expect("write");
        drive
    }

    fn blocks(victims: &[Victim]) -> Vec<usize> {
        victims.iter().map(|victim| victim.block).collect()
    }

    /// Goal: only live blocks of volumes are corrupted, and exactly as many as requested. Method:
    /// object a was re-encoded, b was written once, and c was uploaded twice.
    #[test]
    fn dead_extents_are_not_corrupted() {
        let extents = [("a", 2), ("a", 3), ("b", 3), ("c", 3), ("c", 3)];
        let before = extents.map(|(key, data_shards)| extent(key, data_shards)).concat();
        let drive = drive_with("volumes/1.vol", &before);
        let live = ["a", "b", "c"].map(|key| shard(key, 3, false));
        let victims = in_volumes(drive.path(), &live).expect("scan");
        assert_eq!(blocks(&victims), [10, 11, 12, 13, 19, 20, 21, 22]);
        let mut random = ChaCha8Rng::seed_from_u64(4);
        let done = damage(victims.clone(), 6, &mut random).expect("damage");
        assert_eq!((done.blocks(), done.shards), (6, 2));
        let after = fs::read(&victims[0].file).expect("read");
        let changed = after.chunks(BLOCK).zip(before.chunks(BLOCK)).filter(|(now, was)| now != was);
        assert_eq!(changed.count(), 6);
        assert!(damage(victims, 9, &mut random).is_err(), "more than there are");
    }

    /// Goal: only live blocks of the log are chosen. Method: object a was re-encoded, and its live
    /// shard begins within a block. Compaction has copied the shard of b.
    #[test]
    fn dead_log_records_are_not_chosen() {
        let content = Content::new(5);
        let records = [("a", 2), ("a", 3), ("b", 3), ("b", 3)];
        let records = records.map(|(key, width)| shard(key, width, true).payload(&content));
        let drive = drive_with("log/1.seg", &[records.join(&9), vec![0; BLOCK]].concat());
        let live = ["a", "b"].map(|key| shard(key, 3, true));
        assert_eq!(blocks(&in_log(drive.path(), &live, &content).expect("scan")), [7, 8, 9]);
    }
}
