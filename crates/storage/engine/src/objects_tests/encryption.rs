//! Encrypted objects on drives: ranges, parts, copies, damage and repair.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use holdfast_crypt::segments::stored_len;
use holdfast_engine_api::{
    ObjectMeta, ObjectStore, StoreError,
    api::{
        BoxBody, CompleteUpload, CompletedPart, CopyObject, CreateUpload, DeleteKey, GetObject,
        KeyAccess, ListObjects, NamedChecksum, PartInfo, PutObject, PutPart, Revision, Sse,
        UploadInfo, Wanted,
    },
    checksum::{Algorithm, BodyDigest, Digester},
    keys::Key,
    meta::PartMeta,
};
use holdfast_types::{
    DriveId, Entry, NodeIndex, RegisterKey, SetIndex,
    limits::{METADATA_BYTES_MAX, PART_BYTES_MAX, PARTS_MAX},
};

use super::{Sent, down, key_ring::use_roots, pattern, with_bucket, write};
use crate::{
    Engine,
    body::data::Data,
    encryption::{self, ObjectKey, RecordKey},
    set::draft::Draft,
    testing::MemoryNode,
};

/// The plaintext in a stream's first segment, and in each later one.
const FIRST: usize = 65_480;
const LATER: usize = 65_520;

const PART: usize = 5 << 20;

async fn with_keys() -> (std::sync::Arc<Engine>, Vec<std::sync::Arc<MemoryNode>>) {
    let (engine, nodes) = with_bucket().await;
    use_roots(&engine, &[1]);
    (engine, nodes)
}

fn customer_key(byte: u8) -> Option<Key> {
    Key::from_slice(&[byte; 32])
}

fn modes() -> [Option<Sse>; 4] {
    let kms = Sse::Kms { key_id: None, context: "e30=".to_owned() };
    [None, Some(Sse::S3), Some(kms), customer_key(7).map(Sse::Customer)]
}

fn key_of(sse: &Option<Sse>) -> Option<Key> {
    if let Some(Sse::Customer(key)) = sse { Some(key.clone()) } else { None }
}

fn digest(bytes: &[u8]) -> BodyDigest {
    let mut digester = Digester::new(Some(Algorithm::DEFAULT));
    digester.update(bytes);
    digester.finish()
}

fn body(bytes: &Bytes) -> BoxBody {
    let digester = Some(Digester::new(Some(Algorithm::DEFAULT)));
    Box::pin(Sent { bytes: Some(bytes.clone()), digester })
}

async fn put(engine: &Engine, key: &str, bytes: &Bytes, sse: &Option<Sse>) -> ObjectMeta {
    let put = PutObject {
        bucket: "b".to_owned(),
        key: key.to_owned().into(),
        // POST forms do not announce a length, so only even lengths are announced here.
        length: Some(bytes.len() as u64).filter(|length| length.is_multiple_of(2)),
        encryption: sse.clone(),
        ..PutObject::default()
    };
    engine.store.put_object(put, body(bytes)).await.unwrap().meta
}

fn asking(key: &str, customer_key: Option<Key>) -> GetObject {
    GetObject {
        bucket: "b".to_owned(),
        key: key.to_owned().into(),
        key_access: Some(KeyAccess { customer_key, wants_checksums: false }),
        ..GetObject::default()
    }
}

async fn read(engine: &Engine, get: GetObject) -> Result<Vec<u8>, StoreError> {
    let chunks: Vec<Bytes> = engine.store.get_object(get).await?.body.try_collect().await?;
    Ok(chunks.concat())
}

/// Checks short ranges across each offset, and the range between each offset and the next.
async fn check_ranges(engine: &Engine, get: &GetObject, bytes: &[u8], offsets: &[usize]) {
    let near = offsets.iter().flat_map(|at| [(at - 1, at + 1), (at - 1, *at), (*at, at + 1)]);
    let between = offsets.windows(2).map(|pair| (pair[0], pair[1]));
    for (start, end) in near.chain(between).filter(|(_, end)| *end <= bytes.len()) {
        let wanted = Wanted::Range { first: start as u64, last: Some(end as u64 - 1) };
        let found = read(engine, GetObject { wanted, ..get.clone() }).await.unwrap();
        assert!(found == bytes[start..end], "{start}..{end} of {}", bytes.len());
    }
    assert!(read(engine, get.clone()).await.unwrap() == bytes, "all {}", bytes.len());
}

