//! `adminctl level`: shows the cluster level, and raises it after an upgrade.

use clap::Subcommand;
use holdfast_types::{ClusterLevel, view::LevelView};

use crate::{
    client::{Client, ClientError, routes},
    confirm::is_confirmed,
    tables::print,
};

#[derive(Subcommand)]
pub(crate) enum LevelCommand {
    /// Show the cluster level, and the nodes and gateways that prevent raising it.
    Show,
    /// Raise the cluster level to the newest one, which enables the features of this release.
    ///
    /// This cannot be undone: older releases can no longer open the drives or join the cluster.
    /// All nodes must be online, and all nodes and gateways must run the new release. Repeating
    /// the command is safe.
    Raise {
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
    },
}

pub(crate) async fn run(
    client: &Client,
    command: &LevelCommand,
    json: bool,
) -> Result<String, ClientError> {
    let reported = client.call(routes::LEVEL, &[]).await?;
    let view = with_older_node(&reported);
    match command {
        LevelCommand::Show => print(json, &reported, || describe(&view)),
        LevelCommand::Raise { .. } if view.level >= view.newest => {
            Ok(format!("the cluster is already at level {}", view.level))
        }
        LevelCommand::Raise { .. } if !view.obstacles.is_empty() => {
            Err(ClientError::LevelBlocked(view.obstacles.join("\n")))
        }
        LevelCommand::Raise { yes } => {
            eprintln!(
                "Raising the cluster level from {} to {} cannot be undone. Older releases will no \
                 longer open the drives or join the cluster.",
                view.level, view.newest
            );
            if !yes && !is_confirmed() {
                return Err(ClientError::NotConfirmed);
            }
            client.call(routes::LEVEL_RAISE, &[("to", &view.newest.to_string())]).await
        }
    }
}

/// Adds an obstacle if the cluster is at the highest level that the node knows, but adminctl knows
/// a higher level. Such a node runs an older release, and reports no obstacle itself.
fn with_older_node(view: &LevelView) -> LevelView {
    if view.level < view.newest || view.level >= ClusterLevel::NEWEST {
        return view.clone();
    }
    let obstacle = "the node at --endpoint runs an older release; upgrade it".to_owned();
    LevelView { level: view.level, newest: ClusterLevel::NEWEST, obstacles: vec![obstacle] }
}

fn describe(view: &LevelView) -> String {
    let LevelView { level, newest, obstacles } = view;
    if level >= newest {
        return format!("the cluster is at level {level}, the newest");
    }
    if obstacles.is_empty() {
        return format!(
            "the cluster is at level {level}; `adminctl level raise` raises it to {newest}"
        );
    }
    let obstacles = obstacles.join("\n");
    format!("the cluster is at level {level}, and cannot be raised to {newest} yet:\n{obstacles}")
}

/// Describes the cluster level in one line, for `adminctl status`.
pub(crate) fn summary(level: ClusterLevel) -> String {
    match level < ClusterLevel::NEWEST {
        true => format!(
            "{level} of {}; when all nodes are upgraded, run `adminctl level raise`",
            ClusterLevel::NEWEST
        ),
        false => level.to_string(),
    }
}
