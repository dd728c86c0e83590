//! Bucket jobs.

use holdfast_admin_api::{JobList, NextScans};
use holdfast_s3_gateway::{
    admin::{
        AdminRequest,
        error::{AdminResult, invalid},
    },
    lifecycle::LifecycleScans,
};
use holdfast_types::view::{JobView, JobsView};

use crate::{job_verdict::with_verdict, operations::Admin};

pub(crate) async fn list(admin: &Admin) -> AdminResult<JobList> {
    let JobsView { jobs, paces } = admin.jobs.list().await?;
    Ok(JobList { jobs: jobs.into_iter().map(with_verdict).collect(), paces })
}

/// When lifecycle rules next scan the bucket of the optional parameter `bucket`, or each bucket.
pub(crate) async fn lifecycle_scans(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<NextScans> {
    let scans = LifecycleScans::new(admin.store.clone(), admin.clock.clone(), admin.lifecycle_day);
    Ok(NextScans { buckets: scans.list(request.value("bucket")).await? })
}

pub(crate) async fn cancel(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let job = find(admin, request, &[]).await?;
    admin.jobs.cancel(&|stored| stored.id == job.id).await?;
    let outcome = if job.has_ended() { "has already ended" } else { "is cancelled" };
    Ok(format!("{} job {} {outcome}", job.kind, job.id))
}

pub(crate) async fn set_pace(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<String> {
    let kind = request.required("kind")?;
    let percent = request.required("percent")?.parse::<u8>().ok().filter(|it| *it <= 100);
    let wrong = || invalid("InvalidArgument", "the pace must be a number from 0 to 100");
    let percent = percent.ok_or_else(wrong)?;
    admin.jobs.set_pace(kind, percent).await?;
    Ok(match percent {
        0 => format!("{kind} jobs are paused until you set another pace"),
        _ => format!("{kind} jobs work {percent}% of the time"),
    })
}

/// The job that the parameter `id` names. Unless `kinds` is empty, it must be of one of them.
pub(crate) async fn find(
    admin: &Admin,
    request: &AdminRequest<'_>,
    kinds: &[&str],
) -> AdminResult<JobView> {
    let id = request.required("id")?;
    let found = admin.jobs.list().await?.jobs.into_iter().find(|job| job.id == id);
    found.filter(|job| kinds.is_empty() || kinds.contains(&job.kind.as_str())).ok_or_else(|| {
        invalid("InvalidArgument", format!("there is no job {id}; see `adminctl jobs list`"))
    })
}
