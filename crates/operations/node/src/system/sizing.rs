//! Derives every limit that depends on the size of the machine or of its drives. [`Sizes::of`] is a
//! pure function of the [`MachineResources`].
//!
//! Memory is divided into 64 parts. By default, on a machine with at least 1 GiB, all limits
//! together take at most `BOUNDED_PARTS` of them. The rest is for state that grows with the number
//! of objects, for connections, and for the page cache.
//!
//! | parts | for |
//! |---|---|
//! | 20 | bodies that are being received or sent |
//! | 2 | bodies that may have to be sent again |
//! | 12 | the drives, in equal shares: memtable, run cache, remembered Accepts and log queue |
//! | 2 | shards that are being restored |
//! | 2 | shards on their way into the logs |
//! | 1 | shards on their way into the volumes |
//! | 1 | shards on their way to slow drives |
//! | 4 | the read cache, from 2 GiB of memory on; an operator may give it up to 16 |
//! | 4 | the payloads of calls from other nodes |
//! | 2 | request data that is buffered before it can be processed |
//! | 2 | below 16 GiB of memory, large chunks for a few GETs and for the drives that they read |
//!
//! The sizes of a drive's files follow from its capacity, so that a large drive has tens of
//! thousands of log segments and a few hundred volumes.
//!
//! Tests can set a `scale` of N. A drive's sizes are then computed for N times its capacity, and
//! divided by N. Jobs that take days become N times shorter. A drive of 16 GB can then have as many
//! volumes, runs and merges as one of 16 TB.

use holdfast_drive::{
    DriveOptions, host::supervisor::NodeLimits, lsm::runs::RunSizes, volume::VolumeSizes,
};
use holdfast_engine::Knobs;
use holdfast_fabric::PeerLimits;
use holdfast_types::{
    limits::{
        BATCH_REQUESTS_MAX, CHUNK_BYTES, CHUNK_BYTES_LARGE, CONTROL_MESSAGE_BYTES_MAX,
        UPLOAD_WINDOW_BYTES,
    },
    quorum::DRIVES_MAX,
    view::{DriveSizesView, SizesView},
};

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The most parts out of 64 that all limits take together, on machines of 1 GiB and more.
#[cfg(test)]
pub(crate) const BOUNDED_PARTS: u64 = 53;

/// The ratio of a memtable's memory to the size of its records. It includes the second memtable
/// that fills while the first is written.
const MEMTABLE_FACTOR: u64 = 3;

/// The memory for one Accept that a drive remembers.
const ACCEPT_BYTES: u64 = 176;

/// The further memory that a shard stream takes with large chunks, at its reader and at its drive.
const LARGE_CHUNKS_BYTES: [u64; 2] = [512 * KIB, 768 * KIB];

/// The time from the start of one scrub to the start of the next: a week, as usual for disk arrays.
const SCRUB_EVERY_MICROS: u64 = 7 * 24 * 3600 * 1_000_000;

/// The resources of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MachineResources {
    /// Memory that it may use.
    pub memory_bytes: u64,
    /// The source of that limit: `machine`, `container` or `setting`.
    pub memory_of: &'static str,
    /// Processors that it may use.
    pub processors: usize,
    /// The capacity of each of its drives.
    pub drives: Vec<u64>,
    /// The limit for concurrent requests, if an operator has set it.
    pub requests: Option<usize>,
    /// The size of the read cache, when an operator sets it.
    pub read_cache_bytes: Option<u64>,
    /// The divisor for the sizes of drives; 1 except in tests.
    pub scale: u32,
}

/// The limits and sizes of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Sizes {
    /// The resources that they follow from.
    pub machine: MachineResources,
    /// Concurrent S3 requests. The default is one for each MiB of memory, from 1,024 to 16,384.
    pub requests: usize,
    /// The memory for bodies. Reads and uploads together may take a quarter more.
    pub body_bytes: u64,
    /// Bytes of verified stripes that are kept for further GETs.
    pub read_cache_bytes: u64,
    /// Bytes of bodies whose shards are being restored.
    pub restored_bytes: u64,
    /// Bytes on their way into the logs of all drives.
    pub log_bytes: u64,
    /// Bytes on their way into the volumes of all drives.
    pub stream_bytes: u64,
    /// Bytes of shards on their way to slow drives.
    pub straggler_bytes: u64,
    /// Bytes of other nodes' calls.
    pub peer_bytes: u64,
    /// Concurrent shard streams of other nodes.
    pub peer_streams: usize,
    /// Bytes of requests that are buffered before they are processed: XML bodies, and HTTP/2
    /// uploads that wait.
    pub held_bytes: u64,
    /// Registers that a rebuild works on concurrently while there are no client requests.
    pub rebuilt_at_once: usize,
    /// I/O threads for each drive.
    pub io_threads: usize,
    /// Threads for the actors of all drives.
    pub arbiters: usize,
    /// The sizes of each drive, in the order of [`MachineResources::drives`].
    pub drives: Vec<DriveSizes>,
}

