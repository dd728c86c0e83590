//! The simulator's exit status. `cargo test` builds a program only if its package has an
//! integration test, so the end-to-end tests also depend on this file.

use std::process::Command;

#[test]
fn a_seed_passes_and_an_invalid_log_filter_is_a_usage_error() {
    for (filter, status) in [("off", 0), ("holdfast=loud", 2)] {
        let output = Command::new(env!("CARGO_BIN_EXE_holdfast-sim"))
            .args("--seed 1 --shapes 1x4 --workloads objects --faults none --log".split(' '))
            .arg(filter)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(status), "{output:?}");
    }
}
