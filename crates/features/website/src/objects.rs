//! Anonymous S3 requests to this node's gateway on behalf of a visitor.

use bytes::Bytes;
use holdfast_s3_gateway::{GatewayBody, GatewayService, LocalCaller, local_request};
use holdfast_sigv4::text;
use http::{Method, Response, StatusCode, request::Parts};

/// Headers that CORS rules use.
const CORS: [&str; 3] =
    ["access-control-request-headers", "access-control-request-method", "origin"];

/// Headers that apply only to the object that the visitor's path names.
const CONDITIONS: [&str; 6] =
    ["if-match", "if-modified-since", "if-none-match", "if-range", "if-unmodified-since", "range"];

/// The objects of one bucket, as one visitor may read them.
pub(crate) struct SiteObjects<'a> {
    pub(crate) gateway: &'a GatewayService,
    pub(crate) bucket: &'a str,
    pub(crate) visitor: &'a Parts,
}

/// The gateway's response, or the status for a key that does not fit into a URL.
pub(crate) type ObjectResult = Result<Response<GatewayBody>, StatusCode>;

impl SiteObjects<'_> {
    /// Sends the visitor's method, range and conditions.
    pub(crate) async fn requested(&self, key: &str) -> ObjectResult {
        self.send(&self.visitor.method, key, &CONDITIONS).await
    }

    /// Sends no range and no conditions.
    pub(crate) async fn plain(&self, method: &Method, key: &str) -> ObjectResult {
        self.send(method, key, &[]).await
    }

    async fn send(&self, method: &Method, key: &str, headers: &[&str]) -> ObjectResult {
        let path = text::path(format!("/{}/{key}", self.bucket).as_bytes());
        let mut request = local_request::<&str, &str>(method.clone(), &path, &[]);
        for name in CORS.iter().chain(headers) {
            for value in self.visitor.headers.get_all(*name) {
                request = request.header(*name, value);
            }
        }
        let request = request.body(Bytes::new()).map_err(|_| StatusCode::URI_TOO_LONG)?;
        Ok(self.gateway.call_as(&LocalCaller::for_client(self.visitor, None), request).await)
    }
}
