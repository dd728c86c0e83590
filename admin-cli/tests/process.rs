//! Runs `adminctl` as a process. These tests also make Cargo build the binary, which the end-to-end
//! suite relies on.

use std::{
    io::{Read as _, Write as _},
    net::TcpListener,
    process::{Command, Output},
};

use holdfast_preflight::HARDWARE_FILE;

fn adminctl(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_adminctl"));
    for name in ["HOLDFAST_ENDPOINT", "HOLDFAST_ROOT_USER", "HOLDFAST_ROOT_PASSWORD", "HOLDFAST_CA"]
    {
        command.env_remove(name);
    }
    command.args(arguments).output().expect("adminctl starts")
}

/// If nothing listens at the endpoint, the error names the endpoint and a fix, as text or as JSON.
#[test]
fn a_node_that_is_not_there_is_named_with_a_cure() {
    let port =
        TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("bound").port();
    let endpoint = format!("http://127.0.0.1:{port}");
    let keys = ["--user", "someuser", "--password", "somepassword"];
    let asked = [&["--endpoint", &endpoint][..], &keys, &["cluster", "info"]].concat();
    let plain = adminctl(&asked);
    let reported = String::from_utf8_lossy(&plain.stderr).into_owned();
    assert!(!plain.status.success() && plain.stdout.is_empty(), "{plain:?}");
    assert!(
        reported.contains(&endpoint) && reported.lines().count() >= 2,
        "cause and cure: {reported}"
    );
    let json = adminctl(&[&["--json"][..], &asked].concat());
    let answer: serde_json::Value = serde_json::from_slice(&json.stdout).expect("JSON");
    assert!(!json.status.success() && answer["cure"].is_string(), "{answer}");
}

/// `preflight` needs no node or credentials. It exits with 1 and explains each failed check in JSON
/// for an unsuitable directory, and exits with 2 for invalid volumes.
#[test]
fn preflight_tells_by_its_code() {
    let directory = tempfile::tempdir().expect("a folder");
    let directory = directory.path().display().to_string();
    let asked = adminctl(&["preflight", "--json", "--volumes", &directory]);
    assert_eq!(asked.status.code(), Some(1), "{asked:?}");
    let report: serde_json::Value = serde_json::from_slice(&asked.stdout).expect("JSON");
    let checks = report["checks"].as_array().expect("a list");
    let failed = checks.iter().filter(|check| check["verdict"] == "fail");
    assert!(failed.clone().count() > 0, "{report:#}");
    assert!(failed.into_iter().all(|check| check["why"].is_string() && check["cure"].is_string()));
    let wrong = adminctl(&["preflight", "--volumes", "ftp://n1/d"]);
    assert_eq!(wrong.status.code(), Some(2), "{wrong:?}");
}

/// The command in `holdfast-hardware.service` writes facts about drives and NICs to the file that
/// nodes read. The test runs it with a temporary file, and with one in a missing directory.
#[test]
fn the_unit_reads_drives_and_cards() {
    let unit = include_str!("../../packaging/systemd/holdfast-hardware.service");
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=adminctl "));
    let options = command.and_then(|command| command.strip_suffix(HARDWARE_FILE));
    let options: Vec<&str> = options.expect("it writes that file").split_whitespace().collect();
    let directory = tempfile::tempdir().expect("a folder");
    let read = |file: &str| {
        let file = directory.path().join(file);
        let done = adminctl(&[&options[..], &[file.to_str().expect("text")]].concat());
        (done.status.code(), std::fs::read(file).ok())
    };
    let (code, written) = read("hardware.json");
    let written: serde_json::Value =
        serde_json::from_slice(&written.expect("it is there")).expect("JSON");
    assert!(code == Some(0) && written["uptime"].as_u64() > Some(0), "{written}");
    assert!(written["drives"].is_object() && written["cards"].is_array(), "{written}");
    let (code, written) = read("none/hardware.json");
    assert!(code == Some(2) && written.is_none());
}

/// `adminctl health` reports readiness as its exit code, so a container's health check needs
/// neither credentials nor a shell.
#[test]
fn health_is_an_exit_code() {
    for (answer, is_healthy) in [("200 OK", true), ("503 Service Unavailable", false)] {
        let node = TcpListener::bind("127.0.0.1:0").expect("a port");
        let endpoint = format!("http://{}", node.local_addr().expect("bound"));
        let answering = std::thread::spawn(move || {
            let (mut stream, _) = node.accept().expect("asked");
            let mut asked = [0; 4096];
            let length = stream.read(&mut asked).expect("a request");
            let answer = format!("HTTP/1.1 {answer}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(answer.as_bytes()).expect("answered");
            String::from_utf8_lossy(&asked[..length]).into_owned()
        });
        let reported = adminctl(&["--endpoint", &endpoint, "health"]);
        assert_eq!(reported.status.success(), is_healthy, "{reported:?}");
        let asked = answering.join().expect("answered");
        assert!(asked.starts_with("GET /_health/ready "), "{asked}");
    }
}
