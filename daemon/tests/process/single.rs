//! A single node.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::Path,
    time::{Duration, Instant},
};

use crate::{
    client::{Client, get, retrying},
    node::{Node, free_port},
};

const TEN_SECONDS: Duration = Duration::from_secs(10);

/// Longer than a small drive takes to be rebuilt on a busy machine.
const REBUILT_IN: Duration = Duration::from_secs(60);

fn body(seed: u8, length: usize) -> Vec<u8> {
    (0..length).map(|n| (n as u8).wrapping_mul(31).wrapping_add(seed)).collect()
}

/// `holdfastd` without arguments is a working store, whose objects survive SIGTERM and SIGKILL.
#[test]
fn without_arguments_it_serves_and_keeps_what_it_acknowledged() {
    let dir = tempfile::tempdir().expect("a folder");
    let port = free_port();
    let start = || {
        let mut node = Node::start(dir.path(), port, &[], &[]);
        let took = node.wait_ready();
        (node, took)
    };
    let (node, took) = start();
    assert!(took < TEN_SECONDS, "ready after {took:?}");
    let kept = fs::read_to_string(dir.path().join("holdfast-data/credentials")).expect("kept");
    let mut lines = kept.lines().map(str::to_owned);
    let mut next = || lines.next().expect("two lines");
    let client = Client { address: node.address, tls: None, user: next(), password: next() };
    // A separate thread writes the startup message, which may appear after the first response.
    let stdout = || fs::read_to_string(dir.path().join(format!("out-{port}"))).expect("stdout");
    let begin = std::time::Instant::now();
    while !stdout().contains("web console") && begin.elapsed() < TEN_SECONDS {
        std::thread::sleep(Duration::from_millis(20));
    }
    let said = stdout();
    assert!(said.contains(&client.user) && said.matches("aws --endpoint-url").count() == 2);

    assert_eq!(get(node.address, "/_health/live").0, 200);
    assert_eq!(get(node.address, "/").0, 403, "nobody is let in without a signature");
    let (status, answer) = client.request("PUT", "/first", b"");
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&answer));
    let objects = [("/first/small", body(1, 10_240)), ("/first/large", body(2, 3 << 20))];
    for (path, body) in &objects {
        let (status, answer) = client.request("PUT", path, body);
        assert_eq!(status, 200, "{}", String::from_utf8_lossy(&answer));
    }
    let check = |when: &str| {
        for (path, body) in &objects {
            let (status, answer) = client.request("GET", path, b"");
            assert_eq!(status, 200, "{path} {when}: {}", String::from_utf8_lossy(&answer));
            assert!(answer == *body, "{path} {when}: other bytes");
        }
    };
    check("at once");
    let (status, took) = node.terminate();
    assert!(status.success() && took < TEN_SECONDS, "{status} after {took:?}");
    let (node, _) = start();
    check("after SIGTERM");
    node.kill();
    let (_node, _) = start();
    check("after SIGKILL");
    let said = fs::read_to_string(dir.path().join(format!("out-{port}"))).expect("stdout");
    let shown = said.lines().filter(|line| line.contains(&client.password)).count();
    assert_eq!(
        (said.matches(&client.user).count(), shown),
        (6, 2),
        "the secret is shown once: {said}"
    );
    check_private(&dir.path().join("holdfast-data"));
}

/// Checks that only the owner has access to anything below `directory`.
fn check_private(directory: &Path) {
    for entry in fs::read_dir(directory).expect("a folder") {
        let entry = entry.expect("an entry");
        let found = entry.metadata().expect("there");
        assert_eq!(found.permissions().mode() & 0o077, 0, "{}", entry.path().display());
        if found.is_dir() {
            check_private(&entry.path());
        }
    }
}

