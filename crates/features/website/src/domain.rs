//! The domains whose hosts serve websites and nothing else.

use http::{HeaderValue, Request, header};

/// A list of names, each of which serves the bucket of that name. Every bucket also has its website
/// below the first one. Hosts below the others, such as `s3.example.com`, are left to S3.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebsiteDomain(String);

impl WebsiteDomain {
    /// `names` has DNS names between commas, in lower case, without a port or a trailing dot.
    #[must_use]
    pub const fn new(names: String) -> Self {
        Self(names)
    }

    /// The DNS names, between commas.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The bucket that a request's host names, which need not be a valid bucket name; `None` for a
    /// host outside the domains.
    pub fn bucket_of<B>(&self, request: &Request<B>) -> Option<String> {
        let host = request.headers().get(header::HOST).map(HeaderValue::as_bytes);
        // HTTP/2 carries the host in the URI instead of a header.
        let host = host.or_else(|| request.uri().authority().map(|it| it.as_str().as_bytes()))?;
        self.bucket_in(&String::from_utf8_lossy(host))
    }

    /// As [`Self::bucket_of`], for a host that may have a port.
    #[must_use]
    pub fn bucket_in(&self, host: &str) -> Option<String> {
        let name = host.split(':').next()?.trim_end_matches('.').to_ascii_lowercase();
        if self.0.split(',').any(|domain| domain == name) {
            return Some(name);
        }
        name.strip_suffix(self.0.split(',').next()?)?.strip_suffix('.').map(str::to_owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_host_below_the_domain_is_a_website() {
        let domain = WebsiteDomain::new("web.example,www.web.example,shop.test".to_owned());
        let rows = [
            ("docs.web.example", Some("docs")),
            ("A.Docs.WEB.example.:9000", Some("a.docs")),
            ("web.example:443", Some("web.example")),
            ("www.web.example", Some("www.web.example")),
            ("s3.shop.test", None),
            ("Shop.test", Some("shop.test")),
            ("cobweb.example", None),
            ("docs.web.example.org", None),
            ("[::1]:9000", None),
        ];
        for (host, bucket) in rows {
            assert_eq!(domain.bucket_in(host).as_deref(), bucket, "{host}");
        }
    }
}
