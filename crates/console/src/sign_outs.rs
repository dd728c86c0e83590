//! The sessions that were signed out, in a document that all nodes read.
//!
//! A node uses its copy for [`FRESH`], and a sign-out waits that long before it responds, so a
//! copied cookie is useless everywhere from then on.
//!
//! Operators need the console most when the cluster has lost its quorum, and the document cannot be
//! read. A node then uses its last copy if that is [`RECENT`]. If it is not, as after a restart,
//! any older session may have been signed out, and the node accepts only new ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use holdfast_engine::{StoreError, api::Document};
use holdfast_types::OperationId;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, MutexGuard};

use crate::{
    config::ConsoleConfig,
    message::{ConsoleError, ConsoleResult},
};

/// No session lasts longer than this, however active it is. Sign-outs are kept as long.
pub(crate) const SESSION_MICROS_MAX: u64 = 7 * 86_400 * 1_000_000;

const DOCUMENT: &str = "console-sign-outs";

/// How long a node uses its copy.
const FRESH: Duration = Duration::from_secs(1);

/// A node that has not tried to read the document for this long may have missed sign-outs.
const RECENT: Duration = Duration::from_secs(300);

/// The longest that a request waits for the document while the copy is [`RECENT`].
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The same when it is not. A slow cluster must not be taken for one without a quorum.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Sign-outs kept for one user. With more, all of that user's older sessions end.
const PER_USER_MAX: usize = 32;

/// Attempts to write the document while other nodes write it too.
const ATTEMPTS_MAX: usize = 16;

/// Ended sessions by user. A session is known by the microsecond at which it began.
#[derive(Clone, Default, Serialize, Deserialize)]
struct EndedSessions(BTreeMap<String, EndedOfUser>);

#[derive(Clone, Default, Serialize, Deserialize)]
struct EndedOfUser {
    /// All sessions up to this one have ended.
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

/// This node's copy of the document.
struct SignOutCopy {
    ended: EndedSessions,
    version: OperationId,
    /// The last attempt to read the document, by boot time.
    tried_micros: Option<u64>,
    /// Sessions that began before this wall time may have sign-outs that the copy lacks.
    complete_from_micros: u64,
}

impl SignOutCopy {
    fn empty() -> Self {
        let ended = EndedSessions::default();
        Self { ended, version: OperationId::NIL, tried_micros: None, complete_from_micros: 0 }
    }

    fn was_tried_within(&self, period: Duration, now: u64) -> bool {
        self.tried_micros.is_some_and(|tried| now < tried + period.as_micros() as u64)
    }

    fn state(&self, user: &str, began: u64) -> SessionState {
        if self.ended.contains(user, began) {
            SessionState::SignedOut
        } else if began < self.complete_from_micros {
            SessionState::Unknown
        } else {
            SessionState::Active
        }
    }
}

pub(crate) struct SignOuts {
    config: Arc<ConsoleConfig>,
    copy: Mutex<SignOutCopy>,
}

impl SignOuts {
    pub(crate) fn new(config: Arc<ConsoleConfig>) -> Self {
        Self { config, copy: Mutex::new(SignOutCopy::empty()) }
    }

    /// The start time for a new session, which this node accepts even without a quorum.
    pub(crate) async fn begin_session(&self) -> u64 {
        let complete_from = self.fresh_copy().await.complete_from_micros;
        self.config.clock.wall_micros().max(complete_from)
    }

    pub(crate) async fn state(&self, user: &str, began: u64) -> SessionState {
        self.fresh_copy().await.state(user, began)
    }

    /// Returns when a session has been signed out.
    pub(crate) async fn wait_for(self: Arc<Self>, user: String, began: u64) {
        loop {
            tokio::time::sleep(FRESH).await;
            if self.state(&user, began).await == SessionState::SignedOut {
                return;
            }
        }
    }

    async fn fresh_copy(&self) -> MutexGuard<'_, SignOutCopy> {
        let clock = &self.config.clock;
        let mut copy = self.copy.lock().await;
        let now = clock.boottime_micros();
        if copy.was_tried_within(FRESH, now) {
            return copy;
        }
        let is_recent = copy.was_tried_within(RECENT, now);
        let timeout = if is_recent { READ_TIMEOUT } else { FIRST_READ_TIMEOUT };
        if let Ok(Ok(())) = tokio::time::timeout(timeout, self.refresh(&mut copy)).await {
            copy.complete_from_micros = 0;
            copy.tried_micros = Some(now);
            return copy;
        }
        if !is_recent {
            copy.complete_from_micros = clock.wall_micros();
        }
        // The requests that waited for the lock must not each try again.
        copy.tried_micros = Some(clock.boottime_micros());
        copy
    }

    /// Ends a session. When this returns `Ok`, no node accepts it.
    pub(crate) async fn add(&self, user: &str, began: u64) -> ConsoleResult<()> {
        let written = self.write(user, began).await;
        let now = self.config.clock.wall_micros();
        self.copy.lock().await.ended.add(user, began, now);
        written.map_err(|error| {
            ConsoleError::unavailable(format!(
                "this browser is signed out, but other nodes could not be notified: {error}"
            ))
        })?;
        tokio::time::sleep(FRESH).await;
        Ok(())
    }

    async fn write(&self, user: &str, began: u64) -> Result<(), StoreError> {
        let mut latest = SignOutCopy::empty();
        for _ in 0..ATTEMPTS_MAX {
            self.refresh(&mut latest).await?;
            latest.ended.add(user, began, self.config.clock.wall_micros());
            let bytes = serde_json::to_vec(&latest.ended).expect("strings and numbers are JSON");
            if self.config.store.replace_document(DOCUMENT, latest.version, bytes.into()).await? {
                return Ok(());
            }
        }
        Err(StoreError::Overloaded { message: "too many users sign out at once".to_owned() })
    }

    async fn refresh(&self, copy: &mut SignOutCopy) -> Result<(), StoreError> {
        let document = self.config.store.document(DOCUMENT, copy.version).await?;
        if let Document::Changed(version, bytes) = document {
            copy.ended = serde_json::from_slice(&bytes).map_err(|error| StoreError::Internal {
                message: format!("read the console's sign-outs: {error}"),
            })?;
            copy.version = version;
        }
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
