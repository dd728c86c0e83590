//! Identifies the signer of a request, and the policies that apply to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::LazyLock,
};

use super::{
    Account, Directory, ExternalUser, Parent, SubjectPolicies, User, export_import::IMPORTED_CLAIM,
    external::claim_values, limits, policies_of_subject, records::SessionsSince, sessions::Session,
};
use crate::{ExplainedPolicy, Policy, Principal};

/// The owner under which a revocation of all sessions is stored. No external user has this name.
static EVERYONE: LazyLock<Parent> = LazyLock::new(|| Parent::Federated("*".into()));

/// A user, access key or session that may currently sign requests.
///
/// Root's own key never gives a `DirectoryCaller`, because nodes know root without the user
/// directory. A key or session of root has root's permissions, restricted by [`Self::limit`].
#[derive(Clone, Copy)]
pub struct DirectoryCaller<'a> {
    /// The user's name, or the name of the owner of the key or session.
    pub user: &'a str,
    /// The secret key that the request must be signed with.
    pub secret: &'a str,
    /// The kind of credentials.
    pub kind: CallerKind,
    /// Whether the key or session is root's.
    pub is_root_child: bool,
    /// The policies of the user and of the user's groups. Empty for root.
    pub policies: IdentityPolicies<'a>,
    /// The policy of the key or session, which must also allow a request.
    pub limit: Option<&'a Policy>,
    /// Whether the credentials have an expiry time.
    pub expires: bool,
    /// Whether the user comes from LDAP or OpenID Connect.
    pub is_external: bool,
    /// The condition keys that an identity provider has set.
    pub claims: Option<ProviderClaims<'a>>,
}

/// Claims that describe one token and not its user. A session takes these from its own token, and
/// not from the user's record.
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

/// The kind of credentials that a request is signed with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallerKind {
    /// A user's own secret key.
    User,
    /// A service account.
    AccessKey,
    /// Temporary credentials.
    Session,
}

impl<'a> DirectoryCaller<'a> {
    /// The principal to pass to [`crate::decide`].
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

    /// Returns this caller with the policies and claims from the token of its OpenID session, if
    /// they differ from the user's record. The request must then be allowed both for `self` and for
    /// the returned caller.
    #[must_use]
    pub fn by_own_token(&self, session: Option<&'a Session>) -> Option<Self> {
        let session = session.filter(|session| session.parent.is_openid())?;
        let (_, record) = self.policies.external?;
        let policies =
            IdentityPolicies { named: &session.policies, external: None, ..self.policies };
        let [own, recorded] = [policies, self.policies]
            .map(|rights| rights.iter().map(|named| named.name).collect::<BTreeSet<_>>());
        let newest = record.all_claims();
        let is_same = own == recorded && user_claims(&session.claims).eq(user_claims(&newest));
        let claims = Some(policies.claims(Some(&session.claims)));
        (!is_same).then_some(Self { policies, claims, ..*self })
    }

    /// Whether the caller may create and change their own access keys. Credentials that expire or
    /// have a limiting policy may not, because they could create a key without that limit. As an
    /// exception, an external user's session may do so if it has no limiting policy.
    #[must_use]
    pub const fn may_change_keys(&self) -> bool {
        // A session is the only way for an external user to sign in.
        let is_sign_in = self.is_external && matches!(self.kind, CallerKind::Session);
        self.limit.is_none() && (is_sign_in || !self.expires)
    }

    /// Whether the caller may create sessions. Only a user's own key may (STS API, AssumeRole).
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

/// The identity policies of a caller. They are looked up in the directory on each iteration, so
/// there is no cache that a change could leave stale.
#[derive(Clone, Copy)]
pub struct IdentityPolicies<'a> {
    directory: &'a Directory,
    user: Option<&'a User>,
    /// The policies that a session token names.
    named: &'a [String],
    /// The name and the record of an external user.
    external: Option<(&'a str, &'a ExternalUser)>,
    /// The policies that the node's settings assign to subjects, and this user's subject. If set,
    /// the subject's policies replace those that a token or a record names.
    assigned: Option<(&'a SubjectPolicies, &'a str)>,
}

impl<'a> IdentityPolicies<'a> {
    fn claims(self, session: Option<&'a BTreeMap<String, String>>) -> ProviderClaims<'a> {
        ProviderClaims { record: self.external.map(|(_, user)| user), session }
    }

    /// Applies the node's settings to the OpenID user with these claims. Returns `None` if the
    /// settings no longer have the user's provider or subject.
    fn under_settings(self, claims: &'a BTreeMap<String, String>) -> Option<Self> {
        // Imported keys got their policies from MinIO, and not through the settings.
        let providers = self.directory.providers.as_ref();
        let Some(providers) = providers.filter(|_| !claims.contains_key(IMPORTED_CLAIM)) else {
            return Some(self);
        };
        let all = providers.subject_policies(claims)?;
        let Some(subject) = claims.get("jwt:sub").filter(|_| !all.is_empty()) else {
            return Some(self);
        };
        let has_any = policies_of_subject(all, subject).next().is_some();
        has_any.then_some(Self { assigned: Some((all, subject)), ..self })
    }

    /// The policies in the form that [`crate::decide`] takes. A policy that is attached in two ways
    /// appears twice.
    pub fn iter(self) -> impl Iterator<Item = ExplainedPolicy<'a>> {
        let Self { directory, user, named, external, assigned } = self;
        let named = if assigned.is_some() { &[] } else { named };
        let external = external.filter(|_| assigned.is_none());
        let assigned = assigned.map(|(all, subject)| policies_of_subject(all, subject));
        let groups = user.into_iter().flat_map(|user| &user.groups);
        let groups = groups.filter_map(|group| directory.groups.get(group));
        let of_groups = groups.filter(|group| group.is_enabled).flat_map(|group| &group.policies);
        let of_user = user.into_iter().flat_map(|user| &user.policies);
        let names = of_user.chain(of_groups).map(|name| &**name);
        let external = external.map(|(name, user)| directory.external.policy_names(name, user));
        let all = names.chain(named.iter().map(String::as_str));
        let all = all.chain(external.into_iter().flatten()).chain(assigned.into_iter().flatten());
        all.filter_map(|name| {
            Some(ExplainedPolicy { name, policy: &directory.policies.get(name)?.policy })
        })
    }
}

