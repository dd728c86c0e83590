//! Operations on the targets of bucket notifications (`docs/notifications.md`).

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use holdfast_engine::Feed;
use holdfast_engine_api::events::TargetBacklog;
use holdfast_notify::{
    event::ObjectEvent,
    settings::{TargetName, TargetSettings},
};
use holdfast_s3_gateway::admin::error::{AdminResult, coded, invalid, not_implemented};
use holdfast_types::view::{EventTargetView, NodeQuery};
use http::StatusCode;

use crate::operations::Admin;

/// The time limit for a test event. It is longer than the timeout for connecting to a target, and
/// shorter than the timeout for a normal delivery.
const TEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns every target with the counters of all nodes added up. Targets that are not configured
/// appear too if events wait for them.
pub(crate) async fn status(admin: &Admin) -> AdminResult<Vec<EventTargetView>> {
    let mut targets = BTreeMap::<String, EventTargetView>::new();
    for document in admin.query_all_nodes(&NodeQuery::EventTargets).await {
        for view in serde_json::from_slice::<Vec<EventTargetView>>(&document).unwrap_or_default() {
            let Some(sum) = targets.get_mut(&view.name) else {
                targets.insert(view.name.clone(), view);
                continue;
            };
            sum.delivered += view.delivered;
            sum.failed += view.failed;
            sum.skipped += view.skipped;
            if sum.error.is_empty() {
                sum.error = view.error;
            }
        }
    }
    for TargetBacklog { target, events, is_lower_bound, oldest_micros } in
        feed(admin)?.backlog().await?
    {
        let view = targets.entry(target.clone()).or_insert_with(|| EventTargetView {
            arn: format!("arn:minio:sqs::{target}"),
            name: target,
            error: "it is not configured".to_owned(),
            ..EventTargetView::default()
        });
        view.waiting = events;
        view.has_more_waiting = is_lower_bound;
        view.oldest_seconds = admin.clock.wall_micros().saturating_sub(oldest_micros) / 1_000_000;
    }
    Ok(targets.into_values().collect())
}

/// Sets or, without `changes`, removes a target. Every node that is online then knows it.
pub(crate) async fn change(
    admin: &Admin,
    name: &TargetName,
    changes: Option<&TargetSettings>,
) -> AdminResult<String> {
    admin.notifier.targets.change(name, changes).await?;
    admin.query_all_nodes(&NodeQuery::EventTargets).await;
    let message = match changes {
        Some(_) => format!("target {name} is set; bucket rules name it arn:minio:sqs::{name}"),
        None => format!("target {name} is removed; remove the bucket rules that name it, too"),
    };
    tracing::info!("{message}");
    Ok(message)
}

/// Sends `s3:TestEvent` from this node.
pub(crate) async fn test(admin: &Admin, name: &TargetName) -> AdminResult<String> {
    let missing = || invalid("InvalidArgument", format!("target {name} does not exist"));
    let target = admin.notifier.targets.get(&name.to_string()).ok_or_else(missing)?;
    let time_micros = admin.clock.wall_micros();
    let event = ObjectEvent { name: "s3:TestEvent".into(), time_micros, ..ObjectEvent::default() };
    let why = match tokio::time::timeout(TEST_TIMEOUT, target.deliver(&[event])).await {
        Ok(flags) if flags == [true] => return Ok(format!("target {name} accepted a test event")),
        Ok(_) => target.view().error,
        Err(_) => format!("no response within {TEST_TIMEOUT:?}"),
    };
    let message = format!("target {name} did not accept a test event: {why}");
    Err(coded("InvalidRequest", StatusCode::CONFLICT, message))
}

/// Discards the waiting events of a target, which need not be configured.
pub(crate) async fn drop_backlog(admin: &Admin, name: &TargetName) -> AdminResult<String> {
    let count = feed(admin)?.drop_backlog(&name.to_string()).await?;
    let message = format!("discarded {count} waiting events of target {name}");
    tracing::warn!("{message}");
    Ok(message)
}

pub(crate) fn feed(admin: &Admin) -> AdminResult<&Arc<Feed>> {
    admin.feed.as_ref().ok_or_else(|| not_implemented("the event feed on this node"))
}