async fn entry(engine: &Engine, key: &str) -> Entry {
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    let key = RegisterKey::object(stamp.id, key.as_bytes().to_vec());
    engine.sets().of(&key).read(stamp, &key, None).await.unwrap().unwrap().entry
}

/// The stored body, read by presenting it as that of a plain object.
async fn ciphertext(engine: &Engine, key: &str) -> Vec<u8> {
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    let key = RegisterKey::object(stamp.id, key.as_bytes().to_vec());
    let set = engine.sets().of(&key);
    let found = set.read(stamp, &key, None).await.unwrap().unwrap();
    let stream = set.bodies.open(stamp, &key, &found, 0..found.entry.body_len()).await.unwrap();
    stream.try_collect::<Vec<_>>().await.unwrap().concat()
}

/// Replaces an object by any record and any bytes, with valid block checksums.
async fn forge(engine: &Engine, key: &str, meta: &ObjectMeta, stored: Vec<u8>) {
    let draft = Draft::record(engine.sets().draw_operation(), meta.to_bytes());
    write(engine, "b", key, draft.with_data(Data::Inline(stored.into()))).await.unwrap();
}

async fn create(engine: &Engine, sse: &Option<Sse>) -> UploadInfo {
    let create = CreateUpload {
        bucket: "b".to_owned(),
        key: "parts".into(),
        encryption: sse.clone(),
        ..CreateUpload::default()
    };
    engine.store.create_upload(create).await.unwrap()
}

async fn send(
    engine: &Engine,
    upload: &UploadInfo,
    (number, bytes): (u16, &Bytes),
    customer_key: Option<Key>,
) -> Result<PartInfo, StoreError> {
    let put = PutPart {
        bucket: "b".to_owned(),
        key: upload.key.clone(),
        upload: upload.upload,
        number,
        customer_key,
        ..PutPart::default()
    };
    engine.store.put_part(put, body(bytes)).await
}

fn completion(upload: &UploadInfo, parts: &[PartInfo], key: Option<Key>) -> CompleteUpload {
    let named = |PartInfo { part, .. }: &PartInfo| CompletedPart {
        number: part.number as u16,
        etag: part.etag.clone(),
        checksum: part
            .checksum
            .clone()
            .map(|sum| NamedChecksum { algorithm: Algorithm::DEFAULT, value: sum.value }),
    };
    CompleteUpload {
        customer_key: key,
        ..super::multipart::completion(upload, parts.iter().map(named).collect())
    }
}

fn contains(bytes: &[u8], needle: &[u8]) -> bool {
    bytes.windows(needle.len()).any(|window| window == needle)
}

