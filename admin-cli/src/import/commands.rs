//! The command line of `adminctl import`.

use std::path::PathBuf;

use clap::{Args, Subcommand, builder::PossibleValuesParser};

use super::{settings::optional_settings, unknown::UnknownKind};
use crate::client::REGION;

#[derive(Subcommand)]
pub(crate) enum ImportCommand {
    /// Count what would be copied, and name what cannot be. Changes nothing.
    Plan(ImportArgs),
    /// Copy what differs. It can be interrupted and repeated at any time.
    ///
    /// Creates the buckets and marks them as importing. Clients cannot write to them until
    /// `finish`. Versions that were deleted at the source are removed, unless they are a large
    /// share of their bucket.
    Run {
        #[command(flatten)]
        import: ImportArgs,
        /// Also find changed tags and locks on a source other than MinIO, with requests for each
        /// version.
        #[arg(long)]
        last_pass: bool,
        /// Also read all bytes on both sides, and replace a copy that differs if the source's bytes
        /// match their ETag.
        #[arg(long)]
        content: bool,
    },
    /// Compare both sides, and exit with code 0 only if there are no differences.
    Verify {
        #[command(flatten)]
        import: ImportArgs,
        /// Also read and compare all bytes on both sides.
        #[arg(long)]
        content: bool,
    },
    /// Verify, and open the buckets to clients if there are no differences.
    ///
    /// No import can write to these buckets afterwards.
    Finish {
        #[command(flatten)]
        import: ImportArgs,
        /// Do not verify, or contact the source. Use it to accept differences, or to give up an
        /// import and delete its buckets.
        #[arg(long)]
        force: bool,
    },
}

#[derive(Args)]
pub(crate) struct ImportArgs {
    /// S3 endpoint of the source, such as http://minio:9000, or the directory that `holdfastd
    /// salvage` has written. Use the same one every time.
    ///
    /// A server's credentials are read from the environment variables SOURCE_ACCESS_KEY and
    /// SOURCE_SECRET_KEY. Importing users needs MinIO's root user or an administrator.
    #[arg(value_name = "SOURCE_URL", required_unless_present = "drives")]
    pub(super) source: Option<String>,
    /// Read the drives of a stopped MinIO instead of a server, such as '/old/d{1...4}'.
    ///
    /// Name the drives of all pools in any order, or a directory that contains them. They are not
    /// changed.
    #[arg(long, num_args = 1.., value_name = "DIR")]
    #[arg(conflicts_with_all = ["source", "source_ca", "keys"])]
    pub(super) drives: Vec<String>,
    /// Exit when the parent process does. A node passes it for HOLDFAST_IMPORT_FROM.
    #[arg(long, hide = true)]
    pub(super) exit_with_parent: bool,
    /// Region of the source.
    #[arg(long, default_value = REGION, value_name = "REGION")]
    pub(super) source_region: String,
    /// CA certificate (PEM) for an https:// source. Defaults to the system's CAs.
    #[arg(long, value_name = "FILE")]
    pub(super) source_ca: Option<PathBuf>,
    /// Only this bucket, and no users. Can be repeated.
    #[arg(long = "bucket", value_name = "NAME")]
    pub(super) buckets: Vec<String>,
    /// Only keys with this prefix, to split a bucket among several processes.
    #[arg(long, requires = "buckets")]
    pub(super) prefix: Option<String>,
    /// Also import the current versions of these keys, which MinIO may hide from listings. The file
    /// has one BUCKET/KEY on each line.
    #[arg(long, value_name = "FILE")]
    pub(super) keys: Option<PathBuf>,
    /// Number of objects or parts that are transferred at once.
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(super) workers: u16,
    /// Encrypt SSE-KMS objects with this key, instead of the key with the source's name.
    #[arg(long, value_name = "NAME")]
    pub(super) kms_key: Option<String>,
    /// Neither import nor compare this bucket setting. Can be repeated.
    #[arg(
        long = "skip-setting",
        value_name = "NAME",
        value_parser = PossibleValuesParser::new(optional_settings())
    )]
    pub(super) skipped_settings: Vec<String>,
    /// Follow a source that is a different server than in earlier passes, has recreated a bucket,
    /// or has gone back to older objects.
    #[arg(long)]
    pub(super) accept_new_source: bool,
    /// Remove the versions that the source no longer has, even if they are more than a quarter of a
    /// bucket.
    #[arg(long)]
    pub(super) allow_mass_delete: bool,
    /// Go on with a warning if the source leaves this unknown. Can be repeated.
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    pub(super) accept_unknown: Vec<UnknownKind>,
    /// Import users although the import is finished. This overwrites later changes to them.
    #[arg(long, conflicts_with_all = ["skip_users", "buckets"])]
    pub(super) update_users: bool,
    /// Leave out users, groups, policies and access keys.
    #[arg(long)]
    pub(super) skip_users: bool,
    /// Remove the users, groups, policies and access keys that the source does not have, if they
    /// were created here since the import began.
    #[arg(long, conflicts_with_all = ["skip_users", "buckets"])]
    pub(super) prune_users: bool,
    /// Name of the source's root user, if it is not the access key. That user's access keys are
    /// assigned to this cluster's root user.
    #[arg(long = "root", value_name = "NAME")]
    pub(super) roots: Vec<String>,
    /// Write every problem and warning to this file as JSON lines, followed by the summary.
    #[arg(long, value_name = "FILE")]
    pub(super) report: Option<PathBuf>,
}
