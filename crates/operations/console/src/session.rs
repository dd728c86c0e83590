//! Sessions. A session is an encrypted cookie with the user's keys, so every node can serve it.
//! The gateway verifies those keys on each request: a revoked or changed key ends its sessions.
//! Tokens that would make the cookie too long for a proxy are stored in the cluster.

use std::sync::Arc;

use holdfast_iam::directory::{Parent, sessions};
use http::{HeaderMap, header};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::{
    client::UserKeys,
    config::ConsoleConfig,
    cookie::EncryptedCookie,
    message::{ConsoleError, ConsoleResult},
    sign_outs::{SESSION_MICROS_MAX, SessionState, SignOuts},
    stored_tokens::{BrowserSessionId, StoredTokens, TokenEntry},
};

/// A session ends after this long without a request.
const IDLE_SECONDS_MAX: u64 = 12 * 3_600;

/// The cookie is rewritten at most this often to extend the session.
const RENEW_SECONDS: u64 = 600;

/// If a cookie would be longer than this, its tokens are stored in the cluster instead. Together
/// with the other headers of a response, a cookie of this size stays within the 4 KiB that nginx
/// accepts by default.
const COOKIE_BYTES_MAX: usize = 2_400;

/// The longest session token that stays in the cookie if it cannot be stored in the cluster. With a
/// longer one, the cookie would exceed the 16 KiB that HTTP/2 headers may have.
const TOKEN_IN_COOKIE_BYTES_MAX: usize = 9_000;

/// The part of a single sign-on that is needed to sign out at the provider.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ProviderSession {
    pub(crate) provider: String,
    pub(crate) redirect_uri: String,
    pub(crate) id_token: Option<String>,
}

/// The session token and the provider's session, as they are stored.
type LongTokens = (Option<String>, Option<ProviderSession>);

/// A signed-in browser.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct BrowserSession {
    pub(crate) keys: UserKeys,
    /// The user's name.
    pub(crate) user: String,
    /// An external user's name in policies and on access keys.
    pub(crate) account: Option<String>,
    pub(crate) openid: Option<ProviderSession>,
    /// Whether the [`LongTokens`] are stored in the cluster instead of the cookie.
    #[serde(default)]
    has_stored_tokens: bool,
    /// Proves that a request comes from the console's own pages.
    pub(crate) csrf_token: String,
    /// When the session ends at the latest, in seconds since 1970.
    pub(crate) expires_at: u64,
    began_micros: u64,
    renewed_at: u64,
    is_secure: bool,
}

impl BrowserSession {
    pub(crate) fn has_csrf_token(&self, token: &[u8]) -> bool {
        // Comparing hashes leaks nothing about the token through timing.
        digest(&SHA256, token).as_ref() == digest(&SHA256, self.csrf_token.as_bytes()).as_ref()
    }

    fn id(&self) -> BrowserSessionId {
        let account = self.account.clone().unwrap_or_default();
        BrowserSessionId { began_micros: self.began_micros, account }
    }

    /// The name under which this session's sign-out is recorded. This is the access key, except for
    /// temporary credentials. Those are new at each sign-in, so the user's name is used instead.
    /// That name gets a NUL prefix, so that a user cannot choose a name that equals someone's
    /// access key.
    fn owner(&self) -> String {
        match self.keys.token {
            Some(_) => format!("\0{}", self.user),
            None => self.keys.access_key.clone(),
        }
    }
}

pub(crate) struct BrowserSessions {
    config: Arc<ConsoleConfig>,
    cookie: EncryptedCookie,
    sign_outs: Arc<SignOuts>,
    tokens: StoredTokens,
}

impl BrowserSessions {
    pub(crate) fn new(config: &Arc<ConsoleConfig>) -> Self {
        Self {
            config: config.clone(),
            cookie: EncryptedCookie::new(format!("holdfast-{}", config.cluster), &config.secret),
            tokens: StoredTokens::new(config),
            sign_outs: Arc::new(SignOuts::new(config.clone())),
        }
    }

    /// A new session for verified keys. [`Self::save`] gives it to the browser.
    pub(crate) async fn begin(
        &self,
        keys: UserKeys,
        user: String,
        openid: Option<ProviderSession>,
        request: &HeaderMap,
    ) -> ConsoleResult<BrowserSession> {
        let began_micros = self.sign_outs.begin_session().await;
        let now = self.config.now_seconds();
        let seconds = self.config.session_seconds.unwrap_or(u64::MAX);
        let mut session = BrowserSession {
            keys,
            user,
            account: None,
            openid,
            has_stored_tokens: false,
            csrf_token: self.config.draw_token(),
            expires_at: now + seconds.min(SESSION_MICROS_MAX / 1_000_000),
            began_micros,
            renewed_at: now,
            is_secure: uses_https(&self.config, request),
        };
        self.adopt_token(&mut session).await?;
        if self.cookie.encrypt(&session, &*self.config.random).len() > COOKIE_BYTES_MAX {
            self.store_tokens(&mut session).await?;
        }
        Ok(session)
    }

