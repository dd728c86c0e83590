//! Each drive's share of the space, so that sums over drives are right.

use std::collections::BTreeMap;

use holdfast_drive_api::DriveFacts;
use holdfast_types::view::{DriveSpace, DriveView};

/// The last share of each drive that has reported to this process, by the drive's ID.
#[derive(Default)]
pub(super) struct DriveShares(BTreeMap<String, DriveSpace>);

impl DriveShares {
    /// Sets the share of every drive. `facts` are those of the drives that responded.
    pub(super) fn assign(&mut self, drives: &mut [DriveView], facts: &[&DriveFacts]) {
        let mut current = divide_file_systems(facts);
        let mut by_set = BTreeMap::<u32, Vec<DriveSpace>>::new();
        for drive in &*drives {
            by_set.entry(drive.set).or_default().extend(current.get(&drive.drive).copied());
        }
        for drive in drives {
            let last = self.0.get(&drive.drive).copied();
            let reported = current.get(&drive.drive).copied();
            drive.share = Some(reported.unwrap_or_else(|| estimate(last, &by_set[&drive.set])));
            if let (None, Some(last)) = (reported, last) {
                current.insert(drive.drive.clone(), last);
            }
        }
        // This forgets drives that were replaced.
        self.0 = current;
    }
}

/// The shares of the drives that report their space. Drives on one file system divide it equally.
fn divide_file_systems(facts: &[&DriveFacts]) -> BTreeMap<String, DriveSpace> {
    let mut file_systems = BTreeMap::<_, Vec<&DriveFacts>>::new();
    for drive in facts.iter().copied().filter(|drive| drive.capacity_bytes > 0) {
        let id = drive.device.file_system;
        // Directories with different quotas have one ID and different sizes.
        let key = (id, drive.capacity_bytes, (id == 0).then_some(drive.drive));
        file_systems.entry(key).or_default().push(drive);
    }
    let shared = |drive: &DriveFacts| drive.device.shared_free_bytes.min(drive.free_bytes);
    let mut shares = BTreeMap::new();
    for drives in file_systems.values() {
        let count = drives.len() as u64;
        // Free blocks in a drive's volumes are its own. The file system's are there only once.
        let own = drives.iter().map(|drive| drive.free_bytes - shared(drive));
        let common = drives.iter().map(|drive| shared(drive)).max().unwrap_or_default();
        let free = own.fold(common, u64::saturating_add);
        for drive in drives {
            let share = DriveSpace {
                capacity_bytes: drive.capacity_bytes / count,
                used_bytes: drive.used_bytes,
                free_bytes: drive.free_bytes.min(free / count),
                lacks_inodes: drive.device.lacks_inodes,
            };
            shares.insert(drive.drive.to_string(), share);
        }
    }
    shares
}

/// The share of an offline drive once it is back and healed. It has its `last` size, or else that
/// of the smallest of the `others` in its set, and it stores as much as they do.
fn estimate(last: Option<DriveSpace>, others: &[DriveSpace]) -> DriveSpace {
    let smallest = others.iter().copied().min_by_key(DriveSpace::room_bytes);
    let size = last.or(smallest).unwrap_or_default();
    let used = others.iter().map(|other| other.used_bytes).max().unwrap_or(size.used_bytes);
    let used_bytes = used.min(size.room_bytes());
    DriveSpace {
        capacity_bytes: size.capacity_bytes,
        used_bytes,
        free_bytes: size.room_bytes() - used_bytes,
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

    /// Capacity, used and free bytes of drives 1 and 2, which form a set.
    fn assign(shares: &mut DriveShares, facts: &[&DriveFacts]) -> [(u64, u64, u64); 2] {
        let mut drives = [1, 2].map(|id| DriveView {
            node: String::new(),
            drive: DriveId(id).to_string(),
            path: String::new(),
            state: DriveState::Healthy,
            set: 0,
            capacity_bytes: 0,
            used_bytes: 0,
            free_bytes: 0,
            share: None,
            detail: String::new(),
            moved_from: String::new(),
            io: DriveIo::default(),
        });
        shares.assign(&mut drives, facts);
        drives
            .map(|drive| drive.space())
            .map(|it| (it.capacity_bytes, it.used_bytes, it.free_bytes))
    }

    #[test]
    fn shared_file_system_counts_once() {
        let on = |first, second| {
            let facts = [facts(1, first, 50, 800), facts(2, second, 50, 800)];
            assign(&mut DriveShares::default(), &facts.each_ref())
        };
        assert_eq!(on(7, 7), [(500, 50, 410); 2]);
        assert_eq!(on(7, 8), [(1000, 50, 810); 2]);
        assert_eq!(on(0, 0), [(1000, 50, 810); 2], "older nodes report no file system");
    }

    #[test]
    fn offline_drive_keeps_its_size_and_follows_its_set() {
        let mut shares = DriveShares::default();
        let large = facts(1, 7, 50, 800);
        assert_eq!(assign(&mut shares, &[&large]), [(1000, 50, 810); 2], "never seen");
        assign(&mut shares, &[&large, &facts(2, 8, 50, 100)]);
        assert_eq!(assign(&mut shares, &[&facts(1, 7, 80, 770)])[1], (1000, 80, 80));
        assert_eq!(assign(&mut shares, &[]), [(1000, 80, 780), (1000, 50, 110)]);
    }
}
