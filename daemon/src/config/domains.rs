//! The domains for virtual-hosted-style requests: `--domain store.example` serves the bucket `data`
//! as `data.store.example`.

use std::net::IpAddr;

use holdfast_node::failure::FatalError;

/// Parses domains. Each text may list several, separated by commas.
///
/// # Errors
/// [`FatalError`] for the first entry that is not a domain.
pub fn parse<'t>(texts: impl IntoIterator<Item = &'t str>) -> Result<Vec<String>, FatalError> {
    let names = texts.into_iter().flat_map(|text| text.split(',')).map(str::trim);
    names.filter(|name| !name.is_empty()).map(domain).collect()
}

/// Normalizes one domain. A port is removed, because users copy it from their clients' endpoints.
fn domain(text: &str) -> Result<String, FatalError> {
    let name = match text.rsplit_once(':') {
        Some((name, port)) if port.parse::<u16>().is_ok() => name,
        _ => text,
    };
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let is_label = |label: &str| {
        let is_known = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        !label.is_empty() && label.bytes().all(is_known)
    };
    if name.parse::<IpAddr>().is_err() && name.split('.').all(is_label) {
        return Ok(name);
    }
    Err(FatalError::new(
        format!("invalid domain {text}: expected a DNS name that can have subdomains"),
        "use the DNS name that clients connect to, such as --domain store.example or \
         HOLDFAST_DOMAIN=store.example,s3.internal",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Domains are accepted as clients write them, and anything that is not a domain is refused.
    #[test]
    fn names_and_what_is_none() {
        let found = parse(["Store.Example:9000, s3.internal.", "", "holdfast"]).expect("names");
        assert_eq!(found, ["store.example", "s3.internal", "holdfast"]);
        for odd in ["*.store.example", "10.0.0.1", "http://store.example", "[::1]:9000", "a..b"] {
            let failure = parse([odd]).expect_err(odd);
            assert!(failure.cause.contains(odd) && failure.cure.contains("--domain"), "{failure}");
        }
    }
}
