//! The faults of both sides and of the WAN.

use anyhow::Result;
use futures::{FutureExt as _, future::try_join_all};
use tokio::time::sleep;

use super::{pair::Pair, plan::WanFault};
use crate::simulate::{
    faults::run_wave,
    selection::{WanFaultKind, name_of},
};

/// The operations of each burst around the setup and during a fault of the WAN.
pub(super) const BURST: usize = 10;

/// The bursts during a fault of the WAN.
const BURSTS: u32 = 3;

/// Runs one wave of each side, and one fault of the WAN, at the same time.
pub(super) async fn run_waves(pair: &Pair, wave: usize) -> Result<()> {
    let sides = try_join_all(pair.sides.iter().map(|side| run_wave(side, &side.plan.waves[wave])));
    tokio::try_join!(sides, run_wan_fault(pair, pair.plan.wan_faults[wave]).map(Ok)).map(drop)
}

async fn run_wan_fault(pair: &Pair, fault: WanFault) {
    let name = format!("wan-{}", name_of(&fault.kind));
    pair.note(&format!("fault {}: {name}", fault.number));
    if fault.kind != WanFaultKind::None {
        *pair.sides[0].faults.borrow_mut().entry(name).or_default() += 1;
    }
    pair.wan.set_fault(Some(fault));
    for _ in 0..BURSTS {
        pair.sides[0].shared.pace.release(BURST);
        sleep(fault.length / BURSTS).await;
    }
    pair.wan.set_fault(None);
    pair.note("  the WAN works again");
}
