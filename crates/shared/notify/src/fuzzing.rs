//! The entry point for `testbed/fuzz`. Release builds do not have it.

use crate::nats::parse_line;

/// Parses the lines of a NATS server, and returns whether they confirm a delivery.
///
/// # Panics
/// If the server's text makes an error message too long for a log line.
pub fn parse_nats_replies(text: &str) -> bool {
    text.split_inclusive('\n')
        .map(parse_line)
        .map_while(|reply| reply.inspect_err(|error| assert!(error.to_string().len() < 2000)).ok())
        .any(|(operation, _)| operation == "PONG")
}
