//! Multipart objects with lost shards. Each part is counted and restored separately.

use std::{sync::Arc, time::Duration};

use holdfast_engine_api::ObjectStore;
use holdfast_types::{
    DriveId, EntryKind, Keyspace, OperationId, RegisterKey, SetIndex, VersionId,
    view::QuarantineRow,
};

use super::{
    multipart::{completion, create, part},
    pattern, read_whole, with_bucket,
};
use crate::{
    Engine,
    drives::corruption_reports::UnreadableShard,
    testing::{MemoryNode, cluster},
};

const PART: usize = 5 << 20;

/// Stores an object of three parts. Returns its register, its operation and the parts' operations.
async fn object_of_parts(engine: &Engine) -> (RegisterKey, OperationId, Vec<OperationId>) {
    let upload = create(engine, "big").await;
    let mut named = Vec::new();
    for (number, size) in [(1, PART), (2, PART), (3, 100_000)] {
        let bytes = pattern(number.into(), size);
        named.push(part(engine, &upload, number, bytes).await.unwrap());
    }
    engine.store.complete_upload(completion(&upload, named)).await.unwrap();
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    let key = RegisterKey::object(stamp.id, &b"big"[..]);
    let read = engine.sets().of(&key).read(stamp, &key, None).await.unwrap().unwrap();
    assert_eq!(read.entry.kind, EntryKind::Put);
    let parts = read.entry.parts.iter().map(|part| part.operation).collect();
    (key, read.entry.operation, parts)
}

fn lose(node: &MemoryNode, operation: OperationId) {
    let drive = node.drives()[0];
    assert!(node.with_drive(drive, |drive| drive.lose_shard(operation)));
}

/// Has all drives verify the parts through the parts' own registers. The object's entries still
/// claim all their shards afterwards.
async fn verify_parts(engine: &Engine, node: &MemoryNode, parts: &[OperationId]) {
    let mut keys = node.with_drive(node.drives()[0], |drive| drive.keys_held());
    keys.retain(|key| key.space == Keyspace::Part);
    assert_eq!(keys.len(), parts.len());
    let stamp = engine.store.buckets.scope("b").await.unwrap();
    let drives = &engine.sets().first().drives;
    for (key, &operation) in keys.iter().zip(parts) {
        for shard in 0..drives.n() {
            let suspected = UnreadableShard { version: VersionId::NULL, operation, shard };
            suspected.report(drives, stamp, &drives.route(key).unwrap());
        }
    }
    tokio::time::sleep(Duration::from_millis(1)).await;
}

fn has(node: &MemoryNode, operation: OperationId) -> bool {
    node.with_drive(node.drives()[0], |drive| drive.has_shard(operation))
}

fn row(key: &RegisterKey, operation: OperationId) -> QuarantineRow {
    let register = key.encode_register(VersionId::NULL);
    QuarantineRow {
        register: hex::encode(register),
        operation: operation.to_string(),
        since: 7,
        ..QuarantineRow::default()
    }
}

/// On 4 x 1 (k = 2), part 2 is lost on two drives and a third drive is wiped. The rebuild finishes
/// and restores the other parts. It quarantines the object and the part's own register, which has
/// not been cleaned up yet.
#[tokio::test(start_paused = true)]
async fn a_part_beyond_repair_keeps_no_rebuild_from_its_end() {
    // Without any latency the rebuild would end before its reports of corrupt shards are sent.
    rebuilt_without_a_part(4, 1, Duration::from_millis(1)).await;
}

/// The same on 2 x 2 with a slow drive. A part counts as unrecoverable only once every drive has
/// replied, including one that replies later than the other drive of its node.
#[tokio::test(start_paused = true)]
async fn a_late_drive_is_heard_before_a_part_is_given_up() {
    rebuilt_without_a_part(2, 2, Duration::from_millis(200)).await;
}

async fn rebuilt_without_a_part(nodes: usize, drives: usize, late: Duration) {
    let (engine, nodes) = cluster(nodes, drives);
    engine.store.buckets.create("b", "").await.expect("a fresh cluster takes a bucket");
    let (_, _, parts) = object_of_parts(&engine).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let of =
        |node: &Arc<MemoryNode>| node.drives().into_iter().map(|id| (node.clone(), id)).collect();
    let places: Vec<(Arc<MemoryNode>, DriveId)> = nodes.iter().flat_map::<Vec<_>, _>(of).collect();
    for at in [0, 2] {
        assert!(places[at].0.with_drive(places[at].1, |drive| drive.lose_shard(parts[1])));
    }
    places[3].0.set_delay(places[3].1, late);
    let ((node, old), fresh) = (places[1].clone(), DriveId(0xf5e5));
    node.wipe(old, fresh);
    engine.membership.replace_drive(SetIndex(0), old, fresh).await.unwrap();
    engine.membership.admit_drive(SetIndex(0), fresh).await.unwrap();
    let rebuilt = engine.rebuilds.rebuild_drive(SetIndex(0), fresh);
    let timeout = Duration::from_secs(600);
    let proof = tokio::time::timeout(timeout, rebuilt).await.expect("it concludes").unwrap();
    let short =
        |name: &str| proof.short.iter().any(|s| s.key == name && s.why.contains("too few shards"));
    assert_eq!((proof.phase.as_str(), proof.short_count), ("done", 2), "{proof:?}");
    assert!(short("big") && short("big, part 2 of an upload"), "{proof:?}");
    assert_eq!(
        parts
            .iter()
            .map(|part| node.with_drive(fresh, |drive| drive.has_shard(*part)))
            .collect::<Vec<_>>(),
        [true, false, true]
    );
    let rows = engine.quarantine.view().await.entries;
    let reported: Vec<_> =
        rows.iter().map(|row| (row.key.as_str(), row.part, row.good, row.need)).collect();
    assert_eq!(reported, [("big", None, 1, 2), ("big", Some(2), 1, 2)]);
    let reported = engine.quarantine.restore(&rows[0].register).await.unwrap();
    assert!(reported.starts_with("still incomplete: 1 good shards of the 2"), "{reported}");
}

/// Each part is lost on two of four drives, so that no drive has all of them. Restoring the
/// quarantined object gives every drive every part.
#[tokio::test(start_paused = true)]
async fn parts_lost_here_and_there_are_restored() {
    let (engine, nodes): (Arc<Engine>, Vec<Arc<MemoryNode>>) = with_bucket().await;
    let (key, operation, parts) = object_of_parts(&engine).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    for (at, node) in [(0, 0), (0, 1), (1, 2), (1, 3), (2, 0), (2, 3)] {
        lose(&nodes[node], parts[at]);
    }
    verify_parts(&engine, &nodes[0], &parts).await;
    engine.quarantine.load(vec![row(&key, operation)]);
    let reported = engine.quarantine.restore(&row(&key, operation).register).await.unwrap();
    assert!(reported.starts_with("restored: "), "{reported}");
    for node in &nodes {
        assert!(parts.iter().all(|part| has(node, *part)));
    }
    assert_eq!(read_whole(&engine, "big").await.len(), 2 * PART + 100_000);
    assert!(engine.quarantine.view().await.entries.is_empty());
}
