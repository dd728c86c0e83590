//! Measures how fast the other nodes send to this one, over the connections that carry shards.
//!
//! All nodes start at the same time. In each round, every node receives from one node and sends to
//! one node:
//!
//! ```text
//! round 1:  a <- b   b <- c   c <- a          round 2:  a <- c   b <- a   c <- b
//! ```

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{StreamExt as _, future::try_join_all, stream};
use holdfast_admin::reports::ReportStream;
use holdfast_admin::reports::documents::{document, one};
use holdfast_drive_api::{DriveError, node::Node as _};
use holdfast_fabric::{RemoteNode, settings::BULK_CONNECTIONS};
use holdfast_placement::endpoint::authority_of;
use holdfast_preflight::{NodeLink, nodes::median};
use holdfast_types::{
    seam::Clock,
    view::{NodeQuery, SpeedTestLimits},
};
use tokio::time::Instant;

use crate::reports::{
    parts::NodeParts,
    speed::{RunningTest, rate},
};

/// The payload of one message, which is as large as a message of shard data.
const CHUNK: &[u8] = &[0x5a; 256 << 10];

/// A burst is the data that is fetched between two pauses. Its size doubles, up to the test's
/// limit, until it takes this long, so that the transfer outweighs the request's latency.
const BURST_MIN: Duration = Duration::from_millis(5);

/// The size of the first burst.
const BURST_BYTES_MIN: u64 = 1 << 20;

/// If a burst takes longer than this, the other node counts as hanging.
const BURST_MAX: Duration = Duration::from_secs(10);

/// The number of requests that measure a link's latency.
const PROBES: usize = 9;

/// The time that each round allows for the requests that measure latency.
const QUESTIONS_TIME: Duration = Duration::from_millis(100);

/// Reports this node's wall-clock time.
pub fn time(clock: &Arc<dyn Clock>) -> ReportStream {
    let clock = clock.clone();
    one(async move { Ok(clock.wall_micros()) })
}

/// Streams `bytes` bytes of filler.
pub fn payload(bytes: u64) -> ReportStream {
    let chunks = stream::unfold(bytes, |left| async move {
        let next = left.min(CHUNK.len() as u64);
        (next > 0).then(|| (Ok(Bytes::from_static(&CHUNK[..next as usize])), left - next))
    });
    chunks.boxed()
}

/// Measures the link from each other node to this one, one link in each round.
pub fn measure(parts: &NodeParts, node: &str, bounds: SpeedTestLimits) -> ReportStream {
    if parts.sources.drives.is_none() {
        return stream::empty().boxed();
    }
    let running = match parts.tests.begin("links") {
        Ok(running) => Arc::new(running),
        Err(error) => {
            let link = NodeLink { to: node.to_owned(), error, ..NodeLink::default() };
            return one(async move { Ok(link) });
        }
    };
    let began = Instant::now();
    let round = Duration::from_millis(bounds.millis) + QUESTIONS_TIME;
    let (clock, node) = (parts.clock.clone(), node.to_owned());
    let link = move |(number, peer): (u32, Arc<RemoteNode>)| {
        let (clock, node, running) = (clock.clone(), node.clone(), running.clone());
        async move {
            let _running: Arc<RunningTest> = running;
            tokio::time::sleep_until(began + number * round).await;
            let mut link =
                NodeLink { from: peer.name().to_owned(), to: node, ..NodeLink::default() };
            let ends = began + (number + 1) * round;
            if let Err(error) = look(&peer, &clock, bounds.bytes, ends, &mut link).await {
                link.error = error;
            }
            document(&link)
        }
    };
    let mut peers = parts.sources.peers.now();
    peers.sort_by(|one, other| authority_of(one.name()).cmp(authority_of(other.name())));
    stream::iter((0..).zip(in_turn(peers, parts.place()))).then(link).boxed()
}

/// Rotates the sorted list of other nodes so that it starts with this node's successor. `before` is
/// the number of nodes that sort before this one.
fn in_turn<T>(mut others: Vec<T>, before: usize) -> Vec<T> {
    others.rotate_left(before);
    others
}

