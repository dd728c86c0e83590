//! The state of the rebuilds, collected from each node's report about its own drives.

use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_types::view::{HealView, NodeQuery, RebuildView};
use serde_json::{Value, json};

use super::super::{cluster, rfc_3339};
use crate::operations::Admin;

/// The phase of a finished rebuild.
const DONE: &str = "done";

/// `background-heal/status`: every set with its drives, and the progress of each drive's rebuild.
pub(crate) async fn status(admin: &Admin) -> AdminResult<Value> {
    let (view, said) = tokio::join!(admin.cluster(), admin.query_all_nodes(&NodeQuery::Healing));
    let view = view?;
    let nodes = said.iter().filter_map(|said| serde_json::from_slice::<HealView>(said).ok());
    let rebuilds: Vec<RebuildView> = nodes.flat_map(|node| node.rebuilds).collect();
    let now = admin.clock.wall_micros();
    let sets = view.sets.iter().map(|set| {
        let (pool, index) = cluster::pool_and_index_of_set(&view, set.set);
        let mut drives = cluster::drives(&view, |drive| drive.set == set.set);
        for drive in &mut drives {
            let is_its = |rebuild: &&RebuildView| drive["uuid"] == rebuild.drive[..];
            if let Some(rebuild) = rebuilds.iter().rfind(is_its).filter(|one| one.phase != DONE) {
                drive["heal_info"] = progress(rebuild, drive, now);
            }
        }
        json!({
            "id": format!("{pool}-{index}"),
            "pool_index": pool,
            "set_index": index,
            "heal_status": "",
            "disks": drives,
        })
    });
    let parity = cluster::parities(&view).first().copied();
    Ok(json!({ "sets": sets.collect::<Vec<_>>(), "sc_parity": { "STANDARD": parity }, "mrf": {} }))
}

/// A rebuild in MinIO's format. Clients compute the progress from the used bytes of the set's
/// drives.
fn progress(rebuild: &RebuildView, drive: &Value, now: u64) -> Value {
    json!({
        "id": drive["uuid"],
        "pool_index": drive["pool_index"],
        "set_index": drive["set_index"],
        "disk_index": drive["disk_index"],
        "endpoint": drive["endpoint"],
        "path": drive["path"],
        "started": rfc_3339(now.saturating_sub(rebuild.seconds * 1_000_000)),
        "last_update": rfc_3339(now),
        "objects_total_count": rebuild.registers,
        "items_healed": rebuild.restored,
        "items_failed": rebuild.short_count,
        "bytes_done": rebuild.bytes,
        "finished": false,
    })
}
