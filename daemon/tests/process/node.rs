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

/// Longer than any step takes on a busy machine. Tests of a 10 s limit measure it themselves.
const TIMEOUT: Duration = Duration::from_secs(60);

pub struct Node {
    pub address: SocketAddr,
    /// The TLS configuration for its health checks.
    pub tls: Option<Arc<ClientConfig>>,
    child: Child,
    log: PathBuf,
}

/// A free loopback port that no other test gets. Ephemeral ports (32768 and up) are avoided,
/// because the kernel can assign one twice, and two test clusters would then reach each other.
pub fn free_port() -> u16 {
    static GIVEN: AtomicU16 = AtomicU16::new(0);
    // Other test processes may run at the same time. They rarely start at the same port, and ports
    // in use are skipped.
    let first = 10_000 + u16::try_from(std::process::id() % 2_000).expect("small") * 10;
    let candidates = std::iter::repeat_with(|| first + GIVEN.fetch_add(1, Ordering::Relaxed));
    let free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    candidates.take(1_000).find(free).expect("one of a thousand ports is free")
}

/// A command that runs the daemon with an empty environment.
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

    /// Starts a node with the root credentials that [`crate::client::Client`] uses.
    pub fn start_with_keys(directory: &Path, port: u16, args: &[&str]) -> Self {
        Self::start_with_env(directory, port, args, &[])
    }

    /// Like `start_with_keys`, with more environment variables.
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

    /// Waits until the node is ready, and returns how long that took.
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

    /// Sends SIGTERM, and returns the exit status and the time until the exit.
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
