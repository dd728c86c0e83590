//! What others see of this process: its log, its traces, its state as systemd knows it.
//!
//! | module | holds |
//! |---|---|
//! | [`telemetry`] | the log, and traces to a collector |
//! | [`collector`] | where spans go, by OpenTelemetry's variables |
//! | `exporter` | spans over HTTP, and the log of a failing collector |
//! | [`log_tail`] | the last lines of the log |
//! | [`output`] | writes the log without blocking the threads that serve |
//! | [`container`] | the URL for the container image's health check |
//! | [`span_filter`] | keeps spans of requests that are not traced from being made |
//! | [`systemd`] | notifications to systemd |

pub mod collector;
pub mod container;
mod exporter;
pub mod log_tail;
pub mod output;
pub mod span_filter;
pub mod systemd;
pub mod telemetry;
