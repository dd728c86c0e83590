//! Writes that only some drives accept, because the others know newer settings (INV-BUCKET-6).

use std::{pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_drive_api::DriveRequest;
use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{
        CompleteUpload, Conditions, CopyObject, DeleteKey, Document, EtagCondition, GetObject,
        PutObject, Replica, Revision,
    },
    settings::{OBJECT_LOCK, QUOTA, VERSIONING},
};
use holdfast_register::Candidate;
use holdfast_types::{BucketStamp, HybridTime, OperationId, RegisterKey, SetIndex, VersionId};
use tokio::time::{sleep, timeout};

use super::{
    body,
    moves::Pools,
    multipart, pattern, quiet,
    settings::OpenOnly,
    versions::{KEY, delete, get, listed, put, put_if, set_versioning},
};
use crate::{
    Engine,
    set::draft::{Draft, DraftDecision},
    testing::{Cluster, MemoryNode},
};

/// Large enough to be encoded at full width.
const OLD_BYTES: usize = 20_000;

const ROUND: Duration = Duration::from_millis(10);

/// A cluster whose bucket has an object, an engine that changes settings, and the object's writer.
async fn start(nodes: usize) -> (Cluster, Arc<Engine>, Arc<Engine>) {
    let cluster = Cluster::new(nodes, 1);
    let [admin, writer] = [1, 2].map(|seed| cluster.engine(None, seed, quiet()));
    admin.store.create_bucket("b", "").await.unwrap();
    put(&writer, pattern(0, OLD_BYTES)).await;
    sleep(Duration::from_secs(15)).await;
    (cluster, admin, writer)
}

/// The first step of a change: the registry has it, but no drive knows its stamp.
async fn register_setting(admin: &Engine, (name, value): (&str, &str)) -> BucketStamp {
    let mut record = admin.store.buckets.record("b").await.unwrap().unwrap();
    record.epoch += 1;
    record.settings_id = Bytes::copy_from_slice(&admin.sets().draw_operation().to_bytes());
    record.settings.insert(name.to_owned(), value.to_owned());
    let draft = Draft::record(admin.sets().draw_operation(), record.to_bytes(admin.level()));
    let decide = |_: Option<&Candidate>| Ok(DraftDecision::Write(draft.clone(), ()));
    admin.sets().update_registry(&RegisterKey::bucket("b"), decide).await.unwrap();
    record.stamp()
}

fn inform(nodes: &[Arc<MemoryNode>], admin: &Engine, stamp: BucketStamp) {
    for node in nodes {
        let request = DriveRequest::InstallBucket(admin.sets().all()[0].drives.scope(stamp));
        node.with_drive(node.drives()[0], |drive| drive.call(request)).unwrap();
    }
}

/// Takes nodes offline, and returns once the writer has noticed that.
async fn take_offline(nodes: &[Arc<MemoryNode>], writer: &Engine) {
    nodes.iter().for_each(|node| node.set_all_down(true));
    multipart::create(writer, "other").await;
    sleep(Duration::from_secs(1)).await;
}

fn request() -> PutObject {
    PutObject { bucket: "b".to_owned(), key: KEY, ..PutObject::default() }
}

