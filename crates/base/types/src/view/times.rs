//! The breakdown of a request's duration.

use serde::{Deserialize, Serialize};

use super::RequestView;

/// The time that a request spent waiting, in microseconds. The rest of its duration, apart from
/// sending the response, is the node's own work: signatures, hashes and erasure coding.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestTimes {
    /// Waiting in the node's admission queue.
    pub queued_micros: u64,
    /// Waiting for the client to send the body.
    pub receiving_micros: u64,
    /// Waiting for drives before the response began.
    pub drives_micros: u64,
    /// Waiting for drives to deliver the response's body.
    pub reading_micros: u64,
    /// The drives that caused the longest wait, as `http://node:9000/mnt/x`; empty if no wait was
    /// long.
    pub late_drives: Vec<String>,
}

impl RequestView {
    /// The time spent waiting for the client to receive the response.
    #[must_use]
    pub const fn sending_micros(&self) -> u64 {
        let responding = self.duration_micros.saturating_sub(self.first_byte_micros);
        responding.saturating_sub(self.times.reading_micros)
    }

    /// The part of the duration that operators can influence: everything except the waits for the
    /// client.
    #[must_use]
    pub const fn own_micros(&self) -> u64 {
        let client = self.times.receiving_micros + self.sending_micros();
        self.duration_micros.saturating_sub(client)
    }
}
