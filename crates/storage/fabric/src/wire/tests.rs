//! Round trips of requests and replies through their wire format, with samples of every variant and
//! optional field. Truncated and corrupt messages must not cause a panic.

use std::time::Duration;

use bytes::Bytes;
use holdfast_drive_api::*;
use holdfast_proto::v1;
use holdfast_register::KeyView;
use holdfast_types::{
    DriveId, DriveState, ErrorClass, OperationId, RegisterKey, ShardIndex, VersionId,
};
use prost::Message;

use super::{
    call, drive_error, packed, packed_reply, read_call, read_drive_error, read_result, result,
    samples::*,
};

#[test]
fn every_request_round_trips() {
    let batch: Vec<_> =
        requests().into_iter().enumerate().map(|(n, r)| (DriveId(n as u128), r)).collect();
    let bytes = call(Duration::from_millis(1500), &batch).encode_to_vec();
    let message = v1::CallRequest::decode(&bytes[..]).expect("just encoded");
    assert_eq!(read_call(message), Ok((Duration::from_millis(1500), batch)));
}

#[test]
fn every_result_round_trips_as_a_message_and_errors_as_details() {
    for sample in results() {
        let bytes = result(&sample).encode_to_vec();
        let message = v1::DriveResult::decode(&bytes[..]).expect("just encoded");
        assert_eq!(read_result(message), Ok(sample.clone()));
        if let Err(error) = sample {
            assert_eq!(read_drive_error(&drive_error(&error)), Ok(error));
        }
    }
}

/// The text of an error or of a drive's state is truncated to `ERROR_MESSAGE_BYTES_MAX`.
#[test]
fn overlong_messages_from_a_peer_are_shortened() {
    let limit = holdfast_types::limits::ERROR_MESSAGE_BYTES_MAX;
    let message = "x".repeat(100 * limit);
    let class = ErrorClass::Unavailable;
    let sent = DriveError::Failed { drive: DriveId(3), class, message: message.clone() };
    let Ok(DriveError::Failed { message: read, .. }) = read_drive_error(&drive_error(&sent)) else {
        panic!("a failure stays a failure")
    };
    assert!(read.len() <= limit, "{}", read.len());
    let DriveReply::Facts(facts) = facts(DriveState::Faulty) else { panic!("no facts") };
    let sent = result(&Ok(DriveReply::Facts(DriveFacts { reason: message, ..facts })));
    assert!(sent.encoded_len() < 2 * limit, "{}", sent.encoded_len());
}

#[test]
fn a_batch_carries_each_entry_and_key_once() {
    let batch: Vec<_> = (0..4).map(|n| (DriveId(n), accept(5, ShardSource::Held, true))).collect();
    let message = call(Duration::ZERO, &batch);
    assert_eq!((message.entries.len(), message.keys.len()), (1, 1));
    let mut other = entry(5);
    other.metadata = Bytes::from_static(b"other content under the same ballot");
    let mut batch = batch;
    let Some((_, DriveRequest::Accept(last))) = batch.last_mut() else { panic!("an Accept") };
    last.entry = other;
    let message = call(Duration::ZERO, &batch);
    assert_eq!(message.entries.len(), 2);
    assert_eq!(read_call(message).expect("well formed").1, batch);
}

#[test]
fn cut_and_scribbled_messages_are_errors_or_other_values_never_panics() {
    let batch: Vec<_> = requests().into_iter().map(|r| (DriveId(1), r)).collect();
    let bytes = call(Duration::ZERO, &batch).encode_to_vec();
    for at in 0..bytes.len() {
        if let Ok(message) = v1::CallRequest::decode(&bytes[..at]) {
            assert_ne!(read_call(message).map(|parts| parts.1).as_ref(), Ok(&batch), "cut {at}");
        }
        let mut scribbled = bytes.clone();
        scribbled[at] ^= 0x55;
        if let Ok(message) = v1::CallRequest::decode(&scribbled[..]) {
            drop(read_call(message));
        }
    }
}

#[test]
fn a_batch_of_settles_is_encoded_once_and_checked() {
    let register = || RegisterKey::bucket("b").encode_register(VersionId(7));
    let send = |drives, request: DriveRequest| {
        let batch: Vec<_> = (0..drives).map(|id| (DriveId(id), request.clone())).collect();
        let message = packed::call(Duration::from_secs(1), &batch).expect("it has a packed form");
        let bytes = message.packed.len();
        read_call(message).map(|(_, read)| assert_eq!(read, batch)).ok().map(|()| bytes)
    };
    let unpacked = vec![(DriveId(1), settle_batch(2, register()))];
    assert_eq!(read_call(call(Duration::ZERO, &unpacked)), Ok((Duration::ZERO, unpacked.clone())));
    let one = send(1, settle_batch(256, register())).expect("it is valid");
    assert_eq!(send(4, settle_batch(256, register())), Some(one + 3 * 17));
    assert_eq!(send(1, settle_batch(257, register())), None);
    assert_eq!(send(1, settle_batch(1, vec![0x83; 40])), None);
}

