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
//!
//! A path that carries only small packets counts as down, because uploads and reads would hang on
//! it. A session therefore opens only after a large probe has made the round trip.

use std::{pin::pin, sync::Arc};

use bytes::Bytes;
use holdfast_proto::{status::class_named, v1};
use holdfast_types::{DriveId, ErrorClass, view::PeerLink};
use tokio::{sync::watch, task::JoinHandle, time::timeout};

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
    kind: LinkFailureKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LinkFailureKind {
    ClockSkew,
    LargePacketsLost,
    /// The two releases cannot run together.
    Incompatible,
    Other,
}

impl LinkState {
    /// The kind of failure; `None` while the link is up.
    const fn condition(&self) -> Option<LinkFailureKind> {
        match self {
            Self::Up(_) => None,
            Self::Connecting => Some(LinkFailureKind::Other),
            Self::Down(why) => Some(why.kind),
        }
    }
}

impl OpenFailure {
    fn other(message: String) -> Self {
        Self { message, kind: LinkFailureKind::Other }
    }

    fn no_response() -> Self {
        Self::other(format!("no response within {:?}", settings::CONNECT_TIMEOUT))
    }
}

/// The link to one peer.
pub struct Link {
    /// The state, and the monotonic time at which its [`LinkState::condition`] last changed.
    state: watch::Receiver<(LinkState, u64)>,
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
        let now = config.clock.monotonic_micros();
        let (publish, state) = watch::channel((LinkState::Connecting, now));
        Self { state, keeper: tokio::spawn(keep(config, heard, publish)) }
    }

    /// Whether a session is open.
    #[must_use]
    pub fn is_up(&self) -> bool {
        matches!(self.state.borrow().0, LinkState::Up(_))
    }

    /// The session, when one is open.
    #[must_use]
    pub fn current(&self) -> Option<Arc<ClientSession>> {
        match &self.state.borrow().0 {
            LinkState::Up(session) => Some(session.clone()),
            _ => None,
        }
    }

    /// Why the link is down; `None` while it is up or connecting.
    #[must_use]
    pub fn why_down(&self) -> Option<String> {
        match &self.state.borrow().0 {
            LinkState::Down(why) => Some(why.to_string()),
            _ => None,
        }
    }

    /// Why the link is down, if the cause is that the clocks differ too much.
    pub(super) fn clock_error(&self) -> Option<String> {
        match &self.state.borrow().0 {
            LinkState::Down(why) if why.kind == LinkFailureKind::ClockSkew => Some(why.to_string()),
            _ => None,
        }
    }

    /// Whether the link is down because the peer's release cannot run together with this one.
    pub(super) fn is_incompatible(&self) -> bool {
        self.state.borrow().0.condition() == Some(LinkFailureKind::Incompatible)
    }

    /// The state of the link, for operators.
    pub(super) fn view(&self, config: &RemoteConfig) -> PeerLink {
        let (state, since) = self.state.borrow().clone();
        let failure = state.condition();
        PeerLink {
            peer: config.url.clone(),
            is_up: failure.is_none(),
            loses_large_packets: failure == Some(LinkFailureKind::LargePacketsLost),
            has_clock_skew: failure == Some(LinkFailureKind::ClockSkew),
            seconds: config.clock.monotonic_micros().saturating_sub(since) / 1_000_000,
            detail: if let LinkState::Down(why) = state { why.message } else { String::new() },
            ..PeerLink::default()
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
        mut settled: impl FnMut(&LinkState) -> bool,
    ) -> Result<Arc<ClientSession>, CallFault> {
        let mut state = self.state.clone();
        let settled = state.wait_for(move |(state, _)| settled(state));
        // Boxed, because it would enlarge the future of every call.
        match Box::pin(timeout(2 * settings::CONNECT_TIMEOUT, settled)).await {
            Ok(Ok(state)) => match &state.0 {
                LinkState::Up(session) => Ok(session.clone()),
                LinkState::Down(why) => Err(CallFault::NotSent(why.to_string())),
                LinkState::Connecting => Err(CallFault::NotSent("still connecting".to_owned())),
            },
            _ => Err(CallFault::NotSent("still connecting".to_owned())),
        }
    }
}

