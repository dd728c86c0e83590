//! `/_admin/v1/drive/accept`, the steps of `adminctl drive accept` (INV-ACCEPT-1). That command
//! returns drives to service although they have lost writes. A GET returns the [`AcceptPlan`],
//! which covers all sets if the request has `restored=true`. A POST takes one step and returns its
//! [`AcceptProgress`]:
//!
//! | `step=` | Other parameters | Effect |
//! |---|---|---|
//! | `mark` | `set` | Marks the set's drives, so that none of them is rebuilt meanwhile |
//! | `open` | `set`, `drives` | Opens the named drives as they are |
//! | `begin` | `set`, `empty`, `ranges` | Raises the epoch, and gives up corrupt key ranges |
//! | `records`, `objects` | `set`, `empty`, `from` | Reconciles the next batch of registers |
//! | `close-ranges` | `set`, `empty`, `epoch` | Lets drives join read quorums in given-up ranges |
//! | `buckets` | | Checks the records of all buckets |
//! | `restored` | | Ends the backup, and cuts a restored cluster off from its original |
//! | `finish` | `set`, `empty` | Starts the checks of the shards, and removes the marks |

use std::{collections::BTreeMap, str::FromStr};

use futures::{StreamExt as _, future::join_all};
use holdfast_engine::{AcceptStep, Acceptance};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use holdfast_services::control::MoveControl;
use holdfast_types::{
    SetEpoch, SetIndex,
    view::{AcceptNodeCommand, AcceptPlan, AcceptProgress, InspectedDrive, NodeQuery},
};

use crate::{operations::Admin, reports::NodeReport};

fn acceptance(admin: &Admin) -> AdminResult<Acceptance> {
    admin.view()?.acceptance().ok_or_else(|| not_implemented("this admin API path"))
}

pub(crate) async fn plan(admin: &Admin, is_restored: bool) -> AdminResult<AcceptPlan> {
    let acceptance = acceptance(admin)?;
    let reports = admin.nodes()?.ask_all(&NodeQuery::Accept(AcceptNodeCommand::Inspect)).await;
    let mut found = Vec::new();
    let mut silent = BTreeMap::new();
    for (node, drives) in join_all(reports.into_iter().map(read_report)).await {
        match drives {
            Ok(drives) => found.extend(drives),
            Err(why) => drop(silent.insert(node, why)),
        }
    }
    Ok(acceptance.plan(&found, &silent, is_restored).await)
}

pub(crate) async fn step(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<AcceptProgress> {
    let acceptance = acceptance(admin)?;
    let name = request.required("step")?;
    if name == "buckets" {
        return Ok(acceptance.check_buckets().await);
    }
    if name == "restored" {
        let noted = admin.pools()?.control(MoveControl::NoteRestore).await;
        let error = noted.err().map(|error| error.to_string()).unwrap_or_default();
        return Ok(AcceptProgress { error, ..AcceptProgress::default() });
    }
    let set = parse(request.required("set")?)?;
    let from = request.parameter("from").map(hex::decode).transpose();
    let from = from.map_err(|_| invalid("InvalidArgument", "from is not hexadecimal"))?;
    let step = match name {
        "mark" => return order(admin, set, AcceptNodeCommand::Mark(set)).await,
        "open" => {
            let drives = request.parameter("drives").unwrap_or_default().split_terminator(',');
            let open = AcceptNodeCommand::Open(drives.map(parse).collect::<AdminResult<_>>()?);
            return order(admin, set, open).await;
        }
        "begin" => AcceptStep::Begin { has_lost_ranges: parse(request.required("ranges")?)? },
        "records" => AcceptStep::Records(from.map(Into::into)),
        "objects" => AcceptStep::Objects(from.map(Into::into)),
        "close-ranges" => AcceptStep::CloseRanges(SetEpoch(parse(request.required("epoch")?)?)),
        "finish" => AcceptStep::Verify,
        _ => return Err(invalid("InvalidArgument", format!("there is no step {name}"))),
    };
    let progress = acceptance.step(SetIndex(set), parse(request.required("empty")?)?, step).await;
    if name == "finish" && progress.error.is_empty() {
        return order(admin, set, AcceptNodeCommand::Unmark(set)).await;
    }
    Ok(progress)
}

/// Sends a command to all nodes. Reports the errors of this node and of nodes with a drive of
/// `set`.
async fn order(admin: &Admin, set: u16, order: AcceptNodeCommand) -> AdminResult<AcceptProgress> {
    let mut drives = admin.view()?.cluster().await.drives;
    drives.retain(|drive| drive.set == u32::from(set));
    let reports = admin.nodes()?.ask_all(&NodeQuery::Accept(order)).await;
    let mut results = join_all(reports.into_iter().map(read_report)).await;
    // The first result is this node's. It always counts, because the layout of a one-node cluster
    // may have an outdated URL, which the filter below would not match.
    let peers = results.split_off(1);
    results.extend(peers.into_iter().filter(|(node, _)| drives.iter().any(|it| it.node == *node)));
    let errors =
        results.into_iter().filter_map(|(node, it)| Some(format!("{node}: {}", it.err()?)));
    Ok(AcceptProgress { error: errors.collect::<Vec<_>>().join("; "), ..AcceptProgress::default() })
}

async fn read_report(report: NodeReport) -> (String, Result<Vec<InspectedDrive>, String>) {
    let read = async {
        let mut documents = report.report?;
        let mut drives: Vec<InspectedDrive> = Vec::new();
        while let Some(document) = documents.next().await {
            let drive: InspectedDrive =
                serde_json::from_slice(&document?).map_err(|error| error.to_string())?;
            match drives.last_mut().filter(|last| last.place == drive.place) {
                Some(last) => last.changes.extend(drive.changes),
                None => drives.push(drive),
            }
        }
        Ok(drives)
    };
    (report.node, read.await)
}

fn parse<T: FromStr>(text: &str) -> AdminResult<T> {
    text.parse().map_err(|_| invalid("InvalidArgument", format!("invalid parameter value {text}")))
}
