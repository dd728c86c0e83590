//! `adminctl backup`: pauses the rewriting of objects while an operator copies the drives
//! (docs/backup.md).

use std::time::Duration;

use clap::Subcommand;

use crate::{
    client::{Client, ClientError},
    perf::parse_duration,
};

#[derive(Subcommand)]
pub(crate) enum BackupCommand {
    /// Pause re-encoding and moves between pools, also across restarts. Run it before the first
    /// copy or snapshot, or again to extend the time limit.
    Start {
        /// Resume after this time, if the backup was not finished.
        #[arg(long, default_value = "24h", value_parser = parse_duration, value_name = "DURATION")]
        limit: Duration,
    },
    /// Resume them after the last copy. Exits with code 1 if the time limit had passed.
    Finish,
}

pub(crate) async fn run(client: &Client, command: &BackupCommand) -> Result<String, ClientError> {
    match command {
        BackupCommand::Start { limit } => {
            let seconds = limit.as_secs().to_string();
            client.post("/_admin/v1/backup/start", &[("seconds", &seconds)]).await
        }
        BackupCommand::Finish => client.post("/_admin/v1/backup/finish", &[]).await,
    }
}
