//! The options that `testbed simulate` passes on to each seed.

use clap::{ValueEnum, builder::PossibleValuesParser};
use holdfast_types::sabotage::BUGS;

const ALL_REPLICATION: &str = "one-way,two-way,mirror,site,switch,promote,restore,abandon,rename,\
                               expire,full,unreadable,mistake";

const ALL_DISASTERS: &str =
    "bad-sector,full-drive,rollback,full-cluster,slow-drive,partial-partition";

const ALL_TIER_FAULTS: &str = "down,stall,slow,lossy,errors,late,wrong-reads,wrong-writes";

/// Nodes times drives of a pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum PoolShape {
    #[value(name = "4x1")]
    FourByOne,
    #[value(name = "1x4")]
    OneByFour,
    #[value(name = "3x1")]
    ThreeByOne,
    #[value(name = "3x2")]
    ThreeByTwo,
    #[value(name = "4x4")]
    FourByFour,
}

/// The parity of the pools.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum PoolParity {
    /// The daemon's default.
    Default,
    /// One drive. A disaster takes `node` instead.
    One,
    /// The drives of one node, at most half of the set.
    Node,
    /// Half of the set.
    Half,
}

/// What clients and operators do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Workload {
    /// Reads, listings, deletes, and plain and conditional writes.
    Objects,
    /// Objects, also written by multipart uploads.
    Uploads,
    /// Objects, also written by copies.
    Copies,
    /// Objects in a bucket whose versioning is suspended.
    Suspended,
    /// Objects whose events go to a webhook that has an outage.
    Events,
    /// Versions and delete markers that are written, read, listed and deleted.
    Versions,
    /// Versions with retention and legal holds.
    Locks,
    /// Versions that are read only at the end.
    Writers,
    /// Versions, and a rule that expires some.
    Lifecycle,
    /// One client that writes each key once, and soon reads it back.
    Ingest,
    /// SSE-S3 for half of the writes.
    Encryption,
    /// Most bodies have 16 to 400 KB, so they are encoded at full width.
    Large,
    /// Buckets that are created and deleted while they are used.
    Buckets,
    /// A second pool replaces the first, which is removed as soon as it is reported retired.
    Pools,
}

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum FaultKind {
    /// Requests without a fault.
    None,
    /// A node is killed. If it has several drives, one of them may hang first.
    Kill,
    /// A node is stopped gracefully.
    Stop,
    /// The nodes restart in turn, each as soon as the previous one is ready.
    Rolling,
    /// A node loses power, and its peers get no reset.
    PowerCut,
    /// All nodes lose power.
    Blackout,
    /// One link delivers nothing.
    Hold,
    /// One or two nodes are cut off from the rest. Clients reach both sides.
    Partition,
    /// The connections between two nodes break.
    Reset,
    /// A node's clock jumps, and later jumps back.
    Skew,
    /// A drive is slow.
    Slow,
    /// A drive hangs.
    Hang,
    /// A drive has no space left.
    Full,
    /// Blocks of a drive are corrupted.
    Corrupt,
    /// A drive loses all its files.
    Wipe,
    /// A node is killed, and a drive returns to a snapshot. With two pools, it is wiped instead.
    Rollback,
}

/// A fault that lasts until the operator repairs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Disaster {
    /// A node's disks are lost, and an object has a bad sector on another node.
    BadSector,
    /// A node's disks are lost while a drive of another node is full.
    FullDrive,
    /// A node returns from a snapshot, on drives that are 60 % full.
    Rollback,
    /// Clients fill the cluster while a node is off, so their objects have extra parity.
    FullCluster,
    /// A drive stays slow.
    SlowDrive,
    /// Two nodes cannot reach each other, and the operator asks a third one.
    PartialPartition,
}

