//! The last incarnation of each drive of the cluster, as far as this node knows: the drive's open
//! count, and the node and directory where it was opened.
//!
//! The count reveals a drive that was rolled back to an older copy (INV-MEMBER-3), and the location
//! finds a drive that was moved. A starting node takes three steps:
//!
//! 1. It reads the counts from its own drives, and queries its peers for theirs.
//! 2. It opens each drive, unless the drive's own count is below the known one.
//! 3. It stores the new counts on its drives and sends them to its peers, which store them too.
//!    Only then do the drives serve.
//!
//! The file `opens` on each drive has a line `<drive> <count> <node> <path>` for every drive,
//! sorted by ID. The last two fields are optional. Further lines record each drive's disk
//! ([`crate::drives::disk_locations`]). The file is replaced atomically and durably. Its first line
//! has a checksum. A corrupt file is ignored, because other drives have copies.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use futures::future::join_all;
use holdfast_drive::device::{Disk, read_file};
use holdfast_drive_api::DriveFacts;
use holdfast_engine::{DriveLocations, Engine};
use holdfast_fabric::{PeerList, RemoteNode};
use holdfast_jobs::{Worker, WorkerError};
use holdfast_macros::dyn_async;
use holdfast_placement::{Layout, layout::DOCUMENT_BYTES_MAX};
use holdfast_proto::{v1, value};
use holdfast_types::{DriveId, NodeIndex};
use ring::digest::{SHA256, digest};

use crate::drives::{
    cluster_record,
    directories::DriveDirectories,
    directory_contents::{DirectoryContents, survey_directory},
    disk_locations::{DiskLocation, DiskLocations},
    expected_mounts::{self, write_mount_marker},
    file_names::INCARNATIONS,
    mounts::is_memory,
    path_checks::needs_note,
    storage::Storage,
};

/// The size limit of the file, which names as many paths as the layout document does.
const FILE_BYTES_MAX: u64 = DOCUMENT_BYTES_MAX as u64;

/// An open count above this limit can only come from corruption. Such a count is ignored, because
/// it would keep the drive closed forever.
const COUNT_MAX: u64 = 1 << 48;

/// The time that peers have to reply before drives are opened, and again before they serve. The
/// node starts without the replies of unreachable peers.
pub const TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before a failed query to a peer is retried, for example while it is connecting.
const AGAIN: Duration = Duration::from_millis(100);

/// How often a process without drives queries the drives' locations, because no node sends them to
/// it.
const FOLLOW_EVERY: Duration = Duration::from_secs(10);

/// A directory on a node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DriveLocation {
    /// The node's URL in the layout.
    pub node: String,
    /// The directory's path.
    pub path: String,
}

/// The last known opening of a drive.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Incarnation {
    /// The drive's open count.
    pub count: u64,
    /// Where it was opened; `None` if no node has reported that.
    pub place: Option<DriveLocation>,
}

impl Incarnation {
    /// Merges a reported incarnation, and returns whether this one changed. The higher count wins.
    fn absorb(&mut self, reported: Self) -> bool {
        if reported.count != self.count {
            let is_newer = reported.count > self.count;
            if is_newer {
                *self = reported;
            }
            return is_newer;
        }
        match (&self.place, reported.place) {
            (None, Some(place)) => self.place = Some(place),
            // A drive and its copy were opened on two nodes that could not reach each other, so
            // each may lack writes that the other accepted. Raising the count above both makes both
            // stale. Every node picks the same location.
            (Some(here), Some(there)) if here.node != there.node => {
                *self = Self { count: self.count + 1, place: Some(here.clone().min(there)) };
            }
            _ => return false,
        }
        true
    }
}

/// The incarnations that this node knows.
#[derive(Default)]
pub struct Incarnations {
    known: Mutex<KnownDrives>,
    /// Held while files are written.
    writing: Mutex<()>,
}

