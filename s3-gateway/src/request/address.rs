//! Determines whether a request addresses the service, a bucket or an object. This is the only
//! place that decides it, and it always uses the decoded path.
//!
//! The bucket is either in the path (`store.example/data/k`) or in the host
//! (`data.store.example/k`). Only the host tells the two styles apart, so the gateway must know its
//! own names:
//!
//! | host | location of the bucket |
//! |---|---|
//! | an IP address, a name without dots, a node's name, a domain itself, or an endpoint | path |
//! | below a domain (`--domain`), or below `localhost` | host |
//! | below an endpoint that is below a domain | host; refused if a bucket has the longer name |
//! | a node's name below a domain | path; refused if a bucket has the node's name |
//! | any other | path; refused if the host begins with the name of an existing bucket |
//!
//! A host is *below* a name if it ends with a dot and that name. The *endpoints* are the host of
//! the public URL, and `s3` and `minio` below each domain.
//!
//! In the third row, the bucket is the part of the host before the endpoint, and the *longer name*
//! is the part before the domain. The last row stops `PUT /logs/app.log` at `data.store.example`
//! from writing to the bucket `logs` when the domain is not configured.
//! [`crate::request::host_resolver`] has the exceptions.
//!
//! The paths of MinIO's own APIs are recognized only if the bucket is not in the host.

use std::net::IpAddr;

use holdfast_sigv4::text;
use s3s::S3Result;

use crate::{
    context::{ADMIN_BUCKET, Resource, is_bucket_name, is_minio_api},
    error::{self, invalid},
};

/// A loopback name by definition (RFC 6761, 6.3), so a name below it can only mean a bucket.
const LOCALHOST: &str = "localhost";

/// The gateway's own host names, in lower case.
#[derive(Debug, Clone, Default)]
pub(crate) struct HostNames {
    /// The domains for virtual-hosted-style requests.
    domains: Vec<String>,
    /// The names of the nodes. A bucket is never read from such a host.
    hosts: Vec<String>,
    /// The names under which clients reach the whole store.
    endpoints: Vec<String>,
}

impl HostNames {
    pub(crate) fn new(domains: &[String], hosts: &[String], public_host: Option<&str>) -> Self {
        let plain = |names: &[String]| names.iter().map(|name| without_port(name)).collect();
        let mut domains: Vec<String> = plain(domains);
        domains.push(LOCALHOST.to_owned());
        // If one domain is below another, the longest match wins.
        domains.sort_by_key(|domain| std::cmp::Reverse(domain.len()));
        // `s3` is too short for a bucket name, and `minio` is reserved.
        let usual = |domain: &String| [format!("s3.{domain}"), format!("minio.{domain}")];
        let endpoints =
            domains.iter().flat_map(usual).chain(public_host.map(without_port)).collect();
        Self { domains, hosts: plain(hosts), endpoints }
    }

    /// Whether `host` is one of the gateway's own names, even if it is below a domain.
    fn has(&self, host: &str) -> bool {
        self.domains.iter().chain(&self.hosts).chain(&self.endpoints).any(|name| name == host)
    }
}

/// Where the bucket was read from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AddressingStyle {
    Path,
    Host,
    /// From the part of the host before an endpoint. The string is the longer part before the
    /// domain, and the request must be refused if a bucket has that name.
    BelowEndpoint(String),
    /// From the path, but these prefixes of the host could also be bucket names. The request must
    /// be refused if a bucket has one of these names.
    Ambiguous(Vec<String>),
}

/// The address of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) resource: Resource,
    pub(crate) style: AddressingStyle,
}

impl Address {
    /// Parses the address from `Host` and the path as they were sent.
    ///
    /// # Errors
    /// When the path is invalid, or the bucket in the host has an invalid name.
    pub(crate) fn read(names: &HostNames, host: &str, path: &str) -> S3Result<Self> {
        let decoded = String::from_utf8(text::decode_path(path).into_owned()).ok();
        let decoded = decoded.filter(|path| path.starts_with('/'));
        let Some(decoded) = decoded else {
            return Err(invalid("InvalidURI", "the path is not UTF-8, or does not begin with /"));
        };
        let path = &decoded[1..];
        let host = without_port(host);
        let in_host = names.domains.iter().find_map(|domain| below(&host, domain));
        if let Some(front) = in_host.filter(|_| !names.has(&host)) {
            let shorter = names.endpoints.iter().filter_map(|endpoint| below(&host, endpoint));
            let (bucket, style) = match shorter.min_by_key(|bucket| bucket.len()) {
                Some(bucket) if bucket.len() < front.len() => {
                    (bucket, AddressingStyle::BelowEndpoint(front.to_owned()))
                }
                _ => (front, AddressingStyle::Host),
            };
            if !is_bucket_name(bucket) {
                return Err(error::bucket_name(bucket));
            }
            return Ok(Self { resource: Resource::of(bucket, path), style });
        }
        if is_minio_api(&decoded) {
            let resource = Resource::MinioApi(decoded);
            return Ok(Self { resource, style: AddressingStyle::Path });
        }
        let resource = in_path(path);
        let is_admin = resource.bucket() == Some(ADMIN_BUCKET);
        let unclear = if is_admin { Vec::new() } else { buckets_at_the_front(names, &host) };
        let style = if unclear.is_empty() {
            AddressingStyle::Path
        } else {
            AddressingStyle::Ambiguous(unclear)
        };
        Ok(Self { resource, style })
    }
}

