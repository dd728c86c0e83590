//! `adminctl backup`: makes sure that an operator's copies of the drives are consistent with each
//! other (docs/backup.md).

use std::time::Duration;

use clap::Subcommand;

use crate::{
    client::{Client, ClientError, routes},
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
        /// Also hold all writes while you take snapshots, until `backup finish` or for at most this
        /// time (up to 5m). Writers wait, and reads continue.
        #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
        hold: Option<Duration>,
    },
    /// End the backup after the last copy. Exits with code 1 if the copies cannot be trusted: if
    /// anything was deleted or overwritten meanwhile, or the time limit had passed.
    Finish {
        /// Let a restored cluster send to its replication destinations and to the other site. Use
        /// it only if the original cluster is gone for good, and never in a restore drill.
        #[arg(long)]
        resume_replication: bool,
    },
}

pub(crate) async fn run(client: &Client, command: &BackupCommand) -> Result<String, ClientError> {
    match command {
        BackupCommand::Start { limit, hold } => {
            let seconds = limit.as_secs().to_string();
            let limit = ("seconds", seconds.as_str());
            let Some(hold) = hold else { return client.call(routes::BACKUP_START, &[limit]).await };
            let hold = hold.as_secs().to_string();
            client.call(routes::BACKUP_HOLD, &[limit, ("hold-seconds", &hold)]).await
        }
        BackupCommand::Finish { resume_replication: false } => {
            client.call(routes::BACKUP_FINISH, &[]).await
        }
        BackupCommand::Finish { resume_replication: true } => {
            client.call(routes::RESUME_REPLICATION, &[]).await
        }
    }
}
