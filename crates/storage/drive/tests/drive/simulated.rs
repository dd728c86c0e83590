//! A node whose actors and queues are tasks of one thread, on simulated disks in paused time.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_drive::{
    Drive,
    device::{Access, Disk, sim::SimDisk},
    host::{
        conformance::{Hanging, Rig},
        supervisor::{NodeConfig, NodeHandle, NodeLimits, Seat, start_supervisor},
    },
};
use holdfast_drive_api::{
    DriveReply, DriveRequest, Read,
    node::{Node as _, ShardUpload},
};
use holdfast_register::KeyExtent;
use holdfast_types::{
    DriveId, DriveState,
    limits::BLOCK_BYTES,
    seam::{Clock, ManualClock, SeededRandom},
};
use tokio::time::Instant;

use crate::{
    node::{CLUSTER, config, identity, options},
    rig::{DRIVE, START_MICROS, inline_put, key, scope, shard_of, target},
};

const TIMEOUT: Duration = Duration::from_secs(5);

struct PausedClock(Instant);

impl Clock for PausedClock {
    fn wall_micros(&self) -> u64 {
        START_MICROS + self.monotonic_micros()
    }

    fn monotonic_micros(&self) -> u64 {
        self.0.elapsed().as_micros() as u64
    }
}

/// Runs `test`, and then drops all tasks, as killing a simulated node does.
fn simulate<T>(test: impl Future<Output = T>) -> T {
    holdfast_blocking::simulate();
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    tokio::task::LocalSet::new().block_on(&runtime, test)
}

fn formatted(drive: DriveId, seed: u64) -> SimDisk {
    let disk = SimDisk::new(1 << 40);
    disk.set_latency(Duration::ZERO..=Duration::from_millis(4), seed);
    let device: Arc<dyn Disk> = Arc::new(disk.clone());
    Drive::format(&device, &identity(drive, CLUSTER), &options()).unwrap();
    disk
}

fn seat(disk: &SimDisk) -> Seat {
    let device: Arc<dyn Disk> = Arc::new(disk.clone());
    let disk = Arc::new(move || Ok(device.clone()));
    Seat { path: "simulated".to_owned(), disk, expected: None, options: None }
}

async fn start(seats: Vec<Seat>) -> NodeHandle {
    start_with(config(seats, &ManualClock::default())).await
}

async fn start_with(config: NodeConfig) -> NodeHandle {
    let config = NodeConfig { clock: Arc::new(PausedClock(Instant::now())), ..config };
    let node = start_supervisor(config).unwrap();
    assert!(node.opened(TIMEOUT).await);
    node
}

async fn put(node: &NodeHandle, name: &str, number: u64) -> bool {
    let accept = DriveRequest::Accept(Box::new(inline_put(name, number, b"body")));
    node.node().call(TIMEOUT, vec![(DRIVE, accept)]).await[0].is_ok()
}

async fn holds(node: &NodeHandle, name: &str) -> bool {
    let extent = KeyExtent::Front;
    let read = Read { scope: scope(), key: key(name), extent, inline: false, known: None };
    let replies = node.node().call(TIMEOUT, vec![(DRIVE, DriveRequest::Read(read))]).await;
    let Ok(DriveReply::View { view, .. }) = &replies[0] else { panic!("{replies:?}") };
    !view.registers.is_empty()
}

/// Runs the conformance suite, and returns how long it took and the digests of the disks.
async fn conform(seed: u64) -> (Duration, Vec<u64>) {
    let began = Instant::now();
    let drives: Vec<_> = (1..=4).map(DriveId).collect();
    let disks: Vec<_> = drives.iter().map(|id| formatted(*id, seed + id.0 as u64)).collect();
    let (hanging, last) = Hanging::format(&identity(DriveId(5), CLUSTER), &options());
    let node = start(disks.iter().map(seat).chain([last]).collect()).await;
    let rig = Rig { node: node.node(), drives, scope: scope(), now_micros: START_MICROS, hanging };
    rig.check().await;
    assert!(node.shutdown(TIMEOUT).await);
    (began.elapsed(), disks.iter().map(SimDisk::digest).collect())
}

#[test]
fn a_simulated_node_conforms_and_its_seed_repeats_the_run() {
    let [first, again, other] = [10, 10, 20].map(|seed| simulate(conform(seed)));
    assert_eq!(first, again);
    assert_ne!(first.0, other.0);
    assert_ne!(first.1, other.1);
}