impl fmt::Debug for IdentityPolicies<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|named| named.name)).finish()
    }
}

impl Directory {
    /// Looks up the caller that signs with `access_key`. `None` if the key is unknown, disabled or
    /// expired, or if [`Self::policies_of_parent`] refuses its owner. Also `None` for root's own
    /// key.
    #[must_use]
    pub fn caller(&self, access_key: &str, now_micros: u64) -> Option<DirectoryCaller<'_>> {
        // Root may have been renamed to the name of an existing user.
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
        let policies = self.policies_of_parent(&key.parent)?;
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

    /// Looks up the caller that signs with `session`. `None` if the session has expired or was
    /// revoked, or if its owner was removed or disabled. Also `None` for an external user who is
    /// inactive, or who is no longer covered by the node's provider settings.
    #[must_use]
    pub fn session<'a>(
        &'a self,
        session: &'a Session,
        now_micros: u64,
    ) -> Option<DirectoryCaller<'a>> {
        let policies = match session.parent.is_openid() {
            true => self.rights_of_openid(session)?,
            false if session.parent.is_ldap() && !self.has_ldap() => return None,
            false => self.policies_of_parent(&session.parent)?,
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

    /// A session takes its permissions from the user's newest token for the same OpenID client. If
    /// the directory has no record of that token, as for sessions from older releases, the session
    /// uses its own policies. See also [`DirectoryCaller::by_own_token`].
    fn rights_of_openid<'a>(&'a self, session: &'a Session) -> Option<IdentityPolicies<'a>> {
        let name = self.name_of(&session.parent);
        let record = match session.claims.get(ExternalUser::CLIENT_CLAIM) {
            Some(client) => self.external.of_client(name, Some(client.as_str())),
            None => self.external.user(name),
        };
        let rights = match record {
            Some(user) => IdentityPolicies { external: Some((name, user)), ..self.no_rights() },
            None => IdentityPolicies { named: &session.policies, ..self.no_rights() },
        };
        rights.under_settings(&session.claims).filter(|_| !self.external.is_disabled(name))
    }

    /// The policies of a user and of the user's groups, even if the user is disabled.
    #[must_use]
    pub fn policies_of<'a>(&'a self, user: &'a User) -> IdentityPolicies<'a> {
        IdentityPolicies { user: Some(user), ..self.no_rights() }
    }

    const fn no_rights(&self) -> IdentityPolicies<'_> {
        IdentityPolicies { directory: self, user: None, named: &[], external: None, assigned: None }
    }

    fn has_ldap(&self) -> bool {
        self.providers.as_ref().is_none_or(|providers| providers.has_ldap())
    }

    /// The policies for the keys and sessions of `parent`. `None` if it was removed or disabled.
    /// Also `None` for an external user who is inactive, or who is no longer covered by the node's
    /// provider settings.
    #[must_use]
    pub fn policies_of_parent<'a>(&'a self, parent: &'a Parent) -> Option<IdentityPolicies<'a>> {
        match parent {
            Parent::Root => Some(self.no_rights()),
            Parent::User(name) => {
                let user = self.user(name).filter(|user| user.is_enabled)?;
                Some(self.policies_of(user))
            }
            Parent::Federated(name) if self.external.is_disabled(name) => None,
            Parent::Federated(name) => {
                let user = self.external.user(name).filter(|user| user.is_active)?;
                let policies =
                    IdentityPolicies { external: Some((name, user)), ..self.no_rights() };
                match parent.is_ldap() {
                    // Keys that were imported from MinIO have no ID of their owner's LDAP entry
                    // until an LDAP server confirms that owner. An import without LDAP settings
                    // disables them, and they work once an administrator enables them.
                    true => (self.has_ldap() || user.id.is_empty()).then_some(policies),
                    false => policies.under_settings(&user.claims),
                }
            }
        }
    }

    /// When `parent` was created; 0 unless it is an existing local user.
    pub(super) fn created(&self, parent: &Parent) -> u64 {
        match parent {
            Parent::User(name) => self.user(name).map_or(0, |user| user.created_micros),
            Parent::Root | Parent::Federated(_) => 0,
        }
    }

    /// The time before which the sessions of `parent` are revoked.
    pub(super) fn sessions_since(&self, parent: &Parent) -> u64 {
        let of = |parent| self.sessions_since.get(parent).map_or(0, |since| since.0);
        of(parent).max(of(&EVERYONE))
    }

    /// Ends the sessions of all users, including external ones that the directory has no record of.
    pub fn end_all_sessions(&mut self, now_micros: u64) {
        let since = SessionsSince(now_micros + limits::CLOCK_SKEW_MICROS);
        self.sessions_since.insert(EVERYONE.clone(), since);
    }
}
