//! An S3 server, and the keys that sign requests to it.

use std::sync::Arc;

use holdfast_sigv4::{date, sign};
use holdfast_types::seam::Clock;
use http::{Method, Request, Uri, header, request};

use crate::origin::UrlOrigin;

/// An S3 server, and the keys that sign requests to it.
#[derive(Clone)]
pub struct S3Endpoint {
    scheme: &'static str,
    /// The host, with the port if the URL has one.
    host: String,
    /// The keys, and the region that requests are signed for.
    pub credentials: sign::Credentials,
    /// Set if the keys are temporary credentials.
    pub session_token: Option<String>,
    /// Whether the bucket is sent in the host name instead of the path.
    pub is_virtual_hosted: bool,
    pub(super) clock: Arc<dyn Clock>,
}

impl S3Endpoint {
    /// `None` unless `url` is of the form `http(s)://HOST[:PORT]`.
    #[must_use]
    pub fn new(url: &str, credentials: sign::Credentials, clock: Arc<dyn Clock>) -> Option<Self> {
        let url: Uri = url.trim_end_matches('/').parse().ok()?;
        let scheme = if UrlOrigin::of(&url)?.has_tls { "https" } else { "http" };
        let host = url.authority()?.to_string();
        let is_bare = url.path() == "/" && !host.contains('@');
        is_bare.then_some(Self {
            scheme,
            host,
            credentials,
            session_token: None,
            is_virtual_hosted: false,
            clock,
        })
    }

    /// Its URL, without a slash at the end.
    #[must_use]
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.host)
    }

    /// The head of a request. `path` must already be escaped, and the names of `headers` must be in
    /// lower case.
    pub fn signed(
        &self,
        method: &Method,
        (path, query): (&str, &[(&str, &str)]),
        headers: &[(&str, &str)],
        payload_hash: &str,
    ) -> request::Builder {
        let (host, path) = self.address(path);
        let query = sign::canonical_query(query);
        let date = date::text((self.clock.wall_micros() / 1_000_000) as i64);
        let own =
            [("host", &*host), ("x-amz-content-sha256", payload_hash), ("x-amz-date", &*date)];
        let token = self.session_token.as_deref().map(|token| ("x-amz-security-token", token));
        let headers = [&own[..], token.as_slice(), headers].concat();
        // Values are signed with single spaces, and sent as they are.
        let fold = |value: &str| value.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        let folded: Vec<_> = headers.iter().map(|(name, value)| (*name, fold(value))).collect();
        let folded: Vec<_> = folded.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let authorization = self.credentials.authorization(&sign::Request {
            method: method.as_str(),
            path,
            query: &query,
            headers: &folded,
            payload_hash,
            date: &date,
        });
        let target = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}://{host}{target}", self.scheme))
            .header(header::AUTHORIZATION, authorization);
        headers
            .iter()
            .fold(request, |request, (name, value)| request.header(*name, value.as_bytes()))
    }

    /// The host and the path that are sent for a path that starts with the bucket.
    fn address<'a>(&self, path: &'a str) -> (String, &'a str) {
        let bucket = path.split('/').nth(1).unwrap_or_default();
        if !self.is_virtual_hosted || bucket.is_empty() {
            return (self.host.clone(), path);
        }
        let rest = &path[1 + bucket.len()..];
        (format!("{bucket}.{}", self.host), if rest.is_empty() { "/" } else { rest })
    }

    /// The endpoint for a region that a response names; `None` if the region is invalid, or if the
    /// endpoint would be the same as this one. Only AWS has a host for each region. No host is ever
    /// taken from a response.
    pub(super) fn in_region(&self, region: &str) -> Option<Self> {
        let is_valid = (1..64).contains(&region.len())
            && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        let mut moved = self.clone();
        region.clone_into(&mut moved.credentials.region);
        if let Some((service, suffix)) = self.host.split_once(".amazonaws.com")
            && matches!(suffix, "" | ".cn")
        {
            let service = match service.rsplit_once('.') {
                Some((service, _)) => service,
                None if service.starts_with("s3-") => "s3",
                None => service,
            };
            if matches!(service.trim_end_matches(".dualstack"), "s3" | "s3-fips") {
                moved.host = format!("{service}.{region}.amazonaws.com{suffix}");
            }
        }
        let is_new = region != self.credentials.region || moved.host != self.host;
        (is_valid && is_new).then_some(moved)
    }
}
