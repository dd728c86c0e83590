//! The standby site. The requests of operators return the `SiteView`.
//!
//! | request | sender |
//! |---|---|
//! | `GET /_admin/v1/site` | adminctl, console |
//! | `POST /_admin/v1/site/switch[?cancel=true]`, `/promote`, `/rejoin`, `/remove` | adminctl |
//! | `POST /minio/admin/holdfast/v1/site/add` | adminctl |
//! | `POST /minio/admin/holdfast/v1/site/pair` | the primary, with an administrator's keys |
//! | `POST /minio/admin/holdfast/v1/site/link` | the other site, with the link key |

use futures::FutureExt as _;
use holdfast_replication::site::{LocalSite, commands, pairing, receiving};
use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use holdfast_types::view::ClusterRole;
use http::{Method, Response};

use crate::{operations::Admin, response::json};

/// Answers an authorized request.
pub(crate) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
    body: &[u8],
) -> AdminResult<Response<AdminBody>> {
    let site = admin.local_site()?;
    let unknown = || not_implemented("this method on an admin API path");
    match *request.method {
        Method::GET if path == "site" => return status(site).await,
        Method::POST if path == "site/link" => {
            let reply = receiving::answer(site, body).await?;
            return Ok(Response::new(AdminBody::whole(reply)));
        }
        Method::POST => {}
        _ => return Err(unknown()),
    }
    admin.replay_guard.admit_request(request, request.parameter("ticket")).await?;
    let wrong = |error| invalid("InvalidArgument", format!("the body is not valid: {error}"));
    let command = match path {
        "site/pair" => {
            let asked = serde_json::from_slice(body).map_err(wrong)?;
            return Ok(json(&pairing::accept(site, asked).await?));
        }
        "site/add" => pairing::add(site, serde_json::from_slice(body).map_err(wrong)?).boxed(),
        "site/switch" if request.is_true("cancel") => commands::cancel_switch(site).boxed(),
        "site/switch" => commands::switch(site).boxed(),
        "site/promote" => commands::promote(site).boxed(),
        "site/rejoin" => commands::rejoin(site).boxed(),
        "site/remove" => commands::remove(site).boxed(),
        _ => return Err(unknown()),
    };
    command.await?;
    status(site).await
}

async fn status(site: &LocalSite) -> AdminResult<Response<AdminBody>> {
    let mut view = site.status().await?;
    if view.is_comparing {
        // Clients wait for a switch as long as they see this role.
        view.role = ClusterRole::Draining;
    }
    Ok(json(&view))
}
