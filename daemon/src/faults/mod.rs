//! Injects faults such as hanging drives and cut links (docs/internals/testbed.md).
//!
//! Only development builds, and builds with the feature `testing`, have this module.
//!
//! Faults are possible only when `HOLDFAST_FAULTS` names a directory, and only `testbed up` sets
//! that variable. A fault is in effect while its control file exists in the directory. The process
//! confirms the fault by creating a file of the same name with `.on` appended. One thread polls the
//! directory, so the wrapped disks and links only need to check a flag in memory.
//!
//! | control file | effect |
//! |---|---|
//! | `hang-%path%of%drive` | every call to the drive's files waits |
//! | `cut-HOST:PORT-HOST:PORT` | connections from the first node to the second hang |
//! | `delay-drives-PID` | every call to a file of the process's drives takes 5 ms longer |
//! | `delay-links-PID` | round trips on the connections that the process dials take 5 ms longer |
//! | `panic-workers-PID` | every round of a background worker panics |
//! | `count-PID` | the [`Counter`]s run; afterwards, `count-PID.json` has their totals |
//! | `slow-SECTION-PID` | while counters run, that section (`SLOWED_SECTIONS`) takes 1 ms longer |
//! | `meter` | if this is a socket when the process starts, the process serves it (see `meter`) |

mod delay;
mod disk;
mod link;
mod meter;

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use holdfast_drive::device::Disk;
use holdfast_fabric::Dialer;
use holdfast_jobs::WorkerRunner;
use holdfast_trace::Counter;
use rustix::time::{ClockId, clock_gettime};

use disk::HangingDisk;
use link::CutDialer;

const SETTING: &str = "HOLDFAST_FAULTS";

/// The interval at which the directory is read, and at which blocked calls check their fault again.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// The latency that the `delay` faults add to a drive or link. It is long enough to outweigh a busy
/// machine's own delays.
const DELAY: Duration = Duration::from_millis(5);

/// The name of the switch for the counters, without the process ID.
const COUNT: &str = "count-";

/// The names of the `slow-*` switches, without the process ID. Each switch slows down one section
/// of code that runs serially. Each name is paired with the counter that times its section.
const SLOWED_SECTIONS: [(&str, Counter); 3] = [
    ("slow-drive-lock-", Counter::DriveLock),
    ("slow-serving-exchange-", Counter::ServingExchange),
    ("slow-calling-exchange-", Counter::CallingExchange),
];

/// The state of one fault.
#[derive(Debug, Default)]
pub(crate) struct Switch(AtomicBool);

impl Switch {
    /// Whether the fault is in effect.
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    /// Blocks the thread until the fault is off.
    fn wait(&self) {
        while self.is_on() {
            std::thread::sleep(LOOK_AGAIN);
        }
    }
}

/// The faults of this process.
#[derive(Debug, Default)]
pub struct Faults {
    directory: Option<PathBuf>,
    switches: Mutex<BTreeMap<String, Arc<Switch>>>,
    delay_drives: Arc<Switch>,
    delay_links: Arc<Switch>,
}

impl Faults {
    /// The faults that the environment enables; none by default.
    #[must_use]
    pub fn from_env(env: &HashMap<String, String>) -> Arc<Self> {
        let directory = env.get(SETTING).filter(|directory| !directory.is_empty());
        directory.map_or_else(Arc::default, |directory| Self::watching(directory.into()))
    }

    /// Starts the thread that polls the control files in `directory`.
    fn watching(directory: PathBuf) -> Arc<Self> {
        tracing::warn!(folder = %directory.display(), "fault injection is enabled in this process");
        let faults = Arc::new(Self { directory: Some(directory), ..Self::default() });
        let pid = std::process::id();
        faults.switches().extend([
            (format!("delay-drives-{pid}"), faults.delay_drives.clone()),
            (format!("delay-links-{pid}"), faults.delay_links.clone()),
            (format!("{COUNT}{pid}"), Arc::default()),
        ]);
        let slowed = SLOWED_SECTIONS.map(|(switch, _)| (format!("{switch}{pid}"), Arc::default()));
        faults.switches().extend(slowed);
        let watched = Arc::downgrade(&faults);
        std::thread::spawn(move || {
            while let Some(faults) = watched.upgrade() {
                faults.look();
                drop(faults);
                std::thread::sleep(LOOK_AGAIN);
            }
        });
        faults
    }

    /// Wraps `disk`, so that it can hang.
    pub fn disk(&self, path: &str, disk: Arc<dyn Disk>) -> Arc<dyn Disk> {
        match self.switch(|| format!("hang-{}", path.replace('/', "%"))) {
            Some(hang) => Arc::new(HangingDisk::new(disk, hang, self.delay_drives.clone())),
            None => disk,
        }
    }

