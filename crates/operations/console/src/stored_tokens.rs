//! Encrypted tokens that are too long for a cookie, in documents that all nodes read.
//!
//! A token lists the user's groups, and nginx by default accepts only 4 KiB of response headers.
//! Users are spread over several documents, so that a sign-in rewrites little. An entry never
//! changes, so it can be read from an outdated copy of its document. Expired entries are dropped at
//! the next write.

use std::sync::Arc;

use holdfast_engine_api::{
    StoreError,
    documents::{DocumentFormat, JsonDocument},
};
use serde::{Deserialize, Serialize};

use crate::config::ConsoleConfig;

pub(crate) const DOCUMENTS: DocumentFormat<Vec<TokenEntry>> =
    DocumentFormat::json("console-tokens-");
const DOCUMENT_COUNT: usize = 64;

/// The most entries for one user. A further sign-in replaces that user's oldest entry, whose
/// session then ends.
const PER_USER_MAX: usize = 16;

/// The size limit of one document. An entry with 100 groups has about 5 KB, so the 64 documents
/// together can store 13,000 such sessions.
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// Identifies a session.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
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
    documents: Vec<JsonDocument<Vec<TokenEntry>>>,
}

impl StoredTokens {
    pub(crate) fn new(config: &ConsoleConfig) -> Self {
        let open = |number: usize| {
            JsonDocument::new(DOCUMENTS, config.store.clone(), config.clock.clone())
                .with_suffix(number.to_string())
        };
        Self { documents: (0..DOCUMENT_COUNT).map(open).collect() }
    }

    pub(crate) async fn add(&self, entry: TokenEntry, now: u64) -> Result<(), StoreError> {
        let edit = |entries: &mut Vec<TokenEntry>| {
            add_entry(entries, entry.clone(), now);
            if serde_json::to_vec(entries).is_ok_and(|json| json.len() <= DOCUMENT_BYTES_MAX) {
                return Ok(());
            }
            Err(StoreError::Overloaded { message: "too many console sessions".to_owned() })
        };
        self.document_of(&entry.session).try_change(edit).await
    }

    /// The encrypted tokens of a session; `None` if they were dropped.
    pub(crate) async fn find(
        &self,
        session: &BrowserSessionId,
    ) -> Result<Option<String>, StoreError> {
        let document = self.document_of(session);
        let find = |entries: Arc<Vec<TokenEntry>>| {
            entries.iter().find(|it| it.session == *session).map(|it| it.encrypted.clone())
        };
        match document.last_read().and_then(find) {
            None => document.read().await.map(find),
            cached => Ok(cached),
        }
    }

    fn document_of(&self, session: &BrowserSessionId) -> &JsonDocument<Vec<TokenEntry>> {
        &self.documents[crc32fast::hash(session.account.as_bytes()) as usize % DOCUMENT_COUNT]
    }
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
