//! Paths that ask every node something, and answer one JSON document a line:
//!
//! | `GET` | answer of each node |
//! |---|---|
//! | `/_admin/v1/nodes` | [`NodeConditionView`](holdfast_types::view::NodeConditionView) |
//! | `/_admin/v1/nodes/counters` | [`CountersView`](holdfast_types::view::CountersView) |
//! | `/_admin/v1/nodes/log` | [`LogView`](holdfast_types::view::LogView) |
//! | `/_admin/v1/nodes/machine` | what `holdfast-preflight` judges |
//! | `/_admin/v1/nodes/requests?id=` | the slow and failed requests of the last minutes, or one: [`RequestView`](holdfast_types::view::RequestView) |
//!
//! Tests of speed make load, so that they are orders. `bytes` is the size of the test file or object, `millis` the longest time of a
//! step:
//!
//! | `POST` | answer of each node |
//! |---|---|
//! | `/_admin/v1/perf/drive?bytes=&millis=` | [`DriveSpeedView`](holdfast_types::view::DriveSpeedView) of each drive |
//! | `/_admin/v1/perf/net?bytes=&millis=` | `NodeLink` of `holdfast-preflight` from each other node |
//! | `/_admin/v1/perf/object?bytes=&millis=` | [`ObjectSpeedView`](holdfast_types::view::ObjectSpeedView) |

use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};
use holdfast_types::view::{NodeQuestion, TestBounds};

/// What a GET asks all nodes; `None` when it asks the cluster.
pub(super) fn asked(request: &AdminRequest<'_>, path: &str) -> Option<NodeQuestion> {
    Some(match path {
        "nodes" => NodeQuestion::Condition,
        "nodes/counters" => NodeQuestion::Counters,
        "nodes/log" => NodeQuestion::Log,
        "nodes/machine" => NodeQuestion::Machine,
        "nodes/requests" => NodeQuestion::Remembered(request.parameter("id").map(str::to_owned)),
        _ => return None,
    })
}

/// What a POST has all nodes measure; `None` when it is another order.
pub(super) fn ordered(request: &AdminRequest<'_>, path: &str) -> AdminResult<Option<NodeQuestion>> {
    let question = match path {
        "perf/drive" => NodeQuestion::DriveSpeed,
        "perf/net" => NodeQuestion::LinkSpeed,
        "perf/object" => NodeQuestion::ObjectSpeed,
        _ => return Ok(None),
    };
    let number = |name: &str, most: u64| {
        let text = request.required(name)?;
        let number = text.parse::<u64>().ok().filter(|number| (1..=most).contains(number));
        let wrong = || {
            invalid("InvalidArgument", format!("{name} is {text}, but must be from 1 to {most}"))
        };
        number.ok_or_else(wrong)
    };
    let bytes = number("bytes", TestBounds::BYTES_MAX)?;
    let millis = number("millis", TestBounds::MILLIS_MAX)?;
    Ok(Some(question(TestBounds { bytes, millis })))
}
