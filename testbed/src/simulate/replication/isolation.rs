//! One node of the first side that cannot reach the other side for most of a run.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use http::Method;

use super::{
    operator,
    pair::{Pair, require_success, wait_for},
    plan::IsolatedNode,
};
use crate::{
    bench::client::Payload,
    simulate::{
        faults::run_operations,
        selection::{WanFaultKind, name_of},
    },
};

/// Enough for some to go through the isolated node.
const OPERATIONS: usize = 20;

/// A standby gets a new bucket within this time, which covers one call that times out.
const BUCKET_MAX: Duration = Duration::from_secs(30);

/// A standby gets all changes within this time, also those of the isolated node.
const OBJECTS_MAX: Duration = Duration::from_secs(30);

/// Other destinations are not probed, so an object waits for the next owner of its record.
/// A delete waits for that object, and then perhaps for the next owner of its own record.
const TURNS_MAX: Duration = Duration::from_secs(80);

/// A stalled request holds its record for this long.
const STALL_MAX: Duration = Duration::from_secs(120);

/// Begins the fault, and checks that replication makes progress while it is the only one.
pub(super) async fn begin(pair: &Pair, fault: IsolatedNode) -> Result<()> {
    let name = format!("wan-{}", name_of(&fault.kind));
    pair.note(&format!("fault {}: {name} of node {}", fault.number, fault.node));
    *pair.sides[0].faults.borrow_mut().entry(name).or_default() += 1;
    pair.wan.isolate(Some(fault));
    if pair.is_site() {
        check_new_bucket(pair).await?;
    }
    let point = async || operator::recovery_point(pair, 0).await;
    wait_for("the first copy, with one node cut off", point).await?;
    run_operations(&pair.sides[0], OPERATIONS).await;
    let written = pair.now();
    let start = Instant::now();
    wait_for("progress, with one node cut off", async || {
        let point = operator::recovery_point(pair, 0).await?;
        ensure!(point > written, "the recovery point stays at {point}");
        Ok(())
    })
    .await?;
    let took = start.elapsed();
    pair.note(&format!("  changes arrived after {took:?}"));
    let stall = if fault.kind == WanFaultKind::NodeStall { STALL_MAX } else { Duration::ZERO };
    let usual = if pair.is_site() { OBJECTS_MAX } else { TURNS_MAX + stall };
    let limit = usual + 2 * Duration::from_micros(pair.plan.skew_micros());
    ensure!(took <= limit, "with one node cut off, changes arrived only after {took:?}");
    Ok(())
}

async fn check_new_bucket(pair: &Pair) -> Result<()> {
    let send = async |side: usize, method: Method| {
        let mut client = pair.client(side, "during-isolation");
        require_success(client.ask(None, method, "", &[], &[], Payload::EMPTY).await)
    };
    send(0, Method::PUT).await?;
    let start = Instant::now();
    wait_for("a new bucket, with one node cut off", async || send(1, Method::HEAD).await).await?;
    let took = start.elapsed();
    pair.note(&format!("  a bucket arrived after {took:?}"));
    ensure!(took <= BUCKET_MAX, "with one node cut off, a bucket arrived only after {took:?}");
    Ok(())
}