#[derive(Default)]
struct KnownDrives {
    last: BTreeMap<DriveId, Incarnation>,
    sites: DiskLocations,
    /// The mount points whose marker file (see `expected_mounts`) could not be written, so that
    /// each gets only one warning.
    unnoted: BTreeSet<PathBuf>,
    /// Whether something changed since the files were written.
    is_dirty: bool,
    /// The engine is told each new count at once, because its writes have to allow for recent
    /// restarts of drives.
    engine: Weak<Engine>,
}

impl Incarnations {
    /// Reads the `opens` files in `paths`. Each drive gets its highest count, because a lower one
    /// comes from an older file.
    #[must_use]
    pub fn load(storage: &dyn Storage, paths: &[String]) -> Arc<Self> {
        let incarnations = Self::default();
        incarnations.read(storage, paths);
        Arc::new(incarnations)
    }

    /// Merges the `opens` files in `paths`, whose disks may have been mounted since the start.
    /// Blocks.
    pub fn read(&self, storage: &dyn Storage, paths: &[String]) {
        for disk in paths.iter().filter_map(|path| storage.open(path).ok()) {
            self.read_disk(&*disk);
        }
    }

    fn read_disk(&self, disk: &dyn Disk) {
        let Ok(bytes) = read_file(disk, INCARNATIONS, FILE_BYTES_MAX) else { return };
        let text = String::from_utf8_lossy(&bytes);
        // The files of earlier releases have no checksum.
        let parts = text.strip_prefix("sum ").and_then(|rest| rest.split_once('\n'));
        if parts.is_some_and(|(sum, lines)| checksum(lines) != sum) {
            tracing::warn!(path = %disk.name(), "ignoring a corrupt file of open counts");
            return;
        }
        self.learn(parse(&bytes));
        text.lines().for_each(|line| self.known().sites.read(line));
    }

    /// Locks the known incarnations. Poisoning is ignored, because the lock guards no value that a
    /// panic could leave half changed.
    fn known(&self) -> MutexGuard<'_, KnownDrives> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last incarnation of a drive, with count 0 if none is known.
    #[must_use]
    pub fn of(&self, drive: DriveId) -> Incarnation {
        self.known().last.get(&drive).cloned().unwrap_or_default()
    }

    /// The node and path where a drive was last opened, or else those of its slot in the layout.
    /// `None` if the drive is not in the layout.
    #[must_use]
    pub fn place_of(&self, layout: &Layout, drive: DriveId) -> Option<(NodeIndex, String)> {
        let (set, at) = layout.slot_of(drive)?;
        let reported = self.of(drive).place;
        let reported = reported.and_then(|place| Some((layout.node(&place.node)?, place.path)));
        Some(reported.unwrap_or_else(|| (set.drives[at].node, set.drives[at].path.clone())))
    }

    /// The node and path where each drive was last opened, for the drives where that is known.
    #[must_use]
    pub fn locations(&self, layout: &Layout) -> DriveLocations {
        let known = self.known();
        let place = |(drive, open): (&DriveId, &Incarnation)| {
            let DriveLocation { node, path } = open.place.as_ref()?;
            Some((*drive, (layout.node(node)?, path.as_str().into())))
        };
        known.last.iter().filter_map(place).collect()
    }

    /// Passes all counts on to the engine, now and whenever they rise.
    pub(crate) fn report_to(&self, engine: &Arc<Engine>) {
        let mut known = self.known();
        known.engine = Arc::downgrade(engine);
        for (drive, open) in &known.last {
            engine.membership.note_open_count(*drive, open.count);
        }
    }

    /// Merges reported incarnations. Counts never fall.
    pub fn learn(&self, reported: impl IntoIterator<Item = (DriveId, Incarnation)>) {
        let mut known = self.known();
        for (drive, open) in reported.into_iter().filter(|(_, open)| open.count <= COUNT_MAX) {
            if let Some(engine) = known.engine.upgrade() {
                engine.membership.note_open_count(drive, open.count);
            }
            let is_news = known.last.entry(drive).or_default().absorb(open);
            known.is_dirty |= is_news;
        }
    }

