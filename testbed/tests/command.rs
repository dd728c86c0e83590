//! The `testbed` program. `cargo test` builds a program only if its package has an integration
//! test, so the end-to-end tests also depend on this file.

use std::process::Command;

#[test]
fn certs_writes_a_ca_and_a_certificate_for_the_nodes() {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_testbed"))
        .args(["certs", "--dir"])
        .arg(directory.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    for file in ["CAs/ca.crt", "public.crt"] {
        let text = std::fs::read_to_string(directory.path().join(file)).unwrap();
        assert!(text.starts_with("-----BEGIN CERTIFICATE-----"), "{file}: {text}");
    }
}
