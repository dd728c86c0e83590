//! Parts of an upload that is being completed, or was.

use std::time::Duration;

use bytes::Bytes;
use holdfast_drive_api::{DriveRequest, Purge, node::Node};
use holdfast_engine_api::{
    StoreError,
    api::{CompleteUpload, UploadInfo},
};
use holdfast_register::{Judgement, Verdict};
use holdfast_types::{DriveId, NodeIndex, OperationId, RegisterKey, SetIndex, VersionId};

use crate::{
    Engine,
    multipart::{UploadLocator, UploadParts, assembly::request_digest},
    set::{draft::Draft, scan::OpenEntryPolicy},
    testing::{Cluster, MemoryNode},
};

use super::{
    down,
    multipart::{at, completion, create, part},
    pattern, quiet, read_whole,
};

/// An upload of one part that a completion has frozen on drives 1 to 3 of five. Drives 0 and 4 were
/// offline, and then accepted an empty part of the same number, which the others refused.
struct Frozen {
    cluster: Cluster,
    engine: std::sync::Arc<Engine>,
    upload: UploadInfo,
    at: UploadLocator,
    complete: CompleteUpload,
    operation: OperationId,
    bytes: Bytes,
}

const LATE: OperationId = OperationId(77);

impl Frozen {
    async fn new() -> Self {
        let cluster = Cluster::new(5, 1);
        let engine = cluster.engine(Some(NodeIndex(0)), 1, quiet());
        engine.store.buckets.create("b", "").await.expect("a fresh cluster takes a bucket");
        let upload = create(&engine, "k").await;
        let bytes = pattern(1, 5 << 20);
        let named = vec![part(&engine, &upload, 1, bytes.clone()).await.unwrap()];
        let at = at(&engine, &upload).await;
        let complete = completion(&upload, named);
        let operation = engine.sets().draw_operation();
        let away = |nodes: &[std::sync::Arc<MemoryNode>], away| {
            [0, 4].iter().for_each(|node: &usize| down(&nodes[*node], away));
        };
        away(&cluster.nodes, true);
        let request = request_digest(&complete.parts);
        engine.store.uploads.freeze_for_tests(&at, operation, &request, None).await;
        away(&cluster.nodes, false);
        let frozen = Self { cluster, engine, upload, at, complete, operation, bytes };
        frozen.heard().await;
        frozen.send_empty_part(1).await;
        frozen
    }

    /// Lets the engine reach all drives, so that it counts none as down.
    async fn heard(&self) {
        for _ in 0..3 {
            tokio::time::sleep(std::time::Duration::from_secs(5)).await;
            let _ = self.value().await;
        }
    }

    /// Sends an empty part, which needs no shards, so that any reader could adopt it.
    async fn send_empty_part(&self, number: u16) {
        let set = self.engine.sets().of(&self.at.register());
        let empty = Draft::record(LATE, Bytes::from_static(b"another part 1"));
        let reported = set.write(self.at.stamp, self.at.part(number), VersionId::NULL, empty).await;
        assert!(reported.is_err(), "three of five drives have frozen the upload: {reported:?}");
        assert_eq!(self.holders(number, LATE), [0, 4]);
    }

    /// The nodes whose drives hold an operation of a part.
    fn holders(&self, number: u16, operation: OperationId) -> Vec<usize> {
        let holds = |node: &MemoryNode| {
            let state =
                node.with_drive(node.drives()[0], |drive| drive.state(&self.at.part(number)));
            state.registers.values().any(|register| register.of_operation(operation).is_some())
        };
        (0..5).filter(|node| holds(&self.cluster.nodes[*node])).collect()
    }

    /// The value of the part's register, evaluated from the replies of all drives.
    async fn value(&self) -> Judgement {
        let set = self.engine.sets().of(&self.at.register());
        set.evaluate_on_all_drives(self.at.stamp, &self.at.part(1)).await.unwrap()
    }

    fn down(&self, nodes: &[usize], away: bool) {
        nodes.iter().for_each(|node| down(&self.cluster.nodes[*node], away));
    }
}

