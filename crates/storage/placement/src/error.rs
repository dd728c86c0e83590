//! The errors of volume arguments and layout documents. Operators see them when they first start a
//! cluster, so each has one line for the cause ([`std::fmt::Display`]) and one for the fix
//! ([`PlacementError::cure`]).

use holdfast_types::ErrorClass;

/// Why volume arguments, parity settings, a layout document or a layout change were rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    // ---- errors of arguments and settings ---------------------------------------------------
    /// No arguments at all.
    #[error("invalid volumes: none given")]
    NoVolumes,
    /// Braces that are not `{a...b}`.
    #[error("invalid volume {argument}: braces must contain a range like {{1...8}}")]
    Braces {
        /// The argument.
        argument: String,
    },
    /// Bounds that are neither decimal nor hexadecimal numbers.
    #[error("invalid volume {argument}: {range} is not a range of decimal or hexadecimal numbers")]
    RangeBounds {
        /// The argument.
        argument: String,
        /// The range.
        range: String,
    },
    /// The first bound is above the second.
    #[error("invalid volume {argument}: range {range} ends before it begins")]
    RangeOrder {
        /// The argument.
        argument: String,
        /// The range.
        range: String,
    },
    /// The bounds are zero-padded to different widths.
    #[error("invalid volume {argument}: range {range} pads its bounds to different widths")]
    RangePadding {
        /// The argument.
        argument: String,
        /// The range.
        range: String,
    },
    /// More drives than a cluster may have.
    #[error("invalid volume {argument}: with it, there are more than {max} drives")]
    TooMany {
        /// The argument.
        argument: String,
        /// The limit.
        max: usize,
    },
    /// A scheme other than `http` and `https`.
    #[error("invalid volume {argument}: scheme {scheme} is not supported")]
    Scheme {
        /// The argument.
        argument: String,
        /// The text before `://`.
        scheme: String,
    },
    /// A malformed host or port.
    #[error("invalid volume {argument}: {host} is not a host with an optional port")]
    Host {
        /// The argument.
        argument: String,
        /// The text in the position of the host and port.
        host: String,
    },
    /// A path that is not valid for a drive's directory.
    #[error("invalid volume {argument}: {cause}")]
    Path {
        /// The argument.
        argument: String,
        /// The problem with the path.
        cause: &'static str,
    },
    /// An argument that looks like several volumes, but cannot be split unambiguously.
    #[error(
        "invalid volumes: {argument} looks like a list, but would be used as a single directory \
         name"
    )]
    Separator {
        /// The argument.
        argument: String,
    },
    /// A wildcard that no shell replaced.
    #[error(
        "invalid volume {argument}: no directory has this name, and wildcards are not expanded"
    )]
    Wildcard {
        /// The argument.
        argument: String,
    },
    /// A `~` or a variable that no shell expanded.
    #[error("invalid volume {argument}: ~ and $ are only expanded by a shell")]
    Unexpanded {
        /// The argument.
        argument: String,
    },
    /// A device path instead of a directory.
    #[error("invalid volume {argument}: this is a device path, but a drive must be a directory")]
    Device {
        /// The argument.
        argument: String,
    },
    /// A host without a scheme before it.
    #[error("invalid volume {argument}: it begins with a host name but has no http:// prefix")]
    NoScheme {
        /// The argument.
        argument: String,
    },
    /// A comment after the volumes.
    #[error(
        "invalid volumes: {argument} looks like the start of a comment, but would be used as a \
         volume"
    )]
    Comment {
        /// The comment's first word.
        argument: String,
    },
    /// A relative path among absolute ones, probably the rest of a path that contains a space.
    #[error("invalid volumes: {argument} is not an absolute path, but the others are")]
    Space {
        /// The relative path.
        argument: String,
    },
    /// Arguments with and without ranges.
    #[error("invalid volumes: {pattern} has a range and {plain} has none")]
    MixedNotation {
        /// An argument with a range.
        pattern: String,
        /// An argument without a range.
        plain: String,
    },
    /// Arguments with and without hosts.
    #[error("invalid volumes: {url} names a host and {path} names none")]
    MixedHosts {
        /// An argument with a host.
        url: String,
        /// An argument without a host.
        path: String,
    },
    /// Arguments with http and with https.
    #[error("invalid volumes: {http} does not use TLS, but {https} does")]
    MixedSchemes {
        /// An argument with http.
        http: String,
        /// An argument with https.
        https: String,
    },
    /// The same drive twice.
    #[error("invalid volumes: {endpoint} is listed twice")]
    Duplicate {
        /// The drive.
        endpoint: String,
    },
    /// Two nodes on one host have the same directory.
    #[error("invalid volumes: directory {path} on host {host} is assigned to two nodes")]
    SharedDirectory {
        /// The host.
        host: String,
        /// The directory.
        path: String,
    },
    /// Hosts of one pool with different numbers of drives.
    #[error("cannot form erasure sets: {host} has {have} drives, but {other} has {need}")]
    Uneven {
        /// One node.
        host: String,
        /// The number of drives that `host` has.
        have: usize,
        /// Another node of the pool.
        other: String,
        /// The number of drives that `other` has.
        need: usize,
    },
    /// No set size divides the pool.
    #[error(
        "cannot form erasure sets: {hosts} hosts with {drives} drives each cannot be divided \
         evenly into sets of 2 to 16 drives"
    )]
    SetSize {
        /// The number of hosts in the pool.
        hosts: usize,
        /// The number of drives on each host.
        drives: usize,
    },
    /// A new pool with a directory that the cluster uses.
    #[error("cannot add the pool: {endpoint} is already a drive of pool {pool}")]
    AlreadyMember {
        /// The directory.
        endpoint: String,
        /// Its pool.
        pool: usize,
    },
    /// A setting that is not a parity.
    #[error("invalid parity: {setting} is malformed")]
    ParitySyntax {
        /// The setting and its value.
        setting: String,
    },
    /// A list of parities that does not match the pools.
    #[error("invalid parity: {setting} does not have one value for each pool of the volumes")]
    ParityCount {
        /// The setting and its value.
        setting: String,
    },
    /// A parity that the pool's sets cannot have.
    #[error(
        "invalid parity: {setting} is impossible for pool {pool}, {}",
        describe_range(*.drives)
    )]
    ParityRange {
        /// The setting and its value.
        setting: String,
        /// The pool.
        pool: usize,
        /// The size of its sets.
        drives: u8,
    },
    /// Two settings of one node with different parities.
    #[error("invalid parity: {one} conflicts with {other}")]
    ParityConflict {
        /// One setting and its value.
        one: String,
        /// The other setting and its value.
        other: String,
    },
    /// Two nodes whose settings give a new pool different parities.
    #[error("the nodes disagree on the parity of pool {pool}: {one}, but {other}")]
    ParityDiffers {
        /// The pool.
        pool: usize,
        /// One node and its parity.
        one: String,
        /// Another node and its parity.
        other: String,
    },

    // ---- errors of layout documents and of changes to them ----------------------------------
    /// Not a layout document.
    #[error("invalid layout document: {cause}")]
    DocumentSyntax {
        /// The parser's error.
        cause: String,
    },
    /// A format of another release.
    #[error("invalid layout document: format version {found} is unknown")]
    DocumentVersion {
        /// The version found.
        found: u64,
    },
    /// The document was changed or corrupted after it was written.
    #[error("invalid layout document: checksum differs")]
    DocumentChecksum,
    /// The document is well-formed, but inconsistent.
    #[error("invalid layout document: {cause}")]
    DocumentInvalid {
        /// The inconsistency.
        cause: String,
    },

    /// A counting drive cannot be replaced while another drive of its set is being rebuilt.
    #[error("cannot replace the drive: drive {drive} ({path}) of its set is still being rebuilt")]
    MemberRebuilding {
        /// The drive that is being rebuilt.
        drive: holdfast_types::DriveId,
        /// Its path.
        path: String,
    },
}

