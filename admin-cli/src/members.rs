//! `adminctl drive`, `set` and `heal`. A command that changes a drive is sent to the drive's node.
//! A `heal` command is sent to all nodes, because each node heals independently.

use std::time::Duration;

use holdfast_types::{
    drive_path::volume_of,
    node_url::is_named,
    view::{ClusterView, DriveView, HealView},
};

use crate::{
    DriveCommand, HealCommand, SetCommand,
    client::{ApiRoute, Client, ClientError, routes},
    losses::{LossList, LossPrompt},
    quorum_warning::confirm_removal,
    redundancy,
    status::stop::find_node,
    tables::{self, print},
};

/// The time limit for a report that a node can make without contacting other nodes.
pub(crate) const NODE_TIME: Duration = Duration::from_secs(5);

/// Runs `adminctl drive show`, `offline`, `online` or `replace`.
pub(crate) async fn drive(
    client: &Client,
    command: &DriveCommand,
    json: bool,
) -> Result<String, ClientError> {
    let (wanted, route) = match command {
        DriveCommand::Show { drive } => (drive, None),
        DriveCommand::Offline { drive, .. } => (drive, Some(routes::DRIVE_OFFLINE)),
        DriveCommand::Online { drive } => (drive, Some(routes::DRIVE_ONLINE)),
        DriveCommand::Replace { drive, .. } => (drive, Some(routes::DRIVE_REPLACE)),
        DriveCommand::List | DriveCommand::Prepare(_) | DriveCommand::Accept(_) => {
            return Err(ClientError::Unknown("no drive was specified".to_owned()));
        }
    };
    let view = client.call(routes::CLUSTER, &[]).await?;
    let drives = find(&view.drives, wanted)?;
    let Some(route) = route else { return show_drives(&drives, json) };
    let mut replies = Vec::new();
    for found in drives {
        replies.push(run_on_drive(client, command, route, (&view, found), json).await?);
    }
    Ok(replies.join("\n"))
}

/// Formats the output of `drive show`. Its JSON is an object for one drive, and an array for the
/// two drives that share a directory during a widening.
fn show_drives(found: &[&DriveView], json: bool) -> Result<String, ClientError> {
    let drives: Vec<DriveView> = found.iter().map(|&drive| drive.clone()).collect();
    let table = || tables::drives(&drives);
    match drives.as_slice() {
        [only] => print(json, only, table),
        several => print(json, several, table),
    }
}

async fn run_on_drive(
    client: &Client,
    command: &DriveCommand,
    route: &ApiRoute,
    (view, found): (&ClusterView, &DriveView),
    json: bool,
) -> Result<String, ClientError> {
    let query = [("drive", found.drive.as_str())];
    let send = async { client.at(&found.node)?.call(route, &query).await };
    match command {
        DriveCommand::Offline { yes, .. } => confirm_removal(view, found, *yes)?,
        DriveCommand::Replace { options, .. } => {
            confirm_removal(view, found, options.yes || options.dry_run)?;
            let mut losses = LossList::new(*options, json);
            let is_only_drive = view.sets.iter().any(|it| it.set == found.set && it.drives == 1);
            if is_only_drive && !found.state.serves() {
                losses.add_unnamed("all objects of the drive, which has their only copy")?;
                let effect = "The new drive starts empty. If the old one had the buckets and \
                              users, they are lost too.";
                return losses.carry_out(effect, LossPrompt::Always, send).await;
            }
            if found.state.serves() {
                losses.add_set(client, found.set, "needing", &found.drive).await?;
            }
            let effect = "Versions that need this drive's shards can no longer be read. Only \
                          `holdfastd salvage` finds those shards in aside/.";
            return losses.carry_out(effect, LossPrompt::IfListed, send).await;
        }
        _ => {}
    }
    send.await
}

/// Runs `adminctl cluster clear-faults`.
pub(crate) async fn clear_faults(
    client: &Client,
    node: &str,
    path: Option<&str>,
) -> Result<String, ClientError> {
    let view = client.call(routes::CLUSTER, &[]).await?;
    let query = Vec::from_iter(path.map(|path| ("path", path)));
    // The URL of a single node may be valid only on its own machine.
    if view.nodes.len() == 1 {
        if !is_named(client.endpoint(), node.trim_end_matches('/')) {
            find_node(&view, node)?;
        }
        return client.call(routes::DRIVE_CLEAR_FAULTS, &query).await;
    }
    client.at(&find_node(&view, node)?)?.call(routes::DRIVE_CLEAR_FAULTS, &query).await
}

/// Runs an `adminctl set` command.
pub(crate) async fn set(
    client: &Client,
    command: SetCommand,
    json: bool,
) -> Result<String, ClientError> {
    match command {
        SetCommand::List => {
            let view = client.call(routes::CLUSTER, &[]).await?;
            print(json, &view.sets, || tables::sets(&view.sets))
        }
        SetCommand::Show { set } => {
            let view = client.call(routes::CLUSTER, &[]).await?;
            let sets: Vec<_> = view.sets.into_iter().filter(|found| found.set == set).collect();
            if sets.is_empty() {
                return Err(ClientError::Unknown(format!("there is no set {set}")));
            }
            let drives: Vec<_> = view.drives.into_iter().filter(|found| found.set == set).collect();
            let table = || format!("{}\n{}", tables::sets(&sets), tables::drives(&drives));
            print(json, &serde_json::json!({ "set": sets[0], "drives": drives }), table)
        }
        SetCommand::Recover { set, dead, options } => {
            let mut losses = LossList::new(options, json);
            losses.add_set(client, set, "short", "").await?;
            let query = [("dead", &*dead.join(",")), ("set", &*set.to_string())];
            let effect = "Versions with too few shards on the other drives are lost for good.";
            let send = client.call(routes::SET_RECOVER, &query);
            losses.carry_out(effect, LossPrompt::Always, send).await
        }
    }
}

