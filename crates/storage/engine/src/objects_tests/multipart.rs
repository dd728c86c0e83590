//! Multipart uploads.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{
        AnnouncedObject, CompleteUpload, CompletedPart, Conditions, CreateUpload, EtagCondition,
        GetObject, ListUploads, NamedChecksum, PutPart, UploadInfo, Wanted,
    },
    checksum::Algorithm,
};
use holdfast_register::upload::status::SETTLE_AFTER_MICROS;
use holdfast_types::{Keyspace, OperationId, view::ShardState};

use super::{body, down, pattern, read_whole, two_engines, with_bucket};
use crate::{
    Engine,
    drives::preference,
    multipart::{UploadLocator, UploadParts, record::UploadPhase},
    set::scan::OpenEntryPolicy,
};

const PART: usize = 5 << 20;

pub(super) async fn create(engine: &Engine, key: &str) -> UploadInfo {
    let create = CreateUpload {
        bucket: "b".to_owned(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..CreateUpload::default()
    };
    engine.store.create_upload(create).await.expect("the bucket is live")
}

pub(super) async fn part(
    engine: &Engine,
    upload: &UploadInfo,
    number: u16,
    bytes: Bytes,
) -> Result<CompletedPart, StoreError> {
    let put = PutPart {
        bucket: "b".to_owned(),
        key: upload.key.clone(),
        upload: upload.upload,
        number,
        length: Some(bytes.len() as u64),
        ..PutPart::default()
    };
    let info = engine.store.put_part(put, body(bytes)).await?;
    Ok(CompletedPart { number, etag: info.part.etag, checksum: None })
}

pub(super) fn completion(upload: &UploadInfo, parts: Vec<CompletedPart>) -> CompleteUpload {
    CompleteUpload {
        bucket: "b".to_owned(),
        key: upload.key.clone(),
        upload: upload.upload,
        parts,
        ..CompleteUpload::default()
    }
}

pub(super) async fn at(engine: &Engine, upload: &UploadInfo) -> UploadLocator {
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    UploadLocator::new(stamp, &upload.key, upload.upload)
}

/// A multipart object is the concatenation of its parts, read whole, by range or by part, even with
/// a node offline. Repeating the completion returns the same result.
#[tokio::test(start_paused = true)]
async fn parts_make_an_object() {
    let (engine, nodes) = with_bucket().await;
    let upload = create(&engine, "big").await;
    let bytes = [pattern(1, PART), pattern(2, PART + 77), pattern(3, 10)];
    let mut named = Vec::new();
    for (at, bytes) in bytes.iter().enumerate() {
        named.push(part(&engine, &upload, at as u16 * 3 + 1, bytes.clone()).await.unwrap());
    }
    let listed = engine.store.list_parts("b", b"big", upload.upload, 1, 1, None).await.unwrap();
    assert_eq!((listed.parts[0].part.number, listed.truncated), (4, true));
    assert!(engine.store.get_object(get("big")).await.is_err(), "nothing is there before");
    let done = engine.store.complete_upload(completion(&upload, named.clone())).await.unwrap();
    assert!(done.meta.etag.ends_with("-3"));
    let again = engine.store.complete_upload(completion(&upload, named.clone())).await.unwrap();
    assert_eq!(done, again);
    let other = engine.store.complete_upload(completion(&upload, named[..1].to_vec())).await;
    assert_eq!(other, Err(StoreError::NoSuchUpload));
    let late = part(&engine, &upload, 9, pattern(9, 10)).await;
    assert_eq!(late, Err(StoreError::NoSuchUpload));
    let gone = engine.store.abort_upload("b", b"big", upload.upload).await;
    assert_eq!(gone, Err(StoreError::NoSuchUpload));
    down(&nodes[2], true);
    let whole: Vec<u8> = bytes.iter().flat_map(|part| part.to_vec()).collect();
    assert!(read_whole(&engine, "big").await == whole);
    let wanted = Wanted::Range { first: PART as u64 - 5, last: Some(PART as u64 + 4) };
    let read = engine.store.get_object(GetObject { wanted, ..get("big") }).await.unwrap();
    assert!(collect(read.body).await == whole[PART - 5..PART + 5]);
    let read = engine.store.get_object(GetObject { wanted: Wanted::Part(7), ..get("big") }).await;
    assert!(collect(read.unwrap().body).await == bytes[2]);
}

/// A client that stops near the end of a part has made the engine open the next one.
#[tokio::test(start_paused = true)]
async fn the_next_part_is_opened_before_a_part_ends() {
    let (engine, nodes) = with_bucket().await;
    let upload = create(&engine, "big").await;
    let bytes = pattern(1, 3 * PART);
    let mut named = Vec::new();
    for (number, start) in (1..).zip((0..bytes.len()).step_by(PART)) {
        let part_bytes = bytes.slice(start..start + PART);
        named.push(part(&engine, &upload, number, part_bytes).await.unwrap());
    }
    engine.store.complete_upload(completion(&upload, named)).await.unwrap();
    let streams = || nodes.iter().map(|node| node.streams()).sum::<u64>();
    let mut body = engine.store.get_object(get("big")).await.unwrap().body;
    let mut got = Vec::new();
    for (taken, expected) in [(PART / 2, 2), (PART - (1 << 20), 4)] {
        while got.len() < taken {
            got.extend_from_slice(&body.next().await.unwrap().unwrap());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(streams(), expected, "after {taken} bytes");
    }
    got.extend(collect(body).await);
    assert!(got == bytes);
    assert_eq!(streams(), 3 * 2, "no stream was opened twice");
}

fn get(key: &str) -> GetObject {
    GetObject {
        bucket: "b".to_owned(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..GetObject::default()
    }
}

async fn collect(mut body: holdfast_engine_api::api::ByteStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(chunk) = body.next().await {
        bytes.extend_from_slice(&chunk.expect("verified"));
    }
    bytes
}

/// A completion with a wrong part or a failed condition changes nothing and can be retried
/// (ceph/s3-tests `test_multipart_put_object_if_match`).
#[tokio::test(start_paused = true)]
async fn a_failed_completion_leaves_the_upload_open() {
    let (engine, _nodes) = with_bucket().await;
    let begun = tokio::time::Instant::now();
    let upload = create(&engine, "k").await;
    let right = part(&engine, &upload, 1, pattern(1, 100)).await.unwrap();
    let wrong = CompletedPart { etag: "f".repeat(32), ..right.clone() };
    let outcome = engine.store.complete_upload(completion(&upload, vec![wrong])).await;
    assert_eq!(outcome, Err(StoreError::InvalidPart { number: 1 }));
    let under = |if_match, if_none_match| CompleteUpload {
        conditions: Conditions { if_match, if_none_match, ..Conditions::default() },
        ..completion(&upload, vec![right.clone()])
    };
    let outcome = engine.store.complete_upload(under(Some(EtagCondition::Any), None)).await;
    assert_eq!(outcome, Err(StoreError::NoSuchKey { delete_marker: None }));
    part(&engine, &upload, 2, pattern(2, 100)).await.expect("the upload is open again");
    engine
        .store
        .complete_upload(under(None, Some(EtagCondition::Any)))
        .await
        .expect("nothing is there");
    let second = create(&engine, "k").await;
    let named = vec![part(&engine, &second, 1, pattern(3, 100)).await.unwrap()];
    let conditions =
        Conditions { if_none_match: Some(EtagCondition::Any), ..Conditions::default() };
    let twice = CompleteUpload { conditions, ..completion(&second, named) };
    let failed = StoreError::PreconditionFailed { condition: "If-None-Match" };
    assert_eq!(engine.store.complete_upload(twice).await, Err(failed));
    assert!(read_whole(&engine, "k").await == pattern(1, 100));
    let waited = begun.elapsed();
    assert!(waited < Duration::from_secs(1), "nobody had to settle anything: {waited:?}");
}

/// Two completions, an abort and a part upload race at many offsets, and their results agree with a
/// single outcome of the upload.
#[tokio::test(start_paused = true)]
async fn completion_abort_and_parts_at_once() {
    for round in 0..24_u64 {
        let (one, two, cluster) = two_engines().await;
        for (at, node) in cluster.nodes.iter().enumerate() {
            for drive in node.drives() {
                let micros = (round * 6_151 + at as u64 * 52_081) % 3_000;
                node.set_delay(drive, Duration::from_micros(micros));
            }
        }
        let upload = create(&one, "k").await;
        let first = part(&one, &upload, 1, pattern(round, 64)).await.unwrap();
        let later = |micros| tokio::time::sleep(Duration::from_micros(micros));
        let complete = |engine: &'static str, offset: u64| {
            let engine = if engine == "one" { one.clone() } else { two.clone() };
            let complete = completion(&upload, vec![first.clone()]);
            async move {
                later(offset).await;
                engine.store.complete_upload(complete).await
            }
        };
        let abort = async {
            later(round * 411).await;
            two.store.abort_upload("b", b"k", upload.upload).await
        };
        let resend = async {
            later(round * 257).await;
            part(&two, &upload, 1, pattern(round + 1000, 64)).await
        };
        let (a, b, aborted, resent) =
            tokio::join!(complete("one", 500), complete("two", round * 100), abort, resend);
        let state = (&a, &b, &aborted, &resent);
        match (&a, &b, &aborted) {
            (Ok(a), Ok(b), Err(StoreError::NoSuchUpload)) => {
                assert_eq!(a, b, "round {round}");
                assert!(read_whole(&one, "k").await == pattern(round, 64), "round {round}");
            }
            (Err(_), Err(_), Ok(())) | (Err(_), Err(_), Err(StoreError::NoSuchUpload)) => {
                let read = one.store.get_object(get("k")).await;
                assert!(matches!(read, Err(StoreError::NoSuchKey { .. })), "{round}: {state:?}");
            }
            (Err(_), Ok(_), Err(StoreError::NoSuchUpload))
            | (Ok(_), Err(_), Err(StoreError::NoSuchUpload)) => {
                assert!(read_whole(&one, "k").await == pattern(round, 64), "round {round}");
            }
            other => {
                // The part was replaced and the abort did not succeed, so both completions name a
                // stale ETag.
                let stale = Err(StoreError::InvalidPart { number: 1 });
                assert!(a == stale && b == stale, "round {round}: {other:?} {resent:?}");
            }
        }
    }
}

/// A request that finds an overdue completion of a dead process settles it. The upload is reopened
/// if the object was not written, and completed if it was.
#[tokio::test(start_paused = true)]
async fn an_overdue_completion_is_settled_by_whoever_meets_it() {
    let (engine, _nodes) = with_bucket().await;
    for written in [false, true] {
        let key = format!("k{written}");
        let upload = create(&engine, &key).await;
        let named = vec![part(&engine, &upload, 1, pattern(1, 64)).await.unwrap()];
        let complete = completion(&upload, named.clone());
        let at = at(&engine, &upload).await;
        let dead = engine.sets().draw_operation();
        let request = crate::multipart::assembly::request_digest(&named);
        engine
            .store
            .uploads
            .freeze_for_tests(&at, dead, &request, written.then_some(&complete))
            .await;
        let begun = crate::task::after(Duration::ZERO);
        let sent = part(&engine, &upload, 2, pattern(2, 64)).await;
        let waited = begun.elapsed().as_micros() as u64;
        assert!(waited + 100_000 >= SETTLE_AFTER_MICROS, "it is left to who began it: {waited}");
        if written {
            assert_eq!(sent, Err(StoreError::NoSuchUpload));
            assert!(read_whole(&engine, &key).await == pattern(1, 64));
            engine.store.complete_upload(complete).await.expect("repeated: answered as before");
        } else {
            sent.expect("the upload is open again");
            let state = engine.store.uploads.state(&at).await.unwrap().unwrap();
            assert_eq!(state.status.phase(), UploadPhase::Open);
            engine.store.complete_upload(complete).await.expect("a new completion");
        }
    }
}

/// The parts of aborted uploads and the unused parts of completed ones are freed, and the object
/// stays readable. The result of a completion is kept for a day.
#[tokio::test(start_paused = true)]
async fn finished_uploads_give_their_parts_back() {
    let (engine, nodes) = with_bucket().await;
    let shards = || -> usize {
        let count = |node: &crate::testing::MemoryNode| -> usize {
            node.drives().iter().map(|d| node.with_drive(*d, |drive| drive.shard_count())).sum()
        };
        nodes.iter().map(|node| count(node)).sum()
    };
    let aborted = create(&engine, "a").await;
    part(&engine, &aborted, 1, pattern(1, 64)).await.unwrap();
    engine.store.abort_upload("b", b"a", aborted.upload).await.unwrap();
    assert_eq!(
        engine.store.list_parts("b", b"a", aborted.upload, 0, 10, None).await,
        Err(StoreError::NoSuchUpload)
    );
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(shards(), 0, "aborted parts are freed");

    let upload = create(&engine, "k").await;
    let named = vec![
        part(&engine, &upload, 1, pattern(1, PART)).await.unwrap(),
        part(&engine, &upload, 2, pattern(2, 64)).await.unwrap(),
    ];
    part(&engine, &upload, 3, pattern(3, PART)).await.unwrap();
    engine.store.complete_upload(completion(&upload, named)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(shards(), 8, "two parts on four drives; the third is freed");
    let at = at(&engine, &upload).await;
    let left = UploadParts { set: engine.sets().of(&at.register()), at: &at }
        .found(0, 10, &OpenEntryPolicy::Resolve)
        .await
        .unwrap();
    assert!(left.is_empty(), "the object's entry keeps the bytes: {left:?}");
    assert_eq!(read_whole(&engine, "k").await.len(), PART + 64);
    engine
        .store
        .delete_object(
            "b",
            holdfast_engine_api::api::DeleteKey { key: "k".into(), ..Default::default() },
        )
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(shards(), 0, "and they go with the object");
    tokio::time::sleep(Duration::from_secs(25 * 3600)).await;
    engine.store.uploads.clean_up().await.unwrap();
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    let set = engine.sets().first();
    let page = set.scan(stamp, Keyspace::Upload, Bytes::new(), None, 10).await.unwrap();
    assert!(page.entries.is_empty(), "kept answers are forgotten after a day");
}

/// INV-UPLOAD-4: a part's register stays while a drive lacks the object or its shard of the part.
#[tokio::test(start_paused = true)]
async fn parts_are_kept_while_a_drive_lacks_them() {
    for down_for_part in [true, false] {
        let (engine, nodes) = with_bucket().await;
        let upload = create(&engine, "k").await;
        down(&nodes[1], down_for_part);
        let named = vec![part(&engine, &upload, 1, pattern(1, 64)).await.unwrap()];
        down(&nodes[1], !down_for_part);
        engine.store.complete_upload(completion(&upload, named)).await.unwrap();
        down(&nodes[1], false);
        tokio::time::sleep(Duration::from_secs(3600)).await;
        let at = at(&engine, &upload).await;
        let left = UploadParts { set: engine.sets().of(&at.register()), at: &at }
            .found(0, 10, &OpenEntryPolicy::Resolve)
            .await
            .unwrap();
        assert_eq!(left.len(), 1, "down for the part: {down_for_part}");
    }
}

/// Uploads are listed by key and then by creation, with common prefixes and both markers. Completed
/// and aborted ones are left out.
#[tokio::test(start_paused = true)]
async fn uploads_are_listed() {
    let (engine, _nodes) = with_bucket().await;
    let mut made: Vec<(String, OperationId)> = Vec::new();
    for key in ["a", "d/x", "a", "d/y", "e", "a"] {
        made.push((key.to_owned(), create(&engine, key).await.upload));
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let gone = create(&engine, "a").await;
    engine.store.abort_upload("b", b"a", gone.upload).await.unwrap();
    let done = create(&engine, "a").await;
    let named = vec![part(&engine, &done, 1, pattern(1, 8)).await.unwrap()];
    engine.store.complete_upload(completion(&done, named)).await.unwrap();
    made.sort();
    let mut list = ListUploads { bucket: "b".to_owned(), limit: 2, ..ListUploads::default() };
    let mut seen = Vec::new();
    loop {
        let page = engine.store.list_uploads(list.clone()).await.unwrap();
        for upload in &page.uploads {
            seen.push((String::from_utf8_lossy(&upload.key).into_owned(), upload.upload));
        }
        let last = page.uploads.last().expect("a page is never empty here").clone();
        (list.after_key, list.after_upload) = (last.key, Some(last.upload));
        if !page.truncated {
            break;
        }
    }
    assert_eq!(seen, made);
    let rolled = ListUploads {
        bucket: "b".to_owned(),
        delimiter: Bytes::from_static(b"/"),
        limit: 10,
        ..ListUploads::default()
    };
    let page = engine.store.list_uploads(rolled).await.unwrap();
    assert_eq!((page.uploads.len(), page.prefixes.len()), (4, 1));
}

/// A corrupt or lost shard of a part does not fail a GET. It is recorded under the object and
/// healed by the workers, although the part's own register is gone.
#[tokio::test(start_paused = true)]
async fn corruption_in_a_part_of_an_object_heals() {
    let (engine, nodes) = with_bucket().await;
    let upload = create(&engine, "big").await;
    let bytes = [pattern(1, PART), pattern(2, PART), pattern(3, 70_000)];
    let mut named = Vec::new();
    for (n, bytes) in bytes.iter().enumerate() {
        named.push(part(&engine, &upload, n as u16 + 1, bytes.clone()).await.unwrap());
    }
    let at = at(&engine, &upload).await;
    engine.store.complete_upload(completion(&upload, named)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let set = engine.sets().of(&at.object());
    assert!(
        (UploadParts { set, at: &at }).numbers().await.unwrap().is_empty(),
        "the parts' registers are gone"
    );
    let found = || async { set.read(at.stamp, &at.object(), None).await.unwrap().unwrap() };
    let route = set.drives.route(&at.object()).unwrap();
    for (n, part) in found().await.entry.parts.iter().enumerate() {
        let k = part.geometry.data_shards;
        let first =
            preference::for_body(&set.drives, &route, &found().await, k)[n % usize::from(k)];
        let slot = set.drives.slot(route.slots[usize::from(first)]);
        let (node, drive) = (&nodes[slot.node.get()], slot.drive);
        let harmed = match n % 2 {
            0 => node.rot(drive, part.operation),
            _ => node.with_drive(drive, |d| d.lose_shard(part.operation)),
        };
        assert!(harmed);
        assert!(read_whole(&engine, "big").await == bytes.concat(), "never noticed");
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert_eq!(node.with_drive(drive, |d| d.corrupt_count()), 1, "part {n} is recorded");
        let pass = engine.workers.work_off(slot.node).await;
        assert_eq!((pass.error, pass.done, pass.left), (None, 1, 0), "part {n}");
        assert_eq!(node.with_drive(drive, |d| d.corrupt_count()), 0, "part {n} is whole again");
        let again = engine.workers.work_off(slot.node).await;
        assert_eq!((again.done, again.left), (0, 0), "nothing is left to do");
    }
    assert!(read_whole(&engine, "big").await == bytes.concat());
}

/// A lost shard that no GET reads is recorded and healed once an operator locates the object.
#[tokio::test(start_paused = true)]
async fn looking_at_an_object_heals_what_it_shows() {
    let (engine, nodes) = with_bucket().await;
    let upload = create(&engine, "big").await;
    let named = vec![part(&engine, &upload, 1, pattern(1, PART)).await.unwrap()];
    let at = at(&engine, &upload).await;
    engine.store.complete_upload(completion(&upload, named)).await.unwrap();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let set = engine.sets().of(&at.object());
    let found = set.read(at.stamp, &at.object(), None).await.unwrap().unwrap();
    let route = set.drives.route(&at.object()).unwrap();
    let last = *preference::for_body(&set.drives, &route, &found, set.drives.n()).last().unwrap();
    let slot = set.drives.slot(route.slots[usize::from(last)]);
    let (node, drive) = (&nodes[slot.node.get()], slot.drive);
    let operation = found.entry.parts[0].operation;
    assert!(node.with_drive(drive, |d| d.lose_shard(operation)));
    assert!(read_whole(&engine, "big").await == pattern(1, PART));
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(node.with_drive(drive, |d| d.corrupt_count()), 0, "no GET reads it");
    let missing = |view: &holdfast_types::view::ObjectView| {
        let missing = view.shards.iter().filter(|shard| shard.state == ShardState::Missing);
        missing.map(|shard| shard.drive.clone()).collect::<Vec<_>>()
    };
    let shown = engine.overview.locate("b", b"big", None).await.unwrap();
    assert_eq!(missing(&shown), [drive.to_string()]);
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(node.with_drive(drive, |d| d.corrupt_count()), 1, "it is recorded");
    engine.workers.work_off(slot.node).await;
    let healed = engine.overview.locate("b", b"big", None).await.unwrap();
    assert!(missing(&healed).is_empty(), "{healed:?}");
}

/// A part with the wrong checksum algorithm is refused, and so is a completion that declares a
/// wrong size or checksum. The upload stays open.
#[tokio::test(start_paused = true)]
async fn contradictions_are_refused_and_the_upload_stays_open() {
    let (engine, _nodes) = with_bucket().await;
    let with_sums = CreateUpload {
        bucket: "b".to_owned(),
        key: Bytes::from_static(b"big"),
        checksum_algorithm: Some("SHA1".to_owned()),
        checksum_composite: true,
        ..CreateUpload::default()
    };
    let summed = engine.store.create_upload(with_sums).await.unwrap();
    let put = PutPart {
        bucket: "b".to_owned(),
        key: summed.key.clone(),
        upload: summed.upload,
        number: 1,
        length: Some(7),
        checksum: Some(Algorithm::Crc32),
        ..PutPart::default()
    };
    let other = engine.store.put_part(put, body(pattern(1, 7))).await;
    assert!(matches!(other, Err(StoreError::InvalidRequest { .. })), "{other:?}");

    let plain = create(&engine, "plain").await;
    let named = vec![part(&engine, &plain, 1, pattern(1, 7)).await.unwrap()];
    let sum = NamedChecksum { algorithm: Algorithm::Crc32, value: "AAAAAA==".to_owned() };
    for announced in [
        AnnouncedObject { size: Some(8), ..AnnouncedObject::default() },
        AnnouncedObject { checksum: Some(sum), ..AnnouncedObject::default() },
    ] {
        let wrong = CompleteUpload { announced, ..completion(&plain, named.clone()) };
        let refused = engine.store.complete_upload(wrong).await;
        assert!(matches!(refused, Err(StoreError::InvalidRequest { .. })), "{refused:?}");
    }
    let announced = AnnouncedObject { size: Some(7), ..AnnouncedObject::default() };
    let right = CompleteUpload { announced, ..completion(&plain, named) };
    assert_eq!(engine.store.complete_upload(right).await.unwrap().meta.size, 7);
}
