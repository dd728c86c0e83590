//! An operation has only one geometry, and a drive accepts an entry only if it has that shard.
//!
//! A conditional write once re-encoded its body under the same operation when it retried. Drives
//! with the first attempt then reported shards of the old geometry, and the acknowledged object was
//! unreadable.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use holdfast_drive::{
    Drive, DriveOptions, Identity,
    device::{Disk, sim::SimDisk},
};
use holdfast_drive_api::{
    Accept, DriveError, DriveReply, DriveRequest, DriveResult, Scope, ShardSource,
};
use holdfast_erasure::{Salt, encode_body};
use holdfast_register::{Refusal, ShardStatus};
use holdfast_types::{
    Ballot, BucketEpoch, BucketId, BucketPhase, BucketStamp, ClusterId, DriveId, Entry, EntryKind,
    Geometry, HybridTime, OperationId, Parity, PartList, RegisterKey, SetEpoch, SetIndex,
    ShardIndex, VersionId, WriterId, seam::ManualClock,
};

const START_MICROS: u64 = 1_700_000_000_000_000;
const DRIVE: DriveId = DriveId(0xd1);
const OPERATION: OperationId = OperationId(7);

fn open() -> Drive {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1 << 30));
    let identity = Identity {
        drive: DRIVE,
        cluster: ClusterId(1),
        set: Some(SetIndex(0)),
        parity: Parity::DEFAULT,
        formatted_at: 1,
    };
    let options = DriveOptions { segment_bytes: 1 << 20, ..DriveOptions::default() };
    Drive::format(&disk, &identity, &options).unwrap();
    Drive::open(disk, options, Arc::new(ManualClock::at(START_MICROS))).unwrap()
}

/// An Accept of the same body with `data_shards` of 16 shards, under ballot `n`.
fn accept(n: u64, data_shards: u8, held: bool) -> DriveRequest {
    let body = vec![5; 40_000];
    let geometry = Geometry::new(data_shards, 16, body.len() as u64);
    let salt = |shard| Salt { operation: OPERATION, drive: DRIVE, shard: ShardIndex(shard) };
    let salts: Vec<Salt> = (0..16).map(salt).collect();
    let shard = encode_body(&geometry, &body, &salts).swap_remove(0);
    let time = HybridTime::from_micros(START_MICROS + n);
    let ballot = Ballot { generation: 1, time, writer: WriterId(1) };
    let (id, epoch, phase) = (BucketId(0xb), BucketEpoch(1), BucketPhase::Live);
    DriveRequest::Accept(Box::new(Accept {
        scope: Scope {
            bucket: BucketStamp { id, epoch, phase },
            set: SetIndex(0),
            set_epoch: SetEpoch(0),
            ahead_of_clock: false,
        },
        key: RegisterKey::object(id, "key"),
        version: VersionId::NULL,
        entry: Entry {
            ballot,
            order: ballot,
            operation: OPERATION,
            kind: EntryKind::Put,
            geometry,
            metadata: Bytes::new(),
            parts: PartList::EMPTY,
        },
        shard: ShardIndex(0),
        source: if held { ShardSource::Held } else { ShardSource::Inline(shard) },
        guard: None,
    }))
}

fn call(drive: &mut Drive, request: DriveRequest) -> DriveResult {
    let slot = Arc::new(Mutex::new(None));
    let filled = slot.clone();
    drive.handle(request, Box::new(move |answer| *filled.lock().unwrap() = Some(answer)));
    while let Some(job) = drive.take_batch() {
        let outcome = job.run();
        drive.batch_done(outcome);
    }
    let answer = slot.lock().unwrap().take();
    answer.expect("an accept is answered once its batch is durable")
}

fn lost() -> DriveResult {
    Err(DriveError::Refused { drive: DRIVE, refusal: Refusal::UploadLost })
}

#[test]
fn bytes_of_another_shape_never_stand_in() {
    let mut drive = open();
    let present = Ok(DriveReply::Accepted(ShardStatus::Present));
    assert_eq!(call(&mut drive, accept(1, 12, false)), present);
    assert_eq!(call(&mut drive, accept(2, 8, false)), lost());
    assert_eq!(call(&mut drive, accept(3, 12, true)), present, "the same shape is adopted");
}

#[test]
fn a_shard_believed_held_must_be_there() {
    let mut drive = open();
    assert_eq!(call(&mut drive, accept(1, 12, true)), lost());
}

/// A conditional PUT adopted an entry that a newer write had just replaced. The drives reported
/// only the missing shard, so the PUT returned 503 on a healthy set instead of retrying.
#[test]
fn adopting_a_replaced_entry_is_refused_with_the_higher_ballot() {
    let mut drive = open();
    let DriveRequest::Accept(mut newer) = accept(2, 12, false) else { panic!("not an Accept") };
    newer.entry.operation = OperationId(8);
    newer.entry.geometry = Geometry::EMPTY;
    newer.source = ShardSource::NoData;
    let refusal = Refusal::Stale { highest: newer.entry.ballot };
    call(&mut drive, DriveRequest::Accept(newer)).unwrap();
    let adopted = call(&mut drive, accept(1, 12, true));
    assert_eq!(adopted, Err(DriveError::Refused { drive: DRIVE, refusal }));
}
