//! The process's log, its traces, and the state that it reports to systemd or a container engine.
//!
//! | module | holds |
//! |---|---|
//! | [`telemetry`] | the log, and traces to a collector |
//! | [`collector`] | the trace collector's settings, read from OpenTelemetry's variables |
//! | `exporter` | sends spans over HTTP, and logs a warning when exports fail |
//! | [`log_tail`] | the last lines of the log |
//! | [`output`] | writes the log without blocking the threads that serve |
//! | [`container`] | the URL for the container image's health check |
//! | [`span_filter`] | avoids creating spans for requests that are not traced |
//! | [`systemd`] | notifications to systemd |

pub mod collector;
pub mod container;
mod exporter;
pub mod log_tail;
pub mod output;
pub mod span_filter;
pub mod systemd;
pub mod telemetry;
