//! Computes each drive's share of its file system, so that sums over drives count a shared file
//! system only once. The shares of offline drives are estimated.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_drive_api::DriveFacts;
use holdfast_types::{
    drive_path::volume_of,
    node_url::host_of,
    view::{DriveSpace, DriveView, disk_partners},
};

/// The last report of each drive to this process, by the drive's ID.
#[derive(Default)]
pub(super) struct DriveShares(BTreeMap<String, SpaceReport>);

/// What a drive has reported about its space.
#[derive(Clone, Copy)]
struct SpaceReport {
    /// The file system's ID and size. The size is included because directories with different
    /// quotas have the same ID.
    file_system: (u64, u64),
    used_bytes: u64,
    /// Free blocks in the drive's own files.
    own_free_bytes: u64,
    /// Free bytes of the file system, which its other drives can take, too.
    shared_free_bytes: u64,
    lacks_inodes: bool,
    /// False for a drive that is out of service.
    is_current: bool,
}

impl SpaceReport {
    fn of(facts: &DriveFacts) -> Self {
        let shared_free_bytes = facts.device.shared_free_bytes.min(facts.free_bytes);
        Self {
            file_system: (facts.device.file_system, facts.capacity_bytes),
            used_bytes: facts.used_bytes,
            own_free_bytes: facts.free_bytes - shared_free_bytes,
            shared_free_bytes,
            lacks_inodes: facts.device.lacks_inodes,
            is_current: facts.state.serves(),
        }
    }

    const fn outdated(self) -> Self {
        Self { is_current: false, lacks_inodes: false, ..self }
    }
}

impl DriveShares {
    /// Sets the share of every drive. `facts` are those of the drives that responded.
    pub(super) fn assign(&mut self, drives: &mut [DriveView], facts: &[&DriveFacts]) {
        // Drives that were replaced are forgotten.
        let last =
            |drive: &DriveView| Some((drive.drive.clone(), self.0.get(&drive.drive)?.outdated()));
        let mut reports: BTreeMap<_, _> = drives.iter().filter_map(last).collect();
        let reporting = facts.iter().filter(|facts| facts.capacity_bytes > 0);
        reports.extend(reporting.map(|facts| (facts.drive.to_string(), SpaceReport::of(facts))));
        self.0.clone_from(&reports);
        for drive in drives.iter().filter(|drive| !self.0.contains_key(&drive.drive)) {
            reports.extend(self.guess(drive, drives).map(|report| (drive.drive.clone(), report)));
        }
        let partners = disk_partners(drives);
        let mut pairs = partners.clone();
        pairs.retain(|first, second| *first < *second);
        let has_report = |at: usize| reports.contains_key(&drives[at].drive);
        let seconds = pairs.iter().filter(|(first, _)| has_report(**first));
        let seconds: BTreeSet<_> =
            seconds.map(|(_, second)| drives[*second].drive.clone()).collect();
        let shares = divide_file_systems(&reports, &seconds);
        let is_current =
            |drive: &DriveView| reports.get(&drive.drive).is_some_and(|it| it.is_current);
        let share_of = |at: usize| shares.get(drives[at].drive.as_str()).copied();
        // Estimates need the sizes of whole disks, so a partner's shards count as free for now.
        let disk_of = |at: usize| {
            let partner = partners.get(&at).and_then(|partner| share_of(*partner));
            let beside = partner.map_or(0, |it| it.used_bytes);
            share_of(at).map(|it| DriveSpace { free_bytes: it.free_bytes + beside, ..it })
        };
        let mut by_set = BTreeMap::<u32, Vec<DriveSpace>>::new();
        for (at, drive) in drives.iter().enumerate().filter(|(_, drive)| is_current(drive)) {
            by_set.entry(drive.set).or_default().extend(disk_of(at));
        }
        let space_of = |at: usize| {
            let others = by_set.get(&drives[at].set).map(Vec::as_slice).unwrap_or_default();
            if is_current(&drives[at]) { share_of(at) } else { Some(estimate(disk_of(at), others)) }
        };
        let spaces: Vec<_> = (0..drives.len()).map(space_of).collect();
        for (at, drive) in drives.iter_mut().enumerate() {
            let partner = partners.get(&at).filter(|_| !is_current(drive));
            let beside = partner.and_then(|other| spaces[*other]).map_or(0, |it| it.used_bytes);
            let free_bytes = |it: DriveSpace| it.free_bytes.saturating_sub(beside);
            drive.share = spaces[at].map(|it| DriveSpace { free_bytes: free_bytes(it), ..it });
        }
        for (first, second) in pairs {
            let [one, other] = split_disk([drives[first].space(), drives[second].space()]);
            drives[first].share = Some(one);
            drives[second].share = Some(other);
        }
    }

