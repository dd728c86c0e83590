//! Distributed tracing. A trace consists of the spans of one request, from the S3 call through
//! sets, nodes and drives.
//!
//! This crate owns the `tracing` target that these spans share, the decision whether a request is
//! traced (sampling), and the headers that link spans across the network (W3C Trace Context). It
//! also has the [`Counter`]s for benchmarks. Exporting the spans is left to the daemon.
//!
//! ```text
//! s3.request -> set.write -> node.call ----------------------------> drive.request -> log.append
//!                         `> fabric.call ~~ network ~~> fabric.serve -> node.call -> ...
//! ```
//!
//! Only the exporting layer subscribes to that target. Without such a layer, a span costs a load
//! and a branch. With one, a request that is not sampled gets no root span, and therefore no child
//! spans either ([`is_wanted`]).

mod context;
mod counters;
mod sampling;

pub use context::{Context, incoming, outgoing};
pub use counters::Counter;
pub use sampling::{Sampling, install, root};
#[doc(hidden)]
pub use tracing;
use tracing::Metadata;

/// The `tracing` target of every span of a trace.
pub const TARGET: &str = "holdfast_trace";

/// The spans that begin a trace on this node.
const ROOTS: [&str; 2] = ["s3.request", "fabric.serve"];

/// Creates a span of a trace from a name, and fields as `tracing::span!` takes them. The span is
/// disabled if the request is not traced.
#[macro_export]
macro_rules! span {
    ($name:literal) => {
        $crate::tracing::info_span!(target: "holdfast_trace", $name)
    };
    ($name:literal, $($fields:tt)*) => {
        $crate::tracing::info_span!(target: "holdfast_trace", $name, $($fields)*)
    };
}

/// Whether the exporting layer should record a span. `within` says whether the current request is
/// traced. A span that begins a trace is always recorded, because [`root`] and [`incoming`] create
/// one only for a sampled request.
#[must_use]
pub fn is_wanted(metadata: &Metadata<'_>, within: bool) -> bool {
    metadata.is_span()
        && metadata.target() == TARGET
        && (within || ROOTS.contains(&metadata.name()))
}

/// Whether this thread is inside a span now.
#[must_use]
pub fn is_active() -> bool {
    !tracing::Span::current().is_none()
}