    /// Records the disks that this node's drives are on, and writes their mount markers and the
    /// cluster record. Blocks.
    pub fn see(&self, storage: &dyn Storage, own: &[(DriveId, Incarnation)]) {
        let Some(mounts) = storage.mounts() else { return };
        let find = |(drive, open): &(DriveId, Incarnation)| {
            let path = &open.place.as_ref()?.path;
            let ground = mounts.locate(Path::new(path))?;
            // Something may have been mounted over the drive since it was opened.
            match survey_directory(storage, path) {
                DirectoryContents::Formatted { drive: found, cluster, .. } if found == *drive => {
                    Some((*drive, open.count, cluster, ground))
                }
                _ => None,
            }
        };
        let found: Vec<_> = own.iter().filter_map(find).collect();
        if found.is_empty() {
            return;
        }
        let served: Vec<_> = found.iter().map(|(_, _, cluster, at)| (*cluster, at)).collect();
        let has_record = cluster_record::of_service(&served)
            .is_some_and(|(path, text)| expected_mounts::keep(&path, &text).is_ok());
        for (drive, count, _, ground) in &found {
            let clusters = match has_record {
                true => String::new(),
                false => cluster_record::marker_lines(&served, &ground.point),
            };
            // Failing to write the marker is not worth a warning if several drives share the file
            // system. That setup was allowed, and those drives go missing together.
            let is_alone = found.iter().filter(|(.., it)| it.point == ground.point).count() == 1;
            if let Err(error) = write_mount_marker(ground, &clusters)
                && is_alone
            {
                self.tell_unnoted(&ground.point, &error);
            }
            self.learn_disk_location(*drive, *count, DiskLocation::from(ground.clone()));
        }
    }

    /// Warns once about a mount point whose marker could not be written, unless the mount point
    /// needs no marker.
    fn tell_unnoted(&self, point: &Path, error: &io::Error) {
        let is_new = self.known().unnoted.insert(point.to_owned());
        if is_new && needs_note(point) {
            tracing::warn!(
                "there is no record that a disk belongs at {0}, so starting without the disk \
                 could format the directory as a new drive; add an entry to /etc/fstab, or let \
                 this user write to /var/lib/holdfast ({error})",
                point.display()
            );
        }
    }

    /// Records the disk that a drive was on under the open count `count`.
    pub(crate) fn learn_disk_location(&self, drive: DriveId, count: u64, site: DiskLocation) {
        let mut known = self.known();
        let is_news = known.sites.learn(drive, count, site);
        known.is_dirty |= is_news;
    }

    /// The disk that a drive was on when it was last opened; `None` if no node has reported it.
    #[must_use]
    pub(crate) fn disk_location_of(&self, drive: DriveId) -> Option<DiskLocation> {
        self.known().sites.of(drive).cloned()
    }

    /// The last disk location of each of a node's drives, by directory. If several drives were last
    /// in one directory, the location with the shortest `within` wins, which prefers a drive with
    /// its own file system.
    #[must_use]
    pub(crate) fn last_locations(
        &self,
        layout: &Layout,
        node: NodeIndex,
    ) -> BTreeMap<String, DiskLocation> {
        let mut locations: BTreeMap<String, DiskLocation> = BTreeMap::new();
        for drive in layout.active_sets().flat_map(|set| &set.drives).map(|slot| slot.drive) {
            let last = self.place_of(layout, drive).filter(|(last, _)| *last == node);
            if let (Some((_, path)), Some(site)) = (last, self.disk_location_of(drive)) {
                let known = locations.entry(path).or_insert_with(|| site.clone());
                if site.within.len() < known.within.len() {
                    *known = site;
                }
            }
        }
        locations
    }

    /// The drives of the cluster that were in memory when they were opened last.
    pub(crate) fn drives_in_memory(&self, layout: &Layout) -> impl Iterator<Item = DriveId> {
        let drives = layout.active_sets().flat_map(|set| &set.drives).map(|slot| slot.drive);
        drives
            .filter(|drive| self.disk_location_of(*drive).is_some_and(|site| is_memory(&site.disk)))
    }