/// The units in which bodies cross connections. Larger units save system calls, copies and
/// wake-ups. They cost memory, because every stream and every paused client holds a few buffers of
/// these sizes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TransferSizes {
    /// One read of a shard, one frame between nodes, and one write to a client.
    pub chunk_bytes: usize,
    /// The bytes that an accepted TLS connection encrypts before it writes to its socket.
    pub tls_write_bytes: usize,
    /// One read of a request body on HTTP/1, which an idle connection may keep as its buffer.
    pub body_read_bytes: usize,
    /// The largest HTTP/2 frame that is received.
    pub frame_bytes: u32,
    /// A new connection gets large buffers while at most this many clients are connected.
    pub large_connections: usize,
}

impl TransferSizes {
    /// The sizes for little memory, or many connections.
    pub const SMALL: Self = Self {
        chunk_bytes: CHUNK_BYTES,
        tls_write_bytes: 64 << 10,
        body_read_bytes: 64 << 10,
        frame_bytes: holdfast_fabric::settings::FRAME_BYTES,
        large_connections: 0,
    };

    const LARGE: Self =
        Self { chunk_bytes: CHUNK_BYTES_LARGE, tls_write_bytes: 256 << 10, ..Self::SMALL };

    /// The sizes for a node with this much memory.
    pub const fn of(memory_bytes: u64) -> Self {
        let sizes = if memory_bytes >= 16 * GIB { Self::LARGE } else { Self::SMALL };
        // Large buffers take about 1 MiB per connection, so this limits them to 1/32 of the memory.
        Self { large_connections: (memory_bytes / (32 * MIB)) as usize, ..sizes }
    }

    /// The sizes for a new connection, given the number of client `connections` including this one.
    pub const fn for_connection(self, connections: usize) -> Self {
        if connections > self.large_connections {
            return self;
        }
        // A frame is half of an upload's HTTP/2 flow-control window, so that the client can send
        // the next frame while this node reads the current one.
        let frame_bytes = UPLOAD_WINDOW_BYTES / 2;
        // A paused client keeps the chunks of one write, so fewer connections get large writes.
        let is_few = connections <= self.large_connections / 2;
        let chunk_bytes = if is_few { CHUNK_BYTES_LARGE } else { self.chunk_bytes };
        Self { chunk_bytes, body_read_bytes: 512 << 10, frame_bytes, ..self }
    }
}

/// The sizes of a drive.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DriveSizes {
    /// Its capacity.
    pub capacity_bytes: u64,
    /// The size of a log segment.
    pub segment_bytes: u64,
    /// The sizes of the first volume and of the largest ones, and the space that stays free.
    pub volumes: VolumeSizes,
    /// The most bytes of records that the memtable holds before it is written as a sorted run.
    pub overlay_bytes: u64,
    /// The sizes of runs, and of the steps of their merges.
    pub runs: RunSizes,
    /// Bytes that may wait for the log.
    pub pending_bytes: u64,
    /// Bytes of the cache for blocks of runs.
    pub cache_bytes: u64,
    /// The number of recent Accepts that the drive remembers.
    pub accepts: u64,
    /// The speed at which data is moved out of fragmented volumes.
    pub move_bytes_per_second: u64,
    /// The time from the start of one scrub to the start of the next.
    pub scrub_every_micros: u64,
    /// The divisor for sizes, with which a small drive behaves like a large one.
    pub scale: u32,
}

