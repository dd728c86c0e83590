//! Calls that carry batches of requests.

use std::sync::{Arc, atomic::Ordering};

use bytes::Bytes;
use futures::StreamExt as _;
use holdfast_drive_api::{Accept, DriveReply, DriveRequest, Scope, ShardSource, node::Node};
use holdfast_types::{
    Ballot, BucketId, BucketStamp, DriveId, Entry, EntryKind, Geometry, OperationId, PartList,
    RegisterKey, SetEpoch, SetIndex, ShardIndex, VersionId,
};

use crate::{
    double::{BROKEN, SLOW, SLOWEST, facts, failure},
    rig::{DEADLINE, Papers, SECOND, Server, client},
    streams::target,
};

fn accept(n: u8, bytes: usize) -> DriveRequest {
    let bucket = BucketStamp::REGISTRY;
    DriveRequest::Accept(Box::new(Accept {
        scope: Scope { bucket, set: SetIndex(0), set_epoch: SetEpoch(0), ahead_of_clock: false },
        key: RegisterKey::object(BucketId(7), &b"key"[..]),
        version: VersionId::NULL,
        entry: Entry {
            ballot: Ballot::ZERO,
            order: Ballot::ZERO,
            operation: OperationId(n.into()),
            kind: EntryKind::Put,
            geometry: Geometry::EMPTY,
            metadata: Bytes::new(),
            parts: PartList::EMPTY,
        },
        shard: ShardIndex(n % 16),
        source: ShardSource::Inline(Bytes::from(vec![n; bytes])),
        guard: None,
    }))
}

/// One drive's error does not affect the other replies of the batch, or their order.
#[tokio::test]
async fn every_request_gets_its_own_answer_in_order() {
    let server = Server::start().await;
    let client = server.client();
    let batch = vec![
        (DriveId(1), DriveRequest::Facts),
        (BROKEN, DriveRequest::Facts),
        (DriveId(2), accept(1, 5000)),
        (DriveId(2), DriveRequest::Facts),
    ];
    let results = client.call(DEADLINE, batch.clone()).await;
    let (first, last) = (Ok(facts(DriveId(1))), Ok(facts(DriveId(2))));
    assert_eq!(results, [first, Err(failure(BROKEN)), Ok(DriveReply::Done), last]);
    assert_eq!(*server.node.seen.lock(), batch);
    assert!(client.is_up());
    assert!(client.call(DEADLINE, Vec::new()).await.is_empty());
}

/// A late drive delays only its own reply, and the call's deadline applies to it too.
#[tokio::test]
async fn a_late_drive_holds_up_no_answers_but_its_own() {
    let server = Server::start().await;
    let client = server.client();
    let drives = [DriveId(1), SLOW, DriveId(2)];
    let batch: Vec<_> = drives.iter().map(|drive| (*drive, DriveRequest::Facts)).collect();
    let mut answers = client.ask(DEADLINE, batch.clone());
    let said = |place: usize| (place, Ok(facts(drives[place])));
    assert_eq!(answers.next().await.expect("some are there"), [said(0), said(2)]);
    server.node.late.notify_one();
    assert_eq!(answers.next().await.expect("the late one"), [said(1)]);
    assert!(answers.next().await.is_none(), "each has its answer");

    let late = client.call(SECOND / 2, batch).await.remove(1).expect_err("nothing lets it go");
    assert_eq!(
        late.class(),
        holdfast_types::ErrorClass::TimedOut,
        "the deadline holds for it, too"
    );
}

/// The replies of three drives that finish one after another arrive in three parts. The caller once
/// lost the third part, so that drives that had replied counted as silent.
#[tokio::test]
async fn answers_come_in_as_many_parts_as_drives_are_late() {
    let server = Server::start().await;
    let drives = [SLOWEST, DriveId(1), SLOW];
    let batch = drives.map(|drive| (drive, DriveRequest::Facts)).into();
    let answers = server.client().ask(DEADLINE, batch);
    let parts: Vec<_> = answers.inspect(|_| server.node.late.notify_one()).collect().await;
    let said = |place: usize| vec![(place, Ok(facts(drives[place])))];
    assert_eq!(parts, [said(1), said(2), said(0)]);
}

