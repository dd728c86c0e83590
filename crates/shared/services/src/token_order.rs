//! Tracks the newest token of each OpenID user (docs/internals/format/directory.md).
//!
//! Every sign-in brings a newer token, but few change the user's permissions. The tokens' issue
//! times are therefore kept in many small documents, so that a sign-in does not rewrite the user
//! directory. A token's *grant* is a hash of the permissions that it gives.

use std::{collections::BTreeMap, sync::Arc};

use holdfast_engine_api::{
    ObjectStore, StoreError,
    documents::{DocumentFormat, JsonDocument},
};
use holdfast_iam::directory::{ExternalUser, limits};
use holdfast_types::seam::Clock;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

/// The first byte of a user's hash selects one of these documents. With 20,000 users, each has
/// about 10 kB.
pub(crate) const DOCUMENTS: DocumentFormat<NewestTokens> = DocumentFormat::json("sign-ins-");

/// The most grants that are recorded for one issue time. Beyond this limit, a token with yet
/// another grant ranks as older.
const GRANTS_MAX: usize = 16;

/// The newest tokens, keyed by the hash of a user's name and client.
type NewestTokens = BTreeMap<String, NewestToken>;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NewestToken {
    issued_micros: u64,
    /// The grants of the tokens with that issue time, in the order of their first use.
    grants: Vec<String>,
    /// The issue time of the last token whose grant differed from the previous one. Issue times are
    /// whole seconds, so each further grant within a second counts as a microsecond later.
    changed_micros: u64,
}

/// The position of a token among those that its user has presented.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TokenRank {
    Older,
    /// The token has the user's newest grant. The time in the user's record must be at least
    /// `changed_micros`, or an older sign-in could still replace the record.
    Newest {
        changed_micros: u64,
    },
}

pub(crate) struct TokenOrder {
    documents: Vec<JsonDocument<NewestTokens>>,
    clock: Arc<dyn Clock>,
}

impl TokenOrder {
    pub(crate) fn new(store: &Arc<dyn ObjectStore>, clock: Arc<dyn Clock>) -> Self {
        let open = |byte: u8| {
            JsonDocument::new(DOCUMENTS, store.clone(), clock.clone())
                .with_suffix(format!("{byte:02x}"))
        };
        Self { documents: (0..=u8::MAX).map(open).collect(), clock }
    }

    /// Records the token that `user` was built from, and returns its rank. `first` is the user's
    /// record in the directory. If no token is recorded for the user yet, the token that `first`
    /// was built from is added first.
    pub(crate) async fn add(
        &self,
        name: &str,
        first: &ExternalUser,
        user: &ExternalUser,
    ) -> Result<TokenRank, StoreError> {
        let hash = Sha256::digest(format!("{name}\n{}", user.client().unwrap_or_default()));
        let key = hex::encode(&hash[..16]);
        let grant_of = |user: &ExternalUser| hex::encode(&Sha256::digest(user.grant_text())[..8]);
        let grant = grant_of(user);
        // Entries expire after the longest possible session. The user's record is kept as long.
        let oldest =
            self.clock.wall_micros().saturating_sub(limits::SESSION_SECONDS.end() * 1_000_000);
        let add = |all: &mut NewestTokens| {
            all.retain(|_, newest| newest.issued_micros >= oldest);
            let newest = all.entry(key.clone()).or_default();
            if newest.grants.is_empty() {
                newest.add(first.token_micros, &grant_of(first));
            }
            newest.add(user.token_micros, &grant);
        };
        let all = self.documents[usize::from(hash[0])].change(&add).await?;
        Ok(all.get(&key).map_or(TokenRank::Older, |newest| newest.rank(&grant)))
    }
}

impl NewestToken {
    fn add(&mut self, issued_micros: u64, grant: &str) {
        if issued_micros > self.issued_micros {
            let is_same = self.rank(grant) != TokenRank::Older;
            let changed_micros = if is_same { self.changed_micros } else { issued_micros };
            *self = Self { issued_micros, grants: vec![grant.to_owned()], changed_micros };
        } else if issued_micros == self.issued_micros
            && self.grants.len() < GRANTS_MAX
            && !self.grants.iter().any(|known| known == grant)
        {
            self.changed_micros = issued_micros + self.grants.len() as u64;
            self.grants.push(grant.to_owned());
        }
    }

    /// A token with the newest grant ranks as the newest, even if it was issued earlier.
    fn rank(&self, grant: &str) -> TokenRank {
        match self.grants.last().is_some_and(|last| last == grant) {
            true => TokenRank::Newest { changed_micros: self.changed_micros },
            false => TokenRank::Older,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_that_was_replaced_returns_only_with_a_later_token() {
        let since = |changed_micros| TokenRank::Newest { changed_micros };
        let mut newest = NewestToken::default();
        for (issued, grant, rank) in [
            (100, "wide", since(100)),
            (200, "wide", since(100)),
            (200, "narrow", since(201)),
            (200, "wide", TokenRank::Older),
            (150, "wider", TokenRank::Older),
            (300, "narrow", since(201)),
            (400, "wide", since(400)),
        ] {
            newest.add(issued, grant);
            assert_eq!(newest.rank(grant), rank, "{grant} at {issued}");
        }
        (0..2 * GRANTS_MAX).for_each(|number| newest.add(400, &number.to_string()));
        newest.add(400, "wide");
        assert_eq!(newest.rank("wide"), TokenRank::Older);
    }
}
