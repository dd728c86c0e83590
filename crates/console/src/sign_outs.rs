//! The sessions that were signed out, in a document that all nodes read.
//!
//! A node uses its copy for [`FRESH`], and a sign-out waits that long before it responds, so a
//! copied cookie is useless everywhere from then on. While the document cannot be read, a node uses
//! its last copy: operators need the console most when the cluster has lost its quorum.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use holdfast_engine::{StoreError, api::Document};
use holdfast_types::OperationId;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::{
    config::ConsoleConfig,
    message::{ConsoleError, ConsoleResult},
};

/// No session lasts longer than this, however active it is. Sign-outs are kept as long.
pub(crate) const SESSION_MICROS_MAX: u64 = 7 * 86_400 * 1_000_000;

const DOCUMENT: &str = "console-sign-outs";

/// How long a node uses its copy.
const FRESH: Duration = Duration::from_secs(1);

/// The longest that a request waits for the document.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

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

/// This node's copy of the document.
struct SignOutCopy {
    ended: EndedSessions,
    version: OperationId,
    /// By boot time.
    fresh_until_micros: u64,
}

pub(crate) struct SignOuts {
    config: Arc<ConsoleConfig>,
    copy: Mutex<SignOutCopy>,
}

impl SignOuts {
    pub(crate) fn new(config: Arc<ConsoleConfig>) -> Self {
        let ended = EndedSessions::default();
        let copy = SignOutCopy { ended, version: OperationId::NIL, fresh_until_micros: 0 };
        Self { config, copy: Mutex::new(copy) }
    }

    pub(crate) async fn contains(&self, user: &str, began: u64) -> bool {
        let mut copy = self.copy.lock().await;
        let now = self.config.clock.boottime_micros();
        if now >= copy.fresh_until_micros {
            let read = tokio::time::timeout(READ_TIMEOUT, self.refresh(&mut copy)).await;
            // After a failure, the requests that waited for the lock must not each try again.
            let is_read = matches!(read, Ok(Ok(())));
            let since = if is_read { now } else { self.config.clock.boottime_micros() };
            copy.fresh_until_micros = since + FRESH.as_micros() as u64;
        }
        copy.ended.contains(user, began)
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
        let ended = EndedSessions::default();
        let mut latest = SignOutCopy { ended, version: OperationId::NIL, fresh_until_micros: 0 };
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