/// How two clusters replicate, or which incident they have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Replication {
    /// A bucket rule.
    OneWay,
    /// A bucket rule in each direction. Clients change the same versions at both sides.
    TwoWay,
    /// A mirror, with deletes, of a bucket without versioning.
    Mirror,
    /// A standby site.
    Site,
    /// A standby site that swaps roles with its primary.
    Switch,
    /// A standby site that is promoted while its primary is cut off. The primary then rejoins.
    Promote,
    /// The destination is too small until objects are deleted at the source.
    Full,
    /// The source cannot read some objects, because their KMS key was removed.
    Unreadable,
    /// One side starts from an older snapshot. The seeds take the setups and sides in turn.
    Restore,
    /// One side abandons a pool.
    Abandon,
    /// Objects are copied and deleted until the source is cut off.
    Rename,
    /// A standby site is promoted by mistake, and the operator takes that back.
    Mistake,
    /// Lifecycle rules expire objects that the destination lacks.
    Expire,
}

/// What goes wrong between two clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum WanFaultKind {
    /// Requests without a fault.
    None,
    /// No request arrives.
    Cut,
    /// No request arrives at one of the clusters.
    OneWayCut,
    /// Requests wait until the fault ends.
    Stall,
    /// Some requests and some responses are lost.
    Lossy,
    /// Some writes fail for their sender, and arrive up to 40 s later.
    Late,
    /// The same for all deletes and no other write, so that deletes find no writes to wait for.
    LateDeletes,
    /// Some writes fail for their sender, and arrive after all tombstones are purged.
    VeryLate,
    /// The requests of one node fail, from the setup until the last wave has ended.
    NodeCut,
    /// The same, but they get no response.
    NodeStall,
}

/// What goes wrong with a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum TierFaultKind {
    /// Requests without a fault.
    None,
    /// No request arrives.
    Down,
    /// Requests wait until the fault ends.
    Stall,
    /// Each request takes up to a second.
    Slow,
    /// Some requests and some responses are lost.
    Lossy,
    /// Some requests get 403, 500, 503 or 507.
    Errors,
    /// Some writes and deletes fail for their sender, and arrive up to four days later.
    Late,
    /// Some reads return wrong bytes, a false 404 or an empty listing.
    WrongReads,
    /// Some uploads succeed, but store wrong bytes or nothing.
    WrongWrites,
}

/// Limits on what a seed picks.
#[derive(Clone, Debug, Default, clap::Args)]
pub(super) struct Selection {
    /// Pick one of these shapes (nodes x drives).
    #[arg(long, value_delimiter = ',')]
    pub shapes: Vec<PoolShape>,
    /// Pick one of these parities. Without it, some seeds from 1000 on pick one.
    #[arg(long, value_delimiter = ',')]
    pub parities: Vec<PoolParity>,
    /// Run exactly these workloads.
    #[arg(long, value_delimiter = ',')]
    pub workloads: Vec<Workload>,
    /// Leave these workloads out.
    #[arg(long, value_delimiter = ',', hide_possible_values = true)]
    pub without_workloads: Vec<Workload>,
    /// Pick only faults of these kinds. A single node gets no faults of links.
    #[arg(long, value_delimiter = ',')]
    pub faults: Vec<FaultKind>,
    /// Leave faults of these kinds out.
    #[arg(long, value_delimiter = ',', hide_possible_values = true)]
    pub without_faults: Vec<FaultKind>,
    /// Leave a fault to the operator. The seeds take these disasters in turn, or else all of them.
    #[arg(long, value_delimiter = ',', num_args = 0..=1, default_missing_value = ALL_DISASTERS)]
    #[arg(conflicts_with_all = ["workloads", "without_workloads", "faults", "without_faults"])]
    #[arg(conflicts_with_all = ["replication", "drop_faults", "clients", "burst", "overlap"])]
    pub disasters: Vec<Disaster>,
    /// Run two clusters. The seeds take these kinds of replication in turn, or else all kinds.
    #[arg(long, value_delimiter = ',', num_args = 0..=1, default_missing_value = ALL_REPLICATION)]
    #[arg(conflicts_with_all = ["workloads", "without_workloads"])]
    pub replication: Vec<Replication>,
    /// Pick only these faults of the network between two clusters.
    #[arg(long, value_delimiter = ',', requires = "replication")]
    pub wan_faults: Vec<WanFaultKind>,
    /// Move versions to a tier that has these faults, or else all kinds.
    #[arg(long, value_delimiter = ',', num_args = 0..=1, default_missing_value = ALL_TIER_FAULTS)]
    #[arg(conflicts_with_all = ["workloads", "without_workloads", "disasters", "replication"])]
    pub tiers: Vec<TierFaultKind>,
    /// Leave out the faults with these numbers, as a failure prints them.
    #[arg(long, value_delimiter = ',')]
    pub drop_faults: Vec<usize>,
    /// Number of clients of objects, and of versions.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=16))]
    pub clients: Option<u64>,
    /// Number of operations around each start and end of a fault.
    #[arg(long, value_parser = clap::value_parser!(u16).range(4..=200))]
    pub burst: Option<u16>,
    /// The most faults at a time.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=8))]
    pub overlap: Option<u8>,
    /// Plant a bug in the nodes.
    #[arg(long, value_parser = PossibleValuesParser::new(BUGS.map(|bug| bug.1)))]
    pub sabotage: Option<String>,
    /// Print the nodes' logs with this filter, such as `info`.
    #[arg(long)]
    pub log: Option<String>,
}

