//! Writes by a node that still caches a bucket that was deleted.

use std::{pin::pin, sync::Arc, time::Duration};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    api::{CreateUpload, DeleteKey},
};
use tokio::time::{sleep, timeout};

use super::{down, exists, pattern, put_object, two_engines};
use crate::{Engine, testing::Cluster};

#[derive(Clone, Copy, Debug)]
enum Write {
    Put(usize),
    Delete,
    CreateUpload,
}

const WRITES: [Write; 4] = [Write::Put(5), Write::Put(2 << 20), Write::Delete, Write::CreateUpload];

async fn send(writer: &Engine, write: Write) -> Result<(), StoreError> {
    match write {
        Write::Put(size) => put_object(writer, "k", pattern(1, size), None).await.map(drop),
        Write::Delete => {
            let key = DeleteKey { key: "k".into(), ..DeleteKey::default() };
            writer.store.delete_object("b", key).await.map(drop)
        }
        Write::CreateUpload => {
            let create = CreateUpload { bucket: "b".into(), key: "k".into(), ..Default::default() };
            writer.store.create_upload(create).await.map(drop)
        }
    }
}

/// Deletes the bucket while one drive is offline. If the drive returns, it accepts the writer's
/// next write. Otherwise it does not reply.
async fn miss_deletion(returns: bool) -> (Arc<Engine>, Arc<Engine>, Cluster) {
    let (admin, writer, cluster) = two_engines().await;
    sleep(Duration::from_secs(15)).await;
    down(&cluster.nodes[3], true);
    admin.store.delete_bucket("b").await.unwrap();
    down(&cluster.nodes[3], !returns);
    (admin, writer, cluster)
}

#[tokio::test(start_paused = true)]
async fn a_write_gets_no_such_bucket_although_a_drive_missed_the_deletion() {
    for returns in [true, false] {
        for write in WRITES {
            let (_admin, writer, _cluster) = miss_deletion(returns).await;
            let expected = Err(StoreError::NoSuchBucket { bucket: "b".to_owned() });
            assert_eq!(send(&writer, write).await, expected, "{write:?}, returns: {returns}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_is_retried_in_the_new_bucket_although_a_drive_missed_the_deletion() {
    for returns in [true, false] {
        for write in WRITES {
            let (admin, writer, _cluster) = miss_deletion(returns).await;
            admin.store.create_bucket("b", "").await.unwrap();
            // A body belongs to one incarnation, so the gateway retries a PUT.
            let expected = match write {
                Write::Put(_) => Err(StoreError::BucketRecreated),
                Write::Delete | Write::CreateUpload => Ok(()),
            };
            assert_eq!(send(&writer, write).await, expected, "{write:?}, returns: {returns}");
            assert!(!exists(&admin, "b", "k").await);
        }
    }
}

/// Two drives accept the delete, and a reader adopts it. It reaches a third after DeleteBucket.
#[tokio::test(start_paused = true)]
async fn a_delete_that_emptied_the_bucket_does_not_get_no_such_bucket() {
    let (admin, writer, cluster) = two_engines().await;
    send(&writer, Write::Put(5)).await.unwrap();
    sleep(Duration::from_secs(15)).await;
    down(&cluster.nodes[3], true);
    let slow = &cluster.nodes[2];
    let set_delay = |delay| slow.set_delay(slow.drives()[0], delay);
    set_delay(Duration::from_millis(1_500));
    let mut deleting = pin!(send(&writer, Write::Delete));
    timeout(Duration::from_millis(10), &mut deleting).await.unwrap_err();
    set_delay(Duration::ZERO);
    assert!(!exists(&admin, "b", "k").await);
    admin.store.delete_bucket("b").await.unwrap();
    let outcome = deleting.await;
    assert!(matches!(outcome, Err(StoreError::Unknown { .. })), "{outcome:?}");
}
