//! `adminctl bucket`: the usage and quotas of buckets.

use clap::Subcommand;
use comfy_table::Cell;
use holdfast_types::{amount::parse_bytes, view::BucketUsageView};

use crate::{
    client::{Client, ClientError},
    tables::{bytes, number, print, table},
};

#[derive(Subcommand)]
pub(crate) enum BucketSubcommand {
    /// Show the objects, versions, delete markers, size and quota of each bucket.
    Usage {
        /// Show only this bucket.
        bucket: Option<String>,
    },
    /// Limit the size of a bucket.
    #[command(subcommand)]
    Quota(QuotaCommand),
}

#[derive(Subcommand)]
pub(crate) enum QuotaCommand {
    /// Reject writes that would make all versions in the bucket larger than SIZE.
    ///
    /// Writes that reach different nodes within about a second can exceed the quota together.
    Set {
        /// Name of the bucket.
        bucket: String,
        /// Bytes, such as 500G or 2TiB.
        #[arg(value_parser = parse_quota)]
        size: u64,
    },
    /// Remove the quota of a bucket.
    Clear {
        /// Name of the bucket.
        bucket: String,
    },
}

fn parse_quota(text: &str) -> Result<u64, String> {
    match parse_bytes(text)? {
        0 => Err("a quota must be above 0; `adminctl bucket quota clear` removes one".to_owned()),
        size => Ok(size),
    }
}

pub(crate) async fn run(
    client: &Client,
    command: &BucketSubcommand,
    json: bool,
) -> Result<String, ClientError> {
    let (bucket, size) = match command {
        BucketSubcommand::Usage { bucket } => {
            let query: Vec<_> = bucket.iter().map(|bucket| ("bucket", bucket.as_str())).collect();
            let answer = client.get("/_admin/v1/usage", &query).await?;
            let buckets: Vec<BucketUsageView> = serde_json::from_slice(&answer)?;
            return print(json, &buckets, || usage_table(&buckets));
        }
        BucketSubcommand::Quota(QuotaCommand::Set { bucket, size }) => (bucket, *size),
        BucketSubcommand::Quota(QuotaCommand::Clear { bucket }) => (bucket, 0),
    };
    client.post("/_admin/v1/quota", &[("bucket", bucket), ("bytes", &size.to_string())]).await
}

fn usage_table(buckets: &[BucketUsageView]) -> String {
    let mut rows = table(&["BUCKET", "OBJECTS", "VERSIONS", "DELETE MARKERS", "SIZE", "QUOTA"]);
    for usage in buckets {
        rows.add_row([
            Cell::new(&usage.bucket),
            number(usage.objects),
            number(usage.versions),
            number(usage.delete_markers),
            number(bytes(usage.bytes)),
            number(usage.quota_bytes.map_or_else(|| "-".to_owned(), bytes)),
        ]);
    }
    rows.to_string()
}
