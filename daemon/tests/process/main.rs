//! Tests that the real binary starts, serves, stops and restarts as an operator expects. They run
//! child processes on loopback ports and temporary directories, and use a minimal S3 client.

mod client;
mod cluster;
mod documents;
mod members;
mod node;
mod refusals;
mod secrets;
mod settings;
mod single;
mod tls;
mod traces;
mod unit;