impl Sizes {
    /// The sizes for a machine.
    #[must_use]
    pub fn of(machine: MachineResources) -> Self {
        let parts = |parts: u64| machine.memory_bytes / 64 * parts;
        let count = machine.drives.len().max(1);
        let part = parts(12) / count as u64;
        let scale = u64::from(machine.scale.max(1));
        let drive = |capacity: &u64| DriveSizes::of(*capacity, part, scale);
        let usual = (machine.memory_bytes / MIB).clamp(1_024, 16_384) as usize;
        // Below 2 GiB, the cache would hold too little to be worth the cost of copying data into
        // it.
        let read_cache = if machine.memory_bytes >= 2 * GIB { parts(4) } else { 0 };
        Self {
            read_cache_bytes: machine.read_cache_bytes.unwrap_or(read_cache).min(parts(16)),
            requests: machine.requests.unwrap_or(usual),
            body_bytes: parts(16).clamp(64 * MIB, 128 * GIB),
            restored_bytes: parts(2).clamp(16 * MIB, 16 * GIB),
            // The longest message has to fit.
            log_bytes: parts(2).clamp(CONTROL_MESSAGE_BYTES_MAX as u64, 8 * GIB),
            // A link of 200 Gbit/s fills the upper limit of 1 GiB in 40 ms. A larger buffer would
            // only hold data that can wait at the clients.
            stream_bytes: parts(1).clamp(8 * MIB, GIB),
            straggler_bytes: parts(1).clamp(8 * MIB, 4 * GIB),
            peer_bytes: parts(4).clamp(2 * CONTROL_MESSAGE_BYTES_MAX as u64, 8 * GIB),
            // Each transfer with another node uses one stream each way, and there may be many
            // nodes.
            peer_streams: (machine.memory_bytes / (16 * MIB)).clamp(1_024, 65_536) as usize,
            // The minimum holds ten of the longest XML documents.
            held_bytes: parts(2).clamp(80 * MIB, GIB),
            // Each register waits for several syncs in a row, and registers that are rebuilt
            // concurrently share those syncs.
            rebuilt_at_once: (8 * machine.processors).clamp(16, 512),
            // A few concurrent requests of half a megabyte keep a device busy. A fast device needs
            // a few more.
            io_threads: (machine.processors / count).clamp(4, 16),
            // With more threads than half the number of processors, the threads cost more in
            // wake-ups than they gain.
            arbiters: (machine.processors / 2).clamp(count.div_ceil(4), count),
            drives: machine.drives.iter().map(drive).collect(),
            machine,
        }
    }

    /// The memory that all limits take together.
    #[must_use]
    pub fn bounded_bytes(&self) -> u64 {
        let drives = self.drives.iter().map(DriveSizes::memory_bytes).sum::<u64>();
        // The engine allows bodies 10/8 of `body_bytes`, and another 1/8 for bodies that may have
        // to be sent again.
        let bodies = self.body_bytes / 8 * 11 + self.read_cache_bytes;
        let shards = self.log_bytes + self.stream_bytes + self.straggler_bytes;
        let peers = self.peer_bytes + 2 * self.large_chunks_bytes();
        bodies + self.restored_bytes + shards + drives + peers + self.held_bytes / 8 * 9
    }

    /// The memory for large chunks at each end of the streams, unless all chunks are large anyway.
    const fn large_chunks_bytes(&self) -> u64 {
        if self.chunk_bytes() < CHUNK_BYTES_LARGE { self.machine.memory_bytes / 64 } else { 0 }
    }

    const fn chunk_bytes(&self) -> usize {
        TransferSizes::of(self.machine.memory_bytes).chunk_bytes
    }

    /// The limits of the engine in a cluster of `nodes` such machines.
    #[must_use]
    pub fn knobs(&self, nodes: usize) -> Knobs {
        // An upload has a stream to every other node of its erasure set.
        let streams_per_upload = nodes.saturating_sub(1).min(DRIVES_MAX.into());
        Knobs {
            peer_uploads_max: self
                .peer_streams
                .checked_div(streams_per_upload)
                .unwrap_or(usize::MAX),
            body_bytes_max: count(self.body_bytes),
            read_cache_bytes: self.read_cache_bytes,
            // A stream's flow-control window is two chunks.
            extra_window_bytes: 2 * (self.chunk_bytes() - CHUNK_BYTES) as u64,
            large_chunk_streams: self.large_chunks_bytes() / LARGE_CHUNKS_BYTES[0],
            // The other half of the request permits is for requests that need little memory.
            streams_waiting_max: self.requests / 2,
            restored_bytes_max: count(self.restored_bytes),
            rebuilt_at_once: self.rebuilt_at_once,
            stragglers_max: 4 * self.requests,
            straggler_bytes_max: count(self.straggler_bytes),
            ..Knobs::default()
        }
    }