/// The resource of a decoded path-style path, given without its leading slash.
pub(crate) fn in_path(path: &str) -> Resource {
    match path.split_once('/') {
        None if path.is_empty() => Resource::Service,
        None => Resource::Bucket(path.to_owned()),
        Some((bucket, key)) => Resource::of(bucket, key),
    }
}

/// The host name in lower case, without its port or a trailing dot.
pub(crate) fn without_port(host: &str) -> String {
    let end = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    // In an IPv6 address without brackets, such as `::1`, the last group is not a port.
    let name = if end.contains(':') && host.parse::<IpAddr>().is_ok() { host } else { end };
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// The part of `host` before `.domain`.
fn below<'h>(host: &'h str, domain: &str) -> Option<&'h str> {
    host.strip_suffix(domain)?.strip_suffix('.').filter(|front| !front.is_empty())
}

/// The prefixes of `host` that could be bucket names. There are none for IP addresses and the
/// gateway's own names, except for a node's name below a domain.
fn buckets_at_the_front(names: &HostNames, host: &str) -> Vec<String> {
    let is_address = host.starts_with('[') || host.parse::<IpAddr>().is_ok();
    // A node's host name, such as `node1.DOMAIN`, can also be read as `BUCKET.DOMAIN`.
    let below_domain = names.domains.iter().find_map(|domain| below(host, domain));
    if names.hosts.iter().any(|name| name == host) && !names.endpoints.iter().any(|it| it == host) {
        return below_domain
            .filter(|front| is_bucket_name(front))
            .map(str::to_owned)
            .into_iter()
            .collect();
    }
    if names.has(host) || is_address {
        return Vec::new();
    }
    let fronts = host.match_indices('.').map(|(at, _)| &host[..at]);
    fronts.filter(|front| is_bucket_name(front)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(host: &str, path: &str) -> (String, AddressingStyle) {
        let domains = ["store.example:9000".to_owned(), "s3.store.example".to_owned()];
        let names = HostNames::new(
            &domains,
            &["node1.rack.example".to_owned(), "n01.store.example".to_owned()],
            Some("files.store.example:443"),
        );
        let address = Address::read(&names, host, path).expect("an address");
        (address.resource.path(), address.style)
    }

    /// Goal: the bucket is read from the path or the host, whichever has it. Method: the usual host
    /// names of a store, and names below them.
    #[test]
    fn buckets_in_the_path_and_in_the_host() {
        let in_path = [
            "",
            "node1",
            "store.example",
            "STORE.example.:80",
            "10.0.0.1:9000",
            "[::1]:1",
            "s3.store.example",
            "minio.store.example",
            "files.store.example",
            "s3.localhost:9000",
        ];
        for host in in_path.iter().chain(&["::1", "node1.rack.example:9000", "localhost:9000"]) {
            assert_eq!(
                read(host, "/logs/a"),
                ("/logs/a".to_owned(), AddressingStyle::Path),
                "{host}"
            );
        }
        for (host, path, expected) in [
            ("data.store.example", "/logs/a", "/data/logs/a"),
            ("Data.Store.Example:9000", "/", "/data"),
            ("a.b.store.example", "//k", "/a.b//k"),
            ("data.s3.store.example", "/k", "/data/k"),
            ("data.localhost:9000", "/_admin/v1/cluster", "/data/_admin/v1/cluster"),
            ("data.localhost", "/minio/admin/v3/info", "/data/minio/admin/v3/info"),
        ] {
            assert_eq!(
                read(host, path),
                (expected.to_owned(), AddressingStyle::Host),
                "{host}{path}"
            );
        }
    }

    /// Goal: a path-style address is ambiguous if its host may begin with a bucket name, unless the
    /// path is an admin path. Method: service names, a node's name below a domain, and admin paths.
    #[test]
    fn hosts_that_may_begin_with_a_bucket() {
        let fronts = |host| match read(host, "/logs/a") {
            (path, AddressingStyle::Ambiguous(fronts)) if path == "/logs/a" => fronts.join(" "),
            other => format!("{other:?}"),
        };
        assert_eq!(fronts("data.other.example"), "data data.other");
        assert_eq!(fronts("s3.other.example"), "s3.other");
        assert_eq!(fronts("holdfast.svc"), "holdfast");
        assert_eq!(
            fronts("n01.store.example"),
            "n01",
            "a node below a domain, or a bucket of its name"
        );
        assert_eq!(read("data.other.example", "/_admin/v1/x").1, AddressingStyle::Path);
        assert_eq!(read("data.other.example", "/minio/admin/v3/x").1, AddressingStyle::Path);
        assert_ne!(read("data.other.example", "/minio/x").1, AddressingStyle::Path);
        assert_eq!(read("n01.store.example", "/_admin/v1/x").1, AddressingStyle::Path);
    }

    /// Goal: a path is decoded exactly once, whatever it contains. Method: slashes and escapes in
    /// every position.
    #[test]
    fn paths_are_read_once() {
        for (path, expected) in [
            ("/", "/"),
            ("/b", "/b"),
            ("/b/", "/b"),
            ("/b//", "/b//"),
            ("/b//k", "/b//k"),
            ("/b%2Fk", "/b/k"),
            ("/%5Fadmin/v1/x", "/_admin/v1/x"),
            ("/b/a+b%20c%C3%A9", "/b/a%2Bb%20c%C3%A9"),
        ] {
            assert_eq!(read("node1", path).0, expected, "{path}");
        }
        for path in ["*", "", "/%FF"] {
            assert!(Address::read(&HostNames::default(), "node1", path).is_err(), "{path}");
        }
    }
}
