//! `adminctl replicate add` and `mirror`.

use holdfast_admin_api::DestinationRequest;
use holdfast_types::{amount::parse_bytes, view::DestinationView};

use crate::client::{Client, ClientError, routes};

#[derive(clap::Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    destination: DestinationArgs,
    /// Keep versions at the destination when they are permanently deleted here.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    no_deletes: Option<bool>,
}

#[derive(clap::Args)]
pub(crate) struct MirrorArgs {
    #[command(flatten)]
    destination: DestinationArgs,
    /// Delete objects at the destination when they are deleted here.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    delete: Option<bool>,
    /// Let the destination store encrypted objects unencrypted, if it cannot encrypt them.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    allow_unencrypted: Option<bool>,
    /// Treat the objects that another bucket or cluster has mirrored there so far as this one's.
    #[arg(long)]
    take_over: bool,
}

#[derive(clap::Args)]
struct DestinationArgs {
    /// The source bucket.
    bucket: String,
    /// The destination, as http(s)://HOST[:PORT]/BUCKET. For a mirror, /PREFIX may follow.
    url: String,
    /// More endpoints of the same cluster, as http(s)://HOST[:PORT].
    #[arg(value_name = "ENDPOINT")]
    more_endpoints: Vec<String>,
    /// Send only the keys that start with this prefix.
    #[arg(long)]
    prefix: Option<String>,
    /// Bytes per second for the whole cluster, such as 50M or 48MiB. Use 0 for no limit.
    #[arg(long, value_parser = parse_bytes)]
    bandwidth: Option<u64>,
    /// Accept SSE-C writes and leave them out. They cannot be sent, so they are refused otherwise.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    exclude_sse_c: Option<bool>,
    /// The region to sign requests for, if the destination does not name it by itself.
    #[arg(long, value_name = "REGION")]
    destination_region: Option<String>,
    /// Send requests to BUCKET.HOST instead of HOST/BUCKET.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    virtual_hosted: Option<bool>,
    /// Move the destination with this ID to the new URL, and keep its rules and backlog.
    #[arg(long)]
    id: Option<String>,
}

pub(super) async fn add(
    client: &Client,
    args: &AddArgs,
    json: bool,
) -> Result<String, ClientError> {
    let mut request = args.destination.request()?;
    request.no_deletes = args.no_deletes;
    send(client, &request, json).await
}

pub(super) async fn mirror(
    client: &Client,
    args: &MirrorArgs,
    json: bool,
) -> Result<String, ClientError> {
    let mut request = args.destination.request()?;
    request.mirror = true;
    request.deletes = args.delete;
    request.take_over = args.take_over;
    request.allow_unencrypted = args.allow_unencrypted;
    send(client, &request, json).await
}

impl DestinationArgs {
    fn request(&self) -> Result<DestinationRequest, ClientError> {
        let (endpoint, path) = split_url(&self.url).ok_or_else(|| {
            ClientError::InvalidArguments(
                "the URL is not of the form http(s)://HOST[:PORT]/BUCKET".to_owned(),
            )
        })?;
        let mut endpoints = vec![endpoint];
        for url in &self.more_endpoints {
            let repeats_bucket = split_url(url).filter(|(_, other)| *other == path);
            endpoints.push(repeats_bucket.map_or(url.as_str(), |(endpoint, _)| endpoint));
        }
        let (access_key, secret_key) = destination_keys()?;
        let (remote_bucket, remote_prefix) = path.split_once('/').unwrap_or((path, ""));
        Ok(DestinationRequest {
            bucket: self.bucket.clone(),
            endpoints: endpoints.into_iter().map(str::to_owned).collect(),
            remote_bucket: remote_bucket.to_owned(),
            remote_prefix: remote_prefix.to_owned(),
            access_key,
            secret_key,
            prefix: self.prefix.clone(),
            bandwidth: self.bandwidth,
            exclude_sse_c: self.exclude_sse_c,
            region: self.destination_region.clone(),
            virtual_hosted: self.virtual_hosted,
            id: self.id.clone(),
            ..DestinationRequest::default()
        })
    }
}

/// Splits a URL into its endpoint and its path.
fn split_url(url: &str) -> Option<(&str, &str)> {
    let url = url.trim_end_matches('/');
    let (_, path) = url.split_once("://")?.1.split_once('/')?;
    Some((&url[..url.len() - path.len() - 1], path))
}

async fn send(
    client: &Client,
    request: &DestinationRequest,
    json: bool,
) -> Result<String, ClientError> {
    let response = client.fetch(routes::REPLICATION_ADD, &[], request).await?;
    if response.parse()?.endpoints.iter().any(|url| url.starts_with("http:")) {
        eprintln!("warning: without https, objects are sent in the clear, even encrypted ones");
    }
    response.show(json, |DestinationView { bucket, url, kind, id, .. }| {
        format!(
            "{bucket} has the destination {url} ({kind}, ID {id})\n\
             `adminctl replicate status {bucket}` shows the progress"
        )
    })
}

/// The access key and secret key for another server, from the environment.
pub(crate) fn destination_keys() -> Result<(String, String), ClientError> {
    let key = |name: &str| {
        let missing = |_| format!("set {name} to the credentials for the destination");
        std::env::var(name).map_err(missing).map_err(ClientError::InvalidArguments)
    };
    Ok((key("DESTINATION_ACCESS_KEY")?, key("DESTINATION_SECRET_KEY")?))
}
