//! One machine, and the life cycle of its daemon.
//!
//! ```text
//! Down --start--> Starting ==> Up --kill or exit--> Ending ==> Down
//!                               |
//!                               '--power cut--> LosingPower ==> Down
//! ```
//!
//! `==>` reboots the turmoil host between two ticks, which drops all of its tasks. A host whose
//! daemon is down keeps running, so that it refuses connections.

use std::{
    collections::HashMap,
    ffi::OsString,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use holdfast_daemon::{
    config::{Config, cli::Cli},
    run::run,
};
use holdfast_drive::{
    DriveOptions,
    device::sim::{InjectedFault, SimDisk},
};
use holdfast_node::system::ending::ExitReason;
use holdfast_testbed::machines::{DriveAction, NodeAction};
use holdfast_types::seam::{Random, SeededRandom};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::{
    clock::{EPOCH_MICROS, SimClock},
    crash_check::check_drive,
    hardware::Hardware,
    network::SimNetwork,
    observer,
    platform::SimPlatform,
    storage::SimStorage,
};

/// A power cut waits this long for a write that it can interrupt.
const POWER_CUT_WITHIN: Duration = Duration::from_millis(200);

/// It interrupts one of this many next calls to a disk.
const POWER_CUT_CALLS: u64 = 4;

/// A graceful stop that takes longer is stuck.
const STOP_WITHIN: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Down,
    Starting,
    Up,
    LosingPower { deadline: Duration },
    Ending,
}

/// A machine. Its disks, settings and clock skew outlast its daemon.
pub(crate) struct SimNode {
    pub name: String,
    hardware: Hardware,
    network: SimNetwork,
    random: Arc<SeededRandom>,
    skew_ms: Arc<AtomicI64>,
    drive_sizes: Arc<OnceLock<DriveOptions>>,
    state: Mutex<NodeState>,
}

struct NodeState {
    phase: Phase,
    storage: SimStorage,
    args: Vec<String>,
    env: HashMap<String, String>,
    /// Takes the place of SIGTERM.
    stop: CancellationToken,
}

impl SimNode {
    /// A machine with blank drives, whose daemon is down.
    pub(crate) fn new(
        name: String,
        drives: usize,
        hardware: Hardware,
        network: SimNetwork,
        seed: u64,
    ) -> Arc<Self> {
        let random = Arc::new(SeededRandom::new(seed));
        let state = Mutex::new(NodeState {
            phase: Phase::Down,
            storage: SimStorage::new(drives, &hardware, &*random),
            args: Vec::new(),
            env: HashMap::new(),
            stop: CancellationToken::new(),
        });
        Arc::new(Self {
            name,
            hardware,
            network,
            random,
            skew_ms: Arc::default(),
            drive_sizes: Arc::default(),
            state,
        })
    }

    /// Sets the command line and the environment of later starts.
    pub(crate) fn configure(&self, args: Vec<String>, env: Vec<(String, String)>) {
        let mut state = self.state.lock();
        state.args = args;
        state.env = env.into_iter().collect();
        // The console would open a real socket.
        state.env.insert("HOLDFAST_CONSOLE_ADDRESS".to_owned(), "off".to_owned());
    }

    /// Returns once `action` has taken effect.
    pub(crate) async fn apply(&self, action: NodeAction) -> Result<()> {
        match action {
            NodeAction::Start => {
                ensure!(self.phase() == Phase::Down, "{} is already running", self.name);
                self.state.lock().phase = Phase::Starting;
                return self.wait_for(|phase| phase != Phase::Starting).await;
            }
            NodeAction::Skew(ms) => {
                self.skew_ms.store(ms, Relaxed);
                return Ok(());
            }
            NodeAction::Stop => self.state.lock().stop.cancel(),
            NodeAction::Kill => self.state.lock().phase = Phase::Ending,
            NodeAction::PowerCut => self.plan_power_cut(),
            NodeAction::Pause | NodeAction::Resume => bail!("a simulated node cannot be paused"),
        }
        self.wait_for(|phase| phase == Phase::Down).await
    }

    pub(crate) fn apply_to_drive(&self, drive: usize, action: DriveAction) -> Result<()> {
        self.state.lock().storage.apply(drive, action, &*self.random)
    }

    pub(crate) fn break_sector(&self, markers: &[&[u8]]) -> Option<usize> {
        self.state.lock().storage.break_sector(markers)
    }