/// A node serves without a drive whose file system is not mounted, writes nothing to its mount
/// point, and uses the drive once it is mounted. Symbolic links to `/dev/shm` simulate the mounts.
#[test]
fn a_drive_that_is_not_mounted_is_missed_alone() {
    let Ok(mounted) = tempfile::tempdir_in("/dev/shm") else {
        eprintln!("there is no /dev/shm: SKIPPED");
        return;
    };
    let dir = tempfile::tempdir().expect("a folder");
    let mount = |n: usize| {
        let (to, at) = (mounted.path().join(format!("d{n}")), dir.path().join(format!("d{n}")));
        fs::create_dir_all(&to).expect("made");
        std::os::unix::fs::symlink(to, at).expect("linked");
    };
    (1..=4).for_each(mount);
    let port = free_port();
    let volumes = format!("{}/d{{1...4}}", dir.path().display());
    // All links lead to one file system, so formatting the drives needs `--allow-root-disk`.
    let first = ["server", "--allow-root-disk", &volumes];
    let mut node = Node::start_with_keys(dir.path(), port, &first);
    node.wait_ready();
    let client = Client::new(node.address);
    assert_eq!(client.request("PUT", "/first", b"").0, 200);
    assert_eq!(client.request("PUT", "/first/a", &body(3, 100_000)).0, 200);
    node.terminate();
    let place = dir.path().join("d3");
    fs::remove_file(&place).expect("unmounted");
    fs::create_dir(&place).expect("an empty folder");
    let mut node = Node::start_with_keys(dir.path(), port, &["server", &volumes]);
    node.wait_ready();
    let drives = || {
        let (_, drives) = client.request("GET", "/_admin/v1/drives", b"");
        String::from_utf8_lossy(&drives).into_owned()
    };
    let others_serve = |said: &str| {
        said.contains("file system is mounted") && said.matches("healthy").count() == 3
    };
    let begun = Instant::now();
    while !others_serve(&drives()) {
        assert!(begun.elapsed() < REBUILT_IN, "{}", drives());
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(retrying(&client, "GET", "/first/a", b""), (200, body(3, 100_000)));
    assert_eq!(retrying(&client, "PUT", "/first/b", &body(4, 100_000)).0, 200);
    // Longer than the reconciler needs to notice it.
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(fs::read_dir(&place).expect("a folder").count(), 0, "nothing is written there");
    fs::remove_dir(&place).expect("empty");
    mount(3);
    let begun = Instant::now();
    while drives().matches("healthy").count() != 4 {
        assert!(begun.elapsed() < REBUILT_IN, "{}", drives());
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// A node serves without a wiped drive, and rebuilds it under a new identity. A drive that has lost
/// its data must not count towards quorums under its old one.
#[test]
fn a_wiped_drive_is_somebody_new_and_the_node_serves() {
    let dir = tempfile::tempdir().expect("a folder");
    let port = free_port();
    let volumes = format!("{}/d{{1...4}}", dir.path().display());
    let args = ["server", "--allow-root-disk", &volumes];
    let mut node = Node::start_with_keys(dir.path(), port, &args);
    node.wait_ready();
    let client = Client::new(node.address);
    assert_eq!(client.request("PUT", "/first", b"").0, 200);
    assert_eq!(client.request("PUT", "/first/a", &body(3, 100_000)).0, 200);
    node.terminate();
    let wiped = dir.path().join("d3");
    let old = fs::read(wiped.join("identity")).expect("it was formatted");
    fs::remove_dir_all(&wiped).expect("wiped");
    let mut node = Node::start_with_keys(dir.path(), port, &args);
    node.wait_ready();
    // The set's membership may change during these requests.
    let (status, answer) = retrying(&client, "GET", "/first/a", b"");
    assert_eq!((status, answer == body(3, 100_000)), (200, true));
    assert_eq!(retrying(&client, "PUT", "/first/b", &body(4, 100_000)).0, 200);
    let whole = || {
        let (_, drives) = client.request("GET", "/_admin/v1/drives", b"");
        String::from_utf8_lossy(&drives).matches("\"state\":\"healthy\"").count() == 4
    };
    let begun = Instant::now();
    while !whole() {
        assert!(begun.elapsed() < REBUILT_IN, "the drive is not rebuilt");
        std::thread::sleep(Duration::from_millis(100));
    }
    let new = fs::read(wiped.join("identity")).expect("it is formatted");
    assert!(new != old, "a wiped drive is never what it was");
    for (path, body) in [("/first/a", body(3, 100_000)), ("/first/b", body(4, 100_000))] {
        let (status, answer) = client.request("GET", path, b"");
        assert_eq!((status, answer == body), (200, true), "{path}");
    }
    let log = fs::read_to_string(dir.path().join(format!("log-{port}"))).expect("log");
    assert!(log.contains("blank") && log.contains("faulty"), "{log}");
}

/// A drive whose directory another process had locked at startup is opened once the lock is
/// released.
#[test]
fn a_drive_whose_directory_was_in_use_is_opened_when_it_is_free() {
    let dir = tempfile::tempdir().expect("a folder");
    let (port, volumes) = (free_port(), format!("{}/d{{1...4}}", dir.path().display()));
    let start = || {
        let mut node =
            Node::start_with_keys(dir.path(), port, &["server", "--allow-root-disk", &volumes]);
        node.wait_ready();
        node
    };
    start().terminate();
    let directory = fs::File::open(dir.path().join("d3")).expect("a folder");
    rustix::fs::flock(&directory, rustix::fs::FlockOperation::LockExclusive).expect("it is free");
    let node = start();
    let client = Client::new(node.address);
    let shows = |what: &str, count: usize| {
        let begun = Instant::now();
        loop {
            let (_, drives) = client.request("GET", "/_admin/v1/drives", b"");
            let drives = String::from_utf8_lossy(&drives).into_owned();
            if drives.matches(what).count() == count {
                return;
            }
            assert!(begun.elapsed() < REBUILT_IN, "no {count} times {what}: {drives}");
            std::thread::sleep(Duration::from_millis(200));
        }
    };
    shows("another process is using it", 1);
    shows("\"state\":\"healthy\"", 3);
    drop(directory);
    shows("\"state\":\"healthy\"", 4);
}
