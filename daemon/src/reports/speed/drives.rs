//! Measures each drive's sequential write and read speed, with a file beside its data.
//!
//! The file is unlinked as soon as it is created, so its space is freed however the process ends. A
//! crash between those two steps leaves an empty file, which the next start removes.

use std::{
    sync::{Arc, Weak},
    thread,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use holdfast_admin::reports::ReportStream;
use holdfast_admin::reports::documents::document;
use holdfast_drive::{
    device::{Access, AlignedBuf, Disk, DiskError, DiskFile, Space, real::RealDisk},
    host::supervisor::{NodeHandle, SeatReport},
};
use holdfast_node::{
    drives::{file_names::SPEED_TEST, storage::Storage},
    node_sizes::NodeSizes,
};
use holdfast_types::{
    amount::show_bytes,
    drive_path::volume_of,
    view::{DriveSpeedView, SpeedTestLimits},
};
use rand::RngCore as _;

use crate::reports::{
    parts::NodeParts,
    speed::{LEFT_PERCENT, RunningTest, rate},
};

/// The size of one write or read, which matches the drive's own I/O for large objects.
const PIECE_BYTES: u64 = 1 << 20;

/// The bytes that the test transfers between two pauses. Such a burst takes about 20 ms on a hard
/// disk and 2 ms on an NVMe drive.
const BURST_BYTES: u64 = 4 * PIECE_BYTES;

/// The number of bytes that the test writes between two flushes. This limits how much test data a
/// flush for a client's write may have to wait for.
const FLUSH_BYTES: u64 = 16 * BURST_BYTES;

/// A drive counts as hanging if its test exceeds the time limit by this much.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Removes test files that a crash left behind. This runs in the background, because a drive may
/// hang.
pub fn clean(sizes: &NodeSizes, storage: Arc<dyn Storage>) {
    let drives = sizes.view().drives;
    holdfast_blocking::spawn(move || {
        drives.iter().for_each(|drive| storage.remove_speed_test(&drive.path));
    });
}

/// Tests the drives one after the other.
pub fn measure(parts: &NodeParts, node: &str, bounds: SpeedTestLimits) -> ReportStream {
    let seats = parts.sources.drives.as_ref().map(NodeHandle::seats).unwrap_or_default();
    let sizes = parts.sources.sizes.view().drives;
    let (tests, node) = (parts.tests.clone(), node.to_owned());
    let test = move |seat: SeatReport| {
        let size = sizes.iter().find(|size| size.path == volume_of(&seat.path));
        let reserve = size.map_or(0, |size| size.reserve_bytes);
        let view =
            DriveSpeedView { node: node.clone(), path: seat.path.clone(), ..Default::default() };
        let running = match seat.serves {
            true => tests.begin(&seat.path),
            false => Err(format!("no drive is online there: {}", seat.reason)),
        };
        async move {
            let tested = match running {
                Ok(running) => in_time(seat.path, reserve, bounds, running).await,
                Err(why) => Err(why),
            };
            document(&match tested {
                Ok(Speed { bytes, write_rate, read_rate }) => {
                    DriveSpeedView { bytes, write_rate, read_rate, ..view }
                }
                Err(error) => DriveSpeedView { error, ..view },
            })
        }
    };
    stream::iter(seats.into_iter().filter(|seat| !seat.path.is_empty())).then(test).boxed()
}

struct Speed {
    bytes: u64,
    write_rate: u64,
    read_rate: u64,
}

/// Tests a drive on a blocking thread, and gives up if the drive hangs. The thread then remains
/// until the drive responds.
async fn in_time(
    path: String,
    reserve: u64,
    bounds: SpeedTestLimits,
    running: RunningTest,
) -> Result<Speed, String> {
    let wanted = Arc::new(());
    let watched = Arc::downgrade(&wanted);
    let work = holdfast_blocking::spawn(move || {
        let _running = running;
        test(&path, reserve, bounds, &watched)
    });
    let timeout = Duration::from_millis(2 * bounds.millis) + TIMEOUT;
    let tested = tokio::time::timeout(timeout, work).await;
    let late = |_| "the drive hangs: a write or read did not return".to_owned();
    tested.map_err(late)?.map_err(|error| error.to_string())?
}

/// Writes the file and reads it back, for up to `bounds.millis` each. Stops early once `wanted` is
/// dropped.
fn test(
    path: &str,
    reserve: u64,
    bounds: SpeedTestLimits,
    wanted: &Weak<()>,
) -> Result<Speed, String> {
    let failed = |error: DiskError| error.to_string();
    let bytes = bounds.bytes.next_multiple_of(PIECE_BYTES);
    let disk = RealDisk::new(path).map_err(failed)?;
    let Space { free_bytes: free, capacity_bytes, .. } = disk.space().map_err(failed)?;
    // Require twice the file's size, because clients may write as much during the test.
    let left = reserve.saturating_add(capacity_bytes / 100 * LEFT_PERCENT);
    let need = left.saturating_add(bytes.saturating_mul(2));
    if free < need {
        let (free, need) = (show_bytes(free), show_bytes(need));
        return Err(format!(
            "{free} are free, but the test needs {need} to leave space for clients; use a \
             smaller --size, or free up space"
        ));
    }
    let file = unnamed(&disk).map_err(failed)?;
    file.preallocate(0, bytes).map_err(failed)?;
    let mut piece = AlignedBuf::zeroed(PIECE_BYTES as usize);
    // Use random data, because some devices skip writes of zeros.
    rand::rng().fill_bytes(&mut piece);
    let limit = Duration::from_millis(bounds.millis);
    let write = |at: u64| {
        file.write_at(at, &piece)?;
        let is_flushed =
            (at + PIECE_BYTES).is_multiple_of(FLUSH_BYTES) || at + PIECE_BYTES == bytes;
        if is_flushed { file.sync() } else { Ok(()) }
    };
    let (written, writing) = in_bursts(bytes, limit, wanted, write).map_err(failed)?;
    let flushing = Instant::now();
    file.sync().map_err(failed)?;
    let writing = writing + flushing.elapsed();
    let mut read = vec![0; PIECE_BYTES as usize];
    let (came, reading) =
        in_bursts(written, limit, wanted, |at| file.read_medium(at, &mut read)).map_err(failed)?;
    Ok(Speed { bytes: written, write_rate: rate(written, writing), read_rate: rate(came, reading) })
}

/// Creates a file and unlinks it, so that it is deleted when its last descriptor is closed.
fn unnamed(disk: &RealDisk) -> Result<Arc<dyn DiskFile>, DiskError> {
    match disk.remove(SPEED_TEST) {
        Err(error) if !error.is_not_found() => return Err(error),
        _ => {}
    }
    let file = disk.create(SPEED_TEST, Access::Direct)?;
    disk.remove(SPEED_TEST)?;
    Ok(file)
}

/// Calls `work` with the offset of each piece of `bytes`, and pauses after each burst. Stops early
/// when `limit` has passed or `wanted` is dropped. Returns the bytes processed, and the time spent
/// without the pauses.
fn in_bursts(
    bytes: u64,
    limit: Duration,
    wanted: &Weak<()>,
    mut work: impl FnMut(u64) -> Result<(), DiskError>,
) -> Result<(u64, Duration), DiskError> {
    let (began, mut busy, mut at) = (Instant::now(), Duration::ZERO, 0);
    while at < bytes && began.elapsed() < limit && wanted.strong_count() > 0 {
        let burst = Instant::now();
        let end = (at + BURST_BYTES).min(bytes);
        while at < end {
            work(at)?;
            at += PIECE_BYTES;
        }
        let took = burst.elapsed();
        busy += took;
        thread::sleep(took);
    }
    Ok((at, busy))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use holdfast_node::drives::local_storage::LocalStorage;

    use super::*;

    const MIB: u64 = 1 << 20;

    fn bounds(bytes: u64) -> SpeedTestLimits {
        SpeedTestLimits { bytes, millis: 60_000 }
    }

    /// A drive is measured and no file is left, not even that of an earlier test that crashed.
    #[test]
    fn nothing_is_left_behind() {
        let directory = tempfile::tempdir().expect("a folder");
        let path = directory.path().display().to_string();
        fs::write(directory.path().join(SPEED_TEST), "old").expect("written");
        let names = || fs::read_dir(directory.path()).expect("a folder").count();
        let wanted = Arc::new(());
        let speed = test(&path, 0, bounds(9 * MIB - 1), &Arc::downgrade(&wanted)).expect("tested");
        assert_eq!((speed.bytes, names()), (9 * MIB, 0));
        assert!(speed.write_rate > 0 && speed.read_rate > 0);
        let disk = RealDisk::new(&path).expect("a folder");
        let file = unnamed(&disk).expect("made");
        assert_eq!((names(), file.len()), (0, Ok(0)));
        fs::write(directory.path().join(SPEED_TEST), "").expect("written");
        LocalStorage.remove_speed_test(&path);
        assert_eq!(names(), 0);
        fs::write(directory.path().join(SPEED_TEST), "precious").expect("written");
        LocalStorage.remove_speed_test(&path);
        assert_eq!(names(), 1, "no test left this one");
    }

    /// A full drive is not tested, and a test ends once its caller stops waiting.
    #[test]
    fn a_full_drive_is_not_tested() {
        let directory = tempfile::tempdir().expect("a folder");
        let path = directory.path().display().to_string();
        let wanted = Arc::new(());
        let full = test(&path, u64::MAX / 4, bounds(MIB), &Arc::downgrade(&wanted));
        assert!(full.err().expect("refused").contains("--size"));
        let watched = Arc::downgrade(&wanted);
        drop(wanted);
        assert_eq!(test(&path, 0, bounds(64 * MIB), &watched).expect("ended").bytes, 0);
    }
}
