//! The systemd units, and the daemon's notifications to systemd.

use std::{
    fs,
    os::unix::net::UnixDatagram,
    process::Command,
    time::{Duration, Instant},
};

use holdfast_daemon::{
    observe::telemetry::FLUSH_TIMEOUT, run::CLOSE_TIMEOUT, server::listener::DRAIN,
};
use holdfast_node::system::open_files::{CLIENTS_SHARE, CONNECTIONS_MAX};
use rustix::process::Signal;

use crate::{
    client::get,
    node::{Node, free_port},
};

const UNIT: &str = include_str!("../../../packaging/systemd/holdfast.service");
const OTHER_UNITS: [(&str, &str); 3] = [
    ("holdfast-cache.service", include_str!("../../../packaging/systemd/holdfast-cache.service")),
    (
        "holdfast-hardware.service",
        include_str!("../../../packaging/systemd/holdfast-hardware.service"),
    ),
    ("holdfast-hardware.timer", include_str!("../../../packaging/systemd/holdfast-hardware.timer")),
];
const DEFAULTS: &str = include_str!("../../../packaging/systemd/holdfast.default");
const CACHE_DEFAULTS: &str = include_str!("../../../packaging/systemd/holdfast-cache.default");

fn setting(name: &str) -> &'static str {
    let line = UNIT.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    line.unwrap_or_else(|| panic!("the unit says nothing of {name}"))
}

/// The unit's stop timeout and file limit are large enough for the daemon's constants.
#[test]
fn the_unit_fits_the_process() {
    assert_eq!(setting("Type"), "notify");
    let stop = Duration::from_secs(setting("TimeoutStopSec").parse().expect("seconds"));
    assert!(stop >= DRAIN + CLOSE_TIMEOUT + FLUSH_TIMEOUT + Duration::from_secs(5), "{stop:?}");
    let files: usize = setting("LimitNOFILE").parse().expect("a number");
    assert!(files >= CLIENTS_SHARE * CONNECTIONS_MAX);
    // The default of `fs.nr_open`. A unit with a higher limit does not start.
    assert!(files <= 1 << 20);
    let file = setting("StandardInput").strip_prefix("file:").expect("a file");
    assert!(UNIT.contains(&format!("AssertFileNotEmpty={file}")) && DEFAULTS.contains(file));
}

/// `systemd-analyze verify` accepts the units. The test is skipped if that tool is not installed.
#[test]
fn systemd_verifies_the_units() {
    if Command::new("systemd-analyze").arg("--version").output().is_err() {
        eprintln!("systemd-analyze is not installed: the unit is not verified here");
        return;
    }
    let dir = tempfile::tempdir().expect("a folder");
    let program = concat!("=", env!("CARGO_BIN_EXE_holdfastd"), " ");
    let mut verify = Command::new("systemd-analyze");
    // The man pages that the units name come with the package.
    verify.args(["verify", "--man=no"]);
    for (name, unit) in [("holdfast.service", UNIT)].into_iter().chain(OTHER_UNITS) {
        let path = dir.path().join(name);
        // `adminctl` is built by another package, and any executable can stand in for it here.
        let unit = unit.replace("=holdfastd ", program).replace("=adminctl ", program);
        fs::write(&path, unit).expect("written");
        verify.arg(path);
    }
    let output = verify.output().expect("run");
    let said = String::from_utf8_lossy(&output.stderr);
    let ours: Vec<_> = said.lines().filter(|line| line.contains("holdfast")).collect();
    assert!(output.status.success() && ours.is_empty(), "{said}");
}

/// Every variable in the defaults files is in the table of settings.
#[test]
fn every_default_is_a_setting() {
    let names = DEFAULTS.lines().chain(CACHE_DEFAULTS.lines()).filter_map(|line| {
        let name = line.trim_start_matches('#').split_once('=')?.0;
        name.chars().all(|c| c.is_ascii_uppercase() || c == '_').then_some(name)
    });
    let names: Vec<_> = names.collect();
    assert!(names.len() >= 8, "{names:?}");
    for name in names {
        let known = holdfast_settings::all().any(|setting| setting.name == name);
        assert!(known, "{name} is read nowhere");
    }
}

/// The daemon sends `READY=1` only once it serves, `WATCHDOG=1` while it runs, and `STOPPING=1` on
/// SIGTERM.
#[test]
fn systemd_is_told_how_it_is() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bound");
    socket.set_read_timeout(Some(Duration::from_secs(30))).expect("set");
    let hear = || {
        let mut buffer = [0; 128];
        let length = socket.recv(&mut buffer).expect("it is told");
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    };
    let port = free_port();
    let env = [("NOTIFY_SOCKET", path.to_str().expect("text")), ("WATCHDOG_USEC", "200000")];
    let node = Node::start(dir.path(), port, &[], &env);
    let mut heard = vec![hear()];
    while heard.last().is_some_and(|state| state != "READY=1") {
        assert_eq!(heard.last().map(String::as_str), Some("WATCHDOG=1"), "{heard:?}");
        heard.push(hear());
    }
    assert_eq!(get(node.address, "/_health/ready").0, 200);
    let since = Instant::now();
    let fed = (0..5).map(|_| hear()).filter(|state| state == "WATCHDOG=1").count();
    assert!(fed == 5 && since.elapsed() < Duration::from_secs(5), "{fed} in {:?}", since.elapsed());
    node.signal(Signal::TERM);
    let reported = std::iter::repeat_with(hear).find(|state| state != "WATCHDOG=1");
    assert_eq!(reported.as_deref(), Some("STOPPING=1"));
    assert!(node.terminate().0.success());
}