    /// The limits for requests from other nodes.
    #[must_use]
    pub fn peers(&self) -> PeerLimits {
        PeerLimits {
            calls: 4 * self.requests,
            call_bytes: count(self.peer_bytes),
            streams: self.peer_streams,
        }
    }

    /// The limits of the node's drives.
    #[must_use]
    pub fn limits(&self) -> NodeLimits {
        let all_drives = 2 * self.requests * self.drives.len().max(1);
        NodeLimits {
            operations: all_drives.max(2 * BATCH_REQUESTS_MAX),
            inline_bytes: count(self.log_bytes),
            bulk_bytes: count(self.stream_bytes),
            read_chunk_bytes: self.chunk_bytes(),
            large_chunk_reads: count(self.large_chunks_bytes() / LARGE_CHUNKS_BYTES[1]),
            io_threads: self.io_threads,
            ..NodeLimits::default()
        }
    }

    /// The sizes as operators see them, without the open file limits, which do not follow from the
    /// machine's size. `paths` are the drives' directories.
    #[must_use]
    pub fn view(&self, node: &str, paths: &[String]) -> SizesView {
        let drive = |(path, drive): (&String, &DriveSizes)| DriveSizesView {
            path: path.clone(),
            capacity_bytes: drive.capacity_bytes,
            segment_bytes: drive.segment_bytes,
            volume_bytes: drive.volumes.max,
            overlay_bytes: drive.overlay_bytes,
            cache_bytes: drive.cache_bytes,
            reserve_bytes: drive.volumes.reserve,
            scrub_every_seconds: drive.scrub_every_micros / 1_000_000,
            ..DriveSizesView::default()
        };
        SizesView {
            node: node.to_owned(),
            memory_bytes: self.machine.memory_bytes,
            memory_of: self.machine.memory_of.to_owned(),
            processors: self.machine.processors as u64,
            scale: self.machine.scale.into(),
            requests: self.requests as u64,
            body_bytes: self.body_bytes,
            restored_bytes: self.restored_bytes,
            log_bytes: self.log_bytes,
            stream_bytes: self.stream_bytes,
            peer_bytes: self.peer_bytes,
            held_bytes: self.held_bytes,
            rebuilt_at_once: self.rebuilt_at_once as u64,
            bounded_bytes: self.bounded_bytes(),
            drives: paths.iter().zip(&self.drives).map(drive).collect(),
            ..SizesView::default()
        }
    }
}

impl DriveSizes {
    /// The sizes of a drive of `capacity` bytes that has `memory` bytes of the node's memory.
    fn of(capacity: u64, memory: u64, scale: u64) -> Self {
        let whole = capacity.saturating_mul(scale);
        // `grain` is the base value for several sizes. It is 16 MiB at 1 TB and 256 MiB at 15 TB.
        let grain = (whole >> 16).next_power_of_two();
        let volume = (whole >> 9).next_power_of_two().clamp(GIB, 32 * GIB);
        let reserve = (whole >> 10).clamp(256 * MIB, 16 * GIB);
        // Shrink the sizes for a drive of 512 MiB or less, because the usual files and reserve
        // would fill it. An unknown capacity is 0, and shrinks nothing.
        let divisor = GIB.checked_div(capacity).unwrap_or(1).next_power_of_two().max(scale);
        let memtable = grain.clamp(32 * MIB, 256 * MIB) / divisor;
        let memtable = memtable.min(memory / (2 * MEMTABLE_FACTOR)).max(128 * KIB);
        let pending = (memory / 8).clamp(4 * MIB, 64 * MIB);
        let accepts = (memory / 8 / ACCEPT_BYTES).clamp(20_000, 10_000_000);
        let taken = MEMTABLE_FACTOR * memtable + pending + accepts * ACCEPT_BYTES;
        let left = memory.saturating_sub(taken);
        let runs = RunSizes::default();
        Self {
            capacity_bytes: capacity,
            // The longest record has to fit: its metadata and an inline shard.
            segment_bytes: (grain.clamp(16 * MIB, 256 * MIB) / divisor).max(2 * MIB),
            volumes: VolumeSizes {
                first: (64 * MIB / divisor).max(MIB),
                max: (volume / divisor).max(4 * MIB),
                reserve: (reserve / divisor).max(8 * MIB),
            },
            overlay_bytes: memtable,
            runs: RunSizes { step_bytes: (runs.step_bytes / divisor).max(64 * KIB), ..runs },
            pending_bytes: pending,
            cache_bytes: left.min((whole >> 11) / scale).max(MIB),
            accepts,
            // This ranges from a quarter of a hard disk's speed to a tenth of a fast device's.
            move_bytes_per_second: grain.clamp(32 * MIB, 256 * MIB),
            scrub_every_micros: SCRUB_EVERY_MICROS / scale,
            scale: u32::try_from(scale).unwrap_or(u32::MAX),
        }
    }