    /// Takes the expiry and the user's names from temporary credentials.
    async fn adopt_token(&self, session: &mut BrowserSession) -> ConsoleResult<()> {
        let Some(token) = &session.keys.token else { return Ok(()) };
        let users = self.config.gateway.users();
        let sealing = users.keys().await.map_err(unreadable_token)?;
        let now = self.config.clock.wall_micros();
        let issued = sessions::open(sealing, token, &session.keys.access_key, now);
        let issued = issued.map_err(unreadable_token)?;
        session.expires_at = session.expires_at.min(issued.expires_micros / 1_000_000);
        if let Parent::Federated(name) = &issued.parent {
            session.account = Some(name.to_string());
        }
        let names = ["jwt:preferred_username", "jwt:email"];
        if let Some(name) = names.into_iter().find_map(|name| issued.claims.get(name)) {
            session.user = name.chars().take(255).collect();
        }
        Ok(())
    }

    /// Stores the tokens in the cluster. If that fails, the ID token is dropped and the session
    /// token stays in the cookie, although a proxy may reject so long a cookie. Fails if the
    /// session token does not fit.
    async fn store_tokens(&self, session: &mut BrowserSession) -> ConsoleResult<()> {
        let tokens: LongTokens = (session.keys.token.clone(), session.openid.clone());
        let encrypted = self.cookie.encrypt(&tokens, &*self.config.random);
        let entry = TokenEntry { session: session.id(), expires_at: session.expires_at, encrypted };
        let Err(error) = self.tokens.add(entry, self.config.now_seconds()).await else {
            session.has_stored_tokens = true;
            return Ok(());
        };
        if tokens.0.is_some_and(|token| token.len() > TOKEN_IN_COOKIE_BYTES_MAX) {
            return Err(ConsoleError::unavailable(format!(
                "your groups are too many for a cookie, and cannot be stored: {error}"
            )));
        }
        tracing::warn!(
            user = session.user,
            "a console cookie may be too long for a proxy: {error}"
        );
        if let Some(openid) = &mut session.openid {
            openid.id_token = None;
        }
        Ok(())
    }

    /// Completes a session from [`Self::read`] with its stored tokens.
    pub(crate) async fn load_tokens(
        &self,
        mut session: BrowserSession,
    ) -> ConsoleResult<BrowserSession> {
        if session.has_stored_tokens {
            let stored = self.tokens.find(&session.id()).await.map_err(unreadable_token)?;
            let tokens = stored.and_then(|it| self.cookie.decrypt::<LongTokens>(it.as_bytes()));
            (session.keys.token, session.openid) = tokens.ok_or_else(ConsoleError::signed_out)?;
        }
        Ok(session)
    }

    pub(crate) fn save(&self, session: &BrowserSession, response: &mut HeaderMap) {
        let mut content = session.clone();
        if session.has_stored_tokens {
            // An empty token still marks the keys as temporary.
            content.keys.token = Some(String::new());
            content.openid = None;
        }
        self.cookie.write(response, &content, session.is_secure, &*self.config.random);
    }

    /// The session of a request, unless it has expired or was signed out.
    pub(crate) async fn find(&self, request: &HeaderMap) -> ConsoleResult<BrowserSession> {
        let session = self.read(request)?;
        match self.sign_outs.state(&session.owner(), session.began_micros).await {
            SessionState::Active => self.load_tokens(session).await,
            SessionState::SignedOut => Err(ConsoleError::signed_out()),
            SessionState::Unknown => Err(ConsoleError::unavailable(
                "this node cannot check your session without a read quorum; retry, or reload the \
                 page and sign in as root",
            )),
        }
    }

    /// The session of a request, unless it has expired. It may have been signed out.
    pub(crate) fn read(&self, request: &HeaderMap) -> ConsoleResult<BrowserSession> {
        let session = self.cookie.read::<BrowserSession>(request).filter(|session| {
            let end = session.expires_at.min(session.renewed_at + IDLE_SECONDS_MAX);
            self.config.now_seconds() < end
        });
        session.ok_or_else(ConsoleError::signed_out)
    }

    /// Completes when the session is signed out, on any node.
    pub(crate) fn signed_out(&self, session: &BrowserSession) -> impl Future<Output = ()> + use<> {
        self.sign_outs.clone().wait_for(session.owner(), session.began_micros)
    }

    /// Extends a session that is in use, for example by a long upload.
    pub(crate) fn renew(&self, session: BrowserSession, response: &mut HeaderMap) {
        let now = self.config.now_seconds();
        if now >= session.renewed_at + RENEW_SECONDS {
            self.save(&BrowserSession { renewed_at: now, ..session }, response);
        }
    }

    /// Ends a session on all nodes.
    pub(crate) async fn end(&self, session: &BrowserSession) -> ConsoleResult<()> {
        self.sign_outs.add(&session.owner(), session.began_micros).await
    }

    pub(crate) fn clear_cookie(&self, response: &mut HeaderMap) {
        self.cookie.clear(response);
    }
}

/// The lifetime to request for the temporary credentials of a session.
pub(crate) fn credential_seconds(config: &ConsoleConfig) -> u64 {
    config.session_seconds.unwrap_or(IDLE_SECONDS_MAX).min(SESSION_MICROS_MAX / 1_000_000)
}

/// Whether the browser that sent a POST uses HTTPS, which may end at a proxy.
pub(crate) fn uses_https(config: &ConsoleConfig, request: &HeaderMap) -> bool {
    let origin = request.get(header::ORIGIN);
    origin.map_or(config.is_tls, |origin| origin.as_bytes().starts_with(b"https:"))
}

fn unreadable_token(error: impl std::fmt::Display) -> ConsoleError {
    ConsoleError::unavailable(format!("cannot read the session's token: {error}"))
}