#[tokio::test(start_paused = true)]
async fn every_mode_reads_back_every_range_and_stores_no_plaintext() {
    let (engine, _nodes) = with_keys().await;
    let stripe = 2 * ((128 << 10) - 8);
    let offsets = [1, FIRST, FIRST + LATER, stripe - 64, stripe - 48, stripe, FIRST + 4 * LATER];
    for sse in &modes()[1..] {
        for size in [0, 1, 100, FIRST, FIRST + 1, 128 << 10, FIRST + 2 * LATER, (1 << 20) + 1] {
            let bytes = pattern(size as u64, size);
            let BodyDigest { etag, checksum } = digest(&bytes);
            let meta = put(&engine, "k", &bytes, sse).await;
            assert_eq!((meta.size, &meta.checksum), (size as u64, &checksum));
            assert_eq!(meta.etag == etag, matches!(sse, Some(Sse::S3)));
            let get = asking("k", key_of(sse));
            check_ranges(&engine, &get, &bytes, &offsets).await;
            assert_eq!(engine.store.get_object(get).await.unwrap().info.meta, meta);
            let entry = entry(&engine, "k").await;
            assert_eq!(entry.body_len(), stored_len(size as u64));
            assert!(!contains(&entry.metadata, checksum.unwrap().value.as_bytes()));
            if size >= 128 << 10 {
                assert!(!contains(&ciphertext(&engine, "k").await, &bytes[..16]));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn parts_read_back_across_their_edges_also_after_tags_changed_with_a_drive_offline() {
    let (engine, nodes) = with_keys().await;
    let sse = customer_key(7).map(Sse::Customer);
    let upload = create(&engine, &sse).await;
    let bodies = [(2, pattern(1, PART + 1)), (5, pattern(2, PART)), (9, Bytes::new())];
    let mut parts = Vec::new();
    for (number, bytes) in &bodies {
        parts.push(send(&engine, &upload, (*number, bytes), key_of(&sse)).await.unwrap());
    }
    let listed = engine.store.list_parts("b", b"parts", upload.upload, 0, 9, key_of(&sse)).await;
    assert!(listed.unwrap().parts.iter().map(|it| &it.part).eq(parts.iter().map(|it| &it.part)));
    for wrong in [None, customer_key(8)] {
        assert!(send(&engine, &upload, (1, &Bytes::new()), wrong.clone()).await.is_err());
        assert!(engine.store.complete_upload(completion(&upload, &parts, wrong)).await.is_err());
    }
    let whole = bodies.map(|(_, bytes)| bytes).concat();
    for _repeated in 0..2 {
        let done = engine.store.complete_upload(completion(&upload, &parts, key_of(&sse))).await;
        assert_eq!(done.unwrap().meta.checksum, digest(&whole).checksum);
    }
    let get = asking("parts", key_of(&sse));
    let offsets = [PART - 1, PART + 1, PART + 1 + FIRST, 2 * PART];
    check_ranges(&engine, &get, &whole, &offsets).await;
    down(&nodes[3], true);
    let tags = Revision::Tags([("a".to_owned(), "b".to_owned())].into());
    engine.store.revise("b", &"parts".into(), None, tags).await.unwrap();
    check_ranges(&engine, &get, &whole, &offsets).await;
    let fifth = read(&engine, GetObject { wanted: Wanted::Part(5), ..get.clone() }).await;
    assert!(fifth.unwrap() == whole[PART + 1..]);
    let meta = engine.store.head_object(get).await.unwrap().info.meta;
    let stored = entry(&engine, "parts").await.metadata;
    for (shown, sent) in meta.parts.iter().zip(&parts).take(2) {
        assert_eq!(shown.checksum, sent.part.checksum);
        assert!(!contains(&stored, shown.checksum.as_ref().unwrap().value.as_bytes()));
    }
}

/// INV-CRYPT-1.
#[tokio::test(start_paused = true)]
async fn a_part_that_is_sent_twice_has_two_ciphertexts_and_one_etag() {
    let (engine, _nodes) = with_keys().await;
    let upload = create(&engine, &modes()[2]).await;
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    let register = RegisterKey::part(stamp.id, b"parts", upload.upload, 1);
    let set = engine.sets().of(&register);
    let bytes = pattern(1, 300_000);
    let mut attempts = Vec::new();
    for _ in 0..2 {
        let sent = send(&engine, &upload, (1, &bytes), None).await.unwrap();
        let found = set.read(stamp, &register, None).await.unwrap().unwrap();
        let checksum = sent.part.checksum.unwrap().value;
        assert!(!contains(&found.entry.metadata, checksum.as_bytes()));
        let mut stored = set.bodies.open(stamp, &register, &found, 0..64).await.unwrap();
        attempts.push((sent.part.etag, stored.next().await.unwrap().unwrap()));
    }
    assert!(attempts[0].0 == attempts[1].0 && attempts[0].0 != digest(&bytes).etag);
    assert_ne!(attempts[0].1, attempts[1].1);
}

/// INV-CRYPT-2.
#[tokio::test(start_paused = true)]
async fn truncated_swapped_and_moved_ciphertext_is_never_served() {
    let (engine, _nodes) = with_keys().await;
    let bytes = pattern(1, FIRST + 4 * LATER);
    let meta = put(&engine, "k", &bytes, &Some(Sse::S3)).await;
    let stored = ciphertext(&engine, "k").await;
    forge(&engine, "k", &meta, stored.clone()).await;
    assert!(read(&engine, asking("k", None)).await.unwrap() == bytes, "forging itself is harmless");
    let (first, later) = stored.split_at(FIRST + 16);
    let later: Vec<&[u8]> = later.chunks(64 << 10).collect();
    let swapped = [first, later[0], later[2], later[1], later[3]].concat();
    let truncated = [first, later[0], later[1], later[2]].concat();
    let shorter = ObjectMeta { size: meta.size - LATER as u64, ..meta.clone() };
    let empty = ObjectMeta { size: 0, ..meta.clone() };
    let forgeries = [
        ("k", &meta, swapped, FIRST + LATER),
        ("k", &meta, truncated.clone(), 0),
        ("k", &shorter, truncated, 0),
        ("k", &empty, stored[..16].to_vec(), 0),
        ("other key", &meta, stored.clone(), 0),
    ];
    for (key, meta, stored, intact) in forgeries {
        forge(&engine, key, meta, stored).await;
        let chunks = match engine.store.get_object(asking(key, None)).await {
            Ok(read) => read.body.collect().await,
            Err(error) => vec![Err(error)],
        };
        assert!(matches!(chunks.last(), Some(Err(StoreError::Internal { .. }))), "{key}");
        let served = chunks.into_iter().flatten().collect::<Vec<Bytes>>().concat();
        assert!(served == bytes[..intact], "{} bytes of {key}", served.len());
    }
}

/// INV-CRYPT-9.
#[tokio::test(start_paused = true)]
async fn copies_convert_between_all_modes_also_onto_themselves() {
    let (engine, _nodes) = with_keys().await;
    let bytes = pattern(1, 300_000);
    for (from, to) in modes().iter().flat_map(|from| modes().map(|to| (from, to))) {
        let source = put(&engine, "source", &bytes, from).await;
        for target in ["target", "source"] {
            let copy = CopyObject {
                source: asking("source", key_of(from)),
                bucket: "b".to_owned(),
                key: target.into(),
                encryption: to.clone(),
                ..CopyObject::default()
            };
            let meta = engine.store.copy_object(copy).await.unwrap().target.meta;
            assert_eq!(meta.checksum, source.checksum);
            let is_plain = from.is_none() && to.is_none();
            assert_eq!(meta.encryption.is_none(), is_plain, "{from:?} to {to:?}");
            assert!(read(&engine, asking(target, key_of(&to))).await.unwrap() == bytes);
            assert_eq!(ciphertext(&engine, target).await == bytes, is_plain);
        }
    }
}

/// The operations that wrote the stored bytes of a key.
async fn writers(engine: &Engine, key: &str) -> Vec<holdfast_types::OperationId> {
    let entry = entry(engine, key).await;
    let parts: Vec<_> = entry.parts.iter().map(|part| part.operation).collect();
    if parts.is_empty() { vec![entry.operation] } else { parts }
}

/// Stores a single PUT as `whole`, and two parts as `parts`. Returns the keys with their bytes.
async fn put_both_ways(engine: &Engine, sse: &Option<Sse>) -> [(&'static str, Vec<u8>); 2] {
    let bytes = [pattern(1, PART), pattern(2, 300_000)];
    put(engine, "whole", &bytes[1], sse).await;
    let upload = create(engine, sse).await;
    let mut parts = Vec::new();
    for numbered in (1..).zip(&bytes) {
        parts.push(send(engine, &upload, numbered, key_of(sse)).await.unwrap());
    }
    engine.store.complete_upload(completion(&upload, &parts, key_of(sse))).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    [("whole", bytes[1].to_vec()), ("parts", bytes.concat())]
}

fn relabelling(key: &str, from: &Option<Sse>, to: &Option<Sse>) -> CopyObject {
    CopyObject {
        source: asking(key, key_of(from)),
        bucket: "b".to_owned(),
        key: key.to_owned().into(),
        replace_metadata: true,
        encryption: to.clone(),
        ..CopyObject::default()
    }
}

/// New metadata keeps the stored bytes, the ETag, the checksum and the parts in every mode, also
/// after the upload's own registers are freed. If a drive is offline, only the bytes are new.
#[tokio::test(start_paused = true)]
async fn new_metadata_keeps_the_bytes_in_every_mode() {
    let (engine, nodes) = with_keys().await;
    let digests = |meta: ObjectMeta| (meta.etag, meta.checksum, meta.parts.len());
    for sse in &modes() {
        for (key, bytes) in put_both_ways(&engine, sse).await {
            let get = asking(key, key_of(sse));
            let before = digests(engine.store.get_object(get.clone()).await.unwrap().info.meta);
            let stored = writers(&engine, key).await;
            for is_degraded in [false, true] {
                super::down(&nodes[3], is_degraded);
                let copied = engine.store.copy_object(relabelling(key, sse, sse)).await.unwrap();
                assert_eq!(digests(copied.target.meta), before, "{key} {sse:?}");
                assert_eq!(writers(&engine, key).await != stored, is_degraded, "{key} {sse:?}");
                super::down(&nodes[3], false);
                tokio::time::sleep(std::time::Duration::from_secs(30)).await;
                assert!(read(&engine, get.clone()).await.unwrap() == bytes, "{key} {sse:?}");
            }
        }
    }
}

/// A copy onto itself encrypts again if it names another mode, context or key, or keeps the
/// metadata. It needs the customer key that the object has.
#[tokio::test(start_paused = true)]
async fn new_metadata_does_not_hide_a_change_of_encryption() {
    let (engine, _nodes) = with_keys().await;
    let bytes = pattern(1, 300_000);
    let [plain, s3, kms, customer] = &modes();
    let other_context = &Some(Sse::Kms { key_id: None, context: String::new() });
    let other_key = &customer_key(8).map(Sse::Customer);
    let changes =
        [(plain, s3), (s3, kms), (kms, other_context), (customer, other_key), (customer, plain)];
    let changes = changes.map(|(from, to)| (from, to, true));
    for (from, to, replace_metadata) in changes.into_iter().chain([(s3, s3, false)]) {
        put(&engine, "k", &bytes, from).await;
        let before = ciphertext(&engine, "k").await;
        let copy = CopyObject { replace_metadata, ..relabelling("k", from, to) };
        engine.store.copy_object(copy).await.unwrap();
        assert!(ciphertext(&engine, "k").await != before, "{from:?} to {to:?}");
        assert!(read(&engine, asking("k", key_of(to))).await.unwrap() == bytes);
    }
    put(&engine, "k", &bytes, customer).await;
    for wrong in [plain, other_key] {
        assert!(engine.store.copy_object(relabelling("k", wrong, customer)).await.is_err());
    }
}

/// A new checksum is computed from the bytes, which are stored again in one piece.
#[tokio::test(start_paused = true)]
async fn a_new_checksum_reads_the_bytes() {
    let (engine, _nodes) = with_keys().await;
    for (key, bytes) in put_both_ways(&engine, &None).await {
        let stored = writers(&engine, key).await;
        let checksum_algorithm = Some("CRC32".to_owned());
        let copy = CopyObject { checksum_algorithm, ..relabelling(key, &None, &None) };
        let meta = engine.store.copy_object(copy).await.unwrap().target.meta;
        let mut digester = Digester::new(Some(Algorithm::Crc32));
        digester.update(&bytes);
        assert_eq!(BodyDigest { etag: meta.etag, checksum: meta.checksum }, digester.finish());
        assert!(writers(&engine, key).await != stored && meta.parts.is_empty(), "{key}");
    }
}

/// A copy hashes no byte if its source has the digests. The sources here claim those of other
/// bytes, which hashing would correct. Any other range, and a keyed ETag, is hashed.
#[tokio::test(start_paused = true)]
async fn copies_keep_the_digests_of_their_sources() {
    let (engine, _nodes) = with_keys().await;
    let bytes = pattern(1, 1000);
    let [claimed, real] = [[b"x", &bytes[..]].concat(), bytes.to_vec()].map(|it| digest(&it));
    let claiming = || -> BoxBody {
        let mut digester = Digester::new(Some(Algorithm::DEFAULT));
        digester.update(b"x");
        Box::pin(Sent { bytes: Some(bytes.clone()), digester: Some(digester) })
    };
    let bucket = || "b".to_owned();
    let part_of = |upload: &UploadInfo| {
        let key = upload.key.clone();
        PutPart { bucket: bucket(), key, upload: upload.upload, number: 1, ..PutPart::default() }
    };
    let [plain, s3, kms, _] = modes();
    for (encryption, etag) in [(kms, &real.etag), (s3, &claimed.etag), (plain, &claimed.etag)] {
        let put = PutObject { bucket: bucket(), key: "k".into(), encryption, ..Default::default() };
        engine.store.put_object(put, claiming()).await.unwrap();
        let copy = CopyObject { key: "to".into(), ..relabelling("k", &None, &Some(Sse::S3)) };
        let meta = engine.store.copy_object(copy).await.unwrap().target.meta;
        assert_eq!((&meta.etag, &meta.checksum), (etag, &claimed.checksum));
    }
    let upload = create(&engine, &None).await;
    let part = engine.store.put_part(part_of(&upload), claiming()).await.unwrap();
    engine.store.complete_upload(completion(&upload, &[part], None)).await.unwrap();
    let upload = create(&engine, &None).await;
    for key in ["k", "parts"] {
        for (first, expected) in [(0, claimed.clone()), (1, digest(&bytes[1..]))] {
            let wanted = Wanted::Range { first, last: Some(999) };
            let source = GetObject { wanted, ..asking(key, None) };
            let part = engine.store.copy_part(source, part_of(&upload)).await.unwrap().target.part;
            assert_eq!(BodyDigest { etag: part.etag, checksum: part.checksum }, expected, "{key}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_customer_key_must_be_sent_exactly_when_the_object_has_one() {
    let (engine, _nodes) = with_keys().await;
    for sse in modes() {
        put(&engine, "k", &pattern(1, 10), &sse).await;
        for (byte, sent) in [(0, None), (7, customer_key(7)), (8, customer_key(8))] {
            let is_right = byte == if key_of(&sse).is_some() { 7 } else { 0 };
            let get = asking("k", sent);
            assert_eq!(engine.store.head_object(get.clone()).await.is_ok(), is_right, "{sse:?}");
            assert_eq!(read(&engine, get).await.is_ok(), is_right, "{sse:?} with {byte}");
        }
    }
}

/// INV-CRYPT-5.
#[tokio::test(start_paused = true)]
async fn healing_rebuilds_lists_and_deletes_need_no_key() {
    let (engine, nodes) = with_keys().await;
    down(&nodes[2], true);
    let bodies =
        [("gone", pattern(1, 9)), ("large", pattern(2, 1 << 20)), ("small", pattern(3, 9))];
    for (key, bytes) in &bodies {
        put(&engine, key, bytes, &Some(Sse::S3)).await;
    }
    use_roots(&engine, &[2]);
    let refused = read(&engine, asking("small", None)).await;
    assert!(matches!(refused, Err(StoreError::KeyUnavailable { .. })), "{refused:?}");
    assert_eq!(engine.store.head_object(asking("small", None)).await.unwrap().info.meta.size, 9);
    let delete = DeleteKey { key: "gone".into(), ..DeleteKey::default() };
    engine.store.delete_object("b", delete).await.unwrap();
    let list = ListObjects { bucket: "b".to_owned(), limit: 9, ..ListObjects::default() };
    let listed = engine.store.list_objects(list).await.unwrap().objects;
    assert_eq!(listed.iter().map(|it| it.meta.size).collect::<Vec<_>>(), [1 << 20, 9]);
    down(&nodes[2], false);
    for _ in 0..3 {
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert_eq!(engine.workers.work_off(NodeIndex(0)).await.error, None);
    }
    let lost = nodes[3].drives()[0];
    let blank = DriveId(0xf5e5);
    nodes[3].wipe(lost, blank);
    engine.membership.replace_drive(SetIndex(0), lost, blank).await.unwrap();
    engine.membership.admit_drive(SetIndex(0), blank).await.unwrap();
    engine.rebuilds.rebuild_drive(SetIndex(0), blank).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    // Only the healed drive and the rebuilt one are left.
    down(&nodes[0], true);
    down(&nodes[1], true);
    use_roots(&engine, &[1]);
    for (key, bytes) in &bodies[1..] {
        assert!(read(&engine, asking(key, None)).await.unwrap() == *bytes, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_rewrap_changes_only_the_envelope() {
    let (engine, _nodes) = with_keys().await;
    let bytes = pattern(1, 300_000);
    let mut before = Vec::new();
    for (index, sse) in modes().iter().enumerate() {
        before.push(put(&engine, &index.to_string(), &bytes, sse).await);
    }
    engine.keys.rotate("default").await.unwrap();
    let (current, _) = engine.keys.for_writing("default").await.unwrap();
    for (index, (sse, old)) in modes().iter().zip(before).enumerate() {
        let name = index.to_string();
        let stored = ciphertext(&engine, &name).await;
        let uses_ring = matches!(sse, Some(Sse::S3 | Sse::Kms { .. }));
        for changes in [uses_ring, false] {
            let key = name.clone().into();
            assert_eq!(engine.store.rewrap_object("b", &key, None).await, Ok(changes));
        }
        let get = asking(&name, key_of(sse));
        let new = engine.store.get_object(get.clone()).await.unwrap().info.meta;
        assert_eq!(new.envelope().is_some_and(|it| it.key_version == current.0), uses_ring);
        assert_eq!(ObjectMeta { encryption: old.encryption.clone(), ..new }, old);
        assert!(read(&engine, get).await.unwrap() == bytes);
        assert!(ciphertext(&engine, &name).await == stored);
    }
}

#[tokio::test(start_paused = true)]
async fn the_record_of_ten_thousand_parts_fits_with_every_checksum() {
    let (engine, _nodes) = with_keys().await;
    let object = (holdfast_types::BucketId(1), &b"k"[..]);
    let key = ObjectKey::create(&engine.keys, Some(&Sse::S3), object).await.unwrap().unwrap();
    for algorithm in [Algorithm::Crc32, Algorithm::Sha512] {
        let part = |number: u32| {
            let mut digester = Digester::new((number != 7).then_some(algorithm));
            digester.update(&number.to_be_bytes());
            let BodyDigest { etag, checksum } = digester.finish();
            PartMeta { number, size: PART_BYTES_MAX, etag, checksum }
        };
        let mut meta = ObjectMeta {
            tags: [("key".to_owned(), "t".repeat(64 << 10))].into(),
            parts: (1..=PARTS_MAX as u32).map(part).collect(),
            ..ObjectMeta::default()
        };
        encryption::encrypt_assembled(
            RecordKey::Object(&key),
            &mut meta,
            vec![40; 40 * PARTS_MAX].into(),
        );
        let stored = meta.to_bytes();
        assert!(stored.len() <= METADATA_BYTES_MAX, "{algorithm:?}: {}", stored.len());
        let mut read = ObjectMeta::from_bytes(&stored).unwrap();
        assert!(read.parts.iter().all(|part| part.checksum.is_none() && part.etag.is_empty()));
        encryption::reveal(&key, &mut read).unwrap();
        assert!(read.parts.iter().zip(&meta.parts).all(|(a, b)| a.checksum == b.checksum));
        let mut swapped = read.parts.to_vec();
        swapped.swap(0, 1);
        read.parts = swapped.into();
        assert!(encryption::reveal(&key, &mut read).is_err(), "the order of parts is protected");
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_completed_without_the_customer_key_still_authenticates_its_parts() {
    let (engine, _nodes) = with_keys().await;
    let upload = create(&engine, &customer_key(7).map(Sse::Customer)).await;
    let bodies = [pattern(1, PART), pattern(2, 10)];
    let mut parts = Vec::new();
    for numbered in (1..).zip(&bodies) {
        let mut sent = send(&engine, &upload, numbered, customer_key(7)).await.unwrap();
        sent.part.checksum = None;
        parts.push(sent);
    }
    engine.store.complete_upload(completion(&upload, &parts, None)).await.unwrap();
    let get = asking("parts", customer_key(7));
    assert!(read(&engine, get.clone()).await.unwrap() == bodies.concat());

    let mut cut = ObjectMeta::from_bytes(&entry(&engine, "parts").await.metadata).unwrap();
    forge(&engine, "parts", &cut, vec![0]).await;
    assert!(engine.store.head_object(get.clone()).await.is_ok());
    cut.parts = cut.parts[..1].to_vec().into();
    cut.size = PART as u64;
    forge(&engine, "parts", &cut, vec![0]).await;
    assert!(engine.store.head_object(get).await.is_err());
}
