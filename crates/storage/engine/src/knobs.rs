//! [`Knobs`]: the timeouts and limits that can be tuned without affecting any guarantee.

use std::time::Duration;

use holdfast_types::limits;

/// The timeouts and limits of an engine. The defaults work without tuning.
#[derive(Clone, Debug)]
pub struct Knobs {
    /// Deadline of one call to a node.
    pub call: Duration,
    /// A node that has not replied for this long gets a liveness probe. If it sends nothing for as
    /// long again, its drives count as down until they reply to a probe. This is far above the
    /// pauses of a busy node, and far below [`Self::stuck_after`].
    pub silent_after: Duration,
    /// A late drive that makes no progress for this long counts as down until it replies to a
    /// probe. This is at most [`Self::call`], so that a hung node does not delay later writers.
    pub stuck_after: Duration,
    /// How long a write that has enough holders waits for the remaining drives.
    pub ack_grace: Duration,
    /// Settles are collected into a batch for this long. At most [`limits::SETTLE_MICROS`].
    pub settle_every: Duration,
    /// A chosen entry is settled without the drives that have not replied for this long. It is
    /// below [`Self::resolve_after`], so that the resolver is not needed.
    pub settle_without: Duration,
    /// Entries that stay unsettled for this long are resolved.
    pub resolve_after: Duration,
    /// How long a reader waits for the writer of an open entry before it resolves the entry.
    pub young_writer: Duration,
    /// How often a drive that is down is probed.
    pub probe_every: Duration,
    /// How often the drives that are up are checked for being slow or closed.
    pub survey_every: Duration,
    /// How often a background worker looks for work when it found none.
    pub pending_every: Duration,
    /// How often a node checks its drives for data of deleted buckets.
    pub buckets_every: Duration,
    /// Tombstones older than this may be purged.
    pub tombstone_age: Duration,
    /// A stream that transfers no byte for this long counts as dead.
    pub stream_idle: Duration,
    /// A reply to a read is late if it takes longer than 98 % of recent replies, and at least this
    /// long. A spare drive is then queried as well.
    pub hedge_min: Duration,
    /// The time after which a reply is late, while there are too few samples for a percentile.
    pub hedge_unknown: Duration,
    /// A read *pins* a body, so that drives keep it even if it is overwritten. Pins expire after
    /// this time unless they are renewed, so that the body is freed if the reading node dies.
    pub pin_lease: Duration,
    /// A client that does not take a stripe within this time counts as paused, and gets no more
    /// read-ahead. An upload that sends nothing for this long makes way for other uploads.
    pub client_pause: Duration,
    /// The memory for bodies. The pools of `body::admission` add up to 1.25 times this size.
    pub body_bytes_max: usize,
    /// The bytes that a shard stream may have in flight beyond two chunks of the usual size.
    pub extra_window_bytes: u64,
    /// How many shard streams at a time may ask nodes with little memory for large chunks.
    pub large_chunk_streams: u64,
    /// Stripes from this size on go to the client block by block. A smaller first stripe is read
    /// whole before the response begins, so that a failure to read it is reported in the HTTP
    /// status.
    pub large_stripe_bytes: u64,
    /// Bytes of verified stripes that are kept for further GETs; zero turns the cache off.
    pub read_cache_bytes: u64,
    /// How many streamed reads, and how many uploads, may wait to start; more are refused at once.
    pub streams_waiting_max: usize,
    /// This node's share of the streamed uploads that a peer accepts. Further uploads queue here.
    pub peer_uploads_max: usize,
    /// The limit on the memory of bodies whose lost shards are being reconstructed.
    pub restored_bytes_max: usize,
    /// The number of registers that a rebuild works on at once while there are no client requests.
    pub rebuilt_at_once: usize,
    /// Re-encoding commits the finished parts of an object at this interval. The interval limits
    /// the work that a crash repeats, and the space that both encodings take.
    pub reencode_batch: Duration,
    /// The most writes that were acknowledged and still wait for some drives. Beyond this or
    /// [`Self::straggler_bytes_max`], a write cancels its calls, and those drives get repair
    /// records.
    pub stragglers_max: usize,
    /// The limit on the bytes of shards that acknowledged writes still have in flight to drives.
    pub straggler_bytes_max: usize,
    /// The number of registers that one window (range of keys) of a move between pools scans, over
    /// all source sets.
    pub window_registers: usize,
    /// The shortest time between two windows of a bucket.
    pub window_every: Duration,
    /// A key with more than this many bytes left to copy is normally skipped in the last pass over
    /// its window. During that pass the window is *frozen*: all requests for its keys wait. The key
    /// is moved later, if necessary in a window of its own, so that only its own requests wait.
    pub frozen_key_bytes: u64,
    /// The least work, in bytes, that the node which moves a bucket offers to other nodes as one
    /// task.
    pub move_task_bytes: u64,
    /// Whether background work runs, such as the healer, the resolver, the purger and the mover.
    pub background: bool,
}

