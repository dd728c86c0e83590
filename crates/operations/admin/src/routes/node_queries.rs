//! Requests that go to every node. The response has one JSON document per line.

use holdfast_s3_gateway::admin::{
    AdminBody, AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_types::view::{NodeQuery, RequestFilter, SpeedTestLimits};
use http::{HeaderValue, Response};

use crate::{operations::Admin, reports, response};

/// The replies of all nodes, as they arrive.
pub(crate) async fn ask_all(admin: &Admin, query: NodeQuery) -> AdminResult<Response<AdminBody>> {
    Ok(Response::new(reports::body(admin.nodes()?.ask_all(&query).await)))
}

/// Runs a speed test on all nodes.
pub(crate) async fn measure(
    admin: &Admin,
    request: &AdminRequest<'_>,
    test: fn(SpeedTestLimits) -> NodeQuery,
) -> AdminResult<Response<AdminBody>> {
    let query = test(bounds(request)?);
    admin.replay_guard.admit_request(request).await?;
    ask_all(admin, query).await
}

/// The requests of all nodes' clients as they finish.
pub(crate) async fn trace(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<Response<AdminBody>> {
    let filter = request.parameter("filter").map(serde_json::from_str::<RequestFilter>);
    let wrong = |error| invalid("InvalidArgument", format!("invalid filter: {error}"));
    let reports = admin.trace(filter.transpose().map_err(wrong)?.unwrap_or_default()).await?;
    let mut response = response::typed("application/x-ndjson", reports::body(reports));
    // nginx would otherwise buffer the response.
    response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    Ok(response)
}

/// The size of a speed test's file or object, and the time limit of each step.
fn bounds(request: &AdminRequest<'_>) -> AdminResult<SpeedTestLimits> {
    let number = |name: &str, most: u64| {
        let text = request.required(name)?;
        let number = text.parse::<u64>().ok().filter(|number| (1..=most).contains(number));
        let wrong = || {
            invalid("InvalidArgument", format!("{name} is {text}, but must be from 1 to {most}"))
        };
        number.ok_or_else(wrong)
    };
    let bytes = number("bytes", SpeedTestLimits::BYTES_MAX)?;
    let millis = number("millis", SpeedTestLimits::MILLIS_MAX)?;
    Ok(SpeedTestLimits { bytes, millis })
}
