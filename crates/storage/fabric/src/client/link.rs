//! A *link* keeps a session with one peer open. A *session* consists of the connections to the peer
//! and the key from their handshake. The link connects at once, and reconnects when the session is
//! lost, with growing pauses while the peer is unreachable.
//!
//! ```text
//! Connecting --connected--> Up(session) --lost--> Connecting
//!     | failed                  ^
//!     v                         | connected
//! Down(why) --pause, retry------'
//! ```
//! Callers wait while the link is `Connecting`. While the link is `Down`, which includes its
//! retries, they fail at once with the reason.

use std::sync::Arc;

use holdfast_proto::v1;
use holdfast_types::DriveId;
use tokio::{sync::watch, task::JoinHandle};

use crate::{
    RemoteConfig, settings,
    wire::fault::{CallFault, describe, is_clock_skew, requires_tls},
};

use super::{dial::PeerActivity, session::ClientSession};

/// The state of a link.
#[derive(Clone)]
enum LinkState {
    Connecting,
    Up(Arc<ClientSession>),
    Down(OpenFailure),
}

/// Why a session did not open.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct OpenFailure {
    message: String,
    is_clock_skew: bool,
}

/// The link to one peer.
pub struct Link {
    state: watch::Receiver<LinkState>,
    keeper: JoinHandle<()>,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

impl Link {
    /// Starts to connect, on the current tokio runtime.
    #[must_use]
    pub fn start(config: Arc<RemoteConfig>, heard: PeerActivity) -> Self {
        let (publish, state) = watch::channel(LinkState::Connecting);
        Self { state, keeper: tokio::spawn(keep(config, heard, publish)) }
    }

    /// Whether a session is open.
    #[must_use]
    pub fn is_up(&self) -> bool {
        matches!(*self.state.borrow(), LinkState::Up(_))
    }

    /// The session, when one is open.
    #[must_use]
    pub fn current(&self) -> Option<Arc<ClientSession>> {
        match &*self.state.borrow() {
            LinkState::Up(session) => Some(session.clone()),
            _ => None,
        }
    }

    /// Why the link is down; `None` while it is up or connecting.
    #[must_use]
    pub fn why_down(&self) -> Option<String> {
        match &*self.state.borrow() {
            LinkState::Down(why) => Some(why.to_string()),
            _ => None,
        }
    }

    /// Why the link is down, if the cause is that the clocks differ too much.
    pub(super) fn clock_error(&self) -> Option<String> {
        match &*self.state.borrow() {
            LinkState::Down(why) if why.is_clock_skew => Some(why.to_string()),
            _ => None,
        }
    }

    /// The session. Waits while one is being opened.
    ///
    /// # Errors
    /// [`CallFault::NotSent`] when the peer is unreachable.
    pub async fn session(&self) -> Result<Arc<ClientSession>, CallFault> {
        match self.current() {
            Some(session) => Ok(session),
            None => self.wait(|state| !matches!(state, LinkState::Connecting)).await,
        }
    }

    /// Ends `session`, and waits for the next one.
    ///
    /// # Errors
    /// [`CallFault::NotSent`] when the peer is unreachable.
    pub(crate) async fn session_after(
        &self,
        session: &Arc<ClientSession>,
    ) -> Result<Arc<ClientSession>, CallFault> {
        session.give_up();
        self.wait(|state| match state {
            LinkState::Connecting => false,
            LinkState::Up(other) => !Arc::ptr_eq(session, other),
            LinkState::Down(_) => true,
        })
        .await
    }

    async fn wait(
        &self,
        settled: impl FnMut(&LinkState) -> bool,
    ) -> Result<Arc<ClientSession>, CallFault> {
        let mut state = self.state.clone();
        let settled = state.wait_for(settled);
        // Boxed, because it would enlarge the future of every call.
        match Box::pin(tokio::time::timeout(2 * settings::CONNECT_TIMEOUT, settled)).await {
            Ok(Ok(state)) => match &*state {
                LinkState::Up(session) => Ok(session.clone()),
                LinkState::Down(why) => Err(CallFault::NotSent(why.to_string())),
                LinkState::Connecting => Err(CallFault::NotSent("still connecting".to_owned())),
            },
            _ => Err(CallFault::NotSent("still connecting".to_owned())),
        }
    }
}

async fn keep(config: Arc<RemoteConfig>, heard: PeerActivity, publish: watch::Sender<LinkState>) {
    let mut failures: u32 = 0;
    let mut logged = None;
    loop {
        match open(&config, &heard).await {
            Ok(session) => {
                failures = 0;
                let session = Arc::new(session);
                tracing::debug!(node = config.url, peer = session.peer.name, "connected");
                let warning = session.peer.settings_warning(&config.url);
                if let Some(warning) = warning.as_ref().filter(|_| logged != warning) {
                    tracing::warn!("{warning}");
                }
                logged = warning;
                publish.send_replace(LinkState::Up(session.clone()));
                probe_until_lost(&session, &config).await;
                session.give_up();
                tracing::debug!(node = config.url, "lost the connection");
                publish.send_replace(LinkState::Connecting);
            }
            Err(why) => {
                if !matches!(*publish.borrow(), LinkState::Down(_)) {
                    tracing::warn!(node = config.url, "cannot reach node: {why}");
                }
                publish.send_replace(LinkState::Down(why));
                failures = failures.saturating_add(1);
                tokio::time::sleep(settings::BACKOFF.pause(failures)).await;
            }
        }
    }
}

pub(super) async fn open(
    config: &Arc<RemoteConfig>,
    heard: &PeerActivity,
) -> Result<ClientSession, OpenFailure> {
    let opened =
        tokio::time::timeout(settings::CONNECT_TIMEOUT, ClientSession::open(config.clone(), heard));
    match opened.await {
        Ok(Ok(session)) => Ok(session),
        Ok(Err(status)) => {
            Err(OpenFailure { message: why(&status), is_clock_skew: is_clock_skew(&status) })
        }
        Err(_) => Err(OpenFailure {
            message: format!("no response within {:?}", settings::CONNECT_TIMEOUT),
            is_clock_skew: false,
        }),
    }
}

/// The reason why a session did not open, for an operator.
fn why(status: &tonic::Status) -> String {
    if requires_tls(status) {
        return "it uses TLS; start this process with --certs-dir too, and use https:// in the node \
             URLs"
            .to_owned();
    }
    describe(status)
}

/// Probes the session regularly. Returns when the session has ended or a probe has failed.
pub(super) async fn probe_until_lost(session: &ClientSession, config: &RemoteConfig) {
    loop {
        let pause = tokio::time::sleep(settings::PROBE_INTERVAL);
        tokio::select! {
            () = session.over() => return,
            () = pause => {}
        }
        let ask = v1::CallRequest::default();
        let probe = session.exchange(false).call(&ask);
        match tokio::time::timeout(settings::KEEP_ALIVE_TIMEOUT, probe).await {
            Ok(Ok(_)) => {}
            Ok(Err(fault)) => {
                let why = fault.error(&config.url, DriveId::NIL);
                tracing::warn!(node = config.url, "node health probe failed: {why}");
                return;
            }
            Err(_) => {
                tracing::warn!(node = config.url, "node health probe failed: no response");
                return;
            }
        }
    }
}