impl Knobs {
    /// Checks the relations between the knobs that the components rely on.
    ///
    /// # Panics
    /// If one of them does not hold.
    pub(crate) fn check(&self) {
        assert!(
            self.silent_after <= self.stuck_after,
            "a node must be probed before its drives count as down"
        );
        assert!(
            self.stuck_after <= self.call,
            "a stuck drive must count as down before the call times out"
        );
        assert!(self.hedge_min <= self.hedge_unknown, "hedge_min must not exceed hedge_unknown");
        assert!(
            self.hedge_unknown <= self.silent_after,
            "spare drives must be queried before a silent node is probed"
        );
        assert!(
            self.settle_every <= Duration::from_micros(limits::SETTLE_MICROS),
            "readers rely on settles being sent within SETTLE_MICROS"
        );
        assert!(
            self.settle_without < self.resolve_after,
            "a writer must settle its entry before the resolver starts on it"
        );
        assert!(self.young_writer < self.resolve_after, "young_writer must be below resolve_after");
        assert!(
            self.client_pause < limits::READER_IDLE,
            "a client must count as paused before it times out"
        );
        assert!(
            self.tombstone_age >= Duration::from_micros(limits::TOMBSTONE_MICROS),
            "a tombstone outlives the writes that are older than it"
        );
        assert!(self.window_registers > 0, "window_registers must be at least 1");
        assert!(self.rebuilt_at_once > 0, "rebuilt_at_once must be at least 1");
        assert!(self.pin_lease < limits::READER_IDLE, "pins are renewed while their client pauses");
    }
}

impl Default for Knobs {
    fn default() -> Self {
        Self {
            call: Duration::from_micros(limits::CALL_MICROS),
            silent_after: Duration::from_millis(500),
            stuck_after: Duration::from_secs(3),
            ack_grace: Duration::from_micros(limits::ACK_GRACE_MICROS),
            settle_every: Duration::from_micros(limits::SETTLE_MICROS / 2),
            settle_without: Duration::from_secs(1),
            resolve_after: Duration::from_micros(limits::RESOLVE_AFTER_MICROS),
            young_writer: Duration::from_millis(20),
            probe_every: Duration::from_millis(500),
            survey_every: Duration::from_secs(2),
            pending_every: Duration::from_secs(1),
            buckets_every: Duration::from_secs(60),
            tombstone_age: Duration::from_micros(limits::TOMBSTONE_MICROS),
            stream_idle: Duration::from_micros(limits::STREAM_IDLE_MICROS),
            hedge_min: Duration::from_millis(10),
            hedge_unknown: Duration::from_millis(50),
            pin_lease: Duration::from_secs(30),
            client_pause: Duration::from_secs(1),
            body_bytes_max: 1 << 30,
            extra_window_bytes: 0,
            large_chunk_streams: 0,
            large_stripe_bytes: 4 << 20,
            read_cache_bytes: 0,
            streams_waiting_max: 512,
            peer_uploads_max: usize::MAX,
            restored_bytes_max: 128 << 20,
            rebuilt_at_once: 16,
            reencode_batch: Duration::from_secs(30),
            stragglers_max: 4096,
            straggler_bytes_max: 128 << 20,
            window_registers: 20_000,
            window_every: Duration::from_secs(2),
            frozen_key_bytes: 32 << 20,
            move_task_bytes: 1 << 20,
            background: true,
        }
    }
}