    /// The sizes while the drive shares its disk with another. On a disk of a few GiB, files of the
    /// usual sizes would leave too little space to move objects between the two drives.
    pub(crate) fn on_shared_disk(mut self) -> Self {
        self.segment_bytes = self.segment_bytes.min(shared_segment_bytes(self.capacity_bytes));
        self.volumes.first = self.volumes.first.min(4 * shared_segment_bytes(self.capacity_bytes));
        self
    }

    /// The bytes that objects can use: the capacity less the reserve. A drive that is hardly larger
    /// than its reserve still takes small objects, so the result is at least an eighth of the
    /// capacity.
    #[must_use]
    pub fn usable_bytes(&self) -> u64 {
        self.capacity_bytes.saturating_sub(self.volumes.reserve).max(self.capacity_bytes / 8)
    }

    const fn memory_bytes(&self) -> u64 {
        let accepts = self.accepts * ACCEPT_BYTES;
        MEMTABLE_FACTOR * self.overlay_bytes + self.pending_bytes + accepts + self.cache_bytes
    }

    /// The options that such a drive is opened with.
    #[must_use]
    pub fn options(&self) -> DriveOptions {
        let usual = DriveOptions::default();
        DriveOptions {
            replay_micros_max: (usual.replay_micros_max / u64::from(self.scale)).max(500),
            segment_bytes: self.segment_bytes,
            volumes: self.volumes,
            memtable_bytes_max: self.overlay_bytes,
            pending_bytes_max: count(self.pending_bytes),
            run_cache_bytes: count(self.cache_bytes),
            runs: self.runs,
            accepts_max: count(self.accepts),
            move_bytes_per_second: self.move_bytes_per_second,
            scrub_every_micros: Some(self.scrub_every_micros),
            scale: self.scale,
            ..usual
        }
    }
}

/// The largest log segment on a disk of this size that two drives share.
pub(crate) fn shared_segment_bytes(capacity: u64) -> u64 {
    (capacity >> 9).next_power_of_two().max(2 * MIB)
}

