//! The credentials with which a revocation was made at a read-only site. That site's users may have
//! been outdated, so the primary checks the credentials again (INV-SITE-10).

use std::{cell::Cell, collections::BTreeSet};

use holdfast_iam::{
    ConditionFacts, Effect, ExplainedPolicy, PermissionQuery, Policies, Principal, decide,
    directory::{Directory, Parent},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::Caller;

/// A user's secret key, an access key or a session, as the read-only site knew it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RevocationCredential {
    /// The user's name or the access key; empty for a session.
    access_key: String,
    /// Two bytes of the secret key's hash, which show whether the key has changed. They are stored
    /// unencrypted, so they are deliberately too few to confirm a guessed key.
    secret_check: [u8; 2],
    /// The owner of a session; empty for root.
    owner: String,
    owner_created_micros: Option<u64>,
    issued_micros: u64,
    /// The policies of a session. The primary may know nothing else about an OpenID user.
    policy_names: Vec<String>,
    policies_digest: String,
}

/// What a user directory grants to valid credentials.
struct CredentialRights<'a> {
    principal: Principal<'a>,
    identity: Vec<ExplainedPolicy<'a>>,
    limit: Option<ExplainedPolicy<'a>>,
}

/// The facts of a request that has ended, of which only the operation is known.
struct PastRequest {
    operation: &'static str,
    has_missed_key: Cell<bool>,
}

impl ConditionFacts for PastRequest {
    fn values(&self, _key: &str) -> Option<Vec<String>> {
        self.has_missed_key.set(true);
        None
    }

    fn operation(&self) -> &str {
        self.operation
    }
}

impl RevocationCredential {
    /// The credentials of a caller; `None` for root, the other site and anonymous callers.
    #[must_use]
    pub fn of(caller: &Caller, directory: &Directory, now_micros: u64) -> Option<Box<Self>> {
        let known = caller.look_up_in(directory, now_micros);
        let mut credential = match caller {
            Caller::Key(access_key) => Self {
                access_key: access_key.to_string(),
                secret_check: known.map(|it| secret_check(it.secret)).unwrap_or_default(),
                ..Self::default()
            },
            Caller::Session(session) => {
                let owner = owner_name(&session.parent);
                let policies = known.into_iter().flat_map(|it| it.policies.iter());
                Self {
                    owner_created_micros: directory.user(&owner).map(|it| it.created_micros),
                    owner,
                    issued_micros: session.issued_micros,
                    policy_names: policies.map(|it| it.name.to_owned()).collect(),
                    ..Self::default()
                }
            }
            Caller::Root | Caller::Anonymous | Caller::Site { .. } => return None,
        };
        let owner = credential.owner_in(directory);
        let digest = credential.rights(&owner, directory, now_micros).map(|it| it.digest());
        credential.policies_digest = digest.unwrap_or_default();
        Some(Box::new(credential))
    }

    /// Whether `directory` would have allowed the revocation request at the time `micros`. `target`
    /// is the owner of the revoked keys or sessions.
    ///
    /// If the caller's policies differ from those at the read-only site, they must allow the
    /// request without conditions, because its address and headers are not known. Callers need no
    /// Allow to revoke their own keys or sessions, unless a policy limits their access key.
    pub(super) fn allows(
        &self,
        directory: &Directory,
        micros: u64,
        (action, operation): (&str, &'static str),
        target: Option<&Parent>,
    ) -> bool {
        let owner = self.owner_in(directory);
        let Some(rights) = self.rights(&owner, directory, micros) else { return false };
        if rights.digest() == self.policies_digest {
            return true;
        }
        let facts = PastRequest { operation, has_missed_key: Cell::new(false) };
        let query =
            PermissionQuery { principal: rights.principal, action, resource: "*", facts: &facts };
        let limits = rights.limit.as_slice();
        let policies = Policies { identity: &rights.identity, limits, bucket: None };
        let is_allowed = match decide(&query, &policies).effect {
            Effect::Allowed => true,
            Effect::Unmentioned => limits.is_empty() && target == Some(&owner),
            Effect::Denied => false,
        };
        is_allowed && !facts.has_missed_key.get()
    }

    fn owner_in(&self, directory: &Directory) -> Parent {
        match directory.key(&self.access_key) {
            Some(key) => key.parent.clone(),
            None if self.access_key.is_empty() => owner_named(directory, &self.owner),
            None => Parent::user(&self.access_key),
        }
    }

    /// `None` if the credentials were not valid at the time `micros`.
    fn rights<'a>(
        &'a self,
        owner: &'a Parent,
        directory: &'a Directory,
        micros: u64,
    ) -> Option<CredentialRights<'a>> {
        if !self.access_key.is_empty() {
            let caller = directory.caller(&self.access_key, micros)?;
            return (secret_check(caller.secret) == self.secret_check).then(|| CredentialRights {
                principal: caller.principal(),
                identity: caller.policies.iter().collect(),
                limit: caller.named_limit(),
            });
        }
        if directory.has_revoked_sessions(owner, self.issued_micros.saturating_add(1))
            || directory.user(&self.owner).map(|it| it.created_micros) != self.owner_created_micros
            || directory.external().is_disabled(&self.owner)
        {
            return None;
        }
        let named = |name: &'a String| {
            Some(ExplainedPolicy { name, policy: &directory.policy(name)?.policy })
        };
        let identity = match owner.is_openid() {
            true => self.policy_names.iter().filter_map(named).collect(),
            false => directory.policies_of_parent(owner)?.iter().collect(),
        };
        let principal =
            if *owner == Parent::Root { Principal::Root } else { Principal::User(&self.owner) };
        // A session's own policy cannot change, and the read-only site has checked it.
        Some(CredentialRights { principal, identity, limit: None })
    }
}

impl CredentialRights<'_> {
    fn digest(&self) -> String {
        let identity: BTreeSet<_> = self.identity.iter().map(|it| it.policy.text()).collect();
        let texts = (identity, self.limit.map(|it| it.policy.text()));
        hex::encode(Sha256::digest(serde_json::to_vec(&texts).expect("strings serialize to JSON")))
    }
}

fn secret_check(secret: &str) -> [u8; 2] {
    let digest = Sha256::digest(secret);
    [digest[0], digest[1]]
}

/// The name by which both sites know an owner. It is empty for root, whose name differs between the
/// sites.
pub(super) fn owner_name(parent: &Parent) -> String {
    match parent {
        Parent::Root => String::new(),
        Parent::User(name) | Parent::Federated(name) => name.to_string(),
    }
}

pub(super) fn owner_named(directory: &Directory, name: &str) -> Parent {
    if name.is_empty() { Parent::Root } else { directory.parent(name) }
}
