//! Sends the audit log to a web server. The body of each POST is a JSON array of documents.

use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::dyn_async;
use holdfast_node::failure::FatalError;
use holdfast_remote::{Connector, HttpClient, within};
use http::{HeaderValue, Request, StatusCode, Uri, header};

use super::delivery::{Receiver, Undelivered};
use crate::config::audit::WebhookSettings;

/// The time limit for one POST. After it the documents are sent again, although the server may have
/// stored them.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A receiver that posts to a web server.
pub(super) struct Webhook {
    url: Uri,
    place: String,
    authorization: Option<HeaderValue>,
    http: HttpClient,
}

impl Webhook {
    pub(super) fn new(
        settings: &WebhookSettings,
        connector: Connector,
    ) -> Result<Self, FatalError> {
        let token = settings.token.as_ref().map(|token| authorization(&token.0));
        if settings.url.scheme_str() == Some("https") {
            connector.tls_config()?;
        }
        Ok(Self {
            url: settings.url.clone(),
            place: settings.place(),
            authorization: token,
            http: HttpClient::new(connector),
        })
    }

    async fn post(&self, body: Bytes) -> Result<StatusCode, String> {
        let request =
            Request::post(self.url.clone()).header(header::CONTENT_TYPE, "application/json");
        let request = self
            .authorization
            .iter()
            .fold(request, |request, token| request.header(header::AUTHORIZATION, token));
        let request = request.body(body).map_err(|error| error.to_string())?;
        Ok(self.http.send(request).await?.into_status().await)
    }
}

#[dyn_async]
impl Receiver for Webhook {
    fn worker_name(&self) -> &'static str {
        "audit-webhook"
    }

    fn place(&self) -> String {
        self.place.clone()
    }

    async fn deliver(&mut self, documents: &[Bytes]) -> Result<(), Undelivered> {
        match within(TIMEOUT, self.post(array(documents))).await {
            Ok(status) if status.is_success() => Ok(()),
            Ok(status) => Err(Undelivered {
                why: format!("the server returned {status}"),
                is_final: is_final(status),
            }),
            Err(why) => Err(Undelivered { why, is_final: false }),
        }
    }
}

/// Whether the status rejects the documents themselves. Any other failure is retried, because even
/// a wrong path or token can be fixed.
fn is_final(status: StatusCode) -> bool {
    [
        StatusCode::BAD_REQUEST,
        StatusCode::PAYLOAD_TOO_LARGE,
        StatusCode::UNSUPPORTED_MEDIA_TYPE,
        StatusCode::UNPROCESSABLE_ENTITY,
    ]
    .contains(&status)
}

/// The `Authorization` header. A bare token is sent as a bearer token, and one with a scheme, such
/// as `Splunk abc`, is sent unchanged.
fn authorization(token: &str) -> HeaderValue {
    let text = if token.contains(' ') { token.to_owned() } else { format!("Bearer {token}") };
    let mut value = HeaderValue::from_str(&text).expect("the settings were checked");
    value.set_sensitive(true);
    value
}

/// Joins JSON documents into an array.
fn array(documents: &[Bytes]) -> Bytes {
    [b"[", &documents.join(&b","[..])[..], b"]"].concat().into()
}

#[cfg(test)]
mod tests {
    use holdfast_services::NodeSecret;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    /// A POST has the configured URL and token. Its status decides whether the documents are sent
    /// again, and an unreachable server is a temporary error.
    #[tokio::test]
    async fn requests_are_posted() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let port = listener.local_addr().expect("bound").port();
        let url = format!("http://127.0.0.1:{port}/in?a=b").parse().expect("a URL");
        let token = Some(NodeSecret("sesame-1".to_owned()));
        let mut webhook =
            Webhook::new(&WebhookSettings { url, token }, Connector::default()).expect("plain");
        for (status, outcome) in
            [(204, None), (500, Some(false)), (401, Some(false)), (413, Some(true))]
        {
            let serve = async {
                let (mut stream, _) = listener.accept().await.expect("a connection");
                let mut head = vec![0; 4096];
                let mut length = 0;
                while !head[..length].ends_with(b"[1,2]") {
                    length += stream.read(&mut head[length..]).await.expect("a request");
                }
                let answer = format!("HTTP/1.1 {status} Told\r\ncontent-length: 0\r\n\r\n");
                stream.write_all(answer.as_bytes()).await.expect("answered");
                String::from_utf8_lossy(&head[..length]).to_lowercase()
            };
            let documents = ["1".into(), "2".into()];
            let (reported, delivered) = tokio::join!(serve, webhook.deliver(&documents));
            assert!(reported.starts_with("post /in?a=b http/1.1\r\n"), "{reported}");
            assert!(reported.contains("authorization: bearer sesame-1\r\n"), "{reported}");
            assert_eq!(delivered.err().map(|error| error.is_final), outcome, "{status}");
        }
        drop(listener);
        let failed = webhook.deliver(&["1".into()]).await.expect_err("nobody is there");
        assert!(!failed.is_final && !failed.why.contains("sesame"), "{}", failed.why);
    }

    #[test]
    fn schemes_of_tokens() {
        assert_eq!(authorization("abcdefgh"), "Bearer abcdefgh");
        assert_eq!(authorization("Splunk abc"), "Splunk abc");
    }
}
