//! Encrypted tokens that are too long for a cookie, in documents that all nodes read.
//!
//! A token has the user's groups in it, and nginx by default accepts only 4 KiB of response headers.
//! Users are spread over 256 documents, so that a sign-in rewrites little. An entry never changes,
//! so a node reads it once. Expired entries are dropped when their document is next written.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_engine::{ObjectStore, StoreError, api::Document};
use holdfast_types::{ClusterLevel, OperationId};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// A further sign-in of the same user replaces the oldest entry, whose session then ends.
const PER_USER_MAX: usize = 16;

/// Entries in a document, and in a node's cache. An entry has 3 to 25 KB.
const ENTRIES_MAX: usize = 512;

/// Attempts to write a document while other nodes write it too.
const ATTEMPTS_MAX: usize = 16;

/// Identifies a session. Older sessions sort first.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct BrowserSessionId {
    pub(crate) began_micros: u64,
    pub(crate) account: String,
}

/// The tokens of one session.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct TokenEntry {
    pub(crate) session: BrowserSessionId,
    pub(crate) expires_at: u64,
    pub(crate) encrypted: String,
}

pub(crate) struct StoredTokens {
    store: Arc<dyn ObjectStore>,
    cache: Mutex<BTreeMap<BrowserSessionId, String>>,
}

impl StoredTokens {
    pub(crate) fn new(store: Arc<dyn ObjectStore>) -> Self {
        Self { store, cache: Mutex::default() }
    }

    pub(crate) async fn add(&self, entry: TokenEntry, now: u64) -> Result<(), StoreError> {
        self.store.require_level(ClusterLevel::RECOVERY, "storing session tokens").await?;
        let name = document_of(&entry.session);
        for _ in 0..ATTEMPTS_MAX {
            let (version, mut entries) = self.read(&name).await?;
            add_entry(&mut entries, entry.clone(), now);
            if entries.len() > ENTRIES_MAX {
                break;
            }
            let bytes = serde_json::to_vec(&entries).expect("strings and numbers are JSON");
            if self.store.replace_document(&name, version, bytes.into()).await? {
                self.add_to_cache(&entry);
                return Ok(());
            }
        }
        Err(StoreError::Overloaded { message: "too many users sign in at once".to_owned() })
    }

    /// The encrypted tokens of a session; `None` if they were dropped.
    pub(crate) async fn find(
        &self,
        session: &BrowserSessionId,
    ) -> Result<Option<String>, StoreError> {
        let cached = self.cache.lock().get(session).cloned();
        if cached.is_some() {
            return Ok(cached);
        }
        let (_, entries) = self.read(&document_of(session)).await?;
        let entry = entries.into_iter().find(|entry| entry.session == *session);
        Ok(entry.inspect(|entry| self.add_to_cache(entry)).map(|entry| entry.encrypted))
    }

    fn add_to_cache(&self, entry: &TokenEntry) {
        let mut cache = self.cache.lock();
        if cache.len() >= ENTRIES_MAX {
            cache.pop_first();
        }
        cache.insert(entry.session.clone(), entry.encrypted.clone());
    }

    async fn read(&self, name: &str) -> Result<(OperationId, Vec<TokenEntry>), StoreError> {
        let document = self.store.document(name, OperationId::NIL).await?;
        let Document::Changed(version, bytes) = document else {
            return Ok((OperationId::NIL, Vec::new()));
        };
        let entries = serde_json::from_slice(&bytes)
            .map_err(|error| StoreError::Internal { message: format!("read {name}: {error}") })?;
        Ok((version, entries))
    }
}

fn document_of(session: &BrowserSessionId) -> String {
    format!("console-tokens-{:02x}", digest(&SHA256, session.account.as_bytes()).as_ref()[0])
}

fn add_entry(entries: &mut Vec<TokenEntry>, new: TokenEntry, now: u64) {
    entries.retain(|entry| now < entry.expires_at);
    let is_own = |entry: &TokenEntry| entry.session.account == new.session.account;
    if entries.iter().filter(|entry| is_own(entry)).count() >= PER_USER_MAX
        && let Some(oldest) = entries.iter().position(is_own)
    {
        entries.remove(oldest);
    }
    entries.push(new);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sign_ins_replace_only_expired_entries_and_the_same_users_oldest() {
        let entry = |account: &str, began_micros, expires_at| TokenEntry {
            session: BrowserSessionId { began_micros, account: account.to_owned() },
            expires_at,
            encrypted: String::new(),
        };
        let mut entries = vec![entry("bob", 1, 10), entry("eve", 2, 11)];
        (3..100).for_each(|began| add_entry(&mut entries, entry("ann", began, 11), 10));
        let kept = entries.iter().map(|entry| entry.session.began_micros);
        assert!(kept.eq(std::iter::once(2).chain(84..100)));
    }
}
