//! `adminctl metrics`: a node's Prometheus metrics, and the bearer token for scraping them.

use std::time::{SystemTime, UNIX_EPOCH};

use clap::Subcommand;
use holdfast_sigv4::token;

use crate::client::{Client, ClientError};

const DAY_SECONDS: u64 = 86_400;

#[derive(Subcommand)]
pub(crate) enum MetricsCommand {
    /// Print a bearer token that lets Prometheus scrape every node.
    ///
    /// Works without a running node. The token is signed with the secret key and is valid only as
    /// long as that key is.
    Token {
        /// Make the token expire after this many days.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..=36_500))]
        days: Option<u64>,
    },
    /// Print the node's metrics in Prometheus text format.
    Show,
}

/// Creates a bearer token for `user`, signed with their secret key.
pub(crate) fn token(user: &str, password: &str, days: Option<u64>) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_secs());
    let ends = days.map(|days| i64::try_from(now + days * DAY_SECONDS).unwrap_or(i64::MAX));
    token::make(user, password, ends)
}

/// Fetches the node's metrics in Prometheus text format.
pub(crate) async fn show(client: &Client) -> Result<String, ClientError> {
    let text = client.get("/_metrics", &[]).await?;
    Ok(String::from_utf8_lossy(&text).trim_end().to_owned())
}
