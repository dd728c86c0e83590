//! Parses the list of proxies that are trusted to report their clients' addresses.

use holdfast_node::failure::FatalError;
use holdfast_s3_gateway::TrustedProxies;

/// Reads addresses and networks.
///
/// # Errors
/// [`FatalError`] for the first entry that is neither an address nor a network.
pub(super) fn parse(text: &str) -> Result<TrustedProxies, FatalError> {
    TrustedProxies::read(text).map_err(|odd| {
        FatalError::new(
            format!(
                "invalid settings: HOLDFAST_TRUSTED_PROXIES contains {odd}, which is not an IP \
                 address or network"
            ),
            "list the addresses or networks of your load balancers, such as 10.0.0.5,10.1.0.0/16",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error names the invalid entry.
    #[test]
    fn addresses_and_networks() {
        assert!(parse("10.0.0.5, 10.1.0.0/16").is_ok());
        let refused = parse("10.0.0.5,balancer").expect_err("a name");
        assert!(refused.cause.contains("contains balancer,"), "{refused}");
    }
}
