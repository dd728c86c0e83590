//! `adminctl bucket`: creates buckets, and has their usage, quotas and leading-slash setting.

use clap::Subcommand;
use comfy_table::Cell;
use holdfast_types::{amount::parse_bytes, view::BucketUsageView};

use crate::{
    client::{Client, ClientError, routes},
    confirm::confirm,
    tables::{bytes, number, print, table},
};

/// The name of the setting with which a bucket drops the leading slash of keys.
pub(crate) const LEADING_SLASH: &str = "leading-slash";

#[derive(Subcommand)]
pub(crate) enum BucketSubcommand {
    /// Create a bucket. An existing bucket of yours is left as it is.
    Create {
        /// Name of the bucket: 3 to 63 lower-case letters, digits, dots and hyphens.
        #[arg(value_parser = parse_name)]
        bucket: String,
    },
    /// Show the objects, versions, delete markers, size and quota of each bucket.
    Usage {
        /// Show only this bucket.
        bucket: Option<String>,
    },
    /// Limit the size of a bucket.
    #[command(subcommand)]
    Quota(QuotaCommand),
    /// Show or set whether a bucket drops the leading slash of keys, as MinIO does.
    ///
    /// With `drop`, /a.txt and a.txt are the same object. With `keep`, the default, they are two
    /// objects, as in S3. An import from MinIO sets `drop`.
    LeadingSlash {
        /// Name of the bucket.
        bucket: String,
        /// The new value.
        #[arg(value_parser = ["drop", "keep"])]
        mode: Option<String>,
    },
}

#[derive(Subcommand)]
pub(crate) enum QuotaCommand {
    /// Reject writes that would make all versions in the bucket larger than SIZE, or evict.
    ///
    /// Writes that reach different nodes within about a second can exceed the quota together.
    /// Without --evict, this turns eviction off.
    Set {
        /// Name of the bucket.
        bucket: String,
        /// Bytes, such as 500G or 2TiB.
        #[arg(value_parser = parse_quota)]
        size: u64,
        /// Permanently delete the oldest objects to make space, instead of rejecting writes.
        #[arg(long)]
        evict: bool,
        /// Do not ask for confirmation.
        #[arg(long, requires = "evict")]
        yes: bool,
    },
    /// Remove the quota of a bucket.
    Clear {
        /// Name of the bucket.
        bucket: String,
    },
}

/// The node checks the other rules. A slash would turn CreateBucket into the upload of an object.
pub(crate) fn parse_name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |it: char| matches!(it, 'a'..='z' | '0'..='9' | '.' | '-');
    let is_valid = (3..=63).contains(&text.len()) && text.chars().all(is_allowed);
    let rule = "a bucket name has 3 to 63 lower-case letters, digits, dots and hyphens";
    is_valid.then(|| text.to_owned()).ok_or(rule)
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
        BucketSubcommand::Create { bucket } => {
            client.put(&format!("/{bucket}")).await?;
            return Ok(format!("bucket {bucket} is ready"));
        }
        BucketSubcommand::Usage { bucket } => {
            let query: Vec<_> = bucket.iter().map(|bucket| ("bucket", bucket.as_str())).collect();
            let buckets = client.call(routes::USAGE, &query).await?;
            return print(json, &buckets, || usage_table(&buckets));
        }
        BucketSubcommand::LeadingSlash { bucket, mode: Some(mode) } => {
            let query = [("bucket", bucket.as_str()), ("mode", mode)];
            return client.call(routes::LEADING_SLASH_SET, &query).await;
        }
        BucketSubcommand::LeadingSlash { bucket, mode: None } => {
            let mode = client.call(routes::LEADING_SLASH, &[("bucket", bucket)]).await?;
            return print(json, &mode, || mode.clone());
        }
        BucketSubcommand::Quota(QuotaCommand::Set { bucket, size, evict: true, yes }) => {
            return set_evicting_quota(client, bucket, *size, *yes).await;
        }
        BucketSubcommand::Quota(QuotaCommand::Set { bucket, size, .. }) => (bucket, *size),
        BucketSubcommand::Quota(QuotaCommand::Clear { bucket }) => (bucket, 0),
    };
    client.call(routes::QUOTA, &[("bucket", bucket), ("bytes", &size.to_string())]).await
}

async fn set_evicting_quota(
    client: &Client,
    bucket: &str,
    size: u64,
    yes: bool,
) -> Result<String, ClientError> {
    // The user may lack the permission to read the usage.
    let usage = client.call(routes::USAGE, &[("bucket", bucket)]).await.unwrap_or_default();
    let holds = usage.first().map(|usage| format!(" It holds {} now.", bytes(usage.bytes)));
    let effect = format!(
        "This DELETES DATA. Whenever {bucket} is above 90 % of {}, its oldest objects are \
         permanently deleted until it is down to 80 %.{}",
        bytes(size),
        holds.unwrap_or_default()
    );
    confirm(&effect, yes)?;
    client.call(routes::EVICTING_QUOTA, &[("bucket", bucket), ("bytes", &size.to_string())]).await
}

fn usage_table(buckets: &[BucketUsageView]) -> String {
    let mut rows = table(&["BUCKET", "OBJECTS", "VERSIONS", "DELETE MARKERS", "SIZE", "QUOTA"]);
    for usage in buckets {
        let evicts = if usage.quota_evicts { " (evicts)" } else { "" };
        rows.add_row([
            Cell::new(&usage.bucket),
            number(usage.objects),
            number(usage.versions),
            number(usage.delete_markers),
            number(bytes(usage.bytes)),
            number(usage.quota_bytes.map_or_else(|| "-".to_owned(), bytes) + evicts),
        ]);
    }
    rows.to_string()
}
