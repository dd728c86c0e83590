//! Collects the reports of the cluster, and finds its problems in them.

use std::time::Duration;

use futures::{
    FutureExt as _,
    future::{BoxFuture, join_all},
};
use holdfast_diagnosis::{BackgroundReports, Diagnosis, Problem, is_space_low};
use holdfast_engine_api::settings::BucketSettings;
use holdfast_macros::dyn_async;
use holdfast_s3_gateway::admin::{AdminRequest, error::AdminResult};
use holdfast_types::view::{NodeConditionView, NodeQuery};

use crate::{
    cache, operations::Admin, provision, quota, replication::waits, reports::NodeReport, routes,
};

/// The time limit for each report. A report that hangs becomes a problem, and does not hide the
/// others. adminctl waits 30 s for the whole response.
const REPORT_TIME: Duration = Duration::from_secs(15);

/// All problems of the cluster. This queries every node.
///
/// # Errors
/// `NotImplemented`, if this process has no view of the cluster.
#[dyn_async]
pub async fn find_problems(admin: &Admin) -> AdminResult<Vec<Problem>> {
    Ok(diagnose(admin, None).await?.problems)
}

/// Finds the problems. With a request, leaves out the reports that its sender may not read.
#[dyn_async]
pub(crate) async fn diagnose(
    admin: &Admin,
    request: Option<&AdminRequest<'_>>,
) -> AdminResult<Diagnosis> {
    let nodes = admin.nodes()?;
    let conditions = async {
        join_all(nodes.ask_all(&NodeQuery::Condition).await.into_iter().map(condition)).await
    };
    let of_cluster = async {
        let cluster = admin.cluster().await?;
        let background = match BackgroundReports::are_readable(&cluster) {
            true => read_background(admin, request, is_space_low(&cluster)).await,
            false => BackgroundReports::default(),
        };
        AdminResult::Ok((cluster, background))
    };
    let (conditions, of_cluster) = tokio::join!(conditions, of_cluster);
    let (cluster, background) = of_cluster?;
    Ok(Diagnosis::new(cluster, conditions, background))
}

async fn condition(report: NodeReport) -> NodeConditionView {
    let node = report.node.clone();
    let first = tokio::time::timeout(REPORT_TIME, report.first()).await;
    let view = first.map_or_else(|_| Err(too_late()), |(_, view)| view);
    view.unwrap_or_else(|error| NodeConditionView { node, error, ..NodeConditionView::default() })
}

async fn read_background(
    admin: &Admin,
    request: Option<&AdminRequest<'_>>,
    needs_usage: bool,
) -> BackgroundReports {
    let pools = async { Ok(admin.pools()?.view().await) };
    let scrub = async { Ok(admin.view()?.scrub().await) };
    let jobs = async { Ok(admin.jobs.list().await?) };
    let usage =
        async { if needs_usage { quota::bucket_usage(admin, None).await } else { Ok(Vec::new()) } };
    let reports = tokio::join!(
        read(pools.boxed()),
        read(if_allowed(request, "admin:Heal", scrub.boxed())),
        read(if_allowed(request, "admin:ListBatchJobs", jobs.boxed())),
        read(cache::view(admin).boxed()),
        read(if_allowed(request, "admin:ListUsers", provision::omitted_grants(admin).boxed())),
        read(routes::site::status(admin).boxed()),
        read(waits::list(admin).boxed()),
        read(routes::hub::status(admin).boxed()),
        read(crate::tiers::list(admin).boxed()),
        read(if_allowed(request, "admin:DataUsageInfo", usage.boxed())),
    );
    let (pools, scrub, jobs, caches, omitted_grants, site, replication, hub, tiers, usage) =
        reports;
    let usage = usage.unwrap_or_default();
    BackgroundReports {
        pools,
        scrub,
        jobs,
        caches,
        omitted_grants,
        site,
        replication,
        hub,
        tiers,
        usage,
    }
}

type ReportFuture<'a, T> = BoxFuture<'a, AdminResult<T>>;

async fn read<T: Default>(report: ReportFuture<'_, T>) -> Result<T, String> {
    let report = tokio::time::timeout(REPORT_TIME, report).await.map_err(|_| too_late())?;
    // The status of the nodes' workers still shows blocked work if a report counts as empty.
    report.or_else(|error| match error.code() {
        "AccessDenied" | "NotImplemented" => Ok(T::default()),
        _ => Err(error.message().to_owned()),
    })
}

/// A report that needs the same permission as its own route, and is empty without it.
fn if_allowed<'a, T: Default + 'a>(
    request: Option<&'a AdminRequest<'_>>,
    action: &'static str,
    report: ReportFuture<'a, T>,
) -> ReportFuture<'a, T> {
    let Some(request) = request else { return report };
    Box::pin(async move {
        let settings = BucketSettings::default();
        let decision = request.permissions.evaluate(action, ("*", ""), &settings).await?;
        if decision.is_allowed() { report.await } else { Ok(T::default()) }
    })
}

fn too_late() -> String {
    format!("no response within {} s", REPORT_TIME.as_secs())
}
