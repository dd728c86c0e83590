//! Fetches a provider's discovery document and keys on demand, and caches them.
//!
//! | If the cached copy | it is |
//! |---|---|
//! | is younger than [`FRESH_MICROS`] | used |
//! | is older | fetched again first; if that fails, used up to an age of [`KEPT_MICROS`] |
//! | lacks the key of a token | fetched again first |
//!
//! An unauthenticated client can name any key in a token, so there is at most one fetch in every
//! [`PAUSE_MICROS`].

use std::{path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_remote::HttpClient;
use holdfast_types::seam::Clock;
use http::{HeaderValue, Request, StatusCode, Uri, header};
use parking_lot::Mutex;
use serde::Deserialize;

use super::{
    key::{self, VerifyingKey},
    kubernetes,
};

/// A key that the provider withdraws is accepted for at most this long, if the provider is
/// reachable.
const FRESH_MICROS: u64 = 600_000_000;

/// Older keys are not used even during an outage, because the provider may have withdrawn them.
const KEPT_MICROS: u64 = 86_400_000_000;

const PAUSE_MICROS: u64 = 10_000_000;

/// The size limit of a response. Documents and key sets have 2 to 30 KB, the largest ones because
/// of certificate chains.
const ANSWER_BYTES_MAX: usize = 256 << 10;

const JSON: &str = "application/json";

/// Kubernetes serves its keys only with the media type of RFC 7517.
const KEY_SET: &str = "application/json, application/jwk-set+json";

/// The contents of a provider's discovery document and key set.
pub(super) struct Published {
    /// The issuer of its tokens.
    pub issuer: String,
    /// Its keys.
    pub keys: Vec<VerifyingKey>,
    /// Its authorization endpoint and token endpoint, if people can sign in there.
    pub login_endpoints: Option<(Uri, Uri)>,
    /// Whether the token endpoint takes the client secret in a header, and not only in the form.
    pub takes_basic_auth: bool,
    /// The URL that returns further claims for an access token.
    pub userinfo_endpoint: Option<Uri>,
    /// The page that signs a user out.
    pub end_session_endpoint: Option<Uri>,
}

/// The provider's document or keys could not be fetched. The log has the cause.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ProviderUnreachable;

/// The HTTP client for one provider, and the cache of its document and keys.
pub(super) struct Provider {
    url: Uri,
    /// Set if the provider is a Kubernetes API server.
    service_account_dir: Option<PathBuf>,
    pub http: HttpClient,
    clock: Arc<dyn Clock>,
    timeout: Duration,
    memory: Mutex<ProviderCache>,
    /// Held during a fetch, so that other callers wait for its result.
    asking: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct ProviderCache {
    published: Option<Arc<Published>>,
    published_micros: u64,
    asked_micros: Option<u64>,
    /// Why the last fetch failed; `None` if it succeeded.
    failure: Option<String>,
}

/// The fields of the discovery document that are used (OpenID Connect Discovery 1.0, section 3).
#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    userinfo_endpoint: Option<String>,
    end_session_endpoint: Option<String>,
}

impl Provider {
    /// A provider whose discovery document is at `url`. `timeout` limits each request, and also the
    /// fetch of the document and the keys together.
    pub fn new(url: Uri, clock: Arc<dyn Clock>, timeout: Duration, http: HttpClient) -> Self {
        Self {
            url,
            service_account_dir: None,
            http,
            clock,
            timeout,
            memory: Mutex::default(),
            asking: Arc::default(),
        }
    }

    /// Treats the provider as a Kubernetes API server if `service_account_dir` is set.
    pub(super) fn with_service_account(self, service_account_dir: Option<PathBuf>) -> Self {
        Self { service_account_dir, ..self }
    }

    /// The cached document and keys, which are fetched first if they are not fresh.
    ///
    /// # Errors
    /// When there is no copy younger than [`KEPT_MICROS`].
    pub async fn published(self: &Arc<Self>) -> Result<Arc<Published>, ProviderUnreachable> {
        if self.younger_than(FRESH_MICROS).is_none() {
            self.ask().await;
        }
        self.younger_than(KEPT_MICROS).ok_or(ProviderUnreachable)
    }

    /// As [`Self::published`], but fetches even if the cache is fresh, because it lacks a token's
    /// key.
    ///
    /// # Errors
    /// When the last fetch failed. The provider may then have keys that the cache lacks.
    pub(crate) async fn published_now(
        self: &Arc<Self>,
    ) -> Result<Arc<Published>, ProviderUnreachable> {
        self.ask().await;
        let memory = self.memory.lock();
        memory.published.clone().filter(|_| memory.failure.is_none()).ok_or(ProviderUnreachable)
    }

    /// The cached documents, however old they are.
    pub(super) fn last_published(&self) -> Option<Arc<Published>> {
        self.memory.lock().published.clone()
    }

    /// Whether `issuer` is the provider's; `None` if no fetch has succeeded yet. In that case, a
    /// background fetch starts if the last attempt began at least [`PAUSE_MICROS`] ago.
    pub(super) fn has_issuer(self: &Arc<Self>, issuer: &str) -> Option<bool> {
        let memory = self.memory.lock();
        if let Some(published) = &memory.published {
            return Some(published.issuer == issuer);
        }
        let now = self.clock.monotonic_micros();
        if memory.asked_micros.is_some_and(|asked| now >= asked + PAUSE_MICROS)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let provider = self.clone();
            runtime.spawn(async move { provider.ask().await });
        }
        None
    }

    /// Requests a JSON document of limited size, within the timeout.
    pub async fn send(&self, mut request: Request<Bytes>) -> Result<(StatusCode, Bytes), String> {
        request.headers_mut().entry(header::ACCEPT).or_insert(HeaderValue::from_static(JSON));
        let exchange = async {
            let response = self.http.send(request).await?;
            Ok::<_, String>((response.status, response.bytes(ANSWER_BYTES_MAX).await?))
        };
        tokio::time::timeout(self.timeout, exchange).await.map_err(|_| "timed out")?
    }

    fn younger_than(&self, age_micros: u64) -> Option<Arc<Published>> {
        let (memory, now) = (self.memory.lock(), self.clock.monotonic_micros());
        memory.published.clone().filter(|_| now < memory.published_micros + age_micros)
    }

    /// Fetches the document and keys, unless a fetch began within [`PAUSE_MICROS`]. Concurrent
    /// callers wait for the same fetch.
    async fn ask(self: &Arc<Self>) {
        let turn = self.asking.clone().lock_owned().await;
        {
            let (mut memory, now) = (self.memory.lock(), self.clock.monotonic_micros());
            if memory.asked_micros.is_some_and(|asked| now < asked + PAUSE_MICROS) {
                return;
            }
            memory.asked_micros = Some(now);
        }
        let provider = self.clone();
        // The fetch has its own task. Otherwise a client that disconnects would cancel it, and
        // could keep new keys from ever being fetched.
        let asked = tokio::spawn(async move {
            let answer = tokio::time::timeout(provider.timeout, provider.fetch()).await;
            let late = |_| Err(format!("{} did not respond in time", provider.url));
            provider.remember(answer.unwrap_or_else(late));
            drop(turn);
        });
        // Joining fails when the process is exiting.
        let _ = asked.await;
    }

    async fn fetch(&self) -> Result<Published, String> {
        let document = self.get(&self.url, JSON).await?;
        let document: DiscoveryDocument = serde_json::from_slice(&document)
            .map_err(|error| format!("{} is not a discovery document: {error}", self.url))?;
        let url = match self.service_account_dir {
            Some(_) => kubernetes::keys_url(&self.url)?,
            None => self.url_of_keys(&document.jwks_uri)?,
        };
        let keys = self.get(&url, KEY_SET).await?;
        let keys = key::read_set(&keys).map_err(|why| format!("{url}: {why}"))?;
        // These endpoints must use TLS under the same rule as the URL of the keys.
        let endpoint = |url: Option<String>| self.url_of_keys(&url?).ok();
        let login_endpoints =
            endpoint(document.authorization_endpoint).zip(endpoint(document.token_endpoint));
        let methods = document.token_endpoint_auth_methods_supported.unwrap_or_default();
        let lists = |method: &str| methods.iter().any(|listed| listed == method);
        Ok(Published {
            issuer: document.issuer,
            keys,
            login_endpoints,
            takes_basic_auth: lists("client_secret_basic") || !lists("client_secret_post"),
            userinfo_endpoint: endpoint(document.userinfo_endpoint),
            end_session_endpoint: endpoint(document.end_session_endpoint),
        })
    }

    async fn get(&self, url: &Uri, accepted: &str) -> Result<Bytes, String> {
        let mut request = Request::get(url).header(header::ACCEPT, accepted);
        if let Some(dir) = &self.service_account_dir {
            request = request.header(header::AUTHORIZATION, kubernetes::authorization(dir).await?);
        }
        let request = request.body(Bytes::new()).map_err(|error| error.to_string())?;
        match self.send(request).await.map_err(|why| format!("fetch {url}: {why}"))? {
            (StatusCode::OK, body) => Ok(body),
            (status, _) if status.is_redirection() => {
                Err(format!("{url} returned {status}; configure the URL that it redirects to"))
            }
            (status @ (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN), _) => Err(format!(
                "{url} returned {status}; for Kubernetes, HOLDFAST_OPENID_SERVICE_ACCOUNT_DIR must \
                 have a token for the API server's audience, and its account needs the ClusterRole \
                 system:service-account-issuer-discovery"
            )),
            (status, _) => Err(format!("{url} returned {status}")),
        }
    }

    /// Parses a URL from the discovery document. It must use TLS, unless the document's own URL
    /// does not.
    fn url_of_keys(&self, text: &str) -> Result<Uri, String> {
        let url = text.parse::<Uri>().ok().filter(|url| match url.scheme_str() {
            Some("https") => true,
            Some("http") => self.url.scheme_str() == Some("http"),
            _ => false,
        });
        url.ok_or_else(|| format!("{}: its jwks_uri, {text:?}, is not an https:// URL", self.url))
    }

    /// Caches the result of a fetch. A failure is logged only if it differs from the previous one.
    fn remember(&self, answer: Result<Published, String>) {
        let (mut memory, now) = (self.memory.lock(), self.clock.monotonic_micros());
        match answer {
            Ok(published) => {
                if memory.failure.take().is_some() {
                    tracing::info!("the identity provider is reachable again at {}", self.url);
                }
                memory.published = Some(Arc::new(published));
                memory.published_micros = now;
            }
            Err(why) => {
                if memory.failure.as_ref() != Some(&why) {
                    tracing::warn!("cannot fetch the identity provider's keys: {why}");
                }
                memory.failure = Some(why);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::seam::ManualClock;

    use super::*;

    /// If the discovery document came over HTTPS, the keys must too. Key URLs that are not HTTP or
    /// HTTPS are refused.
    #[test]
    fn keys_come_as_safely_as_the_document() {
        let takes = |document: &str, keys: &str| {
            let clock = Arc::new(ManualClock::default());
            let provider = Provider::new(
                document.parse().expect("a URL"),
                clock,
                Duration::ZERO,
                HttpClient::new(holdfast_remote::Connector::default()),
            );
            provider.url_of_keys(keys).is_ok()
        };
        let (safe, plain) = ("https://idp.example/", "http://idp.example/");
        assert!(takes(safe, "https://keys.example/"));
        assert!(takes(plain, "https://keys.example/") && takes(plain, "http://idp.example/keys"));
        for odd in ["http://idp.example/keys", "file:///keys", "/keys", ""] {
            assert!(!takes(safe, odd), "{odd}");
        }
    }
}
