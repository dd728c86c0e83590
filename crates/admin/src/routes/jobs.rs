//! Bucket jobs for adminctl and the console.
//!
//! | request | response |
//! |---|---|
//! | `GET /_admin/v1/jobs` | [`JobsView`], with a `verdict` for each job |
//! | `GET /_admin/v1/jobs/show?id=` | [`JobView`], with its `verdict` |
//! | `POST /_admin/v1/jobs/cancel?id=`, `/jobs/pace?kind=&percent=` | one line of text |

use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use holdfast_types::view::{JobView, JobsView};
use http::{Method, Response};

use crate::{job_verdict::JobWithVerdict, operations::Admin, response};

/// Answers an authorized request.
pub(super) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
) -> AdminResult<Response<AdminBody>> {
    if request.method == Method::POST {
        admin.replay_guard.admit_request(request, request.parameter("ticket")).await?;
    }
    Ok(match (request.method.as_str(), path) {
        ("GET", "jobs") => {
            let JobsView { jobs, paces } = admin.jobs.list().await?;
            let jobs: Vec<_> = jobs.into_iter().map(JobWithVerdict::from).collect();
            response::json(&serde_json::json!({ "jobs": jobs, "paces": paces }))
        }
        ("GET", "jobs/show") => {
            response::json(&JobWithVerdict::from(find(admin, request, &[]).await?))
        }
        ("POST", "jobs/cancel") => {
            let job = find(admin, request, &[]).await?;
            admin.jobs.cancel(&|stored| stored.id == job.id).await?;
            let outcome = if job.has_ended() { "has already ended" } else { "is cancelled" };
            response::text(format!("{} job {} {outcome}", job.kind, job.id))
        }
        ("POST", "jobs/pace") => {
            let kind = request.required("kind")?;
            let percent = request.required("percent")?.parse::<u8>().ok().filter(|it| *it <= 100);
            let wrong = || invalid("InvalidArgument", "the pace must be a number from 0 to 100");
            let percent = percent.ok_or_else(wrong)?;
            admin.jobs.set_pace(kind, percent).await?;
            response::text(match percent {
                0 => format!("{kind} jobs are paused until you set another pace"),
                _ => format!("{kind} jobs work {percent}% of the time"),
            })
        }
        _ => return Err(not_implemented("this method on an admin API path")),
    })
}

/// The job that the parameter `id` names. Unless `kinds` is empty, it must be of one of them.
pub(super) async fn find(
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
