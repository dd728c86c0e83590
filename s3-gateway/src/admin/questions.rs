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

use holdfast_types::view::{NodeQuestion, TestBounds};
use http::Uri;
use s3s::S3Result;

use crate::{admin::named, error::invalid};

/// What a GET asks all nodes; `None` when it asks the cluster.
pub(super) fn asked(uri: &Uri) -> Option<NodeQuestion> {
    Some(match uri.path() {
        "/_admin/v1/nodes" => NodeQuestion::Condition,
        "/_admin/v1/nodes/counters" => NodeQuestion::Counters,
        "/_admin/v1/nodes/log" => NodeQuestion::Log,
        "/_admin/v1/nodes/machine" => NodeQuestion::Machine,
        "/_admin/v1/nodes/requests" => NodeQuestion::Remembered(named(uri, "id").ok()),
        _ => return None,
    })
}

/// What a POST has all nodes measure; `None` when it is another order.
pub(super) fn ordered(uri: &Uri) -> S3Result<Option<NodeQuestion>> {
    let question = match uri.path() {
        "/_admin/v1/perf/drive" => NodeQuestion::DriveSpeed,
        "/_admin/v1/perf/net" => NodeQuestion::LinkSpeed,
        "/_admin/v1/perf/object" => NodeQuestion::ObjectSpeed,
        _ => return Ok(None),
    };
    let number = |name: &str, most: u64| {
        let text = named(uri, name)?;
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