    /// Guesses a report for a drive that has never sent one. If the other drives of its host share
    /// one file system, this drive is most likely on it too.
    fn guess(&self, drive: &DriveView, all: &[DriveView]) -> Option<SpaceReport> {
        let host = host_of(&drive.node);
        let beside = all.iter().filter(|other| host_of(&other.node) == host);
        let known: Vec<_> = beside.filter_map(|it| Some((it, self.0.get(&it.drive)?))).collect();
        let (_, first) = known.first()?;
        // The two drives on one disk of a widening say nothing about the other disks.
        let volumes: BTreeSet<_> =
            known.iter().map(|(it, _)| (&it.node, volume_of(&it.path))).collect();
        let is_shared =
            volumes.len() > 1 && known.iter().all(|(_, it)| it.file_system == first.file_system);
        (is_shared && first.file_system.0 != 0).then(|| first.outdated())
    }
}

/// Divides the share of one disk between two drives, so that both are about as full as the disk. In
/// the input, each drive has the whole share. Two drives use one disk while a pool is being
/// *widened*: replaced by a new pool on the same disks.
fn split_disk([one, other]: [DriveSpace; 2]) -> [DriveSpace; 2] {
    let part = |bytes: u64, own: u64, all: u64| {
        (u128::from(bytes) * u128::from(own) / u128::from(all.max(1))) as u64
    };
    let capacity = one.capacity_bytes.max(other.capacity_bytes);
    let free = one.free_bytes.max(other.free_bytes);
    let used = one.used_bytes + other.used_bytes;
    // An empty drive without any free space would count as full.
    let own_free = part(free, one.used_bytes, used).max(1).min(free.saturating_sub(1));
    // A capacity of 0 would mean that the size is unknown.
    let own_capacity = part(capacity, one.used_bytes + own_free, used + free);
    let own_capacity = own_capacity.max(1).min(capacity.saturating_sub(1));
    [
        DriveSpace { capacity_bytes: own_capacity, free_bytes: own_free, ..one },
        DriveSpace {
            capacity_bytes: capacity - own_capacity,
            free_bytes: free - own_free,
            ..other
        },
    ]
}

/// The share of each drive by its ID. The drives on one file system divide it equally, but a pair
/// that shares a disk while its pool is being widened counts as one. `seconds` has the second drive
/// of each such pair.
fn divide_file_systems<'a>(
    reports: &'a BTreeMap<String, SpaceReport>,
    seconds: &BTreeSet<String>,
) -> BTreeMap<&'a str, DriveSpace> {
    let mut file_systems = BTreeMap::<_, Vec<(&str, &SpaceReport)>>::new();
    for (id, report) in reports {
        let alone = (report.file_system.0 == 0).then_some(id);
        file_systems.entry((report.file_system, alone)).or_default().push((id.as_str(), report));
    }
    let mut shares = BTreeMap::new();
    for drives in file_systems.values() {
        let count = drives.iter().filter(|(id, _)| !seconds.contains(*id)).count().max(1) as u64;
        // Count the file system's free bytes only once, from a current report if there is one.
        let common = drives.iter().map(|(_, it)| (it.is_current, it.shared_free_bytes)).max();
        let common = common.map_or(0, |(_, bytes)| bytes);
        let free = drives.iter().map(|(_, it)| it.own_free_bytes).fold(common, u64::saturating_add);
        for (id, report) in drives {
            let reachable = report.own_free_bytes + report.shared_free_bytes;
            let share = DriveSpace {
                capacity_bytes: report.file_system.1 / count,
                used_bytes: report.used_bytes,
                free_bytes: reachable.min(free / count),
                lacks_inodes: report.lacks_inodes,
            };
            shares.insert(*id, share);
        }
    }
    shares
}