/// INV-UPLOAD-1: no reader or worker changes a part of a frozen upload, so the object keeps its
/// bytes.
///
/// The model checker found this case. Two drives that had missed the freeze accepted a part that
/// was sent again. A reader that reached them and one other drive found it open and adopted it. Its
/// Settle dropped the part that the completion had checked, and the object was acknowledged with
/// two of its three shards.
#[tokio::test(start_paused = true)]
async fn a_frozen_part_is_changed_by_nobody() {
    let frozen = Frozen::new().await;
    let Frozen { engine, at, .. } = &frozen;
    frozen.down(&[2, 3], true);
    let set = engine.sets().of(&at.register());
    let read = set.read(at.stamp, &at.part(1), Some(VersionId::NULL)).await;
    assert!(read.is_err(), "it is open, and nobody's to resolve: {read:?}");
    tokio::time::sleep(std::time::Duration::from_secs(16)).await;
    engine.workers.work_off(NodeIndex(0)).await;
    assert_eq!(frozen.holders(1, LATE), [0, 4], "nobody has spread it");
    frozen.down(&[2, 3], false);
    frozen.heard().await;

    let request = request_digest(&frozen.complete.parts);
    let reported = engine
        .store
        .uploads
        .complete_under(at.clone(), &frozen.complete, frozen.operation.into(), request)
        .await;
    reported.expect("the completion goes on where it was");
    assert!(read_whole(engine, "k").await == frozen.bytes);
    frozen.down(&[0, 4], true);
    assert!(read_whole(engine, "k").await == frozen.bytes, "three drives have its shards");
}

/// INV-UPLOAD-4: the register of a part number that the object uses is kept, whatever its head,
/// until every drive holds the object and the part.
///
/// Regression: cleanup decided by the operation at the head. That was the leftover of another
/// write, so the register was freed, and the tombstone removed the used part from drives that did
/// not have the object yet.
#[tokio::test(start_paused = true)]
async fn a_named_part_is_kept_by_its_number() {
    let frozen = Frozen::new().await;
    let Frozen { engine, at, .. } = &frozen;
    let request = request_digest(&frozen.complete.parts);
    let reported = engine
        .store
        .uploads
        .complete_under(at.clone(), &frozen.complete, frozen.operation.into(), request)
        .await;
    reported.expect("the three drives that have frozen it take the object");
    let set = engine.sets().of(&at.register());
    assert_eq!((UploadParts { set, at }).clean_up().await, Ok(false), "two drives lack the object");
    let value = frozen.value().await;
    assert!(
        matches!(&value, Judgement::Found(found)
        if found.verdict == Verdict::Settled && found.entry.operation != LATE),
        "{value:?}"
    );

    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    for _ in 0..4 {
        for node in 0..5 {
            engine.workers.work_off(NodeIndex(node)).await;
        }
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    }
    assert_eq!((UploadParts { set, at }).clean_up().await, Ok(true), "all have it, and the part");
    assert!((UploadParts { set, at }).numbers().await.unwrap().is_empty());
    assert!(read_whole(engine, "k").await == frozen.bytes, "its bytes are the object's now");
    let late = part(engine, &frozen.upload, 1, Bytes::new()).await;
    assert_eq!(late, Err(StoreError::NoSuchUpload));
}

/// A completion reads parts only from drives on which it has frozen the upload, even if the nearest
/// drive missed the freeze.
///
/// The model checker found this case. Two of four drives accepted a part before the freeze, and the
/// fourth missed the freeze. The completion read the third and fourth, found no part and wrote the
/// object. The fourth then accepted the part, which was acknowledged but not in the object. Had it
/// replaced an earlier part, its Settle would have dropped the one in the object.
#[tokio::test(start_paused = true)]
async fn a_completion_hears_only_drives_it_has_frozen() {
    let test = Frozen::new().await;
    let set = test.engine.sets().of(&test.at.register());
    let parts = UploadParts { set, at: &test.at };
    let (frozen, _) = parts.frozen(test.operation).await.unwrap();
    assert_eq!(frozen.slots.count(), 3);
    let calls = || [0, 4].map(|node: usize| test.cluster.nodes[node].calls());
    let before = calls();
    let open = OpenEntryPolicy::Frozen(frozen);
    let found = parts.found(0, 10, &open).await.unwrap();
    assert_eq!((found.len(), calls()), (1, before));
    assert_ne!(found[0].candidate.entry.operation, LATE);
    assert_eq!(parts.numbers().await, Ok(vec![1]));
    assert!(calls()[0] > before[0], "who hears everybody begins with the nearest");
    let other = parts.frozen(LATE).await;
    assert!(other.is_err(), "another completion has frozen nothing");
}

