//! The scheduling alone, for 1,000 machines. They are real, but fetch only the last block of each
//! file, which has one byte. Their links are so slow that it takes 4 ms from one to the next, about
//! as long as the first real block at 4 Gbit/s.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use holdfast_peers::{PeerTracker, SHARED_BYTES_MIN};
use holdfast_types::seam::{Random as _, SeededRandom};
use tokio::time::sleep;

use crate::{
    fleet::{Condition, Fleet, Machine, seconds},
    store::content,
};

const MACHINES: usize = 1_000;
const LINK: u64 = 4_500;

#[derive(Clone, Copy)]
struct Scenario {
    name: &'static str,
    file_count: u8,
    /// What becomes of a machine once it has joined.
    condition: fn(usize) -> Condition,
    /// When a machine begins, in seconds.
    start: fn(usize) -> f64,
    restarts_tracker: bool,
    link: u64,
}

const HEALTHY: Scenario = Scenario {
    name: "healthy",
    file_count: 1,
    condition: |_| Condition::Healthy,
    start: |_| 0.0,
    restarts_tracker: false,
    link: LINK,
};

struct Figures {
    copies: u64,
    /// The most that a machine has had at once, in both directions.
    connections: usize,
    /// The most copies that a machine has sent.
    uploads: u64,
    seconds: f64,
}

fn measure(scenario: Scenario) -> Figures {
    Fleet::run(LINK, async |fleet| {
        let machines = fleet.start_all(MACHINES, scenario.link).await;
        let lives = machines.iter().enumerate();
        let lives = lives.map(|(number, it)| tokio::spawn(live(it.clone(), number, scenario)));
        let lives = Vec::from_iter(lives);
        if scenario.restarts_tracker {
            sleep(seconds(1.0)).await;
            *fleet.store.tracker.lock() = PeerTracker::default();
        }
        let mut longest = 0.0_f64;
        for life in lives {
            longest = longest.max(life.await.unwrap());
        }
        let per_file = |bytes: u64| bytes.div_ceil(scenario.file_count.into());
        let copies = per_file(fleet.store.sent_bytes.load(Relaxed));
        let connections = machines.iter().map(|it| it.host.connections.lock().1).max().unwrap();
        let uploads = per_file(machines.iter().map(|it| it.peer.stats().sent_bytes).max().unwrap());
        println!(
            "{}: {copies} copies, {connections} connections, {uploads} uploads, {longest:.1} s",
            scenario.name
        );
        Figures { copies, connections, uploads, seconds: longest }
    })
}

async fn live(machine: Arc<Machine>, number: usize, scenario: Scenario) -> f64 {
    sleep(seconds((scenario.start)(number))).await;
    let files = (0..scenario.file_count).map(|it| content(it, SHARED_BYTES_MIN + 1));
    let mut files = Vec::from_iter(files);
    files.rotate_left(number % usize::from(scenario.file_count));
    let fill = machine.warm_from(&files, SHARED_BYTES_MIN);
    sleep(seconds(0.005)).await;
    let condition = (scenario.condition)(number);
    if condition == Condition::Healthy {
        return fill.await.unwrap();
    }
    machine.set(condition);
    0.0
}

#[test]
fn a_healthy_fleet_takes_one_copy() {
    let it = measure(HEALTHY);
    assert!(it.copies == 1 && it.connections <= 6 && it.uploads <= 3 && it.seconds <= 10.0);
}

#[test]
fn a_tenth_of_the_machines_may_be_bad() {
    let condition = |number| {
        use Condition::*;
        let draw = SeededRandom::new(number as u64).next_u64() % 50;
        *[Dead, Frozen, Lying, Stalling, Garbled].get(draw as usize).unwrap_or(&Healthy)
    };
    let it = measure(Scenario { name: "a tenth bad", condition, ..HEALTHY });
    assert!(it.copies <= 2 && it.connections <= 12 && it.uploads <= 5 && it.seconds <= 30.0);
}

#[test]
fn a_run_of_forty_frozen_machines_is_left_behind() {
    let condition =
        |number| if (900..940).contains(&number) { Condition::Frozen } else { Condition::Healthy };
    let it = measure(Scenario { name: "forty frozen", condition, ..HEALTHY });
    assert!(it.copies == 1 && it.connections <= 12 && it.uploads <= 5 && it.seconds <= 30.0);
}

/// The last ones find only machines that have finished long ago.
#[test]
fn late_machines_read_from_earlier_ones() {
    let start = |number| (number / 100 * 4) as f64;
    let it = measure(Scenario { name: "late", start, ..HEALTHY });
    assert!(it.copies == 1 && it.connections <= 6 && it.uploads <= 3 && it.seconds <= 2.0);
}

/// The machines want the files in different orders, four at a time.
#[test]
fn many_files_take_one_copy_each() {
    let it = measure(Scenario { name: "six files", file_count: 6, ..HEALTHY });
    assert!(it.copies == 1 && it.connections <= 32 && it.uploads <= 3 && it.seconds <= 30.0);
}

/// The first machine that joins the new tracker finds nobody, and begins a second chain.
#[test]
fn a_new_tracker_costs_one_more_copy() {
    let start = |number| (number / 100) as f64 * 0.7;
    let it = measure(Scenario { name: "new tracker", start, restarts_tracker: true, ..HEALTHY });
    assert!(it.copies <= 2 && it.connections <= 6 && it.uploads <= 3 && it.seconds <= 2.0);
}

/// The first block takes longer to reach the last machine than a request may wait for it.
#[test]
fn a_slow_chain_does_not_send_everybody_to_the_store() {
    let it = measure(Scenario { name: "slow links", link: LINK / 20, ..HEALTHY });
    assert!(it.copies <= 2 && it.connections <= 12 && it.uploads <= 5 && it.seconds <= 80.0);
}