    /// Merges the incarnations in a peer's message, and ignores malformed ones.
    pub(crate) fn learn_wire(&self, reported: Vec<v1::DriveIncarnation>) {
        let read = |one: v1::DriveIncarnation| {
            let id = value::read_id(&one.drive, "drive").ok()?;
            let site = DiskLocation { within: one.within, disk: one.disk };
            self.learn_disk_location(DriveId::from_bytes(id), one.open_count, site);
            let place = DriveLocation { node: one.node, path: one.path };
            let place = Some(place).filter(|place| !place.node.is_empty());
            Some((DriveId::from_bytes(id), Incarnation { count: one.open_count, place }))
        };
        // `read` takes the lock too, so it must finish before `learn` takes it.
        let reported: Vec<_> = reported.into_iter().filter_map(read).collect();
        self.learn(reported);
    }

    /// All known incarnations, for a message to a peer.
    #[must_use]
    pub(crate) fn to_wire(&self) -> Vec<v1::DriveIncarnation> {
        let known = self.known();
        known.last.iter().map(|(drive, open)| wire(*drive, open, known.sites.of(*drive))).collect()
    }

    /// Forgets the drives that are not in `layout`, because their IDs never serve again.
    pub fn retain(&self, layout: &Layout) {
        let mut known = self.known();
        let before = known.last.len();
        known.last.retain(|drive, _| layout.slot_of(*drive).is_some());
        known.is_dirty |= known.last.len() < before;
        known.sites.retain(|drive| layout.slot_of(drive).is_some());
    }

    /// Writes the incarnations to every drive of this node, if they have changed. Blocks.
    ///
    /// # Errors
    /// When the write failed on every drive. The node that reported the counts must learn of that.
    pub fn keep(&self, directories: &DriveDirectories) -> Result<(), String> {
        // A caller that finds nothing to write must not return while another is still writing.
        let _alone = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if !directories.has_cluster() {
            // A disk that was mounted since the start may have higher counts, which the write below
            // would overwrite.
            self.read(directories.storage(), &directories.paths());
        }
        let text = {
            let mut known = self.known();
            if !std::mem::take(&mut known.is_dirty) {
                return Ok(());
            }
            text(&known.last) + &known.sites.text()
        };
        let text = format!("sum {}\n{text}", checksum(&text));
        let (kept, why) = directories.keep(INCARNATIONS, text.as_bytes());
        if kept > 0 {
            return Ok(());
        }
        // No drive is formatted yet, or every write failed. The next report from a peer, or the
        // reconciler, retries.
        self.known().is_dirty = true;
        why.map_or(Ok(()), |why| Err(format!("cannot save the drives' open counts: {why}")))
    }
}

/// The open counts in the file of one drive.
pub(super) fn open_counts(disk: &dyn Disk) -> Vec<(DriveId, u64)> {
    let incarnations = Incarnations::default();
    incarnations.read_disk(disk);
    incarnations.known().last.iter().map(|(drive, last)| (*drive, last.count)).collect()
}

/// The incarnations of the drives that are open at `node`. A hung drive reports no open count, and
/// is left out.
#[must_use]
pub fn of_facts(node: &str, facts: &[DriveFacts]) -> Vec<(DriveId, Incarnation)> {
    let is_open = |facts: &&DriveFacts| facts.open_count > 0;
    let open = |facts: &DriveFacts| {
        let place = DriveLocation { node: node.to_owned(), path: facts.path.clone() };
        (facts.drive, Incarnation { count: facts.open_count, place: Some(place) })
    };
    facts.iter().filter(is_open).map(open).collect()
}

