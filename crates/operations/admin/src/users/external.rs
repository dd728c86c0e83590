//! Finds the LDAP and OpenID users that admin requests name.
//!
//! The *directory* here is Holdfast's own document of users, and not the LDAP server.
//!
//! The caller's permission is checked before the LDAP server is queried, because its reply shows
//! which names exist.

use holdfast_iam::directory::{
    ChangeError, Directory, DistinguishedName, ExternalUser, LdapUser, Parent, UserOrGroup,
};
use holdfast_s3_gateway::{
    admin::{
        AdminRequest,
        error::{AdminError, AdminResult, coded, invalid},
    },
    identity::{Caller, LdapDirectory},
};
use http::StatusCode;

use super::{UserAdmin, order::DirectoryTransaction, refusal};

/// The actions that can store a restriction for a user. The restriction must still apply after the
/// user's DN changes, so these actions also record the ID of the LDAP entry.
const RESTRICTING_ACTIONS: [&str; 3] =
    ["admin:AttachUserOrGroupPolicy", "admin:DisableUser", "admin:UpdatePolicyAssociation"];

/// The users that a name can refer to.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum NameScope {
    /// A local user, or else an LDAP user.
    #[default]
    Any,
    /// Only an LDAP user, as in `mc idp ldap`.
    Ldap,
}

/// Resolves the names in one request.
pub(crate) struct UserLookup<'a> {
    pub(crate) admin: &'a UserAdmin,
    pub(crate) request: &'a AdminRequest<'a>,
    pub(crate) directory: &'a Directory,
    pub(crate) scope: NameScope,
    /// The permission that the request needs if it is about another user.
    pub(crate) action: &'static str,
}

impl UserLookup<'_> {
    /// Returns the owner of credentials that `name` refers to, or the caller if `name` is empty. A
    /// DN is resolved without an LDAP query, so that the keys of a deleted user can be managed.
    pub(crate) async fn parent(&self, name: &str) -> AdminResult<Parent> {
        let own = UserAdmin::parent_named(self.request, self.directory, "")?;
        let record = self.directory.external().user(self.directory.name_of(&own));
        let own_name = record.and_then(ExternalUser::to_ldap).map(|user| user.username);
        let is_login_name = self.is_login_name(name);
        // `mc idp ldap accesskey create-with-login` names the caller by the temporary access key.
        let is_signer = name == self.request.signer && matches!(own, Parent::Federated(_));
        if name.is_empty()
            || is_signer
            || is_login_name && own_name.is_some_and(|it| it.eq_ignore_ascii_case(name))
        {
            return Ok(own);
        }
        if is_login_name {
            return Ok(Parent::Federated(self.ldap_user(name).await?.dn.key().into()));
        }
        Ok(self.directory.parent(name))
    }

    /// Resolves the user whose access is to change. A user with a record in the directory is found
    /// even if the LDAP server is down or no longer has the user.
    pub(crate) async fn subject(&self, name: &str) -> AdminResult<Parent> {
        let external = self.directory.external();
        let parent = self.directory.parent(name);
        if parent.is_ldap() {
            let key = self.directory.name_of(&parent);
            if external.user(key).is_none() && !external.user_policies.contains_key(key) {
                self.ldap_user(name).await?;
            }
            return Ok(parent);
        }
        let found = self.parent(name).await;
        match &found {
            Ok(Parent::User(user)) if self.directory.user(user).is_none() => {}
            Ok(_) => return found,
            Err(_) => {}
        }
        self.request.permissions.check(self.action).await?;
        let mut stored = external.users().filter(|(_, user)| {
            user.login_name().is_some_and(|login| login.eq_ignore_ascii_case(name))
        });
        match (stored.next(), stored.next()) {
            (None, _) => found,
            (Some((only, _)), None) => Ok(Parent::Federated(only.into())),
            (Some((one, _)), Some((other, _))) => {
                let message = format!("`{one}` and `{other}` are both named `{name}`; use the DN");
                Err(invalid("InvalidArgument", message))
            }
        }
    }

    /// The owner of a new access key, and the user record to store with the key. There is a record
    /// if an OpenID session creates its own key, or if the owner is an LDAP user other than the
    /// caller.
    pub(super) async fn key_owner(
        &self,
        name: &str,
    ) -> AdminResult<(Parent, Option<ExternalUser>)> {
        let parent = self.parent(name).await?;
        if self.scope == NameScope::Ldap && !parent.is_ldap() {
            self.server()?;
            let message = "the caller is not an LDAP user; name the owner of the access key";
            return Err(invalid("InvalidArgument", message));
        }
        let record = match self.request.permissions.caller() {
            Caller::Session(session) if session.parent == parent && parent.is_openid() => {
                Some(ExternalUser::of_openid(&session.policies, &session.claims))
            }
            _ if parent.is_ldap() && parent != self.parent("").await? => {
                Some(ExternalUser::of_ldap(&self.ldap_user(name).await?))
            }
            _ => None,
        };
        Ok((parent, record))
    }

    /// The user with this login name or DN.
    pub(crate) async fn ldap_user(&self, name: &str) -> AdminResult<LdapUser> {
        self.request.permissions.check(self.action).await?;
        let server = self.server()?;
        let found = server.find_user(name).await.map_err(unavailable)?;
        let missing = || refusal(ChangeError::NoSuchUser { user: name.to_owned() }.into());
        let user = found.ok_or_else(missing)?;
        self.admin.users.follow_move(server, &user, false).await?;
        if RESTRICTING_ACTIONS.contains(&self.action) {
            self.admin.users.record_entry_id(&user).await?;
        }
        Ok(user)
    }

    async fn ldap_group(&self, name: &str) -> AdminResult<DistinguishedName> {
        self.request.permissions.check(self.action).await?;
        let server = self.server()?;
        let found = match DistinguishedName::parse(name) {
            Some(dn) => server.find_group(&dn).await.map_err(unavailable)?,
            None => None,
        };
        found.ok_or_else(|| {
            let message = format!(
                "LDAP group `{name}` does not exist; use the full DN of a group below \
                 HOLDFAST_LDAP_GROUP_SEARCH_BASE_DN"
            );
            coded("XMinioAdminNoSuchGroup", StatusCode::NOT_FOUND, message)
        })
    }

    fn is_login_name(&self, name: &str) -> bool {
        let parent = self.directory.parent(name);
        let is_unknown = matches!(parent, Parent::User(_)) && self.directory.user(name).is_none();
        match self.scope {
            NameScope::Any => is_unknown && self.admin.ldap.is_some(),
            NameScope::Ldap => !parent.is_ldap(),
        }
    }

    /// The LDAP server, or the error that says how to configure one.
    pub(crate) fn server(&self) -> AdminResult<&dyn LdapDirectory> {
        let message = "LDAP is not configured; set HOLDFAST_LDAP_SERVER_ADDR on all nodes";
        let missing = || coded("NotImplemented", StatusCode::NOT_IMPLEMENTED, message);
        self.admin.ldap.as_deref().ok_or_else(missing)
    }
}

