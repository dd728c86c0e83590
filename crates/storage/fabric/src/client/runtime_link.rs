//! An additional *session* (a group of authenticated connections) with a peer, for the calls of one
//! tokio runtime. The session's tasks run on that runtime, and the peer serves each session with
//! separate tasks.
//!
//! The [`Link`] keeps the main session, and alone decides whether the peer is up. An additional
//! session is opened at its runtime's first call, and ends with the link's session. Calls never
//! wait for an additional session to open: they use the link's session meanwhile.

use std::sync::Arc;

use parking_lot::RwLock;
use tokio::{
    runtime::{self, Handle},
    sync::Notify,
    task::JoinHandle,
};

use crate::{RemoteConfig, settings};

use super::{
    dial::PeerActivity,
    link::{Link, open, probe_until_lost},
    session::ClientSession,
};

/// Keeps the session of one runtime with one peer.
pub(super) struct RuntimeLink {
    pub(super) runtime: runtime::Id,
    slot: Arc<SessionSlot>,
    keeper: JoinHandle<()>,
}

#[derive(Default)]
struct SessionSlot {
    session: RwLock<Option<Arc<ClientSession>>>,
    /// Notified when a call finds no session.
    wanted: Notify,
}

impl Drop for RuntimeLink {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

impl RuntimeLink {
    pub(super) fn start(
        runtime: &Handle,
        link: Arc<Link>,
        config: Arc<RemoteConfig>,
        heard: PeerActivity,
    ) -> Self {
        let slot = Arc::new(SessionSlot::default());
        let keeper = runtime.spawn(keep(slot.clone(), link, config, heard));
        Self { runtime: runtime.id(), slot, keeper }
    }

    /// The session if it is open. Otherwise, one is opened for later calls.
    pub(super) fn session(&self) -> Option<Arc<ClientSession>> {
        let session = self.slot.session.read().clone();
        if session.is_none() {
            self.slot.wanted.notify_one();
        }
        session
    }
}

async fn keep(
    slot: Arc<SessionSlot>,
    link: Arc<Link>,
    config: Arc<RemoteConfig>,
    heard: PeerActivity,
) {
    loop {
        slot.wanted.notified().await;
        let Some(main) = link.current() else { continue };
        match open(&config, &heard).await {
            Ok(session) => {
                let session = Arc::new(session);
                *slot.session.write() = Some(session.clone());
                tokio::select! {
                    () = probe_until_lost(&session, &config) => {}
                    () = main.over() => {}
                }
                *slot.session.write() = None;
                session.give_up();
            }
            Err(why) => tracing::debug!(node = config.url, "cannot open another session: {why}"),
        }
        drop(main);
        tokio::time::sleep(settings::BACKOFF.max).await;
    }
}
