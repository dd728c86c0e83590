//! `/_admin/v1/replication/verify`. A `POST` with `bucket`, `destination`, `content` and `repair`,
//! which are all optional, starts a job for each destination and returns the jobs. A `GET` with
//! `id` returns that job. `repair` is `true`, or says what to do with versions that one side has
//! deleted or lost: `restore`, `restore-all`, `remove` or `keep`. With `remove`, `id` names an
//! earlier repair, and the request confirms the removal of the versions which that repair has
//! listed.

use holdfast_replication::{
    site::recreate_lost_buckets,
    verify::{REPAIR, Unmatched},
};
use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_services::destinations::DestinationKind;
use holdfast_types::view::JobView;

use crate::operations::Admin;

pub(crate) async fn start(admin: &Admin, request: &AdminRequest<'_>) -> AdminResult<Vec<JobView>> {
    let verifier = admin.verifier()?;
    let content = request.is_true("content");
    let chosen = Unmatched::named(request.value("repair"));
    let repairs = request.is_true("repair") || chosen.is_some();
    if repairs {
        request.permissions.check("admin:SetBucketTarget").await?;
    }
    let bucket = request.value("bucket");
    let name = request.value("destination");
    admin.destinations.refresh().await?;
    let mut destinations = admin.destinations.all();
    destinations.retain(|it| bucket.is_empty() || it.bucket == bucket);
    destinations
        .retain(|it| name.is_empty() || it.id == name || it.arn() == name || it.url() == name);
    if destinations.is_empty() {
        let message = "no replication destination matches; see `adminctl replicate list`. To \
                       verify a standby, run the command at the primary without a bucket";
        return Err(invalid("InvalidArgument", message));
    }
    for destination in &destinations {
        let action = match chosen {
            _ if destination.kind == DestinationKind::Site => continue,
            Some(Unmatched::Restore | Unmatched::RestoreAll) => "s3:ReplicateObject",
            Some(Unmatched::Remove) => "s3:ReplicateDelete",
            _ => continue,
        };
        request.permissions.check_bucket(action, &destination.bucket).await?;
    }
    let mut confirmed = None;
    if !request.value("id").is_empty() {
        if chosen != Some(Unmatched::Remove) {
            return Err(invalid("InvalidArgument", "--confirm needs --unmatched remove"));
        }
        let earlier = super::jobs::find(admin, request, &[REPAIR]).await?;
        destinations.retain(|it| it.id == earlier.argument("destination"));
        if destinations.is_empty() {
            let message = format!("job {} repaired another destination", earlier.id);
            return Err(invalid("InvalidArgument", message));
        }
        confirmed = Some(earlier);
    }
    admin.replay_guard.admit_request(request).await?;
    let mut jobs = Vec::new();
    for destination in destinations {
        // A standby gets every delete, so the primary has probably lost any version that only the
        // standby has.
        let is_site = destination.kind == DestinationKind::Site;
        let unmatched =
            chosen.unwrap_or(if is_site { Unmatched::Restore } else { Unmatched::Report });
        if repairs && is_site && unmatched == Unmatched::Restore {
            recreate_lost_buckets(admin.local_site()?).await?;
        }
        jobs.push(match &confirmed {
            Some(earlier) => verifier.remove_confirmed(earlier, content).await?,
            None if repairs => verifier.repair(&destination.id, content, unmatched).await?,
            None => verifier.verify(&destination.id, content).await?,
        });
    }
    Ok(jobs)
}
