//! Where the time of a request went.

use serde::{Deserialize, Serialize};

use super::RequestView;

/// What a request waited for, in microseconds. The rest was the node's own work: signatures, hashes, codes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestTimes {
    /// Its turn among the requests of the node.
    pub queued_micros: u64,
    /// Bytes of its body, which the client sends.
    pub receiving_micros: u64,
    /// Answers of drives, until its response began.
    pub drives_micros: u64,
    /// Bytes of its response, which the drives have.
    pub reading_micros: u64,
    /// The drives that the longest of these waits was for, as `http://node:9000/mnt/x`; none when no wait was long.
    pub late_drives: Vec<String>,
}

impl RequestView {
    /// How long the client took to take the response.
    #[must_use]
    pub const fn sending_micros(&self) -> u64 {
        let responding = self.duration_micros.saturating_sub(self.first_byte_micros);
        responding.saturating_sub(self.times.reading_micros)
    }

    /// How long it took without the client's share: what operators can do something about.
    #[must_use]
    pub const fn own_micros(&self) -> u64 {
        let client = self.times.receiving_micros + self.sending_micros();
        self.duration_micros.saturating_sub(client)
    }
}
