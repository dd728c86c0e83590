//! Notification targets for adminctl and the console. `target` is `ID:KIND` or an ARN.
//!
//! | request | response |
//! |---|---|
//! | `GET /_admin/v1/events` | [`EventTargetView`](holdfast_types::view::EventTargetView)s |
//! | `POST /_admin/v1/events/remove?target=`, `/events/test`, `/events/drop` | one line of text |
//! | `POST /minio/admin/holdfast/v1/events/set?target=`, with settings as JSON | one line of text |

use holdfast_notify::settings::TargetName;
use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid, not_implemented},
};
use http::{Method, Response};

use crate::{events, operations::Admin, response};

/// Answers an authorized request.
pub(crate) async fn answer(
    admin: &Admin,
    request: &AdminRequest<'_>,
    path: &str,
    body: &[u8],
) -> AdminResult<Response<AdminBody>> {
    let unknown = || not_implemented("this method on an admin API path");
    match *request.method {
        Method::GET if path == "events" => {
            return Ok(response::json(&events::status(admin).await?));
        }
        Method::POST => {}
        _ => return Err(unknown()),
    }
    let name = TargetName::parse(request.required("target")?);
    let name = name.map_err(|why| invalid("InvalidArgument", why))?;
    admin.replay_guard.admit_request(request, request.parameter("ticket")).await?;
    Ok(response::text(match path {
        "events/set" => {
            let wrong = |_| invalid("InvalidArgument", "the body is not a JSON object of strings");
            let changes = serde_json::from_slice(body).map_err(wrong)?;
            events::change(admin, &name, Some(&changes)).await?
        }
        "events/remove" => events::change(admin, &name, None).await?,
        "events/test" => events::test(admin, &name).await?,
        "events/drop" => events::drop_backlog(admin, &name).await?,
        _ => return Err(unknown()),
    }))
}
