//! `testbed bench versions`: the cost of a key with many versions, compared with a key with one.
//!
//! Requests for the two alternate on one connection, so that both meet the same machine.

use std::{
    path::PathBuf,
    process::ExitCode,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use holdfast_sigv4::sign::Credentials;
use holdfast_tls::{HTTP_1, roots};
use tokio_rustls::TlsConnector;

use super::{
    client::{Client, Target},
    content::Content,
    load,
    units::parse_size,
};
use crate::cluster::Cluster;

const BUCKET: &str = "testbed-versions";

/// Compare requests for a key with many versions and a key with one.
#[derive(clap::Args)]
pub(super) struct Args {
    /// Directory of a `testbed up` cluster.
    #[arg(long)]
    dir: PathBuf,
    /// Number of versions of the one key.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    versions: u32,
    /// Number of measured requests of each kind for each key.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    requests: u32,
    /// Object size.
    #[arg(long, default_value = "1KiB", value_parser = parse_size)]
    size: u64,
}

/// Measures, and prints the median latencies.
pub(super) fn run(args: &Args) -> Result<ExitCode> {
    let medians = load::runtime()?.block_on(measure(args))?;
    say!("{:<8}{:>14}{:>20}{:>8}", "", "1 version", format!("{} versions", args.versions), "ratio");
    for (method, [one, many]) in medians {
        let ratio = many.div_duration_f64(one);
        say!("{method:<8}{one:>14.2?}{many:>20.2?}{ratio:>8.2}");
    }
    Ok(ExitCode::SUCCESS)
}

async fn measure(args: &Args) -> Result<Vec<(&'static str, [Duration; 2])>> {
    let mut client = Client::new(first_node(&Cluster::load(&args.dir)?)?);
    client.create_bucket().await.context("create the bucket")?;
    client.set_versioning("Enabled").await.context("enable versioning")?;
    let content = Content::new(1);
    // Keys of an earlier run have more versions.
    let prefix = format!("{:016x}", rand::random::<u64>());
    let many = format!("{prefix}/many");
    // A PUT adds a version, so each one needs another key that has a single version.
    let singles: Vec<_> = (0..args.requests).map(|number| format!("{prefix}/{number}")).collect();
    for key in singles.iter().chain((0..args.versions).map(|_| &many)) {
        client.put(key, content.of(key, args.size)).await.context("write the versions")?;
    }
    let mut medians = Vec::new();
    for method in ["GET", "HEAD", "PUT"] {
        let mut latencies = [Vec::new(), Vec::new()];
        for single in &singles {
            let one = if method == "PUT" { single } else { &singles[0] };
            for (key, latencies) in [one, &many].into_iter().zip(&mut latencies) {
                let body = content.of(key, args.size);
                let began = Instant::now();
                let done = match method {
                    "GET" => client.get(key, body).await,
                    "HEAD" => client.head(key, args.size).await,
                    _ => client.put(key, body).await,
                };
                latencies.push(began.elapsed());
                done.with_context(|| format!("{method} {key}"))?;
            }
        }
        medians.push((method, latencies.map(median)));
    }
    Ok(medians)
}

fn median(mut latencies: Vec<Duration>) -> Duration {
    latencies.sort_unstable();
    latencies[latencies.len() / 2]
}

fn first_node(cluster: &Cluster) -> Result<Target> {
    let tls = match cluster.ca.as_deref() {
        Some(ca) => Some(TlsConnector::from(roots::client_config(Some(ca), &[HTTP_1])?)),
        None => None,
    };
    let credentials = Arc::new(Credentials {
        access_key: cluster.access_key.clone(),
        secret_key: cluster.secret_key.clone(),
        region: "us-east-1".to_owned(),
    });
    let endpoint = cluster.endpoints.first().context("the cluster has no nodes")?;
    Target::new(endpoint, tls.as_ref(), BUCKET, &credentials, false)
}
