//! The newest token of each OpenID user (docs/internals/format/directory.md).
//!
//! Every sign-in brings a newer token, but few change the user's permissions. The times are
//! therefore kept in many small documents, so that a sign-in does not rewrite the user directory.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use holdfast_engine::{ObjectStore, StoreError};
use holdfast_iam::directory::{ExternalUser, limits};
use holdfast_jobs::JsonDocument;
use holdfast_types::seam::Clock;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The first byte of a user's hash selects the document. With 20,000 users, each has about 7 kB.
static NAMES: LazyLock<Vec<String>> =
    LazyLock::new(|| (0..=u8::MAX).map(|byte| format!("sign-ins-{byte:02x}")).collect());

/// The tokens of one second that are remembered for a user.
const TOKENS_MAX: usize = 16;

/// By the hash of a user's name and client.
type NewestTokens = BTreeMap<String, NewestToken>;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct NewestToken {
    issued_micros: u64,
    /// The hashes of the tokens with that time, in the order of their first use.
    tokens: Vec<String>,
}

pub(crate) struct TokenOrder {
    documents: Vec<JsonDocument<NewestTokens>>,
    clock: Arc<dyn Clock>,
}

impl TokenOrder {
    pub(crate) fn new(store: &Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        let open = |name: &'static String| JsonDocument::new(name, store.clone(), clock.clone());
        Self { documents: NAMES.iter().map(open).collect(), clock }
    }

    /// Records a token, and returns whether it is the newest that the user has presented.
    pub(crate) async fn add(
        &self,
        name: &str,
        user: &ExternalUser,
        token: &str,
    ) -> Result<bool, StoreError> {
        let hash = Sha256::digest(format!("{name}\n{}", user.client().unwrap_or_default()));
        let key = hex::encode(&hash[..16]);
        let token = hex::encode(&Sha256::digest(token)[..8]);
        // The user's record is kept for as long.
        let oldest =
            self.clock.wall_micros().saturating_sub(limits::SESSION_SECONDS.end() * 1_000_000);
        let add = |all: &mut NewestTokens| {
            all.retain(|_, newest| newest.issued_micros >= oldest);
            all.entry(key.clone()).or_default().add(user.token_micros, &token);
        };
        let all = self.documents[usize::from(hash[0])].change(&add).await?;
        Ok(all.get(&key).is_some_and(|newest| newest.tokens.last() == Some(&token)))
    }
}

impl NewestToken {
    fn add(&mut self, issued_micros: u64, token: &str) {
        if issued_micros > self.issued_micros {
            *self = Self { issued_micros, tokens: Vec::new() };
        }
        if issued_micros == self.issued_micros && !self.tokens.iter().any(|known| known == token) {
            self.tokens.push(token.to_owned());
            self.tokens.drain(..self.tokens.len().saturating_sub(TOKENS_MAX));
        }
    }
}
