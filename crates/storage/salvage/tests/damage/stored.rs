//! The only drive of a set, filled with numbered objects.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    sync::{Arc, mpsc},
};

use holdfast_drive::{
    Drive, DriveOptions, Identity,
    device::{Access, Disk, sim::SimDisk},
    drive::run_jobs,
    volume::VolumeSizes,
};
use holdfast_drive_api::{Accept, DriveRequest, Scope, Settle, ShardSource, UploadTarget};
use holdfast_engine_api::ObjectMeta;
use holdfast_erasure::{Salt, encode_body};
use holdfast_register::HolderMask;
use holdfast_types::{
    Ballot, BucketEpoch, BucketId, BucketPhase, BucketStamp, ClusterId, DriveId, Entry, EntryKind,
    Geometry, HybridTime, OperationId, Parity, PartList, RegisterKey, SetEpoch, SetIndex,
    ShardIndex, VersionId, WriterId, seam::ManualClock,
};

const START_MICROS: u64 = 1_700_000_000_000_000;
const DRIVE: DriveId = DriveId(0xd1);
pub const BUCKET: BucketStamp =
    BucketStamp { id: BucketId(0xb), epoch: BucketEpoch(1), phase: BucketPhase::Live };
const SCOPE: Scope =
    Scope { bucket: BUCKET, set: SetIndex(0), set_epoch: SetEpoch(0), ahead_of_clock: false };

/// The content of a drive's files by path.
pub type DriveFiles = BTreeMap<String, Vec<u8>>;

/// Each object contains its key.
pub fn key(number: u64) -> String {
    format!("{number:06}-{}", "k".repeat(60))
}

/// Every second body is in a volume. The last tenth of the objects is only in the log, rounded up
/// to ten.
pub fn drive_with(objects: u64) -> DriveFiles {
    let disk = SimDisk::new(1 << 32);
    let device: Arc<dyn Disk> = Arc::new(disk.clone());
    let options = DriveOptions {
        segment_bytes: 256 << 10,
        batch_bytes_max: 64 << 10,
        tail_segments_max: usize::MAX,
        segments_soft_max: 1 << 20,
        volumes: VolumeSizes { first: 1 << 20, max: 4 << 20, reserve: 0 },
        ..DriveOptions::default()
    };
    let set = Some(SetIndex(0));
    let identity = Identity {
        drive: DRIVE,
        cluster: ClusterId(0xc),
        set,
        parity: Parity::DEFAULT,
        formatted_at: 1,
    };
    Drive::format(&device, &identity, &options).unwrap();
    let clock = Arc::new(ManualClock::at(START_MICROS));
    let mut drive = Drive::open(device, options, clock).unwrap();
    for first in (0..objects).step_by(10) {
        if first == objects * 9 / 100 * 10 {
            drive.begin_checkpoint();
            run_jobs(&mut drive);
        }
        let accepts = (first..first + 10).map(|number| accept(&drive, number)).collect();
        call_all(&mut drive, accepts);
        call_all(&mut drive, (first..first + 10).map(settle).collect());
    }
    let read = |path: String| {
        let file = disk.open(&path, Access::Cached).unwrap();
        (path, file.read_new(0, file.len().unwrap() as usize).unwrap())
    };
    disk.files().into_iter().map(read).collect()
}

pub fn write_files(files: &DriveFiles, directory: &Path) {
    fs::create_dir_all(directory).unwrap();
    for (path, bytes) in files {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

fn call_all(drive: &mut Drive, requests: Vec<DriveRequest>) {
    let (sender, replies) = mpsc::channel();
    let count = requests.len();
    for request in requests {
        let sender = sender.clone();
        drive.handle(request, Box::new(move |reply| sender.send(reply).unwrap()));
    }
    run_jobs(drive);
    assert_eq!(replies.try_iter().map(Result::unwrap).count(), count);
}

fn operation(number: u64) -> OperationId {
    OperationId(u128::from(number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
}

fn accept(drive: &Drive, number: u64) -> DriveRequest {
    let body = key(number).into_bytes();
    let key = RegisterKey::object(BUCKET.id, body.clone());
    let operation = operation(number);
    let shard = ShardIndex(0);
    let geometry = Geometry::new(1, 1, body.len() as u64);
    let bytes = encode_body(&geometry, &body, &[Salt { operation, drive: DRIVE, shard }]).remove(0);
    let source = if number.is_multiple_of(2) {
        ShardSource::Inline(bytes)
    } else {
        let key = key.clone();
        let target = UploadTarget { drive: DRIVE, scope: SCOPE, key, operation, shard, geometry };
        let mut upload = drive.upload_port().begin(&target).unwrap();
        upload.write(&bytes).unwrap();
        ShardSource::Upload(upload.finish().unwrap())
    };
    let time = HybridTime::from_micros(START_MICROS + number);
    let ballot = Ballot { generation: 1, time, writer: WriterId(1) };
    let entry = Entry {
        ballot,
        order: ballot,
        operation,
        kind: EntryKind::Put,
        geometry,
        metadata: ObjectMeta { size: geometry.size, ..ObjectMeta::default() }.to_bytes(),
        parts: PartList::EMPTY,
    };
    let version = VersionId::NULL;
    let accept = Accept { scope: SCOPE, key, version, entry, shard, source, guard: None };
    DriveRequest::Accept(Box::new(accept))
}

fn settle(number: u64) -> DriveRequest {
    DriveRequest::Settle(Settle {
        scope: SCOPE,
        key: RegisterKey::object(BUCKET.id, key(number).into_bytes()),
        version: VersionId::NULL,
        operation: operation(number),
        holders: HolderMask::full(1),
        set_size: 1,
    })
}