fn latest() -> GetObject {
    GetObject { bucket: "b".to_owned(), key: KEY, ..GetObject::default() }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Write {
    Small,
    Streamed,
    Conditional,
    Copy,
    Completion,
    Delete,
    DeleteVersion,
    Tags,
}

const WRITES: [Write; 8] = {
    use Write::{Completion, Conditional, Copy, Delete, DeleteVersion, Small, Streamed, Tags};
    [Small, Streamed, Conditional, Copy, Completion, Delete, DeleteVersion, Tags]
};

impl Write {
    /// What the key contains afterwards, unless it is deleted.
    fn body(self) -> Bytes {
        match self {
            Self::Streamed => pattern(1, 200_000),
            Self::Copy | Self::Tags => pattern(0, OLD_BYTES),
            _ => "conditional".into(),
        }
    }
}

/// Returns the version or delete marker that was written.
async fn send(writer: &Engine, write: Write, completion: CompleteUpload) -> Option<VersionId> {
    let store = &writer.store;
    match write {
        Write::Small | Write::Streamed => Some(put(writer, write.body()).await),
        Write::Conditional => {
            let exists = Conditions { if_match: Some(EtagCondition::Any), ..Default::default() };
            Some(put_if(writer, exists).await.unwrap())
        }
        Write::Copy => {
            let source = latest();
            let copy = CopyObject { source, bucket: "b".into(), key: KEY, ..Default::default() };
            Some(store.copy_object(copy).await.unwrap().target.version)
        }
        Write::Completion => Some(store.complete_upload(completion).await.unwrap().version),
        Write::Delete => delete(writer, None).await.version,
        Write::DeleteVersion => delete(writer, Some(VersionId::NULL)).await.version.and(None),
        Write::Tags => {
            let tags = Revision::Tags([("a".to_owned(), "b".to_owned())].into());
            Some(store.revise("b", &KEY, None, tags).await.unwrap().version)
        }
    }
}

async fn assert_written_once(writer: &Engine, write: Write, version: Option<VersionId>) {
    let mut expected = Vec::from_iter(version);
    if version.is_some_and(|version| !version.is_null()) {
        assert!(get(writer, Some(VersionId::NULL)).await.unwrap() == pattern(0, OLD_BYTES));
        expected.push(VersionId::NULL);
    }
    assert_eq!(listed(writer).await, expected);
    let is_delete = matches!(write, Write::Delete | Write::DeleteVersion);
    assert!(get(writer, None).await.ok() == (!is_delete).then(|| write.body()));
    if write == Write::Tags {
        assert_eq!(writer.store.head_object(latest()).await.unwrap().info.meta.tags.len(), 1);
    }
}

/// Lets the first `informed` nodes learn of a change before each round of a write in turn.
async fn split_each_round(write: Write, setting: (&str, &str), informed: usize, online: usize) {
    for round in 0.. {
        println!("{write:?}, {setting:?}, {informed} of {online} nodes, round {round}");
        let (cluster, admin, writer) = start(4).await;
        let upload = multipart::create(&writer, "k").await;
        let part = multipart::part(&writer, &upload, 1, "conditional".into()).await.unwrap();
        let stamp = register_setting(&admin, setting).await;
        take_offline(&cluster.nodes[online..], &writer).await;
        cluster.nodes.iter().for_each(|node| node.set_delay(node.drives()[0], ROUND));
        let mut writing = pin!(send(&writer, write, multipart::completion(&upload, vec![part])));
        if timeout(ROUND * round + ROUND / 2, &mut writing).await.is_ok() {
            return assert!(round > 0);
        }
        inform(&cluster.nodes[..informed], &admin, stamp);
        assert_written_once(&writer, write, writing.await).await;
    }
}

#[tokio::test(start_paused = true)]
async fn every_write_takes_effect_once_while_versioning_is_enabled() {
    for write in WRITES {
        split_each_round(write, (VERSIONING, "Enabled"), 2, 4).await;
    }
}

/// Only the writer knows that the offline drive has not accepted the write.
#[tokio::test(start_paused = true)]
async fn every_write_takes_effect_once_while_a_quota_is_set_and_a_node_is_offline() {
    for write in WRITES {
        split_each_round(write, (QUOTA, "1000000000"), 1, 3).await;
    }
}

/// Lets the first `informed` nodes learn of a step of the registry's move before each round of
/// `write` in turn. With `moves`, the registry then moves to the second pool during the write.
async fn split_each_registry_round(informed: usize, moves: bool, write: impl AsyncFn(&Engine)) {
    for round in 0.. {
        println!("{informed} nodes, moves: {moves}, round {round}");
        let pools = Pools::new(4).await;
        let Pools { cluster, mover, gateway, .. } = &pools;
        pools.move_to([0, 1]).await;
        gateway.adopt_layout(&mover.membership.current_layout());
        sleep(Duration::from_secs(15)).await;
        let home = mover.sets().find_registry().await.unwrap();
        mover.sets().change_registry(&home, home.ownership.clone()).await.unwrap();
        let stamp = mover.sets().find_registry().await.unwrap().stamp();
        cluster.nodes.iter().for_each(|node| node.set_delay(node.drives()[0], ROUND));
        let mut writing = pin!(write(gateway));
        if timeout(ROUND * round + ROUND / 2, &mut writing).await.is_ok() {
            return assert!(round > 0);
        }
        inform(&cluster.nodes[..informed], mover, stamp);
        let moving = async {
            if moves {
                mover.moves.move_registry(SetIndex(1)).await.unwrap();
            }
        };
        tokio::join!(writing, moving);
    }
}

#[tokio::test(start_paused = true)]
async fn a_bucket_is_created_while_the_registry_moves() {
    let create = async |engine: &Engine| {
        engine.store.create_bucket("new", "").await.unwrap();
        engine.store.buckets.head("new").await.unwrap();
    };
    for (informed, moves) in [(2, false), (3, false), (2, true), (3, true)] {
        split_each_registry_round(informed, moves, create).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_document_is_replaced_while_the_registry_moves() {
    let replace = async |engine: &Engine| {
        let users = pattern(1, 100);
        let replaced = engine.store.replace_document("users", OperationId::NIL, users.clone());
        assert_eq!(replaced.await, Ok(true));
        let document = engine.store.document("users", OperationId::NIL).await.unwrap();
        assert!(matches!(document, Document::Changed(_, bytes) if bytes == users));
    };
    for (informed, moves) in [(2, false), (3, false), (2, true), (3, true)] {
        split_each_registry_round(informed, moves, replace).await;
    }
}

/// Two of three drives choose the write, but it needs all three as holders.
#[tokio::test(start_paused = true)]
async fn a_write_that_was_chosen_before_the_change_is_finished() {
    let (cluster, admin, writer) = start(3).await;
    let stamp = register_setting(&admin, (VERSIONING, "Enabled")).await;
    inform(&cluster.nodes[..1], &admin, stamp);
    assert_eq!(put(&writer, Write::Streamed.body()).await, VersionId::NULL);
    assert_written_once(&writer, Write::Streamed, Some(VersionId::NULL)).await;
}

/// The old object cannot have its three holders. The new body is not kept in memory, and the drives
/// do not remember what they have accepted.
#[tokio::test(start_paused = true)]
async fn a_write_is_withdrawn_although_the_old_object_lacks_its_spare_shard() {
    let (cluster, admin, writer) = start(3).await;
    let stamp = register_setting(&admin, (VERSIONING, "Enabled")).await;
    cluster.nodes.iter().for_each(|node| node.restart(node.drives()[0]));
    sleep(Duration::from_secs(6)).await;
    take_offline(&cluster.nodes[2..], &writer).await;
    inform(&cluster.nodes[..1], &admin, stamp);
    let written = writer.store.put_object(request(), body(Write::Streamed.body())).await.unwrap();
    assert!(!written.version.is_null());
    assert_written_once(&writer, Write::Streamed, Some(written.version)).await;
}

#[tokio::test(start_paused = true)]
async fn a_withdrawn_version_gets_the_new_default_retention() {
    let (cluster, admin, writer) = start(4).await;
    set_versioning(&writer, "Enabled").await.unwrap();
    writer.store.buckets.scope("b").await.unwrap();
    let stamp = register_setting(&admin, (OBJECT_LOCK, "COMPLIANCE 1 days")).await;
    inform(&cluster.nodes[1..], &admin, stamp);
    let version = put(&writer, Write::Small.body()).await;
    assert_written_once(&writer, Write::Small, Some(version)).await;
    assert!(writer.store.head_object(latest()).await.unwrap().info.meta.lock.protects());
}

/// A reader would adopt what the two uninformed drives have accepted, unless it is sealed.
#[tokio::test(start_paused = true)]
async fn a_write_that_new_settings_forbid_is_refused_and_never_appears() {
    for (setting, problem) in [((QUOTA, "1"), "quota exceeded"), (("closed", "yes"), "denied")] {
        let (cluster, admin, writer) = start(4).await;
        let stamp = register_setting(&admin, setting).await;
        take_offline(&cluster.nodes[3..], &writer).await;
        inform(&cluster.nodes[..1], &admin, stamp);
        let client = writer.store.under(Arc::new(OpenOnly));
        let error = client.put_object(request(), body(Write::Small.body())).await.unwrap_err();
        assert!(error.to_string().contains(problem), "{error}");
        assert!(get(&admin, None).await.unwrap() == pattern(0, OLD_BYTES));
    }
}

#[tokio::test(start_paused = true)]
async fn a_bulk_delete_reports_what_it_deleted_before_it_was_forbidden() {
    let (cluster, admin, writer) = start(4).await;
    let stamp = register_setting(&admin, ("closed", "yes")).await;
    cluster.nodes.iter().for_each(|node| node.set_delay(node.drives()[0], ROUND));
    // The deletes of one key run in turn.
    let keys = [None, Some(VersionId::NULL)].map(|version| DeleteKey {
        key: KEY,
        version,
        ..DeleteKey::default()
    });
    let client = writer.store.under(Arc::new(OpenOnly));
    let mut deleting = pin!(client.delete_objects("b", keys.into()));
    assert!(timeout(ROUND + ROUND / 2, &mut deleting).await.is_err());
    inform(&cluster.nodes, &admin, stamp);
    let results = deleting.await.unwrap();
    assert!(matches!(results[..], [Ok(_), Err(StoreError::AccessDenied { .. })]), "{results:?}");
}

#[tokio::test(start_paused = true)]
async fn a_replica_upload_is_not_reopened_after_a_retry_has_written_its_object() {
    let (_cluster, _, writer) = start(4).await;
    let upload = multipart::create(&writer, "new").await;
    let part = multipart::part(&writer, &upload, 1, "first".into()).await.unwrap();
    let order = HybridTime::from_micros(1_000);
    let replica = Replica { version: VersionId::NULL, order, ..Replica::default() };
    let mut completion = multipart::completion(&upload, vec![part]);
    completion.replica = Some(Box::new(replica));
    let at = multipart::at(&writer, &upload).await;
    writer.store.uploads.interrupt_retry_for_tests(&at, &completion).await;
    let resent = multipart::part(&writer, &upload, 1, "second".into()).await;
    assert!(matches!(resent, Err(StoreError::NoSuchUpload)), "{resent:?}");
}
