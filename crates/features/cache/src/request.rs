//! A client's request as it is forwarded, and whether its response may be cached.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    num::NonZeroU64,
    ops::Range,
};

use holdfast_remote::s3::CONTENT_ID_HEADER;
use holdfast_sigv4::text::decode_query;
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header,
    request::Parts,
    uri::{Authority, PathAndQuery},
};

use crate::{
    content::{NOTHING_CACHED, NamedContent},
    error::ProxyError,
};

/// Names the caches that a request has passed, so that a cache recognizes its own requests.
pub const VIA_HEADER: &str = "x-holdfast-via";

/// Headers that concern one connection (RFC 9110, 7.6.1). `Transfer-Encoding` stays in a request,
/// because some clients sign it.
const HOP_BY_HOP: [&str; 6] =
    ["connection", "keep-alive", "proxy-authorization", "proxy-connection", "te", "upgrade"];

/// The vendors' headers that a cached GET may have. Any other one may change the response, as
/// those of SSE-C and of MinIO's extensions do.
const CACHED_VENDOR_HEADERS: [&str; 11] = [
    "x-amz-api-version",
    "x-amz-checksum-mode",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-expected-bucket-owner",
    "x-amz-request-payer",
    "x-amz-security-token",
    "x-amz-te",
    "x-amz-user-agent",
    CONTENT_ID_HEADER,
    VIA_HEADER,
];

/// The conditions that only the upstream can evaluate.
const UNCACHED_CONDITIONS: [&str; 4] =
    ["if-modified-since", "if-none-match", "if-range", "if-unmodified-since"];

/// The query parameters that do not change the body of a successful response, in lower case.
const NEUTRAL_PARAMETERS: [&str; 14] = [
    "awsaccesskeyid",
    "download",
    "expires",
    "signature",
    "x-amz-algorithm",
    "x-amz-checksum-mode",
    "x-amz-content-sha256",
    "x-amz-credential",
    "x-amz-date",
    "x-amz-expires",
    "x-amz-security-token",
    "x-amz-signature",
    "x-amz-signedheaders",
    "x-id",
];

/// The head of a request for the upstream. It names no server, except in `Host`, which is only
/// passed on because the signature covers it.
#[derive(Clone)]
pub(crate) struct ForwardedRequest {
    pub(crate) method: Method,
    pub(crate) target: PathAndQuery,
    pub(crate) headers: HeaderMap,
}

/// A GET whose response may be cached.
pub(crate) struct CacheableGet {
    pub(crate) request: ForwardedRequest,
    /// The object's name: the host, if that can name a bucket, and the path.
    pub(crate) name: String,
    /// The name, and the version if the request has one.
    pub(crate) variant: String,
    pub(crate) range: Option<RequestedRange>,
}

/// A `Range` header with a single range, or the parameter `partNumber`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestedRange {
    Between { first: u64, last: u64 },
    Suffix(u64),
    Part(NonZeroU64),
}

impl ForwardedRequest {
    pub(crate) fn new(parts: Parts) -> Result<Self, ProxyError> {
        let Parts { method, uri, headers, .. } = parts;
        let target = uri.path_and_query().filter(|target| target.as_str().starts_with('/'));
        let Some(target) = target.filter(|_| method != Method::CONNECT).cloned() else {
            return Err(ProxyError::BadRequest(
                "it has no path; use the cache as the endpoint, not as an HTTP proxy".to_owned(),
            ));
        };
        let mut request = Self { method, target, headers };
        // HTTP/2 has its host here, and so has an absolute URL in HTTP/1.1 (RFC 9112, 3.2.2).
        if let Some(Ok(host)) = uri.authority().map(|host| HeaderValue::from_str(host.as_str())) {
            request.headers.insert(header::HOST, host);
        }
        for name in HOP_BY_HOP {
            if request.headers.contains_key(name) && !request.signs(name) {
                request.headers.remove(name);
            }
        }
        Ok(request)
    }

    /// Tells the store about the client, which would otherwise get the permissions of the cache's
    /// address and TLS. A process on this machine has those without the cache too, and its address
    /// `127.0.0.1` would mean nothing to the store.
    pub(crate) fn name_client(&mut self, address: IpAddr, is_tls: bool) -> Result<(), ProxyError> {
        let address = address.to_canonical();
        if address == Ipv4Addr::LOCALHOST || address == Ipv6Addr::LOCALHOST {
            return Ok(());
        }
        self.append_entry("x-forwarded-for", &address.to_string())?;
        self.append_entry("x-forwarded-proto", if is_tls { "https" } else { "http" })
    }

    /// Leaves the header as a single line, which [`Self::cacheable`] requires.
    fn append_entry(&mut self, name: &'static str, entry: &str) -> Result<(), ProxyError> {
        let lines = self.headers.get_all(name).iter().map(HeaderValue::as_bytes);
        let line = lines.chain([entry.as_bytes()]).collect::<Vec<_>>().join(&b", "[..]);
        let line = HeaderValue::from_bytes(&line);
        self.headers.insert(name, line.map_err(|error| ProxyError::BadRequest(error.to_string()))?);
        Ok(())
    }