    /// Wraps the dialer of the node called `name`, so that its links can be cut.
    pub fn dialer(self: &Arc<Self>, name: &str, dialer: Arc<dyn Dialer>) -> Arc<dyn Dialer> {
        if self.directory.is_none() {
            return dialer;
        }
        Arc::new(CutDialer { faults: self.clone(), from: authority(name), dialer })
    }

    /// Returns a function that panics while the `panic-workers` fault is on.
    pub(crate) fn worker_panics(&self) -> Box<dyn Fn() + Send + Sync> {
        let name = || format!("panic-workers-{}", std::process::id());
        let switch = self.switch(name).unwrap_or_default();
        Box::new(move || assert!(!switch.is_on(), "injected fault"))
    }

    /// Lets a test count this process's work, if one listens for it. Needs a tokio runtime.
    pub(crate) fn start_meter(&self, workers: &Arc<WorkerRunner>) {
        let socket = self.directory.as_ref().map(|directory| directory.join("meter"));
        if let Some(socket) = socket.filter(|socket| socket.exists()) {
            tokio::spawn(meter::serve(socket, workers.clone()));
        }
    }

    fn switch(&self, name: impl FnOnce() -> String) -> Option<Arc<Switch>> {
        self.directory.as_ref()?;
        let switch = self.switches().entry(name()).or_default().clone();
        self.look();
        Some(switch)
    }

    /// Sets each switch from its control file, and confirms the changes.
    fn look(&self) {
        let Some(directory) = &self.directory else { return };
        for (name, switch) in &*self.switches() {
            let wanted = directory.join(name).exists();
            let seen = directory.join(format!("{name}.on"));
            if wanted == switch.is_on() && wanted == seen.exists() {
                continue;
            }
            switch.0.store(wanted, Ordering::Relaxed);
            if name.starts_with(COUNT) {
                switch_counters(wanted, &directory.join(format!("{name}.json")));
            }
            if let Some((_, section)) = SLOWED_SECTIONS.iter().find(|it| name.starts_with(it.0)) {
                section.slow_down(wanted);
            }
            let confirmed = if wanted { fs::write(&seen, "") } else { fs::remove_file(&seen) };
            if let Err(error) = confirmed {
                tracing::debug!(%error, "cannot acknowledge an injected fault");
            }
            tracing::warn!(name, wanted, "a fault was injected");
        }
    }

    /// Ignores poisoning, because no panic can leave the map half changed.
    fn switches(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Switch>>> {
        self.switches.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Starts the counters, or stops them and writes their totals to `totals_file`.
fn switch_counters(on: bool, totals_file: &Path) {
    if on {
        return Counter::start_all(|| {
            let time = clock_gettime(ClockId::ThreadCPUTime);
            time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
        });
    }
    let totals: BTreeMap<_, _> = Counter::stop_all().into_iter().collect();
    if let Err(error) = fs::write(totals_file, serde_json::json!(totals).to_string()) {
        tracing::warn!(%error, "cannot write the totals of the counters");
    }
}

/// `host:port` of a node's URL.
fn authority(url: &str) -> String {
    url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use holdfast_drive::device::{Access, read_file, real::RealDisk};

    use super::*;

    fn until(what: &str, mut holds: impl FnMut() -> bool) {
        let begin = Instant::now();
        while !holds() {
            assert!(begin.elapsed() < Duration::from_secs(10), "{what}");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Without `HOLDFAST_FAULTS`, a disk is not wrapped.
    #[test]
    fn without_the_setting_nothing_is_in_the_way() {
        let directory = tempfile::tempdir().expect("a folder");
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::new(directory.path()).expect("a folder"));
        let same = Faults::from_env(&HashMap::new()).disk("/d", disk.clone());
        assert!(Arc::ptr_eq(&disk, &same));
    }

    /// A drive hangs without failing while its control file exists, and continues afterwards. A
    /// non-blocking read reports that it would have to wait.
    #[test]
    fn a_drive_hangs_and_goes_on() {
        let control = tempfile::tempdir().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let env = HashMap::from([(SETTING.to_owned(), control.path().display().to_string())]);
        let faults = Faults::from_env(&env);
        let real: Arc<dyn Disk> = Arc::new(RealDisk::new(directory.path()).unwrap());
        let disk = faults.disk("/mnt/d1", real);
        let file = disk.create("f", Access::Cached).expect("created");
        file.write_at(0, b"bytes").expect("written");
        let (asked, seen) =
            (control.path().join("hang-%mnt%d1"), control.path().join("hang-%mnt%d1.on"));
        fs::write(&asked, "").unwrap();
        until("the fault is seen", || seen.exists());
        assert_eq!(file.try_read_new(0, 5), Ok(None), "it would have to wait");
        let reader = std::thread::spawn(move || read_file(&*disk, "f", 100));
        std::thread::sleep(Duration::from_millis(60));
        assert!(!reader.is_finished());
        fs::remove_file(&asked).unwrap();
        until("the end is seen", || !seen.exists());
        assert_eq!(reader.join().unwrap().unwrap(), b"bytes");
    }
}
