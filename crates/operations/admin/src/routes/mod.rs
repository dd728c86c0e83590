//! The handlers of adminctl's and the console's routes that do not fit into a row of the route
//! table.

pub(crate) mod accept;
pub(crate) mod apply;
pub(crate) mod cluster;
pub(crate) mod events;
pub(crate) mod hub;
pub(crate) mod import;
pub(crate) mod jobs;
pub(crate) mod kms;
pub(crate) mod losses;
pub(crate) mod node_queries;
pub(crate) mod pools;
pub(crate) mod replication;
pub(crate) mod site;
pub(crate) mod users;
pub(crate) mod verify;

use holdfast_s3_gateway::admin::{
    AdminRequest,
    error::{AdminResult, invalid},
};

pub(crate) fn number(request: &AdminRequest<'_>, name: &str) -> AdminResult<u64> {
    let text = request.required(name)?;
    text.parse().map_err(|_| invalid("InvalidArgument", format!("{name} is not a number: {text}")))
}
