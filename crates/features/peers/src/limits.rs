//! Sizes and timeouts.

use std::time::Duration;

/// The unit that is hashed, sealed and passed on. Each machine of a chain adds about four of them
/// to the delay of the last.
pub const PEER_BLOCK_BYTES: u64 = 512 << 10;

/// A smaller object comes from the store, because finding its peers would cost as much.
pub const SHARED_BYTES_MIN: u64 = 1 << 20;

/// The store hashes this much for one request.
pub const SEGMENT_BYTES: u64 = 256 << 20;

/// The segments whose hashes are requested before they are needed.
pub(crate) const SEGMENTS_AHEAD: u64 = 2;

/// How long a ticket and the keys for it are valid, and so how long a revocation can take.
pub const TICKET_SECONDS: u64 = 180;

/// A fill gets a new ticket this often. If that fails, it tries again while its keys last.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(50);

/// How long a fill that has peers waits for a new ticket.
pub(crate) const RENEW_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a machine announces itself, or tries again to join a chain.
pub const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(5);

/// The tracker forgets a machine after this long without an announcement.
pub(crate) const MACHINE_SECONDS: u64 = 30;

/// The time limit of a call to the tracker.
pub(crate) const TRACKER_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for the hashes of a segment.
pub(crate) const HASH_TIMEOUT: Duration = Duration::from_secs(60);

/// The most machines of a tracker, which is also the most caches of a cluster.
pub(crate) const MACHINES_MAX: usize = 2_000;

/// The longest name of a machine, which includes its access key.
pub(crate) const INSTANCE_BYTES_MAX: usize = 1_024;

/// The most contents that one machine offers.
pub const HELD_CONTENTS_MAX: usize = 2_048;

/// A changed list waits a second for each this many contents, which limits the tracker's load.
pub(crate) const LISTED_PER_SECOND: usize = 64;

/// An unchanged list is sent again after this long, so that the tracker can replace lost holders.
pub(crate) const RELIST_SECONDS: u64 = 600;

/// The most places in all chains. Each takes about 200 bytes of a node's memory. Machines that
/// have finished get at most half of them.
pub(crate) const PLACES_MAX: usize = 1 << 19;

/// The most machines in one chain that have finished. A newcomer needs only a few.
pub(crate) const HOLDERS_MAX: usize = 32;

/// A machine waits for a block that its own fill has not reached, if that is at most this far away.
pub(crate) const WAITED_BLOCKS_MAX: u64 = 256;

/// A machine that waits says so this often.
pub(crate) const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(400);

/// A peer is frozen if none of its connections has had a byte for this long.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(2);

/// A request fails after this long without a block. Trials find a stalled peer much earlier.
pub(crate) const BLOCK_TIMEOUT: Duration = Duration::from_secs(30);

/// A peer gets a trial after this long without a block.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(2);

/// Any other peer gets its trials after these times, and then again after the last one.
pub(crate) const TRIAL_PAUSE_SECONDS: [u64; 5] = [2, 4, 8, 16, 30];

/// A trial ends after this long, because its source may be slow too. It exceeds [`SILENCE_MAX`].
pub(crate) const TRIAL_TIMEOUT: Duration = Duration::from_secs(3);

/// A peer is slow if trials in a row have brought this much, and twice as much as the peer.
pub(crate) const TRIAL_BYTES: u64 = 24 << 20;

/// A peer is passed over for this long, and twice as long for each earlier fault, up to five.
pub(crate) const PASSED_OVER_MIN: Duration = Duration::from_secs(30);
pub(crate) const FAULTS_MAX: u32 = 5;

/// The most unused connections to one peer.
pub(crate) const IDLE_CONNECTIONS_MAX: usize = 8;

/// A client closes an unused connection after this long, and a server after three times as long.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The time in which a new connection must bring a valid request.
pub(crate) const STRANGER_TIMEOUT: Duration = Duration::from_secs(5);

/// The most connections without a valid request. Another one closes the oldest.
pub(crate) const STRANGERS_MAX: usize = 128;

/// The most connections of authorized peers.
pub(crate) const CONNECTIONS_MAX: usize = 512;

/// The most requests that are served at once. Each takes 1 MiB, and a peer sends up to 32.
pub(crate) const UPLOADS_MAX: usize = 96;