async fn keep(
    config: Arc<RemoteConfig>,
    heard: PeerActivity,
    states: watch::Sender<(LinkState, u64)>,
) {
    let publish = |next: LinkState| {
        states.send_modify(|(state, since)| {
            if next.condition() != state.condition() {
                *since = config.clock.monotonic_micros();
            }
            *state = next;
        });
    };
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
                publish(LinkState::Up(session.clone()));
                probe_until_lost(&session, &config).await;
                session.give_up();
                tracing::debug!(node = config.url, "lost the connection");
                publish(LinkState::Connecting);
            }
            Err(why) => {
                if !matches!(states.borrow().0, LinkState::Down(_)) {
                    tracing::warn!(node = config.url, "cannot reach node: {why}");
                }
                publish(LinkState::Down(why));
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
    let session = opening_step(ClientSession::open(config.clone(), heard)).await?;
    // This comes first, because the progress marks of a large cluster need large packets too.
    check_large_packets(&session, &config.url).await?;
    opening_step(Box::pin(session.compare_progress(config))).await?;
    Ok(session)
}

async fn opening_step<T>(
    step: impl Future<Output = Result<T, tonic::Status>>,
) -> Result<T, OpenFailure> {
    let outcome = timeout(settings::CONNECT_TIMEOUT, step).await;
    outcome.map_err(|_| OpenFailure::no_response())?.map_err(|status| {
        let kind = match class_named(&status) {
            _ if is_clock_skew(&status) => LinkFailureKind::ClockSkew,
            Some(ErrorClass::Unsupported) => LinkFailureKind::Incompatible,
            _ => LinkFailureKind::Other,
        };
        OpenFailure { message: why(&status), kind }
    })
}

/// Sends a large probe. If it is late, a small one on another connection tells a path that loses
/// large packets from a peer that is only slow.
async fn check_large_packets(session: &ClientSession, url: &str) -> Result<(), OpenFailure> {
    let request = probe(true);
    let mut large = pin!(session.exchange(true).call(&request));
    let small = async {
        tokio::time::sleep(settings::KEEP_ALIVE_TIMEOUT).await;
        timeout(settings::CONNECT_TIMEOUT, session.exchange(false).call(&probe(false))).await
    };
    let outcome = tokio::select! {
        biased;
        outcome = &mut large => outcome,
        outcome = small => match outcome.map_err(|_| OpenFailure::no_response())? {
            Ok(_) => {
                let message = "small packets arrive, but large ones are lost".to_owned();
                return Err(OpenFailure { message, kind: LinkFailureKind::LargePacketsLost });
            }
            failed => failed,
        },
    };
    match outcome {
        // An overloaded peer refuses the probe, which has then arrived.
        Ok(_) | Err(CallFault::Refused(_)) => Ok(()),
        Err(fault) => Err(OpenFailure::other(fault.error(url, DriveId::NIL).into_message())),
    }
}

/// A call without requests. The peer sends its padding back.
fn probe(is_large: bool) -> v1::CallRequest {
    static PADDING: [u8; settings::PROBE_PADDING_BYTES] = [0; _];
    let shards = Vec::from_iter(is_large.then(|| Bytes::from_static(&PADDING)));
    v1::CallRequest { shards, ..v1::CallRequest::default() }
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
    for number in (1..=settings::PROBES_PER_LARGE).cycle() {
        let pause = tokio::time::sleep(settings::PROBE_INTERVAL);
        tokio::select! {
            () = session.over() => return,
            () = pause => {}
        }
        let request = probe(number == settings::PROBES_PER_LARGE);
        let sent = config.clock.monotonic_micros();
        match timeout(settings::KEEP_ALIVE_TIMEOUT, session.exchange(false).call(&request)).await {
            Ok(Ok(_)) => {
                let micros = config.clock.monotonic_micros().saturating_sub(sent);
                session.probe_times.lock().add(micros);
            }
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