fn count(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TB: u64 = 1_000_000_000_000;

    fn sizes(memory_bytes: u64, processors: usize, drives: &[u64]) -> Sizes {
        let drives = drives.to_vec();
        Sizes::of(MachineResources {
            memory_bytes,
            memory_of: "machine",
            processors,
            drives,
            requests: None,
            read_cache_bytes: None,
            scale: 1,
        })
    }

    fn machines() -> [Sizes; 6] {
        [
            sizes(GIB, 2, &[TB / 10]),
            sizes(GIB, 2, &[TB / 40; 4]),
            sizes(8 * GIB, 8, &[TB / 4; 4]),
            sizes(16 * GIB, 8, &[TB; 4]),
            sizes(512 * GIB, 128, &[15_360_000_000_000; 8]),
            sizes(4096 * GIB, 512, &[4 * 15_360_000_000_000; 32]),
        ]
    }

    /// On machines of all sizes, the limits together stay within `BOUNDED_PARTS` of the memory.
    #[test]
    fn bounds_fit_the_memory() {
        for sizes in machines() {
            let (bounded, memory) = (sizes.bounded_bytes(), sizes.machine.memory_bytes);
            assert!(bounded <= memory / 64 * BOUNDED_PARTS, "{bounded} of {memory}: {sizes:?}");
        }
    }

    /// The sizes match the numbers in the documentation.
    #[test]
    fn machines_have_their_sizes() {
        let reported = machines().map(|sizes| {
            let drive = sizes.drives[0];
            let node = (sizes.requests, sizes.body_bytes / MIB, sizes.log_bytes / MIB);
            let files = (drive.segment_bytes / MIB, drive.volumes.max / GIB);
            (node, files, (drive.overlay_bytes / MIB, drive.cache_bytes / MIB))
        });
        assert_eq!(reported[0], ((1024, 256, 32), (16, 1), (32, 46)));
        assert_eq!(reported[1], ((1024, 256, 32), (16, 1), (8, 11)));
        assert_eq!(reported[2], ((8192, 2048, 256), (16, 1), (32, 116)));
        assert_eq!(reported[3], ((16_384, 4096, 512), (16, 2), (32, 465)));
        assert_eq!(reported[4], ((16_384, 131_072, 8192), (256, 32), (256, 7152)));
    }

    /// Limits that suit small machines must not hold a large one back. For example, 1 GiB of body
    /// buffers would allow only 21 concurrent transfers of 256 MiB.
    #[test]
    fn large_nodes_take_on_much() {
        let [.., node, _] = machines();
        let transfer = holdfast_types::Geometry::new(12, 16, 256 << 20).stripe_bytes() * 4;
        assert!(node.body_bytes / transfer > 2_000);
        assert!(node.rebuilt_at_once == 512 && node.io_threads == 16);
        let files = node.drives[0].capacity_bytes / node.drives[0].volumes.max;
        assert!(files < 1_000, "{files} volumes");
    }

    #[test]
    fn the_read_cache_follows_the_memory_and_takes_at_most_a_quarter() {
        let mebibytes = machines().map(|sizes| sizes.read_cache_bytes / MIB);
        assert_eq!(mebibytes[..5], [0, 0, 512, 1024, 32_768]);
        for (set, expected) in [(0, 0), (GIB, GIB), (100 * GIB, 2 * GIB)] {
            let machine = sizes(8 * GIB, 8, &[TB]).machine;
            let sizes = Sizes::of(MachineResources { read_cache_bytes: Some(set), ..machine });
            assert_eq!(sizes.knobs(1).read_cache_bytes, expected);
            assert!(sizes.bounded_bytes() < 8 * GIB);
        }
    }

    #[test]
    fn a_small_node_has_large_chunks_for_a_few_streams_and_connections() {
        let streams = |memory| {
            let sizes = sizes(memory, 2, &[TB]);
            (sizes.knobs(4).large_chunk_streams, sizes.limits().large_chunk_reads)
        };
        assert_eq!([GIB, 4 * GIB, 16 * GIB].map(streams), [(32, 21), (128, 85), (0, 0)]);
        let write = |count| TransferSizes::of(4 * GIB).for_connection(count).chunk_bytes;
        assert_eq!([64, 65].map(write), [CHUNK_BYTES_LARGE, CHUNK_BYTES]);
    }

    #[test]
    fn each_drive_has_its_own_arbiter_given_two_processors_for_it() {
        let arbiters = |processors, drives| sizes(GIB, processors, &vec![TB; drives]).arbiters;
        assert_eq!([arbiters(128, 8), arbiters(16, 8), arbiters(8, 8)], [8, 8, 4]);
        assert_eq!([arbiters(2, 4), arbiters(2, 16), arbiters(1, 0)], [1, 4, 1]);
    }

    /// A 15 GB drive at a scale of 1024 has the same ratios of capacity to volume, reserve and
    /// memtable size as a 15 TB drive.
    #[test]
    fn a_scaled_drive_behaves_as_a_large_one() {
        let large = DriveSizes::of(15 * TB, 12 * GIB, 1);
        let small = DriveSizes::of(15 * TB / 1024, 12 * GIB, 1024);
        let counts = |drive: &DriveSizes| {
            let of = |bytes: u64| drive.capacity_bytes / bytes;
            [of(drive.volumes.max), of(drive.volumes.reserve), of(drive.overlay_bytes)]
        };
        assert_eq!(counts(&large), counts(&small));
        assert_eq!(small.options().replay_micros_max, large.options().replay_micros_max / 1024);
        assert!(small.capacity_bytes / small.segment_bytes > 5_000);
        assert_eq!(small.scrub_every_micros, large.scrub_every_micros / 1024);
    }

    /// The sizes are usable on a machine without drives, or whose drives do not report their size.
    #[test]
    fn nothing_known_is_a_small_machine() {
        for drives in [vec![], vec![0, 0]] {
            let none = sizes(0, 0, &[]).machine;
            let sizes = Sizes::of(MachineResources { drives, scale: 0, ..none });
            assert!(sizes.requests > 0 && sizes.body_bytes > 0 && sizes.io_threads > 0);
            for drive in &sizes.drives {
                assert!(drive.segment_bytes > 0 && drive.volumes.first <= drive.volumes.max);
            }
        }
    }
}