/// The share of an offline drive once it is back and healed. `others` are the shares of the online
/// drives in its set. The drive keeps its `last` size if that is known, and otherwise gets the
/// smallest size among `others`. It is assumed to store as many bytes as the most used of them, up
/// to its own size.
///
/// Its last report may count files that will be deleted, such as those of a pool that a widening
/// has retired since. It is therefore assumed to lose no more of its disk than the others do.
fn estimate(last: Option<DriveSpace>, others: &[DriveSpace]) -> DriveSpace {
    let smallest = others.iter().copied().min_by_key(DriveSpace::shard_space_bytes);
    let size = last.or(smallest).unwrap_or_default();
    let overhead = |it: &DriveSpace| it.capacity_bytes.saturating_sub(it.shard_space_bytes());
    let usual = others.iter().map(overhead).max().map(|it| size.capacity_bytes.saturating_sub(it));
    let shard_space = size.shard_space_bytes().max(usual.unwrap_or_default());
    let used = others.iter().map(|other| other.used_bytes).max().unwrap_or(size.used_bytes);
    let used_bytes = used.min(shard_space);
    DriveSpace {
        capacity_bytes: size.capacity_bytes,
        used_bytes,
        free_bytes: shard_space - used_bytes,
        lacks_inodes: false,
    }
}

#[cfg(test)]
mod tests {
    use holdfast_drive_api::DeviceFacts;
    use holdfast_types::{DriveId, DriveIo, DriveState};

    use super::*;

    /// A drive that stores `used` bytes, with 10 free bytes of its own and `shared` ones.
    fn facts(id: u8, file_system: u64, used: u64, shared: u64) -> DriveFacts {
        let device =
            DeviceFacts { file_system, shared_free_bytes: shared, ..DeviceFacts::default() };
        DriveFacts {
            drive: DriveId(id.into()),
            path: String::new(),
            state: DriveState::Healthy,
            reason: String::new(),
            cause: Default::default(),
            capacity_bytes: 1000,
            free_bytes: shared + 10,
            used_bytes: used,
            registers: 0,
            repairs: 0,
            open_count: 0,
            syncs: 0,
            index_faults: 0,
            device: Box::new(device),
        }
    }

    /// The drive with the ID `at + 1`.
    fn view(at: usize) -> DriveView {
        DriveView {
            node: String::new(),
            drive: DriveId(at as u128 + 1).to_string(),
            path: format!("/d{at}"),
            state: DriveState::Healthy,
            set: 0,
            capacity_bytes: 0,
            used_bytes: 0,
            free_bytes: 0,
            share: None,
            detail: String::new(),
            cause: None,
            moved_from: String::new(),
            io: DriveIo::default(),
        }
    }

    /// Capacity, used and free bytes of drives 1 to `N`, which form a set.
    fn assign<const N: usize>(
        shares: &mut DriveShares,
        facts: &[&DriveFacts],
    ) -> [(u64, u64, u64); N] {
        let mut drives = std::array::from_fn::<_, N, _>(view);
        shares.assign(&mut drives, facts);
        drives
            .map(|drive| drive.space())
            .map(|it| (it.capacity_bytes, it.used_bytes, it.free_bytes))
    }

    #[test]
    fn shared_file_system_counts_once() {
        let on = |first, second| {
            let facts = [facts(1, first, 50, 800), facts(2, second, 50, 800)];
            assign::<2>(&mut DriveShares::default(), &facts.each_ref())
        };
        assert_eq!(on(7, 7), [(500, 50, 410); 2]);
        assert_eq!(on(7, 8), [(1000, 50, 810); 2]);
        assert_eq!(on(0, 0), [(1000, 50, 810); 2], "older nodes report no file system");
    }

