//! Nodes, drives, sets and pools in MinIO's format. Unknown values are left out, and `mc` then
//! shows no line for them.

use std::collections::BTreeMap;

use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_types::{
    DriveState,
    node_url::authority_of,
    view::{ClusterView, DriveSpace, DriveView, NodeQuery, ProcessView, SetView},
};
use serde_json::{Map, Value, json};

use crate::operations::Admin;

/// MinIO's name for a drive's state. A rebuild is reported separately, in the field `healing`.
const fn state(state: DriveState) -> &'static str {
    match state {
        DriveState::Healthy
        | DriveState::Suspect
        | DriveState::Reindexing
        | DriveState::Rebuilding => "ok",
        DriveState::Offline | DriveState::Retired => "offline",
        DriveState::Faulty => "faulty",
    }
}

/// The pool of a set, and the set's index within that pool.
pub(super) fn pool_and_index_of_set(view: &ClusterView, set: u32) -> (u32, usize) {
    let pool = view.sets.iter().find(|one| one.set == set).map_or(0, |one| one.pool);
    let mut of_pool = view.sets.iter().filter(|one| one.pool == pool);
    (pool, of_pool.position(|one| one.set == set).unwrap_or_default())
}

/// The drives that `wanted` selects, in MinIO's format.
pub(super) fn drives(view: &ClusterView, wanted: impl Fn(&DriveView) -> bool) -> Vec<Value> {
    drives_with_space(view, wanted, DriveView::space)
}

/// The space that `info` reports for each drive, by pool.
///
/// `mc admin info` adds up the space of each set's drives, but skips the last m drives, where m is
/// the parity of the first pool. Each pool's usable space is therefore divided equally among the
/// drives that `mc` counts, so that its sum is correct.
fn usable_per_drive(view: &ClusterView) -> BTreeMap<u32, DriveSpace> {
    let parity = u32::from(parities(view).first().copied().unwrap_or_default());
    let of_pool = |pool: u32| {
        let sets = view.sets.iter().filter(|set| set.pool == pool);
        let added: u32 = sets.map(|set| set.drives.saturating_sub(parity)).sum();
        let part = |bytes: u64| bytes / u64::from(added.max(1));
        let sum = view.capacity_of(|set| set.pool == pool);
        DriveSpace {
            capacity_bytes: part(sum.usable_bytes),
            used_bytes: part(sum.usable_used_bytes),
            free_bytes: part(sum.usable_free_bytes),
            lacks_inodes: false,
        }
    };
    view.pools.iter().map(|pool| (pool.index, of_pool(pool.index))).collect()
}

fn drives_with_space(
    view: &ClusterView,
    wanted: impl Fn(&DriveView) -> bool,
    space_of: impl Fn(&DriveView) -> DriveSpace,
) -> Vec<Value> {
    let mut seen = BTreeMap::<u32, usize>::new();
    let numbered = view.drives.iter().map(|drive| {
        let next = seen.entry(drive.set).or_default();
        *next += 1;
        (drive, *next - 1)
    });
    let shown = numbered.filter(|(drive, _)| wanted(drive)).map(|(drive, index)| {
        let (pool, set) = pool_and_index_of_set(view, drive.set);
        let space = space_of(drive);
        json!({
            "endpoint": format!("{}{}", drive.node, drive.path),
            "path": drive.path,
            "uuid": drive.drive,
            "state": state(drive.state),
            "healing": drive.state == DriveState::Rebuilding,
            "totalspace": space.capacity_bytes,
            "usedspace": space.used_bytes,
            "availspace": space.free_bytes,
            "pool_index": pool,
            "set_index": set,
            "disk_index": index,
        })
    });
    shown.collect()
}

/// The first set of each pool. All sets of a pool have the same size.
fn first_sets(view: &ClusterView) -> impl Iterator<Item = &SetView> {
    view.pools.iter().filter_map(|pool| view.sets.iter().find(|set| set.pool == pool.index))
}

/// The parity of each pool.
pub(super) fn parities(view: &ClusterView) -> Vec<u8> {
    first_sets(view).map(|set| set.quorum().parity()).collect()
}

/// The number of sets in each pool, and the number of drives per set in each pool.
fn sizes(view: &ClusterView) -> (Vec<u32>, Vec<u32>) {
    let sets = view.pools.iter().map(|pool| pool.sets).collect();
    (sets, first_sets(view).map(|set| set.drives).collect())
}

