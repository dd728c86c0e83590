//! `mc replicate status`, `resync` and `backlog`.

use holdfast_engine_api::replication::{ChangeKind, VersionChange};
use holdfast_s3_gateway::admin::{AdminBody, AdminRequest, error::AdminResult};
use holdfast_types::view::{DestinationView, JobState};
use http::Response;
use serde_json::{Map, Value, json};

use super::{remote_targets::of_rules, rfc_3339};
use crate::{
    operations::Admin,
    replication::{changes, select},
    response,
};

/// The most changes of one destination that `mc replicate backlog` examines.
const BACKLOG_CHANGES_MAX: usize = 10_000;

/// The metrics in the format that the client requests.
pub(crate) async fn versioned_metrics(
    admin: &Admin,
    request: &AdminRequest<'_>,
    bucket: &str,
) -> AdminResult<Value> {
    let metrics = metrics(admin, bucket).await?;
    Ok(match request.value("replication-metrics") {
        "2" => {
            json!({ "uptime": admin.clock.monotonic_micros() / 1_000_000, "currStats": metrics })
        }
        _ => metrics,
    })
}

pub(crate) async fn resync(admin: &Admin, bucket: &str, arn: Option<&str>) -> AdminResult<Value> {
    let mut targets = Vec::new();
    for destination in select(admin, bucket, arn).await? {
        let job = admin.verifier()?.resync(&destination.id).await?;
        targets.push(json!({ "arn": destination.arn(), "resetid": job.id }));
    }
    Ok(json!({ "target": targets }))
}

async fn metrics(admin: &Admin, bucket: &str) -> AdminResult<Value> {
    let views = of_rules(admin, bucket).await?;
    let now_micros = admin.clock.wall_micros();
    let mut by_arn = Map::new();
    let mut waiting_bytes = 0;
    for view in &views {
        let mut counters = counters(std::slice::from_ref(view), now_micros);
        // Despite its name, MinIO's clients read this field as bytes.
        counters["limitInBits"] = json!(view.bandwidth);
        by_arn.insert(view.arn.clone(), counters);
        waiting_bytes += changes(admin)?.backlog(&view.id).await?.bytes;
    }
    let mut total = counters(&views, now_micros);
    let queued = json!({ "count": total["pendingReplicationCount"], "bytes": waiting_bytes });
    total["queued"] = json!({ "curr": queued });
    total["Stats"] = by_arn.into();
    Ok(total)
}

fn counters(views: &[DestinationView], now_micros: u64) -> Value {
    let sum = |value: fn(&DestinationView) -> u64| views.iter().map(value).sum::<u64>();
    let failing_within = |seconds: u64| {
        let keys = views.iter().flat_map(|view| &view.failing_keys);
        keys.filter(|key| key.time_micros + seconds * 1_000_000 > now_micros).count()
    };
    json!({
        "replicationCount": sum(|it| it.sent),
        "completedReplicationSize": sum(|it| it.sent_bytes),
        "pendingReplicationCount": sum(|it| it.waiting),
        "failed": {
            "lastMinute": { "count": failing_within(60) },
            "lastHour": { "count": failing_within(3600) },
            "totals": { "count": sum(|it| it.failed) },
        },
    })
}

pub(crate) async fn resync_status(
    admin: &Admin,
    bucket: &str,
    arn: Option<&str>,
) -> AdminResult<Value> {
    let verifier = admin.verifier()?;
    let mut targets = Vec::new();
    for destination in select(admin, bucket, arn).await? {
        let Some(job) = verifier.last_repair(&destination.id).await? else { continue };
        // The job only queues changes, so they may reach the destination after it has ended.
        let has_arrived = verifier.recovery_point(&destination.id).await.micros().is_some();
        let state = match job.state {
            JobState::Done if has_arrived => "Completed",
            JobState::Cancelled => "Canceled",
            // A failed job is retried, so it counts as ongoing too.
            _ => "Ongoing",
        };
        let mut count = job.count("queued");
        let mut bytes = job.count("queued_bytes");
        if !has_arrived {
            let backlog = changes(admin)?.backlog(&destination.id).await?;
            count = count.saturating_sub(backlog.changes);
            bytes = bytes.saturating_sub(backlog.bytes);
        }
        targets.push(json!({
            "arn": destination.arn(),
            "resetid": job.id,
            "resyncStatus": state,
            "startTime": rfc_3339(job.started_micros),
            "endTime": rfc_3339(job.updated_micros),
            "replicationCount": count,
            "completedReplicationSize": bytes,
            "bucket": bucket,
        }));
    }
    Ok(json!({ "target": targets }))
}

/// `replication/mrf` and `replication/diff`: a line for each waiting change, up to
/// [`BACKLOG_CHANGES_MAX`] for each destination.
pub(crate) async fn backlog(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<Response<AdminBody>> {
    let prefix = request.value("prefix").as_bytes();
    let mut lines = String::new();
    for destination in select(admin, request.required("bucket")?, request.parameter("arn")).await? {
        let waiting = changes(admin)?.waiting(&destination.id, BACKLOG_CHANGES_MAX).await?;
        for change in waiting.iter().filter(|change| change.key.starts_with(prefix)) {
            lines += &format!("{}\n", backlog_entry(change, &destination.arn(), &admin.node));
        }
    }
    Ok(response::typed("application/x-ndjson", AdminBody::whole(lines)))
}

/// One line of [`backlog`]. It has the fields of both `replication/mrf` and `replication/diff`,
/// because clients ignore the fields that they do not expect.
fn backlog_entry(change: &VersionChange, arn: &str, node: &str) -> Value {
    let (field, target_field) = match change.kind {
        ChangeKind::Removed => ("dStatus", "drStatus"),
        _ => ("rStatus", "rStatus"),
    };
    json!({
        "nodeName": node,
        "bucket": change.bucket,
        "object": String::from_utf8_lossy(&change.key),
        "versionId": change.version.to_string(),
        "lastModified": rfc_3339(change.time_micros),
        "deletemarker": change.is_delete_marker,
        field: "PENDING",
        "targets": { arn: { target_field: "PENDING" } },
    })
}