    #[test]
    fn empty_drive_on_a_shared_disk_is_not_full() {
        let drive = |used_bytes| DriveSpace {
            capacity_bytes: 1000,
            used_bytes,
            free_bytes: 800,
            lacks_inodes: false,
        };
        for used in [[0, 0], [100, 0], [0, 100]] {
            let shares = split_disk(used.map(drive));
            assert!(shares.iter().all(|share| share.percent() < 20), "{shares:?}");
            assert_eq!(shares[0].free_bytes + shares[1].free_bytes, 800);
        }
    }

    /// Regression: a dead disk seemed to have only the space that the old pool left on the others,
    /// or to keep the old pool's shards, so a half-empty pool was shown as full. Two disks have 900
    /// bytes each, of which the old pool uses 300 and the new one 100. The third disk is added.
    #[test]
    fn dead_disk_of_a_widening_is_as_large_as_the_others() {
        let paths = ["/a", "/b", "/a/pool@1", "/b/pool@1", "/c/pool@1"];
        let disks = |facts: &[DriveFacts]| {
            let mut drives: [_; 5] = std::array::from_fn(|at| DriveView {
                path: paths[at].to_owned(),
                set: u32::from(at >= 2),
                ..view(at)
            });
            DriveShares::default().assign(&mut drives, &Vec::from_iter(facts));
            let [a, b, new_a, new_b, c] = drives.map(|drive| drive.space());
            [[a, new_a], [b, new_b], [c, DriveSpace::default()]].map(|[one, other]| {
                (one.used_bytes + other.used_bytes, one.free_bytes + other.free_bytes)
            })
        };
        let expected = [(400, 500), (400, 500), (100, 800)];
        let first = || [facts(1, 7, 300, 490), facts(3, 7, 100, 490)];
        assert_eq!(disks(&first()), expected);
        let failed = DriveFacts { state: DriveState::Faulty, ..facts(2, 8, 600, 290) };
        assert_eq!(disks(&[&first()[..], &[failed]].concat()), expected);
    }

    #[test]
    fn offline_drive_keeps_its_size_and_follows_its_set() {
        let mut shares = DriveShares::default();
        let large = facts(1, 7, 50, 800);
        assert_eq!(assign::<2>(&mut shares, &[&large]), [(1000, 50, 810); 2], "never seen");
        let small = DriveFacts { capacity_bytes: 300, ..facts(2, 8, 50, 100) };
        assign::<2>(&mut shares, &[&large, &small]);
        assert_eq!(assign::<2>(&mut shares, &[&facts(1, 7, 80, 770)])[1], (300, 80, 80));
        assert_eq!(assign::<2>(&mut shares, &[]), [(1000, 80, 780), (300, 50, 110)]);
    }

    /// Regression: a disk died during a widening, while the old pool had most of its space. After
    /// the widening, that last report made the pool look full.
    #[test]
    fn dead_disk_is_not_limited_by_the_files_of_a_retired_pool() {
        let dead = DriveFacts { state: DriveState::Faulty, ..facts(2, 8, 30, 50) };
        let shares = assign::<2>(&mut DriveShares::default(), &[&facts(1, 7, 400, 490), &dead]);
        assert_eq!(shares, [(1000, 400, 500); 2]);
    }

    #[test]
    fn offline_drive_keeps_its_part_of_a_shared_file_system() {
        let all = [1, 2, 3, 4].map(|id| facts(id, 7, 50, 800));
        let all = all.each_ref();
        let mut shares = DriveShares::default();
        assert_eq!(assign::<4>(&mut shares, &all[..3]), [(250, 50, 210); 4], "never seen");
        assign::<4>(&mut shares, &all);
        assert_eq!(assign::<4>(&mut shares, &all[..1]), [(250, 50, 210); 4]);
    }
}