/// A node with its drives. Only the node that got the request (`asked`) has the field `network`,
/// because only its connections are known here.
fn server(
    view: &ClusterView,
    node: &holdfast_types::view::NodeView,
    asked: &str,
    process: Option<&ProcessView>,
    usable: &BTreeMap<u32, DriveSpace>,
) -> Value {
    let scheme = node.node.split_once("://").map_or("http", |(scheme, _)| scheme);
    let online = |answers: bool| if answers { "online" } else { "offline" };
    let of_node = |drive: &DriveView| drive.node == node.node;
    let pool = view.drives.iter().find(|drive| of_node(drive));
    let pool = pool.map_or(0, |drive| pool_and_index_of_set(view, drive.set).0);
    let mut server = Map::new();
    server.insert("endpoint".to_owned(), json!(authority_of(&node.node)));
    server.insert("scheme".to_owned(), json!(scheme));
    server.insert("state".to_owned(), json!(online(node.answers)));
    server.insert("poolNumber".to_owned(), json!(pool + 1));
    let space = |drive: &DriveView| {
        usable.get(&pool_and_index_of_set(view, drive.set).0).copied().unwrap_or_default()
    };
    server.insert("drives".to_owned(), json!(drives_with_space(view, of_node, space)));
    if let Some(process) = process {
        server.insert("version".to_owned(), json!(process.version));
        if !process.commit.is_empty() {
            server.insert("commitID".to_owned(), json!(process.commit));
        }
        server.insert("uptime".to_owned(), json!(process.uptime_seconds));
    }
    if node.node == asked {
        let reached = view
            .nodes
            .iter()
            .map(|other| (authority_of(&other.node).to_owned(), json!(online(other.answers))));
        server.insert("network".to_owned(), Value::Object(reached.collect()));
    }
    Value::Object(server)
}

/// The raw space of every set, by pool and by index within the pool.
fn pools_with_sets(view: &ClusterView) -> Value {
    let mut pools = BTreeMap::<String, Map<String, Value>>::new();
    for set in &view.sets {
        let (pool, index) = pool_and_index_of_set(view, set.set);
        let sum = view.capacity_of(|other| other.set == set.set);
        let shown = json!({
            "id": index,
            "rawUsage": sum.used_bytes,
            "rawCapacity": sum.capacity_bytes,
            "healDisks": set.drives_rebuilding,
        });
        pools.entry(pool.to_string()).or_default().insert(index.to_string(), shown);
    }
    json!(pools)
}

/// Formats an ID of 32 hexadecimal digits as a UUID, which MinIO's clients expect.
#[must_use]
pub fn uuid(id: &str) -> String {
    let piece = |from: usize, to: usize| id.get(from..to).unwrap_or_default();
    [piece(0, 8), piece(8, 12), piece(12, 16), piece(16, 20), piece(20, 32)].join("-")
}

/// `info`: the whole cluster.
pub(crate) async fn info(admin: &Admin) -> AdminResult<Value> {
    let (view, usage, processes) = tokio::join!(
        admin.cluster(),
        admin.usage.recent(),
        admin.query_all_nodes(&NodeQuery::Process)
    );
    let view = view?;
    let processes = processes.iter().filter_map(|said| serde_json::from_slice(said).ok());
    let processes: Vec<ProcessView> = processes.collect();
    let process = |node: &str| processes.iter().find(|process| process.node == node);
    let usable = usable_per_drive(&view);
    let servers = view
        .nodes
        .iter()
        .map(|node| server(&view, node, &admin.node, process(&node.node), &usable));
    let (sets, set_drives) = sizes(&view);
    let serving = view.drives.iter().filter(|drive| drive.state.serves()).count();
    let goes_on = view.sets.iter().all(|set| set.write_failures_left.is_some());
    let mut info = json!({
        "mode": if goes_on { "online" } else { "offline" },
        "deploymentID": uuid(&view.cluster),
        "region": admin.region,
        "backend": {
            "backendType": "Erasure",
            "onlineDisks": serving,
            "offlineDisks": view.drives.len() - serving,
            "standardSCParity": parities(&view).first(),
            "totalSets": sets,
            "totalDrivesPerSet": set_drives,
        },
        "servers": servers.collect::<Vec<_>>(),
        "pools": pools_with_sets(&view),
    });
    let targets = admin.notifier.targets.all();
    if !targets.is_empty() {
        info["sqsARN"] = targets.iter().map(|target| target.view().arn).collect();
    }
    super::usage::add_totals(&mut info, usage.as_deref());
    Ok(info)
}

/// `storageinfo`: only the drives and the shape of the sets.
pub(crate) fn storage(view: &ClusterView) -> Value {
    let (parities, (sets, set_drives)) = (parities(view), sizes(view));
    let data: Vec<u32> = set_drives
        .iter()
        .zip(&parities)
        .map(|(drives, parity)| drives - u32::from(*parity))
        .collect();
    json!({
        "Disks": drives(view, |_| true),
        "Backend": {
            "Type": 2,
            "StandardSCData": data,
            "StandardSCParities": parities,
            "TotalSets": sets,
            "DrivesPerSet": set_drives,
        },
    })
}
