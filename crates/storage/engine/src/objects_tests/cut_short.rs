//! Completions of multipart uploads that lose drives after each possible number of messages.

use std::time::Duration;

use holdfast_engine_api::{ObjectStore, StoreError, api::ObjectInfo};
use holdfast_types::{ErrorClass, NodeIndex};

use super::{
    multipart::{completion, create, part},
    pattern, quiet, read_whole,
};
use crate::testing::{Cluster, Fuse};

/// The interval and the number of a client's retries. They last beyond the deadline after which any
/// node may settle an interrupted completion.
const ASKS_AGAIN: (Duration, u32) = (Duration::from_secs(20), 4);

/// Long enough for the first attempts to clean up the upload.
const SWEPT: Duration = Duration::from_secs(10);

/// A fault of the nodes `lost`. They reply to `answered` requests, and execute `unheard` more
/// without a reply. They then stay offline, or recover if `recovers` is set.
#[derive(Clone, Copy, Debug)]
struct NodeLoss {
    lost: &'static [usize],
    answered: usize,
    unheard: usize,
    recovers: bool,
}

/// Completes an upload of one part under a fault. Returns whether the fault occurred, and the
/// result.
///
/// The drives then restart, and the client retries at another node until it gets a definite result,
/// which must be the object.
async fn complete_in(fault: NodeLoss) -> (bool, Result<ObjectInfo, StoreError>) {
    let cluster = Cluster::new(4, 1);
    let engine = cluster.engine(Some(NodeIndex(0)), 1, quiet());
    engine.store.buckets.create("b", "").await.expect("a fresh cluster takes a bucket");
    let upload = create(&engine, "k").await;
    let named = vec![part(&engine, &upload, 1, pattern(1, 64)).await.expect("it is open")];
    let fuse = Fuse::new(fault.answered, fault.unheard, fault.recovers);
    fault.lost.iter().for_each(|node| cluster.nodes[*node].set_fuse(Some(fuse.clone())));
    let reported = engine.store.complete_upload(completion(&upload, named.clone())).await;
    tokio::time::sleep(SWEPT).await;
    let was_met = fuse.is_burnt();
    for node in &cluster.nodes {
        node.set_fuse(None);
        node.drives().into_iter().for_each(|drive| node.restart(drive));
    }
    let other = cluster.engine(Some(NodeIndex(1)), 2, quiet());
    let (wait, tries) = ASKS_AGAIN;
    let mut again = Err(StoreError::ConditionalConflict);
    for _ in 0..tries {
        again = other.store.complete_upload(completion(&upload, named.clone())).await;
        if again.is_ok() {
            break;
        }
        assert!(is_undecided(&again), "{fault:?}: first {reported:?}, then {again:?}");
        tokio::time::sleep(wait).await;
    }
    let again = again.unwrap_or_else(|e| panic!("{fault:?}: {reported:?}, then {e}"));
    if let Ok(reported) = &reported {
        assert_eq!(reported, &again, "{fault:?}: the answer is kept");
    }
    assert!(read_whole(&other, "k").await == pattern(1, 64), "{fault:?}");
    (was_met, reported)
}

/// Whether the result leaves the outcome open, so that the client should retry.
fn is_undecided(reported: &Result<ObjectInfo, StoreError>) -> bool {
    let class = reported.as_ref().err().map(StoreError::class);
    let asks_again = [ErrorClass::Unavailable, ErrorClass::TimedOut, ErrorClass::Overloaded];
    class.is_some_and(|class| asks_again.contains(&class))
        || *reported == Err(StoreError::ConditionalConflict)
}

/// INV-UPLOAD-5: a completion that loses its drives succeeds or returns a retryable error, and
/// nothing of the upload is lost. Four, three or two of four drives fail after each possible number
/// of requests, with and without a lost reply.
///
/// Regression: the whole cluster lost power between freezing an upload and reading which completion
/// had frozen it. The lack of replies was taken to mean that the upload was gone, and the client
/// got 404 `NoSuchUpload` for acknowledged parts.
#[tokio::test(start_paused = true)]
#[ignore = "long"]
async fn a_completion_cut_short_tells_no_lie() {
    for lost in [&[0, 1, 2, 3][..], &[1, 2, 3], &[2, 3]] {
        let mut undecided = 0;
        for (answered, unheard) in (0..).flat_map(|count| [(count, 0), (count, 1)]) {
            let fault = NodeLoss { lost, answered, unheard, recovers: false };
            let (was_met, reported) = complete_in(fault).await;
            assert!(reported.is_ok() || is_undecided(&reported), "{fault:?}: {reported:?}");
            undecided += u32::from(reported.is_err());
            if !was_met {
                assert!(reported.is_ok(), "{fault:?}: nothing went wrong: {reported:?}");
                break;
            }
        }
        assert!(undecided > 10, "{lost:?}: only {undecided} were cut short");
    }
}

/// A completion succeeds if one of four drives fails at any moment. It also retries each of its
/// writes when two replies in a row are lost. Only a read may then fail, with `BelowQuorum`,
/// because it has written nothing.
#[tokio::test(start_paused = true)]
async fn a_completion_outlives_what_may_go_wrong() {
    for (lost, unheard, recovers) in [(&[3][..], 0, false), (&[0, 1, 2, 3], 2, true)] {
        for answered in 0.. {
            let fault = NodeLoss { lost, answered, unheard, recovers };
            let (was_met, reported) = complete_in(fault).await;
            let only_looked = recovers && matches!(reported, Err(StoreError::BelowQuorum { .. }));
            assert!(reported.is_ok() || only_looked, "{fault:?}: {reported:?}");
            if !was_met {
                break;
            }
        }
    }
}