/// Runs an `adminctl heal` command on every node.
pub(crate) async fn heal(
    client: &Client,
    command: &HealCommand,
    json: bool,
) -> Result<String, ClientError> {
    let view = client.call(routes::CLUSTER, &[]).await?;
    let nodes = view.nodes.iter().map(|node| node.node.as_str());
    let rate;
    let (route, query) = match command {
        HealCommand::Status => {
            let mut all = Vec::new();
            for node in nodes {
                all.push(status(client, node).await);
            }
            let text = || format!("{}\n{}", redundancy::details(&view.sets), tables::heal(&all));
            return print(json, &all, text);
        }
        HealCommand::Start => (routes::HEAL_START, Vec::new()),
        HealCommand::Pause => (routes::HEAL_PAUSE, Vec::new()),
        HealCommand::Resume => (routes::HEAL_RESUME, Vec::new()),
        HealCommand::Rate { bytes } => {
            rate = bytes.to_string();
            (routes::HEAL_RATE, vec![("bytes", rate.as_str())])
        }
    };
    let (mut lines, mut took) = (Vec::new(), 0_usize);
    for node in nodes {
        let done = async { client.at(node)?.call(route, &query).await }.await;
        took += usize::from(done.is_ok());
        lines.push(format!("{node}: {}", done.unwrap_or_else(|error| error.to_string())));
    }
    let text = lines.join("\n");
    match took {
        0 => Err(ClientError::FailedOnAllNodes(text)),
        took if took < lines.len() => Err(ClientError::FailedOnSomeNodes(text)),
        _ => Ok(text),
    }
}

/// Requests a node's healing status. A failure is returned in the view's `error`.
async fn status(client: &Client, node: &str) -> HealView {
    let asked = async { client.at(node)?.with_timeout(NODE_TIME).call(routes::HEAL, &[]).await };
    let silent = |error: ClientError| HealView { error: error.to_string(), ..HealView::default() };
    HealView { node: node.to_owned(), ..asked.await.unwrap_or_else(silent) }
}

/// Finds a drive by its ID, by its URL, or by a path that no other drive has. A directory from the
/// volumes setting matches the drive in it. During `adminctl pool widen`, such a directory can
/// contain an old and a new drive, and both are returned.
fn find<'a>(drives: &'a [DriveView], wanted: &str) -> Result<Vec<&'a DriveView>, ClientError> {
    if let Some(found) = drives.iter().find(|drive| drive.drive == wanted) {
        return Ok(vec![found]);
    }
    let is_wanted = |drive: &&DriveView| {
        let path = wanted.strip_prefix(&drive.node).unwrap_or(wanted);
        drive.path == path || volume_of(&drive.path) == path
    };
    let found: Vec<_> = drives.iter().filter(is_wanted).collect();
    match found[..] {
        [_] => Ok(found),
        [one, other] if one.node == other.node && one.path != other.path => Ok(found),
        [_, _, ..] => Err(ClientError::Unknown(format!(
            "several nodes have a drive at {wanted}; use the drive ID instead"
        ))),
        [] => Err(ClientError::Unknown(format!("there is no drive {wanted}"))),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::DriveState;

    use super::*;

    fn at(node: &str, path: &str, drive: &str) -> DriveView {
        DriveView {
            node: node.to_owned(),
            drive: drive.to_owned(),
            path: path.to_owned(),
            state: DriveState::Healthy,
            set: 0,
            capacity_bytes: 0,
            used_bytes: 0,
            free_bytes: 0,
            detail: String::new(),
            cause: None,
            moved_from: String::new(),
            share: None,
            io: Default::default(),
        }
    }

    /// A drive is found by its ID, URL or path. An ambiguous or unknown path is an error.
    #[test]
    fn a_drive_is_found_by_id_place_or_path() {
        let drives =
            [at("http://a", "/d1", "1"), at("http://b", "/d1", "2"), at("http://b", "/d2", "3")];
        let id = |wanted: &str| find(&drives, wanted).map(|found| found[0].drive.as_str());
        assert_eq!(id("2").unwrap(), "2");
        assert_eq!(id("/d2").unwrap(), "3");
        assert_eq!(id("http://b/d1").unwrap(), "2");
        assert!(id("/d1").is_err() && id("/d9").is_err());
        let shared = [at("http://a", "/d1", "1"), at("http://a", "/d1/pool@1", "2")];
        assert_eq!(find(&shared, "http://a/d1").unwrap().len(), 2);
        assert_eq!(find(&shared, "/d1/pool@1").unwrap(), [&shared[1]]);
    }
}
