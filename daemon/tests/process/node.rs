//! One daemon as a child process.

use std::{
    fs::{self, File},
    net::{SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus},
    sync::{
        Arc,
        atomic::{AtomicU16, Ordering},
    },
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use rustls::ClientConfig;

use crate::client::{PASSWORD, USER, get_over};

/// Longer than anything takes on a busy machine; the promises of 10 s are measured where they are made.
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Node {
    pub address: SocketAddr,
    /// How its health is asked for.
    pub tls: Option<Arc<ClientConfig>>,
    child: Child,
    log: PathBuf,
}

/// A free port of loopback that no other test gets. Those that the kernel hands out (32768 and up) come twice, also
/// to connections, and then two clusters of tests are one.
pub fn free_port() -> u16 {
    static GIVEN: AtomicU16 = AtomicU16::new(0);
    // Other test processes may run beside this one: they seldom begin at the same port, and then find it taken.
    let first = 10_000 + u16::try_from(std::process::id() % 2_000).expect("small") * 10;
    let candidates = std::iter::repeat_with(|| first + GIVEN.fetch_add(1, Ordering::Relaxed));
    let free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    candidates.take(1_000).find(free).expect("one of a thousand ports is free")
}

/// The daemon with nothing of the environment but what tests give it.
pub fn holdfastd(directory: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_holdfastd"));
    command.args(args).current_dir(directory).env_clear();
    command
}

impl Node {
    /// Starts `holdfastd` with `args` at a port of loopback; its log goes to `directory`.
    pub fn start(directory: &Path, port: u16, args: &[&str], env: &[(&str, &str)]) -> Self {
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        let mut command = holdfastd(directory, args);
        command.args(["--address", &address.to_string()]).envs(env.iter().copied());
        let log = directory.join(format!("log-{port}"));
        let open =
            |path: &Path| File::options().create(true).append(true).open(path).expect("log file");
        command.stderr(open(&log)).stdout(open(&directory.join(format!("out-{port}"))));
        Self { address, tls: None, child: command.spawn().expect("started"), log }
    }

    /// With root's keys as [`crate::client::Client`] has them.
    pub fn start_with_keys(directory: &Path, port: u16, args: &[&str]) -> Self {
        Self::start_with_env(directory, port, args, &[])
    }

    /// The same with more environment.
    pub fn start_with_env(
        directory: &Path,
        port: u16,
        args: &[&str],
        more: &[(&str, &str)],
    ) -> Self {
        let mut env = vec![
            ("HOLDFAST_ROOT_USER", USER),
            ("HOLDFAST_ROOT_PASSWORD", PASSWORD),
            ("HOLDFAST_CLUSTER_SECRET", "a secret of sixteen or more"),
        ];
        env.extend(more);
        Self::start(directory, port, args, &env)
    }

    /// Waits until it says that it is ready; returns how long that took.
    pub fn wait_ready(&mut self) -> Duration {
        let started = Instant::now();
        while get_over(self.address, self.tls.as_ref(), "/_health/ready").0 != 200 {
            if let Some(status) = self.child.try_wait().expect("a child") {
                let log = fs::read_to_string(&self.log).unwrap_or_default();
                panic!("the daemon at {} ended: {status}\n{log}", self.address);
            }
            assert!(started.elapsed() < TIMEOUT, "{} is not ready", self.address);
            std::thread::sleep(Duration::from_millis(50));
        }
        started.elapsed()
    }

    /// SIGTERM; how it ended and how long that took.
    pub fn terminate(mut self) -> (ExitStatus, Duration) {
        let started = Instant::now();
        kill_process(self.pid(), Signal::TERM).expect("it runs");
        while started.elapsed() < TIMEOUT {
            if let Some(status) = self.child.try_wait().expect("a child") {
                return (status, started.elapsed());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        panic!("{} did not end", self.address);
    }

    /// SIGKILL.
    pub fn kill(mut self) {
        self.child.kill().expect("it runs");
        self.child.wait().expect("a child");
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).expect("it runs");
    }

    fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
