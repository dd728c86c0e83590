//! Writes after a wrong clock has been corrected.

use bytes::Bytes;
use holdfast_engine_api::api::{Conditions, EtagCondition, PutObject};
use holdfast_types::{Ballot, HybridTime};

use super::World;
use crate::testing::{body, bucket_stamp};

/// Three drives have promised ballots that are one, two and three hours ahead of the clock. Reads
/// and all kinds of writes still succeed, also after restarts.
///
/// Regression: the ballot that exceeded the highest promise was too far ahead for the other drives,
/// so writes got 503 until real time had caught up.
#[tokio::test(start_paused = true)]
async fn drives_that_were_ahead_take_writes() {
    const HOUR: u64 = 3_600_000_000;
    let world = World::new(4, 1);
    let now = || world.nodes[0].now().micros();
    for (hours, (node, drive)) in world.drives().into_iter().enumerate() {
        let ahead = HybridTime::from_micros(now() + hours as u64 * HOUR);
        node.with_drive(drive, |d| d.promise_all(Ballot::ceiling(1, ahead)));
    }
    for round in 0..3 {
        let bytes = Bytes::from(vec![round; 1_000]);
        world.put("k", &bytes).await.unwrap();
        world.put("k", &bytes).await.unwrap();
        assert_eq!(world.get("k").await.unwrap(), bytes);
        let conditions =
            Conditions { if_none_match: Some(EtagCondition::Any), ..Conditions::default() };
        let key = format!("new{round}").into();
        let create = PutObject { key, conditions, ..PutObject::default() };
        world
            .engine
            .store
            .objects
            .put_under(bucket_stamp(), create, body(bytes.clone()))
            .await
            .unwrap();
        world.delete("k").await.unwrap();
        assert!(world.get("k").await.is_err());
        world.settle().await;
        for (node, drive) in world.drives() {
            node.restart(drive);
        }
    }
}
