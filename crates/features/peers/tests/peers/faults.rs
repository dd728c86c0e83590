//! Eight machines warm a model while a seed chooses what goes wrong. Every block that an honest
//! machine gets is compared with the content (INV-CACHE-6), and its time and the store's load are
//! bounded. `PEER_SEEDS=1..100` runs other seeds.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use holdfast_peers::{PeerTracker, SharedContent};
use holdfast_types::seam::{Random as _, SeededRandom};
use tokio::time::{Instant, sleep};

use crate::{
    fleet::{Condition, Fleet, seconds},
    store::{MIB, content},
};

/// Between them, they have every kind of trouble. In 188, the store fails between two trials.
const SEEDS: [u64; 6] = [3, 5, 14, 21, 32, 188];

/// One machine alone takes four seconds.
const LINK: u64 = 16 * MIB;
const SLOW: u64 = LINK / 16;

/// A machine that stayed with a slow peer would take 64 seconds.
const SECONDS_MAX: f64 = 45.0;

/// Each trouble can cut the chain in two, and an outage loses the ranges that were on their way.
const COPIES_MAX: f64 = 5.0;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Trouble {
    Becomes(Condition),
    SlowLink,
    SlowUpload,
    Evicts,
    Restarts,
    Cancels,
    JoinsLate,
}

const TROUBLES: [Trouble; 12] = [
    Trouble::Becomes(Condition::Dead),
    Trouble::Becomes(Condition::Frozen),
    Trouble::Becomes(Condition::Full),
    Trouble::Becomes(Condition::Lying),
    Trouble::Becomes(Condition::Stalling),
    Trouble::Becomes(Condition::Garbled),
    Trouble::SlowLink,
    Trouble::SlowUpload,
    Trouble::Evicts,
    Trouble::Restarts,
    Trouble::Cancels,
    Trouble::JoinsLate,
];

/// Each lasts two seconds. The tracker comes back without its memory.
#[derive(Clone, Copy, Debug)]
enum Outage {
    Store,
    Tracker,
}

#[test]
fn faulty_peers_cause_no_wrong_byte_and_no_stall() {
    let seeds = std::env::var("PEER_SEEDS").map_or(SEEDS.to_vec(), |range| {
        let (first, last) = range.split_once("..").expect("the seeds are FIRST..LAST");
        (first.parse::<u64>().unwrap()..=last.parse().unwrap()).collect()
    });
    for seed in seeds {
        Fleet::run(LINK, async |fleet| run_seed(fleet, seed).await);
    }
}

async fn run_seed(fleet: &Arc<Fleet>, seed: u64) {
    let random = SeededRandom::new(seed);
    let below = |count: usize| (random.next_u64() % count as u64) as usize;
    let moment = || below(4_000) as f64 / 1e3;
    let count = 1 + below(3) as u8;
    let files = Vec::from_iter((0..count).map(|it| content(it, 64 * MIB / u64::from(count) + 7)));
    let mut troubles = [None; 8];
    for _ in 0..4 {
        troubles[below(8)] = Some((TROUBLES[below(TROUBLES.len())], moment()));
    }
    let outage = [None, Some(Outage::Store), Some(Outage::Tracker)][below(3)].zip(Some(moment()));
    println!("seed {seed}: {count} files, {outage:?}, {troubles:?}");

    let lives = troubles
        .into_iter()
        .enumerate()
        .map(|(number, trouble)| tokio::spawn(live(fleet.clone(), number, files.clone(), trouble)));
    let lives = Vec::from_iter(lives);
    if let Some((outage, at)) = outage {
        let store = &fleet.store;
        sleep(seconds(0.01 + at)).await;
        let is_down = match outage {
            Outage::Store => &store.is_down,
            Outage::Tracker => &store.is_tracker_down,
        };
        is_down.store(true, Relaxed);
        sleep(seconds(2.0)).await;
        *store.tracker.lock() = PeerTracker::default();
        is_down.store(false, Relaxed);
    }
    let mut longest = 0.0_f64;
    for life in lives {
        longest = longest.max(life.await.unwrap());
    }
    let copies = fleet.copies(&files);
    println!("seed {seed}: {longest:.1} s, {copies:.2} copies");
    assert!(longest <= SECONDS_MAX && copies <= COPIES_MAX, "seed {seed}");
}

/// Returns the seconds that a machine's last fill has taken, beyond what a slow link explains.
async fn live(
    fleet: Arc<Fleet>,
    number: usize,
    files: Vec<SharedContent>,
    trouble: Option<(Trouble, f64)>,
) -> f64 {
    let rate = |slow| if trouble.is_some_and(|it| it.0 == slow) { SLOW } else { LINK };
    let machine = fleet.start(number, rate(Trouble::SlowLink), rate(Trouble::SlowUpload)).await;
    if let Some((Trouble::JoinsLate, at)) = trouble {
        sleep(seconds(2.0 * at)).await;
    }
    let fill = machine.warm(&files);
    let Some((trouble, at)) = trouble else { return fill.await.unwrap() };
    sleep(seconds(at)).await;
    match trouble {
        Trouble::Becomes(condition) => {
            machine.set(condition);
            if matches!(condition, Condition::Dead | Condition::Frozen | Condition::Lying) {
                return 0.0;
            }
        }
        Trouble::SlowLink => return fill.await.unwrap() - (64 * MIB / SLOW) as f64,
        Trouble::SlowUpload | Trouble::JoinsLate => {}
        Trouble::Evicts => machine.host.disk.lock().clear(),
        Trouble::Restarts => {
            machine.set(Condition::Dead);
            fill.abort();
            let began = Instant::now();
            let machine = fleet.start(number, LINK, LINK).await;
            while machine.peer.stats().problem.is_some() {
                sleep(seconds(0.1)).await;
            }
            machine.warm(&files).await.unwrap();
            return began.elapsed().as_secs_f64();
        }
        Trouble::Cancels => {
            fill.abort();
            return 0.0;
        }
    }
    fill.await.unwrap()
}
