//! `holdfast-sim`: runs one seed of `testbed simulate`.

use std::process::ExitCode;

#[cfg(any(debug_assertions, feature = "sabotage"))]
fn main() -> ExitCode {
    holdfast_sim::run()
}

#[cfg(not(any(debug_assertions, feature = "sabotage")))]
fn main() -> ExitCode {
    eprintln!("this release build has no simulated disks; build it with `--features sabotage`");
    ExitCode::from(2)
}