/// Sends the incarnations of this node's drives (`own`) to every peer, which stores them, and
/// merges those that the peer knows. Gives up on a peer after `timeout`.
#[dyn_async]
pub async fn exchange(
    incarnations: &Incarnations,
    peers: &[Arc<RemoteNode>],
    own: &[(DriveId, Incarnation)],
    timeout: Duration,
) {
    let tell = |(drive, open): &(DriveId, Incarnation)| {
        wire(*drive, open, incarnations.disk_location_of(*drive).as_ref())
    };
    let reported: Vec<_> = own.iter().map(tell).collect();
    let each = peers.iter().map(|peer| async {
        let answered = async {
            loop {
                if let Ok(reply) = peer.survey(reported.clone()).await {
                    return reply;
                }
                tokio::time::sleep(AGAIN).await;
            }
        };
        if let Ok(reply) = tokio::time::timeout(timeout, answered).await {
            incarnations.learn_wire(reply.incarnations);
        }
    });
    join_all(each).await;
}

/// The worker that keeps the drives' locations current in a process without drives.
pub struct DriveLocator {
    engine: Arc<Engine>,
    peers: PeerList,
    incarnations: Incarnations,
}

impl DriveLocator {
    /// A worker that asks `peers` where their drives are.
    pub fn new(engine: Arc<Engine>, peers: PeerList) -> Self {
        Self { engine, peers, incarnations: Incarnations::default() }
    }
}

#[dyn_async]
impl Worker for DriveLocator {
    fn name(&self) -> &'static str {
        "drive-locations"
    }

    fn pause(&self) -> Duration {
        FOLLOW_EVERY
    }

    async fn round(&mut self) -> Result<(), WorkerError> {
        exchange(&self.incarnations, &self.peers.now(), &[], TIMEOUT).await;
        let places = self.incarnations.locations(&self.engine.membership.current_layout());
        self.engine.membership.locate_drives(places).await;
        Ok(())
    }
}

fn wire(drive: DriveId, open: &Incarnation, site: Option<&DiskLocation>) -> v1::DriveIncarnation {
    let (place, site) = (open.place.as_ref(), site.cloned().unwrap_or_default());
    v1::DriveIncarnation {
        drive: value::id(drive.to_bytes()),
        open_count: open.count,
        node: place.map_or_else(String::new, |place| place.node.clone()),
        path: place.map_or_else(String::new, |place| place.path.clone()),
        within: site.within,
        disk: site.disk,
    }
}

fn text(last: &BTreeMap<DriveId, Incarnation>) -> String {
    let mut text = String::new();
    for (drive, Incarnation { count, place }) in last {
        let place = place.as_ref().map(|place| format!(" {} {}", place.node, place.path));
        writeln!(text, "{drive} {count}{}", place.unwrap_or_default())
            .expect("writing to a string does not fail");
    }
    text
}

/// The checksum in a drive's text files.
pub(super) fn checksum(text: &str) -> String {
    let hash = digest(&SHA256, text.as_bytes());
    let first = hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    format!("{:016x}", u64::from_be_bytes(*first))
}

/// Reads the text of a file, and ignores incomplete lines.
fn parse(bytes: &[u8]) -> Vec<(DriveId, Incarnation)> {
    let line = |line: &str| {
        let (drive, rest) = line.split_once(' ')?;
        let (count, place) = match rest.split_once(' ') {
            Some((count, place)) => (count, Some(place.split_once(' ')?)),
            None => (rest, None),
        };
        let place =
            place.map(|(node, path)| DriveLocation { node: node.into(), path: path.into() });
        Some((drive.parse().ok()?, Incarnation { count: count.parse().ok()?, place }))
    };
    String::from_utf8_lossy(bytes).lines().filter_map(line).collect()
}

#[cfg(test)]
mod tests {
    use holdfast_types::mutant::{CountingAllocator, fuzz_parser};

    use super::*;

    /// The allocator for all tests of this crate.
    #[global_allocator]
    static ALLOCATOR: CountingAllocator = CountingAllocator;
    use crate::drives::local_storage::LocalStorage;

    fn open(count: u64, node: &str) -> Incarnation {
        let place = DriveLocation { node: node.to_owned(), path: "/mnt/with space".to_owned() };
        Incarnation { count, place: (!node.is_empty()).then_some(place) }
    }