/// The directory's name for a user who is to be enabled, disabled or removed.
pub(crate) async fn resolve_user(
    admin: &UserAdmin,
    request: &AdminRequest<'_>,
    name: &str,
    action: &'static str,
) -> AdminResult<String> {
    let directory = admin.directory().await?;
    if name.is_empty() {
        return Ok(name.to_owned());
    }
    Ok(match admin.lookup(request, &directory, NameScope::Any, action).subject(name).await? {
        Parent::Federated(external) => external.to_string(),
        Parent::Root | Parent::User(_) => name.to_owned(),
    })
}

/// Builds the change that revokes a user's temporary credentials. If the name is that of an
/// unknown OpenID user, this applies the change at once and then returns an error.
pub(crate) async fn end_sessions_of(
    admin: &UserAdmin,
    request: &AdminRequest<'_>,
    name: &str,
    scope: NameScope,
) -> AdminResult<DirectoryTransaction> {
    let directory = admin.directory().await?;
    let parent = admin.lookup(request, &directory, scope, "admin:EnableUser").subject(name).await?;
    let is_unknown = directory.parent(name).is_openid()
        && directory.external().user(directory.name_of(&parent)).is_none();
    let order = DirectoryTransaction::from(admin.end_sessions(parent));
    if !is_unknown {
        return Ok(order);
    }
    // Sessions from releases before 0.3 have no record, and must be revocable too.
    admin.authorize_and_apply(request, order).await?;
    let message = format!(
        "user `{name}` does not exist; check the name, which is ISSUER/SUBJECT without https://. \
         Any sessions of this name were ended"
    );
    Err(coded("XMinioAdminNoSuchUser", StatusCode::NOT_FOUND, message))
}

/// Checks that an LDAP user or group exists before its policies change, and returns it with its DN.
/// A user or group that already has policies needs no LDAP query, so that the policies can still be
/// detached after its LDAP entry was deleted.
pub(crate) async fn resolve_holder(
    admin: &UserAdmin,
    request: &AdminRequest<'_>,
    holder: UserOrGroup,
    scope: NameScope,
    action: &'static str,
) -> AdminResult<UserOrGroup> {
    let is_of_ldap = scope == NameScope::Ldap || holder.dn().is_some();
    if !is_of_ldap && admin.ldap.is_none() {
        return Ok(holder);
    }
    let directory = admin.directory().await?;
    let lookup = admin.lookup(request, &directory, scope, action);
    Ok(match &holder {
        _ if directory.external().attached(&holder).is_some() => holder,
        UserOrGroup::User(name) if is_of_ldap || lookup.is_login_name(name) => {
            UserOrGroup::User(lookup.ldap_user(name).await?.dn.to_string())
        }
        UserOrGroup::Group(name) if is_of_ldap => {
            UserOrGroup::Group(lookup.ldap_group(name).await?.to_string())
        }
        _ => holder,
    })
}

/// The error for a failed LDAP query. It is not a 503, because MinIO's clients would retry that for
/// minutes without showing the cause.
fn unavailable(cause: String) -> AdminError {
    coded("IDPCommunicationError", StatusCode::FAILED_DEPENDENCY, cause)
}
