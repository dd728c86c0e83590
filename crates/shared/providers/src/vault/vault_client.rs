//! HTTP requests to Vault or OpenBao, which follow a standby's redirect and respect rate limits.

use std::{
    collections::HashMap,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use holdfast_engine_api::keys::RootKeyError;
use holdfast_remote::{Connector, HttpClient, HttpError, HttpResponse, OutboundGuard, TlsSettings};
use holdfast_types::Backoff;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Uri, header};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use self::VaultFailure::{NotExecuted, Unknown};
use crate::vault::settings::VaultSettings;

/// A standby server needs one redirect. There are more if it redirects to a load balancer, or
/// during an election.
const REDIRECTS_MAX: usize = 5;

/// Retries start within this time, which is shorter than the time limit of every caller.
const RETRY_WINDOW: Duration = Duration::from_millis(3500);

/// The pause before a retry, to which jitter and any `Retry-After` are added.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), RETRY_AFTER_MAX);

/// A longer `Retry-After` is cut to this, so that a raised quota takes effect soon.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);

const TOKEN_HEADER: &str = "x-vault-token";

/// The longest response. Those of Transit have a few hundred bytes.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Characters of Vault's error text that are passed on.
const ERROR_CHARS_MAX: usize = 200;

/// A client of one Vault server.
pub(super) struct VaultClient {
    pub(super) settings: VaultSettings,
    http: HttpClient,
    /// The client for redirects to other hosts, whose addresses the outbound guard checks.
    guarded_http: HttpClient,
    /// For each paused path, the end of the pause and the error that caused it. Vault's rate limits
    /// apply to paths.
    paused: Mutex<HashMap<String, (Instant, String)>>,
}

/// Why a request has no final response.
pub(super) enum VaultFailure {
    /// Vault has not executed the request, so a login does not count towards a lockout.
    NotExecuted(String),
    /// Vault may have executed it.
    Unknown(String),
}

/// A response of Vault. Its body may hold a key, so only [`Self::error`] is ever shown.
pub(super) struct VaultResponse {
    pub(super) status: StatusCode,
    pub(super) body: Value,
}

impl VaultClient {
    pub(super) fn new(settings: VaultSettings, connector: Connector) -> Result<Self, String> {
        let is_tls =
            settings.url.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("https:"));
        let tls = TlsSettings { ca_file: settings.ca.clone(), ..TlsSettings::default() };
        let connector = connector.with_tls(tls);
        is_tls.then(|| connector.tls_config()).transpose().map_err(|error| error.to_string())?;
        let guarded_http = HttpClient::new(connector.clone().with_guard(OutboundGuard::default()));
        Ok(Self {
            settings,
            http: HttpClient::new(connector),
            guarded_http,
            paused: Mutex::default(),
        })
    }

    /// Sends a POST, or a GET if there is no body.
    pub(super) async fn send(
        &self,
        path: &str,
        token: Option<&str>,
        body: Option<&Value>,
    ) -> Result<VaultResponse, VaultFailure> {
        let request = self.request(path, token, body).map_err(NotExecuted)?;
        let deadline = Instant::now() + RETRY_WINDOW;
        let mut failures = 0;
        loop {
            self.wait_for_pause(path, deadline).await?;
            let response = self.follow_redirects(request.clone()).await?;
            let status = response.status;
            let retry_after = retry_after(&response.headers);
            let body = response.bytes(RESPONSE_BYTES_MAX).await;
            let body = body.map_err(|why| Unknown(format!("cannot reach Vault: {why}")))?;
            let body = serde_json::from_slice(&body).unwrap_or_default();
            let response = VaultResponse { status, body };
            // 412 comes from a standby that has not yet replicated a new token.
            if !matches!((status.as_u16(), retry_after), (412 | 429, _) | (503, Some(_))) {
                return Ok(response);
            }
            failures += 1;
            // Vault rounds Retry-After down, and the jitter keeps nodes from retrying in step.
            let jittered = BACKOFF.pause(failures).mul_f64(rand::random_range(1.0..1.5));
            let now = Instant::now();
            let until = now + retry_after.unwrap_or_default() + jittered;
            let mut paused = self.paused.lock();
            paused.retain(|_, (end, _)| *end > now);
            paused.insert(path.to_owned(), (until, response.error()));
        }
    }

    /// Fails at once if the path's pause ends after `deadline`.
    async fn wait_for_pause(&self, path: &str, deadline: Instant) -> Result<(), VaultFailure> {
        let Some((until, error)) = self.paused.lock().get(path).cloned() else { return Ok(()) };
        if until > deadline {
            return Err(NotExecuted(format!("Vault asks to retry {path} later: {error}")));
        }
        sleep_until(until).await;
        Ok(())
    }

    /// Every request starts at the configured URL, because the active server can change.
    async fn follow_redirects(
        &self,
        mut request: Request<Bytes>,
    ) -> Result<HttpResponse, VaultFailure> {
        let first = request.uri().clone();
        let is_login =
            request.method() == Method::POST && !request.headers().contains_key(TOKEN_HEADER);
        let mut server = "Vault".to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let is_configured = request.uri().host() == first.host();
            let http = if is_configured { &self.http } else { &self.guarded_http };
            // A login gets a new connection, because the HTTP client silently repeats a request
            // that fails on a reused one. The login could then count twice towards a lockout.
            let http = if is_login { http.unpooled() } else { http.clone() };
            let response = http.send(request.clone()).await.map_err(|error| {
                let why = format!("cannot reach {server}: {error}");
                if matches!(error, HttpError::NotSent(_)) { NotExecuted(why) } else { Unknown(why) }
            })?;
            if !matches!(response.status.as_u16(), 301 | 302 | 307 | 308) {
                return Ok(response);
            }
            let next = redirect_target(request.uri(), &response.headers).map_err(bad_redirect)?;
            response.into_status().await;
            server = format!("Vault after its redirect to {}", next.host().unwrap_or_default());
            *request.uri_mut() = next;
        }
        Err(bad_redirect("in a loop"))
    }

    fn request(
        &self,
        path: &str,
        token: Option<&str>,
        body: Option<&Value>,
    ) -> Result<Request<Bytes>, String> {
        let method = if body.is_some() { Method::POST } else { Method::GET };
        let mut request =
            Request::builder().method(method).uri(format!("{}/v1/{path}", self.settings.url));
        if let Some(namespace) = &self.settings.namespace {
            request = request.header("x-vault-namespace", namespace);
        }
        if let Some(token) = token {
            let invalid = |_| "the Vault token is not one line of text";
            let mut token = HeaderValue::from_str(token).map_err(invalid)?;
            token.set_sensitive(true);
            request = request.header(TOKEN_HEADER, token);
        }
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        request.body(body).map_err(|error| format!("cannot build a request to Vault: {error}"))
    }
}