async fn look(
    peer: &RemoteNode,
    clock: &Arc<dyn Clock>,
    bytes_max: u64,
    ends: Instant,
    link: &mut NodeLink,
) -> Result<(), String> {
    let mut asked = Vec::with_capacity(PROBES);
    for _ in 0..PROBES {
        asked.push(ask_time(peer, clock).await?);
    }
    link.latency_micros = median(asked.iter().map(|(latency, _)| *latency));
    // The fastest reply gives the most accurate clock offset.
    link.clock_ahead_micros = asked.iter().min().map_or(0, |(_, ahead)| *ahead);
    let (mut bytes, mut sum, mut busy) = (BURST_BYTES_MIN, 0, Duration::ZERO);
    loop {
        let burst = Instant::now();
        let pulled = tokio::time::timeout(BURST_MAX, pull(peer, bytes)).await;
        pulled.map_err(|_| format!("{bytes} bytes did not arrive within {BURST_MAX:?}"))??;
        let took = burst.elapsed();
        sum += bytes;
        busy += took;
        link.bits_per_second = rate(8 * sum, busy);
        if took < BURST_MIN && bytes < bytes_max {
            (bytes, sum, busy) = ((2 * bytes).min(bytes_max), 0, Duration::ZERO);
        }
        if Instant::now() + took >= ends {
            return Ok(());
        }
        tokio::time::sleep(took).await;
    }
}

/// Returns the round-trip time and how far the peer's clock is ahead, both in microseconds.
async fn ask_time(peer: &RemoteNode, clock: &Arc<dyn Clock>) -> Result<(u64, i64), String> {
    let (began, here) = (clock.monotonic_micros(), clock.wall_micros());
    let mut answer = peer.report(text(&NodeQuery::Time)).await.map_err(DriveError::into_message)?;
    let there = answer.next().await.ok_or("the peer did not report its time")?;
    let there = there.map_err(DriveError::into_message)?;
    let took = clock.monotonic_micros() - began;
    let there: i64 = serde_json::from_slice(&there).map_err(|error| error.to_string())?;
    let middle = i64::try_from(here + took / 2).map_err(|error| error.to_string())?;
    Ok((took, there - middle))
}

/// Fetches `bytes` bytes, spread over all bulk connections at once.
async fn pull(peer: &RemoteNode, bytes: u64) -> Result<(), String> {
    let share = bytes.div_ceil(BULK_CONNECTIONS as u64);
    let one = || async {
        let query = text(&NodeQuery::Payload(share));
        let mut parts = peer.report_in_bulk(query).await.map_err(DriveError::into_message)?;
        let mut left = share;
        while let Some(part) = parts.next().await {
            left = left.saturating_sub(part.map_err(DriveError::into_message)?.len() as u64);
        }
        if left == 0 { Ok(()) } else { Err(format!("{left} of {share} bytes did not arrive")) }
    };
    try_join_all((0..BULK_CONNECTIONS).map(|_| one())).await.map(drop)
}

fn text(query: &NodeQuery) -> String {
    serde_json::to_string(query).expect("the query serializes to JSON")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// In each round, every node sends to exactly one other node.
    #[test]
    fn every_node_hears_every_other_once_and_one_at_a_time() {
        for count in 1..40 {
            let rounds: Vec<Vec<usize>> = (0..count)
                .map(|me| in_turn((0..count).filter(|other| *other != me).collect(), me))
                .collect();
            for round in 0..count - 1 {
                let senders: BTreeSet<usize> = rounds.iter().map(|order| order[round]).collect();
                assert_eq!(senders.len(), count, "round {round} of {count}");
            }
            assert!(rounds.iter().all(|order| order.len() == count - 1));
        }
    }

    #[tokio::test]
    async fn payloads_have_their_length() {
        for bytes in [0, 1, 256 << 10, (1 << 20) + 7] {
            let came = payload(bytes).map(|part| part.expect("bytes").len() as u64);
            assert_eq!(came.collect::<Vec<_>>().await.iter().sum::<u64>(), bytes);
        }
    }
}