    /// Goal: the highest reported count wins in any order, and is preserved in the file and in
    /// messages to peers. Method: learn counts out of order. Then read the files of two
    /// directories, of which one is older, and both have a torn last line.
    #[test]
    fn the_most_that_anyone_said_counts() {
        let incarnations = Incarnations::default();
        incarnations.learn([(DriveId(1), open(4, "http://a:1")), (DriveId(2), open(9, ""))]);
        incarnations.learn([(DriveId(1), open(3, "http://b:1")), (DriveId(3), open(1, ""))]);
        assert_eq!([1, 2, 3, 4].map(|n| incarnations.of(DriveId(n)).count), [4, 9, 1, 0]);
        assert_eq!(incarnations.of(DriveId(1)), open(4, "http://a:1"));
        let heard = Incarnations::default();
        heard.learn_wire(incarnations.to_wire());
        let odd =
            v1::DriveIncarnation { drive: vec![1, 2].into(), open_count: 7, ..Default::default() };
        heard.learn_wire(vec![odd]);
        assert_eq!(heard.to_wire(), incarnations.to_wire());

        let dir = tempfile::tempdir().expect("a folder");
        let path = |n: u32| dir.path().join(n.to_string()).display().to_string();
        let paths = [1, 2, 3].map(path);
        let whole = text(&incarnations.known().last);
        let older = [(DriveId(1), open(2, "http://c:1")), (DriveId(2), open(8, ""))];
        let older = text(&older.into_iter().chain([(DriveId(5), open(6, ""))]).collect());
        for (path, text) in paths.iter().zip([&whole, &older]) {
            std::fs::create_dir(path).expect("created");
            std::fs::write(format!("{path}/{INCARNATIONS}"), format!("{text}0000 torn"))
                .expect("written");
        }
        let read = Incarnations::load(&LocalStorage, &paths);
        assert_eq!([1, 2, 3, 5].map(|n| read.of(DriveId(n)).count), [4, 9, 1, 6]);
        assert_eq!(read.of(DriveId(1)), open(4, "http://a:1"));
    }

    /// Goal: if a drive and its copy are opened on two nodes at once, all nodes treat both as stale
    /// and choose the same location. Method: both reports in both orders, repeated.
    #[test]
    fn of_two_opens_with_one_count_neither_is_the_last() {
        let (one, other) = (open(6, "http://a:1"), open(6, "http://b:1"));
        for reported in [[&one, &other, &one, &other], [&other, &one, &one, &other]] {
            let incarnations = Incarnations::default();
            incarnations.learn(reported.into_iter().map(|open| (DriveId(1), open.clone())));
            assert_eq!(incarnations.of(DriveId(1)), open(7, "http://a:1"));
        }
        let alone = Incarnations::default();
        alone.learn([
            (DriveId(1), open(6, "")),
            (DriveId(1), one.clone()),
            (DriveId(1), one.clone()),
        ]);
        assert_eq!(alone.of(DriveId(1)), one, "one node that repeats itself is no copy");
    }

    /// Goal: any file without a checksum can be loaded safely, and what was loaded is written and
    /// read back unchanged. Method: seeded random mutations of valid lines, some of which have the
    /// highest allowed count.
    #[test]
    fn odd_files_do_no_harm() {
        let most = ["http://a:1", "http://b:1"].map(|node| (DriveId(1), open(COUNT_MAX, node)));
        let lines = most.into_iter().chain([(DriveId(2), open(3, ""))]);
        let lines = lines.map(|(drive, open)| text(&[(drive, open)].into()));
        fuzz_parser("opens", 5_000, &[lines.collect::<String>().into_bytes()], |bytes| {
            let incarnations = Incarnations::default();
            incarnations.learn(parse(bytes));
            let known = incarnations.known().last.clone();
            assert!(known.values().all(|open| open.count <= COUNT_MAX + 1));
            let again: BTreeMap<_, _> = parse(text(&known).as_bytes()).into_iter().collect();
            // A `\r` may be parsed as part of a Windows line ending, and is then lost.
            assert!(bytes.contains(&b'\r') || again == known);
            !known.is_empty()
        });
    }
}
