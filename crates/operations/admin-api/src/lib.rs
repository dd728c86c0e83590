//! The method, path, permission and types of each route that `adminctl` calls. The node's handlers
//! and `adminctl` both name these [`routes`], so the compiler checks that they agree.

mod bodies;
mod route;
pub mod routes;

pub use self::{bodies::*, route::*};
