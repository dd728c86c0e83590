//! Fuzzes the decoders of stored records. A malformed record with a valid checksum must never cause
//! a panic, and any record that decodes must be usable and survive being encoded again.
//!
//! The inputs are seeded mutations of valid records. `HOLDFAST_FUZZ_ROUNDS=1000000` runs for
//! longer, and `HOLDFAST_FUZZ_ONLY=bucket` selects one kind of record.
//!
//! The records of buckets and uploads are private to the engine, so this test includes their
//! sources.

use std::{collections::BTreeMap, fmt::Debug};

use bytes::Bytes;
use holdfast_engine_api::{api, meta};
use holdfast_register::{bucket::Ownership, upload::UploadStatus};
use holdfast_types::{
    BucketId, ClusterLevel, ObjectLock, OperationId,
    mutant::{Mutants, rounds},
};

#[allow(dead_code, reason = "the engine uses the rest")]
#[path = "../src/bucket/record.rs"]
mod bucket_record;

#[allow(dead_code, reason = "the engine uses the rest")]
#[path = "../src/multipart"]
mod multipart {
    pub(crate) mod assembly;
    pub(crate) mod record;
}

use bucket_record::BucketRecord;
use meta::{Checksum, ListedMeta, ObjectMeta, PartMeta};
use multipart::{
    assembly::PartRecord,
    record::{UploadRecord, UploadState},
};

const ROUNDS: usize = 10_000;

/// Passes mutations of `samples` to `read`. Each one that decodes must survive a round trip through
/// `write`.
fn torment<T: PartialEq + Debug>(
    name: &str,
    samples: &[Bytes],
    read: impl Fn(&[u8]) -> Option<T>,
    write: impl Fn(&T) -> Bytes,
) {
    let samples: Vec<Vec<u8>> = samples.iter().map(|sample| sample.to_vec()).collect();
    assert!(samples.iter().all(|sample| read(sample).is_some()), "{name}: a sample is wrong");
    let mutants = Mutants::new(1);
    for round in 0..rounds(name, ROUNDS) {
        let bytes = mutants.next(&samples);
        if let Some(record) = read(&bytes) {
            assert_eq!(read(&write(&record)), Some(record), "{name}, round {round}: {bytes:02x?}");
        }
    }
}

fn part() -> PartMeta {
    let (algorithm, value) = ("CRC32".to_owned(), "AAAAAA==".to_owned());
    let checksum = Some(Checksum { algorithm, value, composite: false });
    PartMeta { number: 7, size: 5 << 20, etag: "d41d8cd98f00b204e9800998ecf8427e".into(), checksum }
}

fn object() -> ObjectMeta {
    ObjectMeta {
        size: 10 << 20,
        etag: "d41d8cd98f00b204e9800998ecf8427e-2".to_owned(),
        modified_micros: 1_700_000_000_000_000,
        headers: [("content-type".to_owned(), "text/plain".to_owned())].into(),
        user: [("colour".to_owned(), "blue".to_owned())].into(),
        checksum: part().checksum,
        parts: vec![part(); 2].into(),
        tags: [("a b".to_owned(), "c".to_owned())].into(),
        lock: ObjectLock { legal_hold: Some(true), ..ObjectLock::default() },
        ..ObjectMeta::default()
    }
}

#[test]
fn objects_and_parts() {
    let samples = [object().to_bytes(), ObjectMeta::default().to_bytes()];
    torment("object", &samples, |bytes| ObjectMeta::from_bytes(bytes).ok(), ObjectMeta::to_bytes);
    // A listing decodes the same bytes, and never encodes them.
    let listed = |bytes: &[u8]| ListedMeta::from_bytes(bytes).ok().map(drop);
    torment("listed object", &samples, listed, |_| object().to_bytes());
    let record = PartRecord { part: part(), modified_micros: 5, encryption: None };
    let read = |bytes: &[u8]| PartRecord::from_bytes(bytes).ok();
    torment("part", &[record.to_bytes()], read, PartRecord::to_bytes);
}

/// Tags, the ACL and the owner are parsed from the stored headers.
#[test]
fn attributes() {
    let read = |bytes: &[u8]| {
        let tags = ("x-amz-tagging".to_owned(), String::from_utf8(bytes.to_vec()).ok()?);
        let lock = ObjectLock::default();
        Some(api::ObjectAttributes::from_stored([tags].into(), [].into(), lock))
    };
    let write = |attributes: &api::ObjectAttributes| {
        attributes.stored_headers().remove("x-amz-tagging").unwrap_or_default().into()
    };
    torment("attributes", &[Bytes::from_static(b"a%20b=%C3%A9&c=")], read, write);
}

#[test]
fn buckets() {
    let plain = BucketRecord::creating(BucketId(7), "eu", 10);
    let policy = BTreeMap::from([("policy".to_owned(), "{}".to_owned())]);
    let set = BucketRecord { settings: policy, ..plain.clone() };
    let read = |bytes: &[u8]| {
        let record = BucketRecord::from_bytes(bytes).ok()?;
        // No accessor may panic on a record that was decoded.
        let _ = (record.settings(), record.info("bucket"), record.is_visible(), record.ownership());
        Some(record)
    };
    let moving = Ownership::uniform(1).opened(Default::default(), 2, OperationId(3)).unwrap();
    let records = [plain, set.clone(), set.owned_as(&moving)];
    for level in [ClusterLevel::FLOOR, ClusterLevel::NEWEST] {
        let write = |record: &BucketRecord| record.to_bytes(level);
        torment("bucket", &records.each_ref().map(write), read, write);
    }
}

#[test]
fn uploads() {
    let headers = object().headers;
    let open = UploadState::open(UploadRecord { created_micros: 5, headers, ..Default::default() });
    let (request, deadline_micros) = (Bytes::from_static(b"the parts that were named"), 9);
    let operation = OperationId(1);
    let answer = api::ObjectInfo { version: holdfast_types::VersionId(9), meta: object() };
    let statuses = [
        UploadStatus::Open,
        UploadStatus::Completing { operation, request: request.clone(), deadline_micros },
        UploadStatus::Completed { request, answer, deadline_micros },
    ];
    let samples = statuses.map(|status| open.clone().with(status).to_bytes());
    let read = |bytes: &[u8]| {
        let state = UploadState::from_bytes(bytes).ok()?;
        let _ = (state.info(Bytes::new(), OperationId(1)), state.is_visible());
        Some(state)
    };
    torment("upload", &samples, read, UploadState::to_bytes);
}
