//! The backlog, recovery point and counters of each destination.

use std::{cmp::Reverse, time::Duration};

use futures::future::join_all;
use holdfast_engine_api::{
    StoreError,
    replication::{ReplicationConfig, SiteRole, SiteSetting},
};
use holdfast_replication::{SendCounters, verify::RecoveryPoint};
use holdfast_s3_gateway::admin::error::AdminResult;
use holdfast_services::destinations::{DestinationKind, RemoteDestination};
use holdfast_types::{
    limits::CLOCK_SKEW_MICROS_MAX,
    view::{DestinationView, JobState, JobView, NodeQuery},
};

use super::{blocking, changes, is_bucket_deleted};
use crate::operations::Admin;

/// The number of destinations that are measured at once. Each takes a few scans of every set.
const MEASURED_AT_ONCE: usize = 8;

pub(super) const FAILING_KEYS_MAX: usize = 20;

/// Returns the destinations of one bucket or of all buckets, sorted by bucket. Their counters are
/// summed over all nodes.
pub(crate) async fn status(
    admin: &Admin,
    bucket: Option<&str>,
) -> AdminResult<Vec<DestinationView>> {
    status_within(admin, bucket, Duration::ZERO).await
}

/// As [`status`], but skips the check of a remote bucket's identity if the last one was within
/// `max_age`.
pub(super) async fn status_within(
    admin: &Admin,
    bucket: Option<&str>,
    max_age: Duration,
) -> AdminResult<Vec<DestinationView>> {
    admin.destinations.refresh().await?;
    let mut destinations = admin.destinations.all();
    destinations.retain(|it| bucket.is_none_or(|name| it.bucket == name));
    if destinations.is_empty() {
        if let Some(bucket) = bucket {
            admin.require_bucket(bucket).await?;
        }
        return Ok(Vec::new());
    }
    destinations.sort_by_key(|it| (it.bucket.clone(), it.created_micros));
    let verifier = admin.verifier()?;
    let checks: Vec<_> =
        destinations.iter().map(|it| verifier.check_identity(&it.id, max_age)).collect();
    let checks = join_all(checks).await;
    let began_micros = admin.clock.wall_micros();
    let mut views = Vec::new();
    for batch in destinations.chunks(MEASURED_AT_ONCE) {
        let measured: Vec<_> = batch.iter().map(|it| Box::pin(view_of(admin, it))).collect();
        views.extend(join_all(measured).await);
    }
    for (view, check) in views.iter_mut().zip(checks) {
        if let Err(error) = check
            && view.recovery_point_micros.take().is_some()
        {
            view.lag_seconds = None;
            view.unknown_reason = error.to_string();
        }
    }
    for part in read_counters(admin).await {
        if let Some(sum) = views.iter_mut().find(|view| view.id == part.id) {
            add_counters(sum, part, began_micros);
        }
    }
    for view in &mut views {
        let blocking = Box::pin(blocking::describe(admin, view)).await;
        view.blocking_write = blocking.unwrap_or_default();
    }
    Ok(views)
}

/// Each node's counters of each destination.
pub(super) async fn read_counters(admin: &Admin) -> Vec<DestinationView> {
    let documents = admin.query_all_nodes(&NodeQuery::Destinations).await;
    let parts = documents.iter().filter_map(|it| serde_json::from_slice::<Vec<_>>(it).ok());
    parts.flatten().collect()
}

async fn view_of(admin: &Admin, destination: &RemoteDestination) -> DestinationView {
    let mut view = DestinationView {
        id: destination.id.clone(),
        arn: destination.arn(),
        kind: destination.kind.name().to_owned(),
        bucket: destination.bucket.clone(),
        url: destination.url(),
        endpoints: destination.endpoints.clone(),
        access_key: destination.access_key.clone(),
        bandwidth: destination.bandwidth,
        created_micros: destination.created_micros,
        is_used: true,
        error: admin.destinations.connector(destination).err().unwrap_or_default(),
        ..DestinationView::default()
    };
    if let Err(error) = measure(admin, destination, &mut view).await {
        error.message().clone_into(&mut view.unknown_reason);
    }
    view
}