    /// Whether a Signature Version 4 covers a header. Version 2 covers none that the cache changes.
    pub(crate) fn signs(&self, name: &str) -> bool {
        let in_header = self.headers.get(header::AUTHORIZATION).and_then(|it| it.to_str().ok());
        in_header.into_iter().chain(self.target.query()).any(|text| {
            let Some((_, rest)) = text.split_once("SignedHeaders=") else { return false };
            let list = decode_query(rest.split([',', '&']).next().unwrap_or_default());
            list.split(|byte| *byte == b';').any(|it| it.eq_ignore_ascii_case(name.as_bytes()))
        })
    }

    /// This request, if it is a plain GET of an object, of one range or of one part. Another cache
    /// that names a content ID has the bytes, and needs only the store's confirmation.
    pub(crate) fn cacheable(&self) -> Option<CacheableGet> {
        let is_single = |name: &HeaderName| {
            name == VIA_HEADER || self.headers.get_all(name).iter().count() == 1
        };
        let is_plain = self.method == Method::GET
            && self.headers.keys().all(is_cacheable_header)
            && self.headers.get(CONTENT_ID_HEADER).is_none_or(|id| id == NOTHING_CACHED)
            && self.headers.keys().all(is_single);
        if !is_plain {
            return None;
        }
        let mut range = match self.headers.get(header::RANGE) {
            Some(value) => Some(RequestedRange::parse(value.to_str().ok()?)?),
            None => None,
        };
        let name = format!("{}{}", self.bucket_host()?, self.target.path());
        let mut variant = name.clone();
        for pair in self.target.query().unwrap_or_default().split_terminator('&') {
            match pair.split('=').next()?.to_ascii_lowercase().as_str() {
                "versionid" => variant = format!("{variant} {pair}"),
                "partnumber" if range.is_none() => {
                    let number = pair.strip_prefix("partNumber=")?.parse().ok()?;
                    range = Some(RequestedRange::Part(number));
                }
                other if NEUTRAL_PARAMETERS.contains(&other) => {}
                _ => return None,
            }
        }
        Some(CacheableGet { request: self.clone(), name, variant, range })
    }

    /// The host, or nothing if it cannot name a bucket. Clients that write the cache's address in
    /// different ways then share their data.
    fn bucket_host(&self) -> Option<String> {
        let authority = Authority::try_from(self.headers.get(header::HOST)?.as_bytes()).ok()?;
        let host = authority.host();
        let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        let is_plain = (is_address || !host.contains('.')) && authority.as_str().starts_with(host);
        Some(if is_plain { String::new() } else { authority.to_string() })
    }
}

/// Prepares the headers of the upstream's response for the client's connection.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    for name in HOP_BY_HOP.into_iter().chain(["transfer-encoding"]) {
        headers.remove(name);
    }
}

fn is_cacheable_header(name: &HeaderName) -> bool {
    let name = name.as_str();
    let is_of_vendor = ["x-amz-", "x-minio-", "x-holdfast-"].iter().any(|it| name.starts_with(it));
    if is_of_vendor {
        CACHED_VENDOR_HEADERS.contains(&name)
    } else {
        !UNCACHED_CONDITIONS.contains(&name)
    }
}

impl RequestedRange {
    fn parse(text: &str) -> Option<Self> {
        let number = |text: &str| text.parse::<u64>().ok().filter(|_| !text.starts_with('+'));
        match text.strip_prefix("bytes=")?.split_once('-')? {
            ("", length) => Some(Self::Suffix(number(length)?)),
            (first, "") => Some(Self::Between { first: number(first)?, last: u64::MAX }),
            (first, last) => Some(Self::Between { first: number(first)?, last: number(last)? }),
        }
    }
}

impl CacheableGet {
    pub(crate) const fn part_number(&self) -> Option<NonZeroU64> {
        match self.range {
            Some(RequestedRange::Part(number)) => Some(number),
            _ => None,
        }
    }

    /// Whether the request can be sent again with another `Range`.
    pub(crate) fn can_narrow(&self) -> bool {
        self.part_number().is_none() && !self.request.signs("range")
    }

    /// The content and the range that a response carries; `None` if it must not be cached. Only
    /// `Content-Range` says where a part belongs.
    pub(crate) fn content_of(
        &self,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> Option<(NamedContent, Range<u64>)> {
        let is_placed = self.part_number().is_none() || status == StatusCode::PARTIAL_CONTENT;
        NamedContent::of_response(&self.name, status, headers).filter(|_| is_placed)
    }

    /// The requested bytes of an object of this size; `None` if it has none of them. For a part,
    /// this is a guess from the length of other parts.
    pub(crate) fn select(&self, size: u64, part_bytes: Option<u64>) -> Option<Range<u64>> {
        let range = match self.range {
            None => 0..size,
            Some(RequestedRange::Suffix(length)) => size.saturating_sub(length)..size,
            Some(RequestedRange::Part(number)) => {
                let end = part_bytes?.checked_mul(number.get())?;
                end - part_bytes?..size.min(end)
            }
            Some(RequestedRange::Between { first, last }) => {
                first..size.min(last.saturating_add(1))
            }
        };
        (!range.is_empty()).then_some(range)
    }
}
