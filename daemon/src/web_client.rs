//! Requests to other web servers. Each has a connection of its own, and no redirect is followed.

use bytes::Bytes;
use holdfast_fabric::client::dial::connect_tcp;
use holdfast_tls::{peer::explain, roots};
use http::{HeaderValue, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::{body::Incoming, client::conn::http1};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

const AGENT: &str = concat!("holdfast/", env!("CARGO_PKG_VERSION"));

/// What a server answers. Its connection ends with it.
pub struct WebResponse {
    /// What became of the request.
    pub status: StatusCode,
    body: Incoming,
    _connection: AbortOnDropHandle<hyper::Result<()>>,
}

impl WebResponse {
    /// The whole body.
    ///
    /// # Errors
    /// Why it did not come, in words, or that it has more than `bytes_max`.
    pub async fn bytes(self, bytes_max: usize) -> Result<Bytes, String> {
        let body = Limited::new(self.body, bytes_max).collect().await;
        let body = body.map_err(|error| match error.is::<LengthLimitError>() {
            true => format!("the response is larger than {bytes_max} bytes"),
            false => error.to_string(),
        });
        Ok(body?.to_bytes())
    }
}

/// Sends a request to the server that its URL names. `tls` is for URLs with `https`. It waits for as long as the server
/// lets it.
///
/// # Errors
/// Why there is no answer, in words.
pub async fn send(
    request: Request<Bytes>,
    tls: Option<&TlsConnector>,
) -> Result<WebResponse, String> {
    let (mut parts, body) = request.into_parts();
    let url = std::mem::take(&mut parts.uri);
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    parts.uri = path.parse::<Uri>().map_err(|error| format!("{path}: {error}"))?;
    let host = url.authority().map_or("", |authority| authority.as_str());
    let named = HeaderValue::from_str(host).map_err(|error| format!("{host}: {error}"))?;
    parts.headers.insert(header::HOST, named);
    parts.headers.insert(header::USER_AGENT, HeaderValue::from_static(AGENT));
    let request = Request::from_parts(parts, Full::new(body));
    let stream = connect_tcp(&url).await.map_err(|error| error.to_string())?;
    let Some(tls) = tls else { return exchange(stream, request).await };
    let name = roots::server_name(host).map_err(|error| error.to_string())?;
    let stream = tls.connect(name, stream).await;
    // Without the path, which may be as good as a password.
    let place = format!("https://{host}");
    let of_system = "the system's CA store";
    exchange(stream.map_err(|error| explain(&error, &place, of_system))?, request).await
}

async fn exchange<S>(stream: S, request: Request<Full<Bytes>>) -> Result<WebResponse, String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let connected = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = connected.map_err(|error| error.to_string())?;
    let connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let answer = sender.send_request(request).await.map_err(|error| error.to_string())?;
    Ok(WebResponse { status: answer.status(), body: answer.into_body(), _connection: connection })
}