impl Selection {
    /// Refuses options that would run something other than what they name.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let is_left_out = |workload| self.without_workloads.contains(workload);
        anyhow::ensure!(
            self.workloads.is_empty() || !self.workloads.iter().all(is_left_out),
            "--without-workloads leaves none of --workloads"
        );
        let is_left_out = |fault| self.without_faults.contains(fault);
        anyhow::ensure!(
            self.faults.is_empty() || !self.faults.iter().all(is_left_out),
            "--without-faults leaves none of --faults; for a run without faults, use --faults none"
        );
        anyhow::ensure!(
            (self.replication.is_empty() && self.tiers.is_empty())
                || !self.faults.contains(&FaultKind::Corrupt),
            "--replication or --tiers does not corrupt drives; remove corrupt from --faults"
        );
        anyhow::ensure!(
            self.disasters.is_empty() || !self.shapes.contains(&PoolShape::OneByFour),
            "--disasters needs several nodes; remove 1x4 from --shapes"
        );
        Ok(())
    }

    /// Whether no option limits what a seed picks.
    pub(super) fn is_free(&self) -> bool {
        Self { sabotage: None, log: None, ..self.clone() }.arguments().is_empty()
    }

    /// The arguments that give this selection.
    pub(super) fn arguments(&self) -> Vec<String> {
        let options: [(&str, Vec<String>); 16] = [
            ("shapes", self.shapes.iter().map(name_of).collect()),
            ("parities", self.parities.iter().map(name_of).collect()),
            ("workloads", self.workloads.iter().map(name_of).collect()),
            ("without-workloads", self.without_workloads.iter().map(name_of).collect()),
            ("faults", self.faults.iter().map(name_of).collect()),
            ("without-faults", self.without_faults.iter().map(name_of).collect()),
            ("disasters", self.disasters.iter().map(name_of).collect()),
            ("replication", self.replication.iter().map(name_of).collect()),
            ("wan-faults", self.wan_faults.iter().map(name_of).collect()),
            ("tiers", self.tiers.iter().map(name_of).collect()),
            ("drop-faults", self.drop_faults.iter().map(usize::to_string).collect()),
            ("clients", self.clients.iter().map(u64::to_string).collect()),
            ("burst", self.burst.iter().map(u16::to_string).collect()),
            ("overlap", self.overlap.iter().map(u8::to_string).collect()),
            ("sabotage", self.sabotage.iter().cloned().collect()),
            ("log", self.log.iter().cloned().collect()),
        ];
        let given = options.into_iter().filter(|(_, values)| !values.is_empty());
        given.flat_map(|(name, values)| [format!("--{name}"), values.join(",")]).collect()
    }
}

/// The name of a value on the command line.
pub(super) fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no variant is skipped").get_name().to_owned()
}
