//! What the provider publishes, fetched when it is needed and remembered.
//!
//! | what is remembered | |
//! |---|---|
//! | is younger than [`FRESH_MICROS`] | counts |
//! | is older | is fetched anew first; while the provider is away it counts for [`KEPT_MICROS`] |
//! | lacks the key of a token | is fetched anew first |
//!
//! Strangers can name any key in a token. So the provider is asked at most once in [`PAUSE_MICROS`], whatever they send.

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

/// A key that the provider withdraws ends here after this time.
const FRESH_MICROS: u64 = 600_000_000;

/// A provider that is away for longer may have withdrawn its keys.
const KEPT_MICROS: u64 = 86_400_000_000;

const PAUSE_MICROS: u64 = 10_000_000;

/// Documents and key sets have 2 to 30 KB; those with chains of certificates are the largest.
const ANSWER_BYTES_MAX: usize = 256 << 10;

const JSON: &str = "application/json";

/// Kubernetes serves its keys only with the media type of RFC 7517.
const KEY_SET: &str = "application/json, application/jwk-set+json";

/// What the provider publishes.
pub(super) struct Published {
    /// The issuer of its tokens.
    pub issuer: String,
    /// Its keys.
    pub keys: Vec<VerifyingKey>,
    /// Its authorization endpoint and token endpoint, if people can sign in there.
    pub login_endpoints: Option<(Uri, Uri)>,
    /// Whether the token endpoint takes the client secret in a header, and not only in the form.
    pub takes_basic_auth: bool,
    /// Returns further claims for an access token.
    pub userinfo_endpoint: Option<Uri>,
    /// The page that signs a user out.
    pub end_session_endpoint: Option<Uri>,
}

/// The provider did not say what is needed. The log tells why.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Away;

/// The provider, and what is remembered of it.
pub(super) struct Provider {
    url: Uri,
    /// Set if the provider is a Kubernetes API server.
    service_account_dir: Option<PathBuf>,
    pub http: HttpClient,
    clock: Arc<dyn Clock>,
    timeout: Duration,
    memory: Mutex<ProviderCache>,
    /// Held while the provider is asked. Others wait for what it says.
    asking: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct ProviderCache {
    published: Option<Arc<Published>>,
    published_micros: u64,
    asked_micros: Option<u64>,
    /// Why the last answer was none.
    failure: Option<String>,
}

/// The discovery document (OpenID Connect Discovery 1.0, section 3), as far as it is needed.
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
    /// The provider with this discovery document. All that is fetched at a time may take as long as `timeout`.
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

    /// This provider as a Kubernetes API server, if there is a directory.
    pub(super) fn with_service_account(self, service_account_dir: Option<PathBuf>) -> Self {
        Self { service_account_dir, ..self }
    }

    /// What counts now.
    ///
    /// # Errors
    /// When nothing does.
    pub async fn published(self: &Arc<Self>) -> Result<Arc<Published>, Away> {
        if self.younger_than(FRESH_MICROS).is_none() {
            self.ask().await;
        }
        self.younger_than(KEPT_MICROS).ok_or(Away)
    }

    /// The same after another look, because a key was missing.
    ///
    /// # Errors
    /// When the provider could not say whether there is another key.
    pub(crate) async fn published_now(self: &Arc<Self>) -> Result<Arc<Published>, Away> {
        self.ask().await;
        let memory = self.memory.lock();
        memory.published.clone().filter(|_| memory.failure.is_none()).ok_or(Away)
    }

    /// The cached documents, however old they are.
    pub(super) fn last_published(&self) -> Option<Arc<Published>> {
        self.memory.lock().published.clone()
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

    /// Asks the provider, unless that was done a moment ago. Whoever comes meanwhile waits for the same answer.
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
        // A task of its own: a stranger who asks and hangs up would else keep new keys from everybody.
        let asked = tokio::spawn(async move {
            let answer = tokio::time::timeout(provider.timeout, provider.fetch()).await;
            let late = |_| Err(format!("{} did not respond in time", provider.url));
            provider.remember(answer.unwrap_or_else(late));
            drop(turn);
        });
        // It fails when the process ends.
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
        // The same rule for TLS applies to these URLs.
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

    /// Keys come over TLS, unless the operator has the document itself come without.
    fn url_of_keys(&self, text: &str) -> Result<Uri, String> {
        let url = text.parse::<Uri>().ok().filter(|url| match url.scheme_str() {
            Some("https") => true,
            Some("http") => self.url.scheme_str() == Some("http"),
            _ => false,
        });
        url.ok_or_else(|| format!("{}: its jwks_uri, {text:?}, is not an https:// URL", self.url))
    }

    /// Keeps an answer. Each outage is logged once.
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

    /// Goal: who trusts a provider by its certificate gets no keys without one. Method: documents that come with and
    /// without TLS, and places of keys of each kind.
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