#[test]
fn slow_and_hung_drives_become_suspect_and_recover() {
    simulate(async {
        let disk = formatted(DRIVE, 1);
        let node = start(vec![seat(&disk)]).await;
        let state = async || node.drives(TIMEOUT).await[0].state;
        disk.hang();
        assert!(!put(&node, "hung", 1).await);
        assert_eq!(state().await, DriveState::Suspect);
        disk.resume();
        tokio::time::sleep(2 * TIMEOUT).await;
        assert_ne!(state().await, DriveState::Suspect);
        assert!(holds(&node, "hung").await);
        disk.set_latency(Duration::from_secs(3)..=Duration::from_secs(4), 1);
        assert!(put(&node, "slow", 2).await);
        assert_eq!(state().await, DriveState::Suspect);
    });
}

#[test]
fn a_power_cut_before_the_sync_may_lose_only_the_unacknowledged_write() {
    let disk = formatted(DRIVE, 1);
    simulate(async {
        let node = start(vec![seat(&disk)]).await;
        assert!(put(&node, "acknowledged", 1).await);
        tokio::time::sleep(TIMEOUT).await;
        disk.cut_power_at_next_sync();
        assert!(!put(&node, "cut", 2).await);
        assert!(disk.is_off());
    });
    assert_eq!(disk.open_files(), 0, "a killed node frees its drives");
    let survives = |seed| {
        let disk = disk.fork();
        disk.crash(&SeededRandom::new(seed));
        simulate(async {
            let node = start(vec![seat(&disk)]).await;
            assert!(holds(&node, "acknowledged").await);
            holds(&node, "cut").await
        })
    };
    let outcomes: Vec<_> = (0..16).map(survives).collect();
    assert!(outcomes.contains(&true) && outcomes.contains(&false), "{outcomes:?}");
}

#[test]
fn a_disk_is_corrupted_filled_and_wiped() {
    let random = SeededRandom::new(1);
    let disk = SimDisk::new(1 << 40);
    let file = disk.create("file", Access::Direct).unwrap();
    file.write_zeros(0, 1 << 30).unwrap();
    assert_eq!(disk.corrupt("", &random), None);
    file.write_at(8192, &[0xff; 4096]).unwrap();
    assert_eq!(disk.corrupt("other", &random), None);
    let (_, offset) = disk.corrupt("file", &random).unwrap();
    let mut byte = [0];
    file.read_at(offset, &mut byte).unwrap();
    assert_eq!(byte[0].count_zeros(), 1);
    disk.fill();
    assert!(file.write_at(0, &byte).is_ok() && file.write_at(1 << 30, &byte).is_err());
    disk.sync_dir("").unwrap();
    disk.wipe();
    disk.crash(&random);
    assert!(disk.files().is_empty() && file.read_at(0, &mut byte).is_err());
}

/// A node with `bulk_bytes` for streams, and `count` open uploads with their shards of 16 blocks.
async fn uploading(
    disk: &SimDisk,
    bulk_bytes: usize,
    count: u64,
) -> (NodeHandle, Vec<(Box<dyn ShardUpload>, Bytes)>) {
    let config = config(vec![seat(disk)], &ManualClock::default());
    let limits = NodeLimits { bulk_bytes, ..config.limits };
    let node = start_with(NodeConfig { limits, ..config }).await;
    let mut uploads = Vec::new();
    for n in 1..=count {
        let (geometry, shard) = shard_of(n, &vec![7; 16 * (BLOCK_BYTES as usize - 16)]);
        uploads.push((node.node().upload(vec![target(n, geometry)]).await.unwrap(), shard));
    }
    (node, uploads)
}

async fn send_block_each(uploads: &mut [(Box<dyn ShardUpload>, Bytes)]) {
    for (upload, shard) in uploads {
        upload.send(0, shard.split_to(BLOCK_BYTES as usize)).await.unwrap();
    }
}

#[test]
fn many_uploads_are_written_in_whole_runs() {
    simulate(async {
        let disk = formatted(DRIVE, 1);
        let (_node, mut uploads) = uploading(&disk, 128 << 20, 20).await;
        let before = disk.io().writes;
        for _ in 0..16 {
            send_block_each(&mut uploads).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        for (upload, _) in uploads {
            assert!(upload.finish().await[0].is_ok());
        }
        // Two runs each, and a few writes for the ends of volumes and the drive's own files.
        let writes = disk.io().writes - before;
        assert!((40..=50).contains(&writes), "{writes}");
    });
}

/// Together the uploads send more than the drive's 2 MiB, but none of them a whole run.
#[test]
fn short_runs_delay_no_other_upload_and_are_written_in_a_pause() {
    simulate(async {
        let disk = formatted(DRIVE, 1);
        let (_node, mut uploads) = uploading(&disk, 8 << 20, 20).await;
        let began = Instant::now();
        let before = disk.io().written_bytes;
        send_block_each(&mut uploads).await;
        assert!(began.elapsed() < Duration::from_millis(500), "{:?}", began.elapsed());
        tokio::time::sleep(Duration::from_millis(2500)).await;
        assert!(disk.io().written_bytes - before >= 20 * u64::from(BLOCK_BYTES));
    });
}