async fn measure(
    admin: &Admin,
    destination: &RemoteDestination,
    view: &mut DestinationView,
) -> AdminResult<()> {
    let id = &destination.id;
    let age = |micros: u64| admin.clock.wall_micros().saturating_sub(micros) / 1_000_000;
    let backlog = changes(admin)?.backlog(id).await?;
    view.waiting = backlog.changes;
    view.has_more_waiting = backlog.is_lower_bound;
    view.oldest_seconds = backlog.oldest_micros.map_or(0, age);
    if let Some(why) = unused_reason(admin, destination).await? {
        view.is_used = false;
        why.clone_into(&mut view.unknown_reason);
        return Ok(());
    }
    let verifier = admin.verifier()?;
    let is_unfinished = |job: &JobView| !matches!(job.state, JobState::Done | JobState::Cancelled);
    if let Some(job) = verifier.last_repair(id).await?.filter(is_unfinished) {
        view.resync = progress(&job);
    }
    let mut point = verifier.recovery_point(id).await;
    if destination.kind == DestinationKind::Site && point.micros().is_some() {
        let unsent = RecoveryPoint::Unknown("users and settings have not been sent yet".to_owned());
        let with_settings = admin.local_site()?.status().await?.recovery_point_micros;
        point = with_settings.map_or(unsent, RecoveryPoint::At);
    }
    match point {
        RecoveryPoint::At(micros) => {
            view.recovery_point_micros = Some(micros);
            view.lag_seconds = Some(age(micros));
        }
        RecoveryPoint::Unknown(why) => view.unknown_reason = why,
    }
    Ok(())
}

/// The reason why no new writes are sent to a destination; `None` if it is in use.
async fn unused_reason(
    admin: &Admin,
    destination: &RemoteDestination,
) -> Result<Option<&'static str>, StoreError> {
    let RemoteDestination { id, kind, bucket, .. } = destination;
    if *kind == DestinationKind::Site {
        return Ok(None);
    }
    if is_bucket_deleted(admin, destination).await? {
        return Ok(Some("its source bucket was deleted"));
    }
    let settings = admin.store.settings(bucket).await?;
    if SiteSetting::of(&settings.texts).is_some_and(|site| site.role == SiteRole::Standby) {
        return Ok(Some("this site is the standby"));
    }
    let config = ReplicationConfig::of(&settings.texts);
    let is_used = config.rules.iter().any(|rule| rule.is_enabled && rule.destination == *id)
        || config.destination(id).is_some_and(|it| it.mirror.is_some());
    Ok((!is_used).then_some("no enabled rule uses it"))
}

fn progress(job: &JobView) -> String {
    let compared = job.count("source_versions");
    let text = format!("{compared} versions compared, {} queued", job.count("queued"));
    if job.error.is_empty() { text } else { format!("{text}; it is retried after: {}", job.error) }
}

/// Adds one node's counters and failures, `part`, to `sum`. `measured_micros` is the time just
/// before the backlog in `sum` was measured.
fn add_counters(sum: &mut DestinationView, part: DestinationView, measured_micros: u64) {
    sum.sent += part.sent;
    sum.sent_bytes += part.sent_bytes;
    sum.failed += part.failed;
    // A node remembers a failure even after another node has sent the change. Its error is
    // therefore shown only while changes are waiting.
    if sum.error.is_empty() && sum.waiting > 0 {
        sum.error = part.error;
    }
    let oldest = sum.oldest_seconds * 1_000_000 + CLOCK_SKEW_MICROS_MAX;
    for new in part.failing_keys {
        let may_wait = sum.waiting > 0 && new.time_micros + oldest >= measured_micros;
        if !may_wait && !SendCounters::was_dropped(&new) {
            continue;
        }
        let keys = &mut sum.failing_keys;
        keys.retain(|old| old.bucket != new.bucket || old.key != new.key);
        keys.push(new);
    }
    sum.failing_keys.sort_by_key(|it| Reverse(it.time_micros));
    sum.failing_keys.truncate(FAILING_KEYS_MAX);
}
