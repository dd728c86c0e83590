//! Runs the conformance suite of the `Node` trait over the fabric, against real drives.

use std::{sync::Arc, time::Duration};

use holdfast_drive::{
    Drive, DriveOptions, Identity,
    device::{Disk, DiskError, real::RealDisk},
    host::{
        conformance::{Hanging, Rig},
        supervisor::{NodeConfig, NodeHandle, NodeLimits, Seat, start_supervisor},
    },
    volume::VolumeSizes,
};
use holdfast_drive_api::Scope;
use holdfast_types::{
    BucketEpoch, BucketId, BucketPhase, BucketStamp, DriveId, Parity, SetEpoch, SetIndex,
    seam::ManualClock,
};

use crate::rig::{CLUSTER, NOW_MICROS, Server};

const DRIVES: u128 = 4;

pub const SCOPE: Scope = Scope {
    bucket: BucketStamp { id: BucketId(5), epoch: BucketEpoch(1), phase: BucketPhase::Live },
    set: SetIndex(0),
    set_epoch: SetEpoch(0),
    ahead_of_clock: false,
};

fn options() -> DriveOptions {
    DriveOptions {
        segment_bytes: 4 << 20,
        volumes: VolumeSizes { first: 16 << 20, max: 64 << 20, reserve: 0 },
        ..DriveOptions::default()
    }
}

fn identity(n: u128) -> Identity {
    let (drive, set) = (DriveId(n), Some(SetIndex(0)));
    Identity { drive, cluster: CLUSTER, set, parity: Parity::DEFAULT, formatted_at: NOW_MICROS }
}

fn seat(root: &std::path::Path, n: u128) -> Seat {
    let path = root.join(format!("drive{n}"));
    std::fs::create_dir(&path).expect("made");
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(&path).expect("a folder"));
    Drive::format(&disk, &identity(n), &options()).expect("formatted");
    let named = path.display().to_string();
    let device = move || -> Result<Arc<dyn Disk>, DiskError> {
        RealDisk::new(&path).map(|disk| Arc::new(disk) as Arc<dyn Disk>)
    };
    Seat { path: named, disk: Arc::new(device), expected: Some(DriveId(n)), options: None }
}

/// A node with `drives` drives below `root`, and one more in memory.
pub async fn start_node(root: &std::path::Path, drives: u128) -> (NodeHandle, Hanging) {
    let (hanging, in_memory) = Hanging::format(&identity(drives + 1), &options());
    let directories = (1..=drives).map(|n| seat(root, n));
    let handle = start_supervisor(NodeConfig {
        remembered: std::sync::Arc::new(|_| holdfast_drive::DriveProgress::default()),
        name: "http://node1:9000".to_owned(),
        cluster: CLUSTER,
        seats: directories.chain([in_memory]).collect(),
        options: options(),
        limits: NodeLimits { io_threads: 2, ..NodeLimits::default() },
        arbiters: None,
        clock: Arc::new(ManualClock::at(NOW_MICROS)),
    })
    .expect("started");
    assert!(handle.opened(Duration::from_secs(20)).await);
    (handle, hanging)
}

/// A `RemoteNode` passes the conformance suite, with client and server connected over loopback.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remote_node_is_a_node() {
    let dir = tempfile::tempdir().expect("a folder");
    let (handle, hanging) = start_node(dir.path(), DRIVES).await;
    let server = Server::start_over(handle.node()).await;
    let rig = Rig {
        node: Arc::new(server.client()),
        drives: (1..=DRIVES).map(DriveId).collect(),
        scope: SCOPE,
        now_micros: NOW_MICROS,
        hanging,
    };
    rig.check().await;
    assert!(handle.shutdown(Duration::from_secs(5)).await);
}
