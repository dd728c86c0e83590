//! The sessions that were signed out, in a document that all nodes read.
//!
//! A node reuses its copy of the document for the duration [`FRESH`], and a sign-out waits that
//! long before it responds. From then on, every node that can read the document rejects the
//! session's cookie, even if someone has copied it.
//!
//! Operators need the console most when the cluster has lost its quorum, and the document cannot be
//! read. A node then uses its last copy if its previous attempt to read the document was within
//! [`RECENT`]. Otherwise, as after a restart, any existing session may have been signed out, and
//! the node accepts only sessions that begin from then on.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use holdfast_engine_api::{
    StoreError,
    documents::{DocumentFormat, JsonDocument},
};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard};

use crate::{
    config::ConsoleConfig,
    message::{ConsoleError, ConsoleResult},
};

/// No session lasts longer than this, however active it is. A sign-out is kept until its session is
/// at least this old.
pub(crate) const SESSION_MICROS_MAX: u64 = 7 * 86_400 * 1_000_000;

pub(crate) const DOCUMENT: DocumentFormat<EndedSessions> =
    DocumentFormat::json("console-sign-outs");

/// How long a node uses its copy of the document before it reads the document again.
const FRESH: Duration = Duration::from_secs(1);

/// A node that has not tried to read the document for this long may have missed sign-outs.
const RECENT: Duration = Duration::from_secs(300);

/// The longest that a request waits for the document if the previous attempt to read it was within
/// [`RECENT`].
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest wait if there was no attempt within [`RECENT`]. It is longer than [`READ_TIMEOUT`],
/// so that a slow cluster is not mistaken for one without a quorum.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The most sign-outs that are listed for one user. A further sign-out removes the oldest session
/// from the list. All of that user's sessions that began no later than the removed one then count
/// as ended.
const PER_USER_MAX: usize = 32;

/// Ended sessions by user. A session is known by the microsecond at which it began.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct EndedSessions(BTreeMap<String, EndedOfUser>);

#[derive(Clone, Default, Serialize, Deserialize)]
struct EndedOfUser {
    /// All sessions that began at or before this time have ended.
    through: u64,
    later: BTreeSet<u64>,
}

impl EndedSessions {
    fn contains(&self, user: &str, began: u64) -> bool {
        self.0.get(user).is_some_and(|ended| began <= ended.through || ended.later.contains(&began))
    }

    /// Adds a session, and drops those that have expired by `now`.
    fn add(&mut self, user: &str, began: u64, now: u64) {
        let ended = self.0.entry(user.to_owned()).or_default();
        ended.later.insert(began);
        if ended.later.len() > PER_USER_MAX {
            ended.through = ended.through.max(ended.later.pop_first().unwrap_or_default());
        }
        let oldest = now.saturating_sub(SESSION_MICROS_MAX);
        self.0.retain(|_, ended| {
            ended.later.retain(|began| *began >= oldest);
            !ended.later.is_empty() || ended.through >= oldest
        });
    }
}

/// What a node knows about a session.
#[derive(PartialEq)]
pub(crate) enum SessionState {
    Active,
    SignedOut,
    Unknown,
}

/// What this node knows besides the document.
#[derive(Default)]
struct LocalSignOuts {
    /// Sign-outs at this node, which count here even if they could not be stored.
    ended: EndedSessions,
    /// When this node last tried to read the document, on the boot-time clock.
    tried_micros: Option<u64>,
    /// Sessions that began before this wall time may have sign-outs that this node has not read.
    complete_from_micros: u64,
}

impl LocalSignOuts {
    fn was_tried_within(&self, period: Duration, now: u64) -> bool {
        self.tried_micros.is_some_and(|tried| now < tried + period.as_micros() as u64)
    }
}

pub(crate) struct SignOuts {
    config: Arc<ConsoleConfig>,
    document: JsonDocument<EndedSessions>,
    local: Mutex<LocalSignOuts>,
}

impl SignOuts {
    pub(crate) fn new(config: Arc<ConsoleConfig>) -> Self {
        let document = JsonDocument::new(DOCUMENT, config.store.clone(), config.clock.clone());
        Self { config, document, local: Mutex::default() }
    }

    /// The start time for a new session, which this node accepts even without a quorum.
    pub(crate) async fn begin_session(&self) -> u64 {
        let complete_from = self.refresh().await.complete_from_micros;
        self.config.clock.wall_micros().max(complete_from)
    }

    pub(crate) async fn state(&self, user: &str, began: u64) -> SessionState {
        let local = self.refresh().await;
        let stored = self.document.last_read().unwrap_or_default();
        if stored.contains(user, began) || local.ended.contains(user, began) {
            SessionState::SignedOut
        } else if began < local.complete_from_micros {
            SessionState::Unknown
        } else {
            SessionState::Active
        }
    }

    /// Waits until a session has been signed out.
    pub(crate) async fn wait_for(self: Arc<Self>, user: String, began: u64) {
        loop {
            tokio::time::sleep(FRESH).await;
            if self.state(&user, began).await == SessionState::SignedOut {
                return;
            }
        }
    }

    /// Reads the document, unless that was tried within [`FRESH`].
    async fn refresh(&self) -> MutexGuard<'_, LocalSignOuts> {
        let clock = &self.config.clock;
        let mut local = self.local.lock().await;
        let now = clock.boottime_micros();
        if local.was_tried_within(FRESH, now) {
            return local;
        }
        let is_recent = local.was_tried_within(RECENT, now);
        let timeout = if is_recent { READ_TIMEOUT } else { FIRST_READ_TIMEOUT };
        if let Ok(Ok(_)) = tokio::time::timeout(timeout, self.document.read()).await {
            local.complete_from_micros = 0;
            local.tried_micros = Some(now);
            return local;
        }
        if !is_recent {
            local.complete_from_micros = clock.wall_micros();
        }
        // The requests that waited for the lock must not each try again.
        local.tried_micros = Some(clock.boottime_micros());
        local
    }

    /// Ends a session. When this returns `Ok`, every node that can read the document rejects the
    /// session.
    pub(crate) async fn add(&self, user: &str, began: u64) -> ConsoleResult<()> {
        let now = self.config.clock.wall_micros();
        self.local.lock().await.ended.add(user, began, now);
        let add = |ended: &mut EndedSessions| {
            ended.add(user, began, now);
            Ok(())
        };
        let written: Result<(), StoreError> = self.document.try_change(add).await;
        written.map_err(|error| {
            ConsoleError::unavailable(format!(
                "this browser is signed out, but other nodes could not be notified: {error}"
            ))
        })?;
        tokio::time::sleep(FRESH).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 2 * SESSION_MICROS_MAX;

    #[test]
    fn many_sign_outs_stay_ended_in_bounded_space_and_affect_one_user() {
        let mut ended = EndedSessions::default();
        (0..1_000).for_each(|n| ended.add("ann", NOW + n, NOW));
        assert!((0..1_000).all(|n| ended.contains("ann", NOW + n)));
        assert_eq!(ended.0["ann"].later.len(), PER_USER_MAX);
        assert!(!ended.contains("ann", NOW + 1_000));
        assert!(!ended.contains("bob", NOW));
    }

    #[test]
    fn expired_sign_outs_are_dropped() {
        let mut ended = EndedSessions::default();
        ended.add("ann", NOW, NOW);
        ended.add("bob", NOW + 1, NOW + SESSION_MICROS_MAX + 1);
        assert_eq!(ended.0.keys().collect::<Vec<_>>(), ["bob"]);
    }
}