impl From<VaultFailure> for RootKeyError {
    fn from(failure: VaultFailure) -> Self {
        let (NotExecuted(why) | Unknown(why)) = failure;
        Self::Unavailable(why)
    }
}

impl VaultResponse {
    /// The status and Vault's error text, on one line.
    pub(super) fn error(&self) -> String {
        let errors = self.body["errors"].as_array().into_iter().flatten();
        let words = errors.filter_map(Value::as_str).flat_map(str::split_whitespace);
        let text = words.collect::<Vec<_>>().join(" ");
        let text: String = text.chars().take(ERROR_CHARS_MAX).collect();
        format!("status {} {text}", self.status.as_u16()).trim_end().to_owned()
    }
}

pub(super) fn unavailable(message: impl Into<String>) -> RootKeyError {
    RootKeyError::Unavailable(message.into())
}

/// The URL that a redirect leads to. The token and any keys are sent there too, so a redirect from
/// HTTPS to HTTP is refused.
pub(super) fn redirect_target(from: &Uri, headers: &HeaderMap) -> Result<Uri, &'static str> {
    let invalid = "without a valid Location";
    let location = headers.get(header::LOCATION).ok_or(invalid)?;
    let mut parts = Uri::try_from(location.as_bytes()).map_err(|_| invalid)?.into_parts();
    if parts.authority.is_none() {
        parts.scheme = from.scheme().cloned();
        parts.authority = from.authority().cloned();
    }
    let to = Uri::from_parts(parts).map_err(|_| invalid)?;
    match (from.scheme_str(), to.scheme_str()) {
        (_, Some("https")) | (Some("http"), Some("http")) => Ok(to),
        (_, Some("http")) => Err("from https to http"),
        _ => Err(invalid),
    }
}

fn bad_redirect(how: &str) -> VaultFailure {
    NotExecuted(format!("Vault redirects {how}; check api_addr in the settings of its servers"))
}

/// Reads `Retry-After`. Vault sends seconds, but a proxy in front of it may send a date.
pub(super) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    let pause = match text.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => httpdate::parse_http_date(text).ok()?.duration_since(SystemTime::now()).ok()?,
    };
    Some(pause.min(RETRY_AFTER_MAX))
}