/// A batch above the size limit of a message is sent in several messages, in order, and every
/// request gets a reply.
#[tokio::test]
async fn a_batch_beyond_a_message_goes_in_several() {
    let server = Server::start().await;
    let client = server.client();
    let batch: Vec<_> = (0..48).map(|n| (DriveId(1), accept(n, 1 << 20))).collect();
    let results = client.call(DEADLINE, batch.clone()).await;
    assert_eq!(results, vec![Ok(DriveReply::Done); 48]);
    assert!(*server.node.seen.lock() == batch, "requests arrive in order and whole");
    assert_eq!(server.node.calls.load(Ordering::SeqCst), 4, "16 MiB a message");
}

/// INV-MEMBER-3: a node that resumes from a snapshot reconnects, but does not reopen its drives.
#[tokio::test]
async fn both_sides_receive_the_stored_marks_before_each_session_opens() {
    let server = Server::start().await;
    let own = Arc::new(Papers::default());
    for sessions in 1..=2 {
        let seed = 9 + sessions as u64;
        let client = client(server.address, seed, |config| config.progress = Some(own.clone()));
        client.peer().await.expect("connected");
        assert_eq!(own.0.lock().len(), sessions);
        assert_eq!(server.papers.0.lock().len(), sessions);
    }
}

#[tokio::test]
async fn startup_calls_carry_documents_and_typed_errors() {
    let server = Server::start().await;
    let client = server.client();
    let incarnations = vec![holdfast_proto::v1::DriveIncarnation {
        drive: Bytes::from_static(&[7; 16]),
        open_count: 3,
        ..Default::default()
    }];
    let surveyed = client.survey(incarnations.clone()).await.expect("answered");
    assert_eq!((surveyed.node.as_str(), surveyed.incarnations), ("double", incarnations));
    client.propose(Bytes::from_static(b"layout")).await.expect("kept");
    assert_eq!(*server.papers.0.lock(), ["layout"]);
    let refused = client.commit(Bytes::new()).await.expect_err("refused");
    assert_eq!(refused.class(), holdfast_types::ErrorClass::Conflict);
    assert!(refused.to_string().contains("another layout was proposed"), "{refused}");
    assert_eq!(client.peer().await.expect("connected").name, "here");
}

/// Upload traffic advances `Node::heard` even while the node replies to no call. Without traffic,
/// the value stops changing.
#[tokio::test]
async fn a_node_that_only_takes_an_upload_is_heard() {
    let server = Server::start().await;
    let client = server.client();
    assert!(client.call(DEADLINE, vec![(DriveId(1), DriveRequest::Facts)]).await[0].is_ok());
    server.node.hang.store(true, Ordering::SeqCst);
    let quiet = client.heard();
    let upload = client.upload(vec![target(DriveId(1), 0)]).await.expect("it is opened");
    assert!(upload.finish().await[0].is_ok());
    let heard = client.heard();
    assert!(heard > quiet && heard.is_some(), "{heard:?} after {quiet:?}");
    // The last frames of the upload may still be in flight.
    for _ in 0..100 {
        let heard = client.heard();
        tokio::time::sleep(SECOND / 5).await;
        if client.heard() == heard {
            return;
        }
    }
    panic!("it is heard though nobody sends anything");
}

/// The query for a report reaches the node unchanged, and the report's parts return in order.
#[tokio::test]
async fn reports_come_in_parts() {
    let server = Server::start().await;
    let client = server.client();
    let report = client.report("how are you?".to_owned()).await.expect("answered");
    let parts: Vec<_> = report.map(|part| part.expect("a part")).collect().await;
    assert_eq!(parts, ["how are you? 0", "how are you? 1", "how are you? 2"]);
}

#[tokio::test]
async fn only_large_calls_leave_the_task_of_their_exchange() {
    let server = Server::start().await;
    let client = server.client();
    for requests in [1, 2, 64, 1] {
        let batch = vec![(DriveId(1), DriveRequest::Facts); requests];
        let answers = client.call(DEADLINE, batch).await;
        assert!(answers.len() == requests && answers.iter().all(Result::is_ok));
    }
    let tasks = server.node.tasks.lock().clone();
    let is_exchange: Vec<bool> = tasks.iter().map(|task| *task == tasks[0]).collect();
    assert_eq!(is_exchange, [true, true, false, true]);
}
