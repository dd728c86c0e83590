//! Who signed a request, and with what policies.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use super::{
    Account, Directory, ExternalUser, Parent, User, external::claim_values, sessions::Session,
};
use crate::{ExplainedPolicy, Policy, Principal};

/// Somebody who may sign now.
///
/// Root is none: nodes know him without the directory. A child of root may do whatever [`Self::limit`] allows.
#[derive(Clone, Copy)]
pub struct DirectoryCaller<'a> {
    /// Who is responsible: the user, or whose the key or session is.
    pub user: &'a str,
    /// What the request is signed with.
    pub secret: &'a str,
    /// By what he signs.
    pub kind: CallerKind,
    /// Whether the key or session is root's.
    pub is_root_child: bool,
    /// What the user may do, by himself and by his groups. Nothing is listed for root.
    pub policies: Rights<'a>,
    /// What the key or session is limited to: it must allow a request as well.
    pub limit: Option<&'a Policy>,
    /// Whether what he signs with ends by itself.
    pub expires: bool,
    /// Whether the user comes from LDAP or OpenID Connect.
    pub is_external: bool,
    /// The condition keys that an identity provider has set.
    pub claims: Option<ProviderClaims<'a>>,
}

/// Claims that describe one token and not its user. A session keeps its own.
const TOKEN_CLAIMS: [&str; 4] = ["jwt:aud", "jwt:client_id", "jwt:jti", "jwt:scope"];

fn user_claims(claims: &BTreeMap<String, String>) -> impl Iterator<Item = (&String, &String)> {
    claims.iter().filter(|(key, _)| !TOKEN_CLAIMS.contains(&key.as_str()))
}

/// What an identity provider said about a caller.
#[derive(Clone, Copy, Debug)]
pub struct ProviderClaims<'a> {
    record: Option<&'a ExternalUser>,
    session: Option<&'a BTreeMap<String, String>>,
}

impl ProviderClaims<'_> {
    /// The values of a condition key.
    #[must_use]
    pub fn values(self, key: &str) -> Option<Vec<String>> {
        let is_of_token = TOKEN_CLAIMS.iter().any(|claim| claim.eq_ignore_ascii_case(key));
        match self.session {
            Some(claims) if is_of_token || self.record.is_none() => claim_values(claims, key),
            _ => self.record?.values(key),
        }
    }
}

/// What somebody signs with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerKind {
    /// A user's own secret key.
    User,
    /// A further access key.
    AccessKey,
    /// A temporary key.
    Session,
}

impl<'a> DirectoryCaller<'a> {
    /// As whom [`crate::decide`] knows him.
    #[must_use]
    pub const fn principal(&self) -> Principal<'a> {
        if self.is_root_child { Principal::Root } else { Principal::User(self.user) }
    }

    /// [`Self::limit`] as [`crate::decide`] takes it.
    #[must_use]
    pub fn named_limit(&self) -> Option<ExplainedPolicy<'a>> {
        let name = match self.kind {
            CallerKind::Session => "the session's policy",
            CallerKind::User | CallerKind::AccessKey => "the access key's policy",
        };
        self.limit.map(|policy| ExplainedPolicy { name, policy })
    }

    /// An OpenID session with the policies and claims of its own token, if the user's record has
    /// others. Both must allow a request.
    #[must_use]
    pub fn by_own_token(&self, session: Option<&'a Session>) -> Option<Self> {
        let session = session.filter(|session| session.parent.is_openid())?;
        let (_, record) = self.policies.external?;
        let policies = Rights { named: &session.policies, external: None, ..self.policies };
        let [own, recorded] = [policies, self.policies]
            .map(|rights| rights.iter().map(|named| named.name).collect::<BTreeSet<_>>());
        let newest = record.all_claims();
        let is_same = own == recorded && user_claims(&session.claims).eq(user_claims(&newest));
        let claims = Some(policies.claims(Some(&session.claims)));
        (!is_same).then_some(Self { policies, claims, ..*self })
    }

    /// Whether he may make and change access keys of his own. Whoever is limited, in time or in rights, could make himself one that is not.
    #[must_use]
    pub const fn may_change_keys(&self) -> bool {
        // A session is the only way for an external user to sign in.
        let is_sign_in = self.is_external && matches!(self.kind, CallerKind::Session);
        self.limit.is_none() && (is_sign_in || !self.expires)
    }

    /// Whether he may open sessions: users alone do (STS API, AssumeRole).
    #[must_use]
    pub const fn may_open_sessions(&self) -> bool {
        matches!(self.kind, CallerKind::User)
    }
}

impl fmt::Debug for DirectoryCaller<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Caller({}, {:?}, ..)", self.user, self.kind)
    }
}

/// The policies that say what somebody may do. They are looked up when they are listed: nothing is kept that a change
/// could forget.
#[derive(Clone, Copy)]
pub struct Rights<'a> {
    directory: &'a Directory,
    user: Option<&'a User>,
    /// Those that a session names.
    named: &'a [String],
    /// The name and the record of an external user.
    external: Option<(&'a str, &'a ExternalUser)>,
}