/// Two drives hold an unacknowledged part that can no longer be resolved, because its upload is
/// frozen or has just been completed without it. A rebuild still finishes.
///
/// Regression: the drive stayed in the state "rebuilding" for as long as clients sent requests.
#[tokio::test(start_paused = true)]
async fn remains_of_a_part_keep_no_drive_from_being_rebuilt() {
    for is_completed in [false, true] {
        let frozen = Frozen::new().await;
        let Frozen { engine, at, cluster, .. } = &frozen;
        frozen.send_empty_part(2).await;
        if is_completed {
            let request = request_digest(&frozen.complete.parts);
            let complete = &frozen.complete;
            let reported = engine
                .store
                .uploads
                .complete_under(at.clone(), complete, frozen.operation.into(), request)
                .await;
            reported.expect("the completion goes on where it was");
        }
        let (set, old, fresh) = (SetIndex(0), cluster.nodes[2].drives()[0], DriveId(0xf5e5));
        cluster.nodes[2].wipe(old, fresh);
        engine.membership.replace_drive(set, old, fresh).await.expect("the others decide");
        engine.membership.admit_drive(set, fresh).await.expect("the others take it in");
        let proof = engine.rebuilds.rebuild_drive(set, fresh).await;
        assert_eq!(proof.map(|proof| proof.phase).as_deref(), Ok("done"), "{is_completed}");
        if is_completed {
            frozen.down(&[1], true);
            assert!(read_whole(engine, "k").await == frozen.bytes);
        }
    }
}

/// A new drive gets the tombstone of a freed part although it is below the drive's purge floor and
/// the upload accepts no more changes.
///
/// Regression: the drive stayed in the state "rebuilding" for as long as objects were deleted,
/// because each purge raises the ballot below which a drive installs nothing.
#[tokio::test(start_paused = true)]
async fn that_a_part_is_gone_is_said_again() {
    // If the drive does not take the recheck, the tombstone is written again for it.
    for ignores_hints in [false, true] {
        rebuild_below_purge_floor_after_parts_are_freed(ignores_hints).await;
    }
}

async fn rebuild_below_purge_floor_after_parts_are_freed(ignores_hints: bool) {
    let frozen = Frozen::new().await;
    let Frozen { engine, at, cluster, .. } = &frozen;
    let request = request_digest(&frozen.complete.parts);
    let reported = engine
        .store
        .uploads
        .complete_under(at.clone(), &frozen.complete, frozen.operation.into(), request)
        .await;
    reported.expect("the completion goes on where it was");
    let set = engine.sets().of(&at.register());
    // A part is freed only when all drives hold the object (INV-UPLOAD-4).
    tokio::time::sleep(Duration::from_secs(60)).await;
    for node in (0..5).cycle().take(20) {
        engine.workers.work_off(NodeIndex(node)).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    (UploadParts { set, at }).free(vec![1]).await.unwrap();
    let (old, fresh) = (cluster.nodes[2].drives()[0], DriveId(0xf5e5));
    cluster.nodes[2].wipe(old, fresh);
    cluster.nodes[2].with_drive(fresh, |drive| drive.ignores_hints = ignores_hints);
    engine.membership.replace_drive(SetIndex(0), old, fresh).await.expect("the others decide");
    engine.membership.admit_drive(SetIndex(0), fresh).await.expect("the others take it in");

    let key = RegisterKey::object(at.stamp.id, b"newer".to_vec());
    let gone = Draft::tombstone(engine.sets().draw_operation());
    set.write(at.stamp, key.clone(), VersionId::NULL, gone).await.expect("all are there");
    tokio::time::sleep(Duration::from_secs(1)).await;
    let node = &cluster.nodes[2];
    let ballot = node.with_drive(fresh, |drive| drive.state(&key).highest());
    let scope = set.drives.scope(at.stamp);
    let purge = Purge { scope, key, version: VersionId::NULL, ballot };
    let reported =
        node.call(Duration::from_secs(1), vec![(fresh, DriveRequest::Purge(purge))]).await;
    assert!(reported[0].is_ok(), "{reported:?}");

    let proof = engine.rebuilds.rebuild_drive(SetIndex(0), fresh).await;
    assert_eq!(proof.map(|proof| proof.phase).as_deref(), Ok("done"));
    assert!(read_whole(engine, "k").await == frozen.bytes);
}
