//! Sessions. A session is an encrypted cookie with the user's keys, so every node can serve it.
//! The gateway verifies those keys on each request: a revoked or changed key ends its sessions.

use std::sync::Arc;

use http::{HeaderMap, header};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::{
    client::UserKeys,
    config::ConsoleConfig,
    cookie::EncryptedCookie,
    message::{ConsoleError, ConsoleResult},
    sign_outs::{SESSION_MICROS_MAX, SessionState, SignOuts},
};

/// A session ends after this long without a request.
pub(crate) const IDLE_SECONDS_MAX: u64 = 12 * 3_600;

/// The cookie is rewritten at most this often to extend the session.
const RENEW_SECONDS: u64 = 600;

/// A signed-in browser.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct BrowserSession {
    pub(crate) keys: UserKeys,
    /// The user's name.
    pub(crate) user: String,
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

    /// Whose sign-outs this session belongs to. Temporary credentials are new at each sign-in, so
    /// their user's name is used. Users may choose that name, so it must not equal an access key.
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
}

impl BrowserSessions {
    pub(crate) fn new(config: &Arc<ConsoleConfig>) -> Self {
        Self {
            config: config.clone(),
            cookie: EncryptedCookie::new(format!("holdfast-{}", config.cluster), &config.secret),
            sign_outs: Arc::new(SignOuts::new(config.clone())),
        }
    }

    /// A new session for verified keys. [`Self::save`] gives it to the browser.
    pub(crate) async fn begin(
        &self,
        keys: UserKeys,
        user: String,
        request: &HeaderMap,
    ) -> BrowserSession {
        let began_micros = self.sign_outs.begin_session().await;
        let now = self.config.now_seconds();
        let is_temporary = keys.token.is_some();
        let seconds = if is_temporary { IDLE_SECONDS_MAX } else { SESSION_MICROS_MAX / 1_000_000 };
        BrowserSession {
            keys,
            user,
            csrf_token: self.config.draw_token(),
            expires_at: now + seconds,
            began_micros,
            renewed_at: now,
            is_secure: uses_https(&self.config, request),
        }
    }

    pub(crate) fn save(&self, session: &BrowserSession, response: &mut HeaderMap) {
        self.cookie.write(response, session, session.is_secure, &*self.config.random);
    }

    /// The session of a request, unless it has expired or was signed out.
    pub(crate) async fn find(&self, request: &HeaderMap) -> ConsoleResult<BrowserSession> {
        let session = self.read(request)?;
        match self.sign_outs.state(&session.owner(), session.began_micros).await {
            SessionState::Active => Ok(session),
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

/// Whether the browser that sent a POST uses HTTPS, which may end at a proxy.
pub(crate) fn uses_https(config: &ConsoleConfig, request: &HeaderMap) -> bool {
    let origin = request.get(header::ORIGIN);
    origin.map_or(config.is_tls, |origin| origin.as_bytes().starts_with(b"https:"))
}
