//! `holdfast-sim`: runs one seed of `testbed simulate`.
//!
//! Each node is a turmoil host that calls the daemon's `run`, and the clients are one more host.
//! All share one thread and a virtual clock, so a seed and a build reproduce a run. This program
//! owns the simulated machines. Workloads, fault schedules and checks belong to the testbed.
//!
//! | module | holds |
//! |---|---|
//! | `cluster` | the operations that a scenario calls |
//! | `node` | one machine: starting, stopping and killing its daemon |
//! | `platform` | that machine as its daemon sees it |
//! | `network`, `storage`, `clock` | connections, drives and time |
//! | `hardware` | the speeds and sizes that a seed picks |
//! | `crash_check` | whether a drive is intact after a power cut |
//! | `observer` | panics, rare paths and logs |

#![cfg(any(debug_assertions, feature = "sabotage"))]

mod clock;
mod cluster;
mod crash_check;
mod hardware;
mod network;
mod node;
mod observer;
mod platform;
mod storage;

use std::{cell::Cell, process::ExitCode, rc::Rc, sync::Arc, time::Duration};

use holdfast_testbed::simulate::{CLIENT_HOST, Report, Scenario};
use rand::{SeedableRng as _, rngs::StdRng};
use rustix::process::{Resource, Rlimit, Signal, set_parent_process_death_signal, setrlimit};

use crate::{cluster::SimCluster, hardware::Hardware};

/// Scenarios end sooner, unless they are stuck.
const DURATION_MAX: Duration = Duration::from_secs(2 * 3600);

/// The daemon derives limits from this one, so it must not depend on the caller's shell.
const OPEN_FILES: Option<u64> = Some(1024);

/// The stack of the thread that runs everything. Unoptimised futures need a large one.
const STACK_BYTES: usize = 64 << 20;

/// Runs the seed that the command line names, and prints its report.
#[must_use]
pub fn run() -> ExitCode {
    let scenario = Scenario::from_command_line();
    // A deadlocked seed would otherwise outlive a testbed that was killed.
    set_parent_process_death_signal(Some(Signal::KILL)).expect("the signal is valid");
    let open_files = Rlimit { current: OPEN_FILES, maximum: OPEN_FILES };
    setrlimit(Resource::Nofile, open_files).expect("`ulimit -Hn` is at least 1024");
    let Ok(log_filter) = scenario.log_filter().unwrap_or("off").parse() else {
        eprintln!("--log is not a filter; use one such as info,holdfast_engine=debug");
        return ExitCode::from(2);
    };
    observer::install(log_filter);
    if let Some(bug) = scenario.bug() {
        holdfast_types::sabotage::plant(bug);
    }
    mad_turmoil::rand::set_rng(StdRng::seed_from_u64(scenario.seed()));
    // Hash maps get their keys once for each thread, so only a new one is sure to use the seed.
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(|| simulate(scenario));
    // The observer has recorded a panic.
    let mut report = thread.expect("one more thread is allowed").join().unwrap_or_default();
    observer::add_findings(&mut report);
    report.print()
}

fn simulate(scenario: Scenario) -> Report {
    let _virtual_clocks = mad_turmoil::time::SimClocksGuard::init();
    holdfast_blocking::simulate();
    let hardware = Hardware::of(&scenario);
    let mut world = turmoil::Builder::new()
        .rng_seed(scenario.seed())
        .simulation_duration(DURATION_MAX)
        .tick_duration(hardware.tick)
        .min_message_latency(Duration::ZERO)
        .max_message_latency(hardware.link_latency_max)
        // turmoil does not wake a blocked writer whose peer is gone, so writers must never block.
        .tcp_capacity(1 << 20)
        .ephemeral_ports(10_000..=65_000)
        .enable_random_order()
        .build();
    let cluster = Arc::new(SimCluster::new(&scenario, hardware));
    for node in cluster.nodes.iter().cloned() {
        world.host(node.name.clone(), move || node.clone().boot());
    }
    let finished = Rc::new(Cell::new(Report::default()));
    world.client(CLIENT_HOST, {
        let running = scenario.run(cluster.clone());
        let finished = finished.clone();
        async move {
            finished.set(running.await);
            Ok(())
        }
    });
    if let Err(error) = run_to_end(&mut world, &cluster) {
        observer::record_violation(&format!("the simulation failed: {error}"));
    }
    // The nodes' destructors would run outside of their runtimes.
    std::mem::forget(world);
    let mut report = finished.take();
    report.trace = cluster.trace();
    report
}

fn run_to_end(world: &mut turmoil::Sim<'_>, cluster: &SimCluster) -> turmoil::Result {
    while !world.step()? {
        for node in &cluster.nodes {
            node.reboot_if_due(world);
        }
    }
    Ok(())
}
