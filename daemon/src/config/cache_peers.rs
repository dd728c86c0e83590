//! The settings with which `holdfastd cache` shares with other caches.

use holdfast_node::failure::FatalError;
use holdfast_provision::parse_quantity;

use super::address::{self, Listen};

pub(crate) const PEER_ADDRESS: &str = "HOLDFAST_CACHE_PEER_ADDRESS";

/// About a quarter of a link of 100 Gbit/s, so that inference keeps the rest.
const DEFAULT_UPLOAD_BYTES: u64 = 3 << 30;

/// A smaller number probably lacks its unit.
const UPLOAD_BYTES_MIN: u64 = 1 << 20;

/// The port for peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerPortConfig {
    /// Without an IP address, peers get the one from which this machine reaches the store.
    pub(crate) listen: Listen,
    pub(crate) upload_bytes_per_second: u64,
}

/// `None` if the cache does not share. `clients` is the cache's other address.
pub(super) fn read<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
    clients: Listen,
) -> Result<Option<PeerPortConfig>, FatalError> {
    let upload = env("HOLDFAST_CACHE_PEER_UPLOAD").map(parse_upload).transpose()?;
    let Some(text) = env(PEER_ADDRESS) else { return Ok(None) };
    let listen = address::parse(text).map_err(|error| {
        FatalError::new(
            format!("invalid settings: {PEER_ADDRESS} has an {}", error.cause),
            "use a port such as :9002, or this machine's address with one, such as 10.0.0.1:9002 \
             or [fd00::1]:9002",
        )
    })?;
    let is_apart = listen.ip.zip(clients.ip).is_some_and(|(one, other)| one != other);
    if listen.port == clients.port && !is_apart {
        return Err(FatalError::new(
            format!("invalid settings: {PEER_ADDRESS} has the clients' port, {}", listen.port),
            "give peers a port of their own, such as :9002",
        ));
    }
    let upload_bytes_per_second = upload.unwrap_or(DEFAULT_UPLOAD_BYTES);
    Ok(Some(PeerPortConfig { listen, upload_bytes_per_second }))
}

fn parse_upload(text: &str) -> Result<u64, FatalError> {
    parse_quantity(text).ok().filter(|bytes| *bytes >= UPLOAD_BYTES_MIN).ok_or_else(|| {
        FatalError::new(
            format!("invalid settings: HOLDFAST_CACHE_PEER_UPLOAD is {text}"),
            "use the bytes of one second, at least 1MiB, such as 500MB or 3GiB",
        )
    })
}
