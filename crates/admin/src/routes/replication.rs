//! Replication for adminctl and the console. `destination` is an ID, an ARN or a URL.
//!
//! | request | response |
//! |---|---|
//! | `GET /_admin/v1/replication?bucket=` | a list of `DestinationView` |
//! | `GET /_admin/v1/replication/writers?bucket=` | a list of access keys |
//! | `POST /_admin/v1/replication/allow?bucket=&access_key=&revoke=` | text |
//! | `POST /_admin/v1/replication/resync?bucket=&destination=`, `/remove` | text |
//! | `POST /_admin/v1/replication/unblock?destination=&path=` | text |
//! | `POST /minio/admin/holdfast/v1/replication/add`, with a `DestinationRequest` | its view |

use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use http::{Method, Response};

use crate::{
    operations::Admin,
    replication::{add, blocking, discard, select, status, writers},
    response::{json, text},
};

/// Answers an authorized request.
pub(crate) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
    body: &[u8],
) -> AdminResult<Response<AdminBody>> {
    if request.method == Method::POST {
        admin.replay_guard.admit_request(request, request.parameter("ticket")).await?;
    }
    let bucket = || request.required("bucket");
    let which = request.parameter("destination");
    Ok(match (request.method.as_str(), path) {
        ("GET", "replication") => json(&status(admin, request.parameter("bucket")).await?),
        ("GET", "replication/writers") => json(&writers::list(admin, bucket()?).await?),
        ("POST", "replication/add") => {
            let wrong = |error| invalid("InvalidArgument", format!("invalid destination: {error}"));
            let added = add::add(admin, &serde_json::from_slice(body).map_err(wrong)?).await?;
            let views = status(admin, Some(&added.bucket)).await?;
            json(&views.iter().find(|view| view.id == added.id))
        }
        ("POST", "replication/allow") => {
            let key = request.required("access_key")?;
            text(match request.is_true("revoke") {
                true => writers::revoke(admin, bucket()?, key).await?,
                false => writers::allow(admin, bucket()?, key).await?,
            })
        }
        ("POST", "replication/resync") => text(resync(admin, bucket()?, which).await?),
        ("POST", "replication/unblock") => {
            let id = request.required("destination")?;
            text(blocking::unblock(admin, id, request.required("path")?).await?)
        }
        ("POST", "replication/remove") => text(remove(admin, bucket()?, which).await?),
        _ => return Err(not_implemented("this method on an admin API path")),
    })
}

async fn resync(admin: &Admin, bucket: &str, which: Option<&str>) -> AdminResult<String> {
    let mut lines = Vec::new();
    for destination in select(admin, bucket, which).await? {
        admin.verifier()?.resync(&destination.id).await?;
        lines.push(format!("started a resync of {bucket} to {}", destination.url()));
    }
    Ok(lines.join("\n"))
}

async fn remove(admin: &Admin, bucket: &str, which: Option<&str>) -> AdminResult<String> {
    let selected = select(admin, bucket, which).await?;
    let [destination] = &selected[..] else {
        let names: Vec<_> = selected.iter().map(|it| format!("{} ({})", it.id, it.url())).collect();
        let message = format!("name one of the destinations by its ID: {}", names.join(", "));
        return Err(invalid("InvalidArgument", message));
    };
    let count = discard(admin, destination).await?;
    let url = destination.url();
    Ok(format!("{bucket} is no longer sent to {url}; waiting changes discarded: {count}"))
}
