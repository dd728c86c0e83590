//! Copying objects and parts.

use bytes::Bytes;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{
        CompleteUpload, CompletedPart, Conditions, CopyObject, CreateUpload, EtagCondition,
        GetObject, NamedChecksum, ObjectAttributes, PutPart, Wanted,
    },
    checksum::Algorithm,
};

use super::{
    multipart::{completion, create, part},
    pattern, put_object, read_whole, with_bucket,
};
use crate::Engine;

fn source(key: &str) -> GetObject {
    GetObject {
        bucket: "b".to_owned(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        ..GetObject::default()
    }
}

fn copy(from: &str, to: &str) -> CopyObject {
    CopyObject {
        source: source(from),
        bucket: "b".to_owned(),
        key: Bytes::copy_from_slice(to.as_bytes()),
        ..CopyObject::default()
    }
}

fn renaming(name: &str, copy: CopyObject) -> CopyObject {
    CopyObject { attributes: renamed(name).unwrap_or_default(), replace_metadata: true, ..copy }
}

fn renamed(name: &str) -> Option<ObjectAttributes> {
    let user = [("name".to_owned(), name.to_owned())].into();
    Some(ObjectAttributes { user, ..ObjectAttributes::default() })
}

async fn user_name(engine: &Engine, key: &str) -> Option<String> {
    let read = engine.store.head_object(source(key)).await.expect("it is there");
    read.info.meta.user.get("name").cloned()
}

#[tokio::test(start_paused = true)]
async fn every_copy_is_authorized_for_the_object_that_it_reads() {
    let (engine, _nodes) = with_bucket().await;
    put_object(&engine, "from", pattern(1, 100), renamed("private")).await.unwrap();
    let store = engine.store.clone().under(std::sync::Arc::new(super::settings::OpenOnly));
    for to in ["to", "from"] {
        let copied = store.copy_object(renaming("public", copy("from", to))).await;
        assert!(matches!(copied, Err(StoreError::AccessDenied { .. })), "{to}");
    }
}

/// A copy of any size has the source's bytes and metadata, or the metadata of the request, and
/// outlives its source.
#[tokio::test(start_paused = true)]
async fn copies_are_objects_of_their_own() {
    let (engine, _nodes) = with_bucket().await;
    for size in [0, 100, 700_000, 5 << 20] {
        let bytes = pattern(size as u64, size);
        put_object(&engine, "from", bytes.clone(), renamed("old")).await.unwrap();
        let request =
            CopyObject { checksum_algorithm: Some("CRC32".to_owned()), ..copy("from", "to") };
        let copied = engine.store.copy_object(request).await.unwrap().target;
        let mut digester = holdfast_engine_api::checksum::Digester::new(Some(
            holdfast_engine_api::checksum::Algorithm::Crc32,
        ));
        digester.update(&bytes);
        let digest = digester.finish();
        assert_eq!((copied.meta.etag, copied.meta.checksum), (digest.etag, digest.checksum));
        assert_eq!(user_name(&engine, "to").await.as_deref(), Some("old"));
        let replaced = renaming("new", copy("to", "to2"));
        engine.store.copy_object(replaced).await.unwrap();
        let delete =
            holdfast_engine_api::api::DeleteKey { key: "from".into(), ..Default::default() };
        engine.store.delete_object("b", delete).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
        assert!(read_whole(&engine, "to").await == bytes);
        assert!(read_whole(&engine, "to2").await == bytes);
        assert_eq!(user_name(&engine, "to2").await.as_deref(), Some("new"));
    }
    let missing = engine.store.copy_object(copy("none", "to")).await;
    assert_eq!(missing, Err(StoreError::NoSuchKey { delete_marker: None }));
}

/// While every drive is full, PUTs, copies, part uploads, part copies and new multipart uploads
/// fail with `Full`, for inline and for streamed bodies.
#[tokio::test(start_paused = true)]
async fn every_way_to_write_says_that_there_is_no_space() {
    let (engine, nodes) = with_bucket().await;
    let sources = [("small", pattern(1, 100)), ("large", pattern(2, 3 << 20))];
    for (key, bytes) in &sources {
        put_object(&engine, key, bytes.clone(), None).await.unwrap();
    }
    let upload = create(&engine, "parts").await;
    let named = vec![part(&engine, &upload, 1, pattern(3, 100)).await.unwrap()];
    for node in &nodes {
        node.drives().into_iter().for_each(|drive| node.set_full(drive, true));
    }
    let store = &engine.store;
    let mut reported = Vec::new();
    for (key, bytes) in sources {
        reported.push(put_object(&engine, "new", bytes.clone(), None).await.err());
        reported.push(part(&engine, &upload, 2, bytes).await.err());
        reported.push(store.copy_object(copy(key, "new")).await.err());
        let renamed = renaming("new", copy(key, key));
        reported.push(store.copy_object(renamed).await.err());
        let to = PutPart {
            bucket: "b".to_owned(),
            key: upload.key.clone(),
            upload: upload.upload,
            number: 3,
            ..PutPart::default()
        };
        reported.push(store.copy_part(source(key), to).await.err());
    }
    let create =
        CreateUpload { bucket: "b".to_owned(), key: "k".into(), ..CreateUpload::default() };
    reported.push(store.create_upload(create).await.err());
    // A completion only names stored parts, so it may use the reserve.
    store.complete_upload(completion(&upload, named)).await.unwrap();
    for (at, error) in reported.iter().enumerate() {
        assert!(matches!(error, Some(StoreError::Full { .. })), "{at}: {error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn conditions_on_both_ends_hold() {
    let (engine, _nodes) = with_bucket().await;
    let made = put_object(&engine, "from", pattern(1, 10), None).await.unwrap();
    let tag = |tag: &str| Some(EtagCondition::Tags(vec![tag.to_owned()]));
    let mut request = copy("from", "to");
    request.source.conditions = Conditions { if_match: tag("no"), ..Conditions::default() };
    let failed = engine.store.copy_object(request.clone()).await;
    assert!(matches!(failed, Err(StoreError::PreconditionFailed { .. })), "{failed:?}");
    let same = Conditions { if_none_match: tag(&made.meta.etag), ..Conditions::default() };
    request.source.conditions = same;
    let failed = engine.store.copy_object(request.clone()).await;
    assert!(matches!(failed, Err(StoreError::PreconditionFailed { .. })), "{failed:?}");
    request.source.conditions = Conditions::default();
    request.conditions =
        Conditions { if_none_match: Some(EtagCondition::Any), ..Conditions::default() };
    engine.store.copy_object(request.clone()).await.expect("nothing is there");
    let failed = engine.store.copy_object(request).await;
    assert!(matches!(failed, Err(StoreError::PreconditionFailed { .. })), "{failed:?}");
}

/// A copy onto itself replaces only the metadata, leaves no extra shards, and never hides a
/// concurrent PUT.
#[tokio::test(start_paused = true)]
async fn a_copy_onto_itself_changes_the_metadata_alone() {
    let (engine, nodes) = with_bucket().await;
    for size in [0, 100, 3 << 20] {
        let bytes = pattern(size as u64, size);
        let before = put_object(&engine, "k", bytes.clone(), renamed("old")).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        for name in ["one", "two"] {
            let request = renaming(name, copy("k", "k"));
            let after = engine.store.copy_object(request).await.unwrap().target;
            assert_eq!(after.meta.size, before.meta.size);
            assert_eq!(user_name(&engine, "k").await.as_deref(), Some(name));
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            assert!(read_whole(&engine, "k").await == bytes);
        }
    }
    let shards = |node: &crate::testing::MemoryNode| -> usize {
        node.drives().iter().map(|d| node.with_drive(*d, |drive| drive.shard_count())).sum()
    };
    assert_eq!(nodes.iter().map(|node| shards(node)).sum::<usize>(), 4, "no bytes are left over");

    for node in &nodes {
        for drive in node.drives() {
            node.set_delay(drive, std::time::Duration::from_micros(300));
        }
    }
    for round in 0..20_u64 {
        put_object(&engine, "r", pattern(0, 50), None).await.unwrap();
        let renaming = engine.store.copy_object(renaming("r", copy("r", "r")));
        let putting = async {
            tokio::time::sleep(std::time::Duration::from_micros(round * 100)).await;
            put_object(&engine, "r", pattern(round + 1, 60), None).await
        };
        let (renaming, putting) = tokio::join!(renaming, putting);
        putting.unwrap();
        renaming.unwrap();
        assert!(read_whole(&engine, "r").await == pattern(round + 1, 60), "round {round}");
    }
}

/// Parts are copied from a whole object or from a range of it. A range beyond the source is
/// refused.
#[tokio::test(start_paused = true)]
async fn parts_are_copied_in_ranges() {
    let (engine, _nodes) = with_bucket().await;
    let bytes = pattern(1, 6 << 20);
    put_object(&engine, "from", bytes.clone(), None).await.unwrap();
    let create = CreateUpload {
        bucket: "b".to_owned(),
        key: "to".into(),
        checksum_algorithm: Some("CRC64NVME".to_owned()),
        ..CreateUpload::default()
    };
    let upload = engine.store.create_upload(create).await.unwrap();
    let put = |number| PutPart {
        bucket: "b".to_owned(),
        key: "to".into(),
        upload: upload.upload,
        number,
        ..PutPart::default()
    };
    let range = |first, last| GetObject { wanted: Wanted::Range { first, last }, ..source("from") };
    let one = engine.store.copy_part(range(3, Some((5 << 20) + 2)), put(1)).await.unwrap().target;
    let two = engine.store.copy_part(source("from"), put(2)).await.unwrap().target;
    assert_eq!((one.part.size, two.part.size), (5 << 20, 6 << 20));
    let beyond = engine.store.copy_part(range(0, Some(6 << 20)), put(3)).await;
    assert_eq!(beyond.map(|_| ()), Err(StoreError::InvalidRange { size: 6 << 20 }));
    let name = |part: &holdfast_engine_api::api::PartInfo| CompletedPart {
        number: part.part.number as u16,
        etag: part.part.etag.clone(),
        checksum: part
            .part
            .checksum
            .as_ref()
            .map(|sum| NamedChecksum { algorithm: Algorithm::Crc64Nvme, value: sum.value.clone() }),
    };
    let complete = CompleteUpload {
        bucket: "b".to_owned(),
        key: "to".into(),
        upload: upload.upload,
        parts: vec![name(&one), name(&two)],
        ..CompleteUpload::default()
    };
    let made = engine.store.complete_upload(complete).await.unwrap();
    let whole = [&bytes[3..(5 << 20) + 3], &bytes[..]].concat();
    let mut digester = holdfast_engine_api::checksum::Digester::new(Some(
        holdfast_engine_api::checksum::Algorithm::Crc64Nvme,
    ));
    digester.update(&whole);
    assert_eq!(made.meta.checksum, digester.finish().checksum);
    assert!(read_whole(&engine, "to").await == whole);
    let empty = engine.store.copy_part(source("from"), PutPart { number: 0, ..put(1) }).await;
    assert!(matches!(empty, Err(StoreError::InvalidArgument { .. })));
}
