//! The entry point of `adminctl`.

use std::process::ExitCode;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    holdfast_admin_cli::start().await
}
