//! Lets a test read the [`Counter`]s between requests, and run background workers one round at a
//! time (docs/internals/costs.md).
//!
//! The test listens on a Unix socket, and the process connects to it when it starts. Each command
//! and each reply is one line.
//!
//! | command | effect | reply |
//! |---|---|---|
//! | `counts` | none | the totals of the counters, as JSON |
//! | `stop`, `resume` | rounds of workers wait, or run again | `true` |
//! | `step WORKER` | the waiting rounds of that worker run to their end | whether one was waiting |

use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc};

use holdfast_jobs::WorkerRunner;
use holdfast_trace::Counter;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::UnixStream,
};

/// Serves the test that listens at `socket`, until it disconnects.
pub(super) async fn serve(socket: PathBuf, workers: Arc<WorkerRunner>) {
    if let Err(error) = run_commands(socket, &workers).await {
        tracing::warn!(%error, "cannot serve the test that counts this node's work");
    }
    workers.gate.set_closed(false);
}

async fn run_commands(socket: PathBuf, workers: &WorkerRunner) -> io::Result<()> {
    let (commands, mut replies) = UnixStream::connect(socket).await?.into_split();
    let mut commands = BufReader::new(commands).lines();
    // The test only counts, so it needs no CPU clock.
    Counter::start_all(|| 0);
    while let Some(command) = commands.next_line().await? {
        let reply = match command.split_once(' ').unwrap_or((&command, "")) {
            ("counts", "") => json!(BTreeMap::from_iter(Counter::totals())),
            (order @ ("stop" | "resume"), "") => {
                workers.gate.set_closed(order == "stop");
                json!(true)
            }
            ("step", worker) => json!(workers.gate.step(worker).await),
            _ => return Err(io::Error::other(format!("unknown command {command:?}"))),
        };
        replies.write_all(format!("{reply}\n").as_bytes()).await?;
    }
    Ok(())
}