impl PlacementError {
    /// The fix, in one line.
    #[must_use]
    pub const fn cure(&self) -> &'static str {
        match self {
            Self::NoVolumes => "specify the drives, for example /mnt/holdfast{1...4}",
            Self::Braces { .. } => "write ranges with three dots, for example {1...8}, not nested",
            Self::RangeBounds { .. } => {
                "give both bounds as decimal digits or hexadecimal digits of one case"
            }
            Self::RangeOrder { .. } => "put the smaller bound first",
            Self::RangePadding { .. } => "pad both bounds to one width, for example {01...16}",
            Self::TooMany { .. } => "check the ranges' bounds",
            Self::Scheme { .. } => "use http://, or https:// with --certs-dir",
            Self::Host { .. } => "write http://host:port/path, without user, query or fragment",
            Self::Path { .. } => "specify the directory of one drive, for example /mnt/holdfast1",
            Self::Separator { .. } => {
                "separate volumes with spaces, or write a range, for example /data/d{1...4}"
            }
            Self::Wildcard { .. } => "write a range, for example /data/d{1...4}",
            Self::Device { .. } => {
                "create a file system on it (mkfs.xfs), mount it, and specify the mount point"
            }
            Self::Unexpanded { .. } => "use the absolute path",
            Self::NoScheme { .. } => "write http://host:port/path, or https://host:port/path",
            Self::Comment { .. } => "put the comment on a line of its own, before the setting",
            Self::Space { .. } => {
                "spaces separate volumes; put quotes around a path that contains a space, or use \
                 a path without spaces"
            }
            Self::MixedNotation { .. } => {
                "specify either every pool as one argument with ranges, or every drive as one \
                 argument without ranges"
            }
            Self::MixedSchemes { .. } => "write https:// for every node, or http:// for every node",
            Self::MixedHosts { .. } => {
                "specify a host for every drive, or for none (a single node)"
            }
            Self::Duplicate { .. } => "list every drive only once",
            Self::SharedDirectory { .. } => "give each node on a host its own directories",
            Self::Uneven { .. } => "give every node of a pool the same number of drives",
            Self::SetSize { .. } => {
                "use host and drive counts that divide evenly into sets, for example 4, 8, 12 or \
                 16 hosts, or split the hosts into several pools"
            }
            Self::AlreadyMember { .. } => {
                "specify only the new pool's drives; `adminctl pool widen` adds drives to a pool, \
                 and `adminctl pool rebalance` fills an empty pool"
            }
            Self::ParitySyntax { .. } => {
                "write the number of parity drives per erasure set, for example HOLDFAST_PARITY=2 \
                 or MINIO_STORAGE_CLASS_STANDARD=EC:2"
            }
            Self::ParityCount { .. } => {
                "give one number for all pools, or a number or `default` for each, as in default,2"
            }
            Self::ParityRange { .. } => "choose a possible parity, or leave it out for the default",
            Self::ParityConflict { .. } => "remove one of the two, or give both the same parity",
            Self::ParityDiffers { .. } => {
                "start all nodes with the same HOLDFAST_PARITY or MINIO_STORAGE_CLASS_STANDARD, \
                 and upgrade those whose release ignores it"
            }
            Self::MemberRebuilding { .. } => {
                "wait until the rebuild finishes, or bring the drive back"
            }
            Self::DocumentVersion { .. } => "run the release that wrote it, or a newer one",
            Self::DocumentSyntax { .. } | Self::DocumentChecksum | Self::DocumentInvalid { .. } => {
                "copy the document from another drive of the cluster; never edit it by hand"
            }
        }
    }

    /// The error's class, which tells the caller how to react.
    #[must_use]
    pub const fn class(&self) -> ErrorClass {
        match self {
            Self::DocumentSyntax { .. } | Self::DocumentChecksum | Self::DocumentInvalid { .. } => {
                ErrorClass::Damaged
            }
            Self::DocumentVersion { .. } => ErrorClass::Unsupported,
            Self::MemberRebuilding { .. } => ErrorClass::Unavailable,
            _ => ErrorClass::Invalid,
        }
    }
}

fn describe_range(drives: u8) -> String {
    match drives {
        1 => "because a single drive has no parity".to_owned(),
        2 | 3 => format!("whose sets of {drives} drives allow only parity 1"),
        _ => format!("whose sets of {drives} drives allow a parity from 1 to {}", drives / 2),
    }
}