impl<'a> Rights<'a> {
    fn claims(self, session: Option<&'a BTreeMap<String, String>>) -> ProviderClaims<'a> {
        ProviderClaims { record: self.external.map(|(_, user)| user), session }
    }

    /// One by one, as [`crate::decide`] takes them. One that the user has from two sides comes twice.
    pub fn iter(self) -> impl Iterator<Item = ExplainedPolicy<'a>> {
        let Self { directory, user, named, external } = self;
        let groups = user.into_iter().flat_map(|user| &user.groups);
        let groups = groups.filter_map(|group| directory.groups.get(group));
        let of_groups = groups.filter(|group| group.is_enabled).flat_map(|group| &group.policies);
        let of_user = user.into_iter().flat_map(|user| &user.policies);
        let names = of_user.chain(of_groups).map(|name| &**name);
        let external = external.map(|(name, user)| directory.external.policy_names(name, user));
        let all = names.chain(named.iter().map(String::as_str));
        let all = all.chain(external.into_iter().flatten());
        all.filter_map(|name| {
            Some(ExplainedPolicy { name, policy: &directory.policies.get(name)?.policy })
        })
    }
}

impl fmt::Debug for Rights<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|named| named.name)).finish()
    }
}

impl Directory {
    /// Who an access key is now. `None`: nobody has it, it is disabled or has expired, or whose it is is gone or
    /// disabled. Root's own key is nobody's here.
    #[must_use]
    pub fn caller(&self, access_key: &str, now_micros: u64) -> Option<DirectoryCaller<'_>> {
        // Root may have been renamed to what a user was called before.
        if self.is_root(access_key) {
            return None;
        }
        let (name, account) = self.accounts.get_key_value(access_key)?;
        let key = match account {
            Account::User(user) => {
                return user.is_enabled.then(|| DirectoryCaller {
                    user: name,
                    secret: user.secret.reveal(),
                    kind: CallerKind::User,
                    is_root_child: false,
                    policies: self.policies_of(user),
                    limit: None,
                    expires: false,
                    is_external: false,
                    claims: None,
                });
            }
            Account::Key(key) => key,
        };
        let has_expired = key.expires_micros != 0 && key.expires_micros <= now_micros;
        let policies = self.rights_of(&key.parent)?;
        let child = DirectoryCaller {
            user: self.name_of(&key.parent),
            secret: key.secret.reveal(),
            kind: CallerKind::AccessKey,
            is_root_child: key.parent == Parent::Root,
            policies,
            limit: key.policy.as_deref(),
            expires: key.expires_micros != 0,
            is_external: matches!(key.parent, Parent::Federated(_)),
            claims: Some(policies.claims(None)),
        };
        (key.is_enabled && !has_expired).then_some(child)
    }

    /// Who signs by a session now. `None`: it has expired, was ended, or whose it is is gone or disabled.
    #[must_use]
    pub fn session<'a>(
        &'a self,
        session: &'a Session,
        now_micros: u64,
    ) -> Option<DirectoryCaller<'a>> {
        let policies = match session.parent.is_openid() {
            true => self.rights_of_openid(session)?,
            false => self.rights_of(&session.parent)?,
        };
        let is_current = session.expires_micros > now_micros
            && session.issued_micros >= self.sessions_since(&session.parent)
            && session.parent_created_micros == self.created(&session.parent);
        is_current.then(|| DirectoryCaller {
            user: self.name_of(&session.parent),
            secret: session.secret.reveal(),
            kind: CallerKind::Session,
            is_root_child: session.parent == Parent::Root,
            policies,
            limit: session.policy.as_ref(),
            expires: true,
            is_external: matches!(session.parent, Parent::Federated(_)),
            claims: Some(policies.claims(Some(&session.claims))),
        })
    }

    /// A session follows the newest token of its client. Earlier releases stored no record of it.
    /// See also [`DirectoryCaller::by_own_token`].
    fn rights_of_openid<'a>(&'a self, session: &'a Session) -> Option<Rights<'a>> {
        let name = self.name_of(&session.parent);
        let record = match session.claims.get(ExternalUser::CLIENT_CLAIM) {
            Some(client) => self.external.of_client(name, Some(client.as_str())),
            None => self.external.user(name),
        };
        let rights = match record {
            Some(user) => Rights { external: Some((name, user)), ..self.no_rights() },
            None => Rights { named: &session.policies, ..self.no_rights() },
        };
        (!self.external.is_disabled(name)).then_some(rights)
    }

    /// What a user may do by himself and by his groups, whether he may sign or not.
    #[must_use]
    pub fn policies_of<'a>(&'a self, user: &'a User) -> Rights<'a> {
        Rights { user: Some(user), ..self.no_rights() }
    }

    const fn no_rights(&self) -> Rights<'_> {
        Rights { directory: self, user: None, named: &[], external: None }
    }

    /// What children of `parent` may do; `None` when he is gone or disabled.
    #[must_use]
    pub fn rights_of<'a>(&'a self, parent: &'a Parent) -> Option<Rights<'a>> {
        match parent {
            Parent::Root => Some(self.no_rights()),
            Parent::User(name) => {
                let user = self.user(name).filter(|user| user.is_enabled)?;
                Some(self.policies_of(user))
            }
            Parent::Federated(name) if self.external.is_disabled(name) => None,
            Parent::Federated(name) => {
                let user = self.external.user(name).filter(|user| user.is_active)?;
                Some(Rights { external: Some((name, user)), ..self.no_rights() })
            }
        }
    }

    /// When whose a session is was made; 0 for those who are not in the directory.
    pub(super) fn created(&self, parent: &Parent) -> u64 {
        match parent {
            Parent::User(name) => self.user(name).map_or(0, |user| user.created_micros),
            Parent::Root | Parent::Federated(_) => 0,
        }
    }

    /// Since when sessions hold.
    pub(super) fn sessions_since(&self, parent: &Parent) -> u64 {
        self.sessions_since.get(parent).copied().unwrap_or_default()
    }
}
