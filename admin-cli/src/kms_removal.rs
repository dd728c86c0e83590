//! `adminctl kms remove` and `reset`, which show what becomes unreadable before they ask for
//! confirmation.

use clap::Args;
use comfy_table::Cell;
use holdfast_types::view::KeyUsageView;

use crate::{
    client::{Client, ClientError, routes},
    losses::{LossList, LossOptions, LossPrompt},
    tables::{number, table},
};

#[derive(Args)]
pub(crate) struct RemoveOptions {
    /// Name of the key.
    name: String,
    /// Remove the key even if objects, uploads or bucket defaults use it, or if that is unknown.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    losses: LossOptions,
}

#[derive(Args)]
pub(crate) struct ResetOptions {
    /// Go on without the nodes that do not respond, although they may have the root key.
    #[arg(long)]
    ignore_offline: bool,
    #[command(flatten)]
    losses: LossOptions,
}

pub(crate) async fn remove(
    client: &Client,
    options: &RemoveOptions,
    json: bool,
) -> Result<String, ClientError> {
    let name = options.name.as_str();
    let effect = client.call(routes::KMS_REMOVE, &[("name", name)]).await?;
    let obstacle = match find_usage(client, name).await {
        Ok(buckets) if buckets.is_empty() => {
            eprintln!("No object, upload or bucket default uses it.");
            None
        }
        Ok(buckets) => {
            eprintln!("{}", usage_table(&buckets));
            Some(format!("key {name} is in use"))
        }
        Err(error) => {
            eprintln!("Cannot list all buckets: {error}");
            Some(format!("it is unknown what uses key {name}"))
        }
    };
    let mut losses = LossList::new(options.losses, json);
    if obstacle.is_some() {
        losses.add(client, routes::KMS_LOSSES, &[("name", name)]).await?;
    }
    if let Some(obstacle) = obstacle.filter(|_| !options.force && !options.losses.dry_run) {
        return Err(ClientError::KeyInUse(obstacle));
    }
    let query = [("name", name), ("confirm", "true")];
    losses.carry_out(&effect, LossPrompt::Always, client.call(routes::KMS_REMOVE, &query)).await
}

pub(crate) async fn reset(
    client: &Client,
    options: &ResetOptions,
    json: bool,
) -> Result<String, ClientError> {
    let parameter = ("ignore-offline", if options.ignore_offline { "true" } else { "false" });
    let effect = client.call(routes::KMS_RESET, &[parameter]).await?;
    let mut losses = LossList::new(options.losses, json);
    losses.add(client, routes::KMS_LOSSES, &[]).await?;
    let query = [parameter, ("confirm", "true")];
    losses.carry_out(&effect, LossPrompt::Always, client.call(routes::KMS_RESET, &query)).await
}

/// Lists all buckets page by page, and returns the total usage of the KMS key for each bucket that
/// uses it.
async fn find_usage(client: &Client, name: &str) -> Result<Vec<KeyUsageView>, ClientError> {
    let mut buckets: Vec<KeyUsageView> = Vec::new();
    let mut next: Vec<(String, String)> = Vec::new();
    loop {
        let mut query = vec![("name", name)];
        query.extend(next.iter().map(|(parameter, value)| (parameter.as_str(), value.as_str())));
        let mut page = client.call(routes::KMS_USAGE, &query).await?;
        next = std::mem::take(&mut page.next);
        if let Some(sum) = buckets.last_mut().filter(|sum| sum.bucket == page.bucket) {
            if sum.versions == 0 {
                sum.example = page.example;
            }
            sum.versions += page.versions;
            sum.bytes += page.bytes;
        } else if page.versions > 0 || page.uploads > 0 || page.is_bucket_default {
            buckets.push(page);
        }
        if next.is_empty() {
            return Ok(buckets);
        }
    }
}

fn usage_table(buckets: &[KeyUsageView]) -> String {
    let mut rows =
        table(&["BUCKET", "OBJECT VERSIONS", "BYTES", "UPLOADS", "BUCKET DEFAULT", "EXAMPLE"]);
    for usage in buckets {
        rows.add_row([
            Cell::new(&usage.bucket),
            number(usage.versions),
            number(usage.bytes),
            number(usage.uploads),
            Cell::new(if usage.is_bucket_default { "yes" } else { "no" }),
            Cell::new(usage.example.escape_debug()),
        ]);
    }
    rows.to_string()
}