    /// A hash of all writes to each disk.
    pub(crate) fn disk_digests(&self) -> Vec<u64> {
        self.state.lock().storage.disks.iter().map(SimDisk::digest).collect()
    }

    /// Starts or ends the daemon, if that was requested during the last tick.
    pub(crate) fn reboot_if_due(&self, world: &mut turmoil::Sim<'_>) {
        let mut state = self.state.lock();
        let is_off = || state.storage.disks.iter().any(SimDisk::is_off);
        let next = match state.phase {
            Phase::Starting => Phase::Up,
            Phase::Ending => Phase::Down,
            Phase::LosingPower { deadline } if is_off() || world.elapsed() >= deadline => {
                Phase::Down
            }
            Phase::Down | Phase::Up | Phase::LosingPower { .. } => return,
        };
        if is_off() {
            tracing::debug!(rare_path = "interrupted write", "the power failed during a write");
        }
        state.storage.detach();
        if matches!(state.phase, Phase::LosingPower { .. }) {
            state.storage.disks.iter().for_each(|disk| disk.crash(&*self.random));
            self.check_drives(&state.storage, world.elapsed());
        }
        state.phase = next;
        state.stop = CancellationToken::new();
        drop(state);
        observer::while_killing(|| world.bounce(self.name.as_str()));
    }

    /// The host's software. Only a reboot ends it.
    pub(crate) async fn boot(self: Arc<Self>) -> turmoil::Result {
        observer::name_host(&self.name);
        if self.phase() == Phase::Up {
            let ended = self.run_daemon().await;
            let mut state = self.state.lock();
            state.phase = match ended {
                _ if state.phase != Phase::Up => state.phase,
                Ok(ExitReason::Signal) => Phase::Ending,
                unexpected => {
                    observer::record_violation(&format!("the daemon exited: {unexpected:?}"));
                    Phase::Ending
                }
            };
        }
        std::future::pending().await
    }

    async fn run_daemon(&self) -> turmoil::Result<ExitReason> {
        let args = self.state.lock().args.clone();
        let env = self.state.lock().env.clone();
        let stop = self.state.lock().stop.clone().cancelled_owned();
        let cli = Cli::of(["holdfastd".to_owned()].into_iter().chain(args).map(OsString::from))?;
        let config = Config::read(&cli, &env, "/", &|_| false)?;
        let platform = Arc::new(SimPlatform {
            address: turmoil::lookup(self.name.as_str()),
            clock: SimClock::start(self.skew_ms.clone()),
            random: self.random.clone(),
            network: self.network.clone(),
            storage: Arc::new(self.state.lock().storage.clone()),
            hardware: self.hardware,
            drive_sizes: self.drive_sizes.clone(),
        });
        Ok(run(platform, config, &env, Box::pin(stop), Arc::new(|| Ok(())), Vec::new()).await?)
    }

    fn plan_power_cut(&self) {
        let mut state = self.state.lock();
        for disk in &state.storage.disks {
            disk.plan(self.random.next_u64() % POWER_CUT_CALLS, InjectedFault::PowerOff);
        }
        let now = turmoil::sim_elapsed().expect("scenarios run on a host");
        state.phase = Phase::LosingPower { deadline: now + POWER_CUT_WITHIN };
    }

    fn check_drives(&self, storage: &SimStorage, elapsed: Duration) {
        let sizes = self.drive_sizes.get().expect("power is cut only after a node was ready");
        for (drive, copy) in storage.undamaged_copies() {
            let options = self.hardware.drive_options(sizes.clone());
            if let Err(why) = check_drive(copy, options, EPOCH_MICROS + elapsed.as_micros() as u64)
            {
                let place = format!("drive {drive} of {}", self.name);
                observer::record_violation(&format!("{place}, power cut at {elapsed:?}: {why}"));
            }
        }
    }

    fn phase(&self) -> Phase {
        self.state.lock().phase
    }

    async fn wait_for(&self, is_done: impl Fn(Phase) -> bool) -> Result<()> {
        let began = tokio::time::Instant::now();
        while !is_done(self.phase()) {
            ensure!(began.elapsed() < STOP_WITHIN, "{} did not stop in {STOP_WITHIN:?}", self.name);
            tokio::time::sleep(self.hardware.tick).await;
        }
        Ok(())
    }
}