/// Two writes and a Settle, each for `drives` drives.
fn packable_batch(drives: u8) -> Vec<(DriveId, DriveRequest)> {
    let settle = requests().into_iter().find(|it| matches!(it, DriveRequest::Settle(_)));
    let puts = (0..drives).map(|n| accept(5, ShardSource::Inline(vec![n; 3].into()), false));
    let deletes = (0..drives).map(|_| accept(6, ShardSource::NoData, false));
    let mut all: Vec<_> = puts.chain(deletes).collect();
    for (request, shard) in all.iter_mut().zip(0..) {
        let DriveRequest::Accept(accept) = request else { panic!("an Accept") };
        accept.shard = ShardIndex(shard);
    }
    all.extend(vec![settle.expect("a sample"); drives.into()]);
    (0..).map(DriveId).zip(all).collect()
}

#[test]
fn packed_writes_round_trip_and_are_encoded_once() {
    let packed_bytes = |drives| {
        let batch = packable_batch(drives);
        let message = packed::call(Duration::from_secs(1), &batch).expect("only writes");
        assert_eq!(read_call(message.clone()), Ok((Duration::from_secs(1), batch)));
        message.packed.len()
    };
    assert_eq!(packed_bytes(4) - packed_bytes(1), 3 * (19 + 19 + 17));
}

#[test]
fn packing_is_lossless_or_declined() {
    for request in requests() {
        let batch = [packable_batch(1), vec![(DriveId(9), request)]].concat();
        if let Some(message) = packed::call(Duration::ZERO, &batch) {
            assert_eq!(read_call(message), Ok((Duration::ZERO, batch)));
        }
    }
    for sample in results() {
        if let Some(message) = packed_reply::reply([&sample].into_iter()) {
            let read = packed_reply::read_replies(&message.packed, message.shards);
            assert_eq!(read, Ok(vec![sample.expect("errors are not packed")]));
        }
    }
}

#[test]
fn a_view_with_a_purge_floor_is_not_packed() {
    let view = KeyView { memory: Vec::new(), ..view() };
    let result = Ok(DriveReply::View { view, inline: Vec::new() });
    assert!(packed_reply::reply([&result].into_iter()).is_none());
}

#[test]
fn packed_views_share_only_equal_registers_and_survive_damage() {
    let of_drive = |shard: u8, view: KeyView| {
        let bytes = vec![shard; 3].into();
        let inline =
            vec![InlineShard { operation: OperationId(4), shard: ShardIndex(shard), bytes }];
        let promise = ballot(shard.into());
        let view =
            KeyView { memory: Vec::new(), purge_floor: None, promise, counts: shard == 1, ..view };
        DriveReply::View { view, inline }
    };
    let pack = |replies: &[DriveReply]| {
        let results: Vec<_> = replies.iter().cloned().map(Ok).collect();
        packed_reply::reply(results.iter()).expect("all have a packed form")
    };
    let replies = vec![
        of_drive(0, view()),
        of_drive(1, view()),
        DriveReply::Done,
        of_drive(2, view()),
        of_drive(3, KeyView::default()),
    ];
    assert!(pack(&replies[..2]).packed.len() < pack(&replies[..1]).packed.len() + 90);
    let message = pack(&replies);
    let read = |bytes: &[u8]| packed_reply::read_replies(bytes, message.shards.clone());
    assert_eq!(read(&message.packed), Ok(replies));
    for at in 0..message.packed.len() {
        assert!(read(&message.packed[..at]).is_err(), "cut {at}");
        let mut scribbled = message.packed.to_vec();
        scribbled[at] ^= 0x55;
        drop(read(&scribbled));
    }
}

#[test]
fn damaged_packed_calls_are_errors_or_other_values() {
    let batch = packable_batch(2);
    let message = packed::call(Duration::ZERO, &batch).expect("only writes");
    let read = |bytes: &[u8]| packed::read_batch(bytes, message.shards.clone());
    for at in 0..message.packed.len() {
        assert_ne!(read(&message.packed[..at]).as_ref(), Ok(&batch), "cut {at}");
        let mut scribbled = message.packed.to_vec();
        scribbled[at] ^= 0x55;
        drop(read(&scribbled));
    }
    assert!(packed::read_batch(&message.packed, Vec::new()).is_err(), "shards are missing");
    let repeats = vec![0; 17 * holdfast_types::limits::BATCH_REQUESTS_MAX];
    assert!(read(&repeats).is_err(), "nothing to repeat");
    assert!(read(&[&message.packed[..], &repeats].concat()).is_err(), "too many requests");
}
