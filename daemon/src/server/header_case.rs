//! Writes HTTP's standard response headers in their usual letter case, which AWS's Java SDK 1.x
//! needs. `x-amz-*` headers stay in lower case as in S3, because clients derive the names of user
//! metadata from them. hyper's `title_case_headers` would change those too.
//!
//! hyper takes the spelling of a response's headers from an extension whose type is private. It
//! attaches the same extension to the requests that it parses, so that proxies can pass it on. This
//! module lets hyper parse a request with the wanted spellings, and copies its extensions.

use std::{cell::Cell, convert::Infallible, future};

use futures::FutureExt as _;
use http::{Extensions, Request, Response};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;

const NAMES: &str = "Accept-Ranges Access-Control-Allow-Credentials Access-Control-Allow-Headers \
    Access-Control-Allow-Methods Access-Control-Allow-Origin Access-Control-Expose-Headers \
    Access-Control-Max-Age Allow Cache-Control Connection Content-Disposition Content-Encoding \
    Content-Language Content-Length Content-MD5 Content-Range Content-Type Date ETag Expires \
    Last-Modified Location Retry-After Vary X-Content-Type-Options";

thread_local! {
    /// The extension that holds the spellings. Each thread has its own, because cloning it for a
    /// response changes the reference counts of the names, which threads would contend for.
    static SPELLINGS: Extensions = parse_spellings();
}

/// Gives an HTTP/1 response the usual spellings.
pub(super) fn apply<B>(response: &mut Response<B>) {
    response.extensions_mut().extend(SPELLINGS.with(Extensions::clone));
}

fn parse_spellings() -> Extensions {
    let lines = NAMES.split(' ').collect::<Vec<_>>().join(": 0\r\n");
    let head = format!("GET / HTTP/1.1\r\n{lines}: 0\r\nTransfer-Encoding: chunked\r\n\r\n");
    let parsed = Cell::new(Extensions::new());
    let service = service_fn(|request: Request<Incoming>| {
        parsed.set(request.into_parts().0.extensions);
        future::pending::<Result<Response<String>, Infallible>>()
    });
    let stream = TokioIo::new(tokio::io::join(head.as_bytes(), Vec::new()));
    let mut server = http1::Builder::new();
    server.preserve_header_case(true).header_read_timeout(None);
    // The whole request is in memory, so the first poll passes it to the service.
    let _ = server.serve_connection(stream, service).now_or_never();
    parsed.take()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Fails if a release of hyper stops passing on the spellings in this way.
    #[tokio::test]
    async fn only_standard_headers_are_capitalized() {
        let service = service_fn(|_| async {
            let response = Response::builder().header("etag", "e").header("x-amz-meta-a", "b");
            let mut response = response.body("body".to_owned()).expect("a response");
            apply(&mut response);
            Ok::<_, Infallible>(response)
        });
        let (mut client, server) = tokio::io::duplex(4096);
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(server), service));
        client.write_all(b"GET / HTTP/1.1\r\nconnection: close\r\n\r\n").await.expect("sent");
        let mut text = String::new();
        client.read_to_string(&mut text).await.expect("a response");
        for line in ["\nETag: e", "\nx-amz-meta-a: b", "\nContent-Length: 4", "\nDate: "] {
            assert!(text.contains(line), "{line} in {text}");
        }
    }
}
