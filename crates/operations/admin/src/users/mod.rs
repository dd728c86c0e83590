//! The administration of users, groups, policies and access keys, for adminctl and MinIO's clients.
//!
//! The *directory* is the cluster document with all users, groups, policies and access keys.
//!
//! [`UserAdmin`] has the operations that both APIs call. Provisioning edits the directory without
//! those operations.
//!
//! | module | holds |
//! |---|---|
//! | [`change_authorization`] | the authorization of changes, and of access to keys |
//! | [`order`] | a list of changes that is applied atomically |
//! | [`namesakes`] | the access that a new user or group would inherit by its name |
//! | [`external`] | the LDAP and OpenID users that requests name |
//! | [`import`] | exporting and importing users |
//! | [`source_ldap`] | how the source of an import used LDAP |
//! | `reset` | new secret keys after a lost cluster secret |
//! | [`views`] | the directory as adminctl shows it |
//! | [`reach`] | the buckets and prefixes that the caller may use |
//! | [`decision`] | why a request would be allowed or denied |

pub(crate) mod change_authorization;
pub(crate) mod decision;
pub(crate) mod external;
pub(crate) mod import;
pub(crate) mod namesakes;
pub(crate) mod order;
pub(crate) mod reach;
mod reset;
pub(crate) mod source_ldap;
pub(crate) mod views;

use std::sync::Arc;

use holdfast_engine_api::{ObjectStore, StoreError, settings::BucketSettings};
use holdfast_iam::{
    Dialect,
    directory::{
        Change, ChangeError, Directory, NewKey, Parent, Secret, limits::OPENID_KEY_MICROS_MAX,
    },
};
use holdfast_s3_gateway::{
    admin::{
        AdminRequest, Permissions,
        error::{AdminError, AdminResult, coded, denied, invalid},
    },
    identity::{Caller, LdapDirectory, Users},
};
use holdfast_services::{
    site::{RevocationAction, RevocationCredential, SiteRevocation},
    users::UsersError,
};
use holdfast_types::{
    seam::{Clock, Random},
    view::{CreatedKeyView, SecretText},
};
use http::StatusCode;
use serde::de::DeserializeOwned;

use self::{
    external::{NameScope, UserLookup},
    order::DirectoryTransaction,
};
use crate::replay_guard::ReplayGuard;

/// The error code for attaching or detaching policies when that would change nothing.
pub(crate) const ALREADY_APPLIED: &str = "XMinioAdminPolicyChangeAlreadyApplied";

/// How far ahead the clock of a node that issued temporary credentials may be.
const AHEAD_MICROS: u64 = 900_000_000;

/// Changes the user directory on behalf of authorized callers.
pub(crate) struct UserAdmin {
    pub(crate) users: Arc<Users>,
    pub(crate) ldap: Option<Arc<dyn LdapDirectory>>,
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) replay_guard: Arc<ReplayGuard>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
}

/// A request for a new access key. An empty `access_key` or `secret_key` is generated.
#[derive(Default)]
pub(crate) struct KeyRequest {
    /// The owner; the caller if it is empty.
    pub(crate) user: String,
    pub(crate) scope: NameScope,
    pub(crate) access_key: String,
    pub(crate) secret_key: String,
    pub(crate) policy: Option<String>,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) expires_micros: u64,
}

/// The result of a [`DirectoryTransaction`].
pub(crate) struct AppliedChanges {
    /// The policies that were attached or detached.
    pub(crate) policies: Vec<String>,
    /// The URLs of the other site, if it may still grant the permissions that were removed.
    pub(crate) not_arrived_at: Vec<String>,
}

impl UserAdmin {
    /// The newest directory. A cached copy could lack a change that an administrator has just made
    /// on another node.
    pub(crate) async fn directory(&self) -> AdminResult<Arc<Directory>> {
        self.users.newest().await.map_err(AdminError::from)
    }

    /// Authorizes and applies a list of changes. A change that removes permissions returns only
    /// when it has taken effect on every node of this site.
    pub(crate) async fn authorize_and_apply(
        &self,
        request: &AdminRequest<'_>,
        order: DirectoryTransaction,
    ) -> AdminResult<AppliedChanges> {
        let directory = self.directory().await?;
        let permissions = &request.permissions.about(&order);
        let order = change_authorization::check_order(permissions, &directory, order).await?;
        if !request.is_true("inherit") {
            namesakes::check_new_names(&*self.store, &directory, &order.changes).await?;
        }
        self.replay_guard.admit_request(request).await?;
        let users = &self.users;
        let author = permissions.caller().kind_and_user(&directory).map(|(_, user)| user);
        let now = permissions.now_micros();
        let revocation = SiteRevocation {
            credential: RevocationCredential::of(permissions.caller(), &directory, now),
            what: order.to_string(),
            author: author.filter(|user| *user != users.root()).unwrap_or_default().to_owned(),
            action: match order.changes.as_slice() {
                [only] => RevocationAction::of(only),
                _ => None,
            },
            ..SiteRevocation::default()
        };
        let changed = users.change_and_confirm(revocation, |directory, now| {
            let changed = order.apply(directory, now)?;
            let removes_permissions = changed.removes_permissions;
            Ok((changed, removes_permissions))
        });
        let (changed, not_arrived_at) = changed.await.map_err(refusal)?;
        let by = self.name_of(permissions, &directory);
        tracing::info!(by, "users changed: {order}");
        if !not_arrived_at.is_empty() {
            tracing::warn!("the other site has not confirmed this revocation: {order}");
        }
        Ok(AppliedChanges { policies: changed.policies, not_arrived_at })
    }

    /// The change that revokes all temporary credentials of `parent`.
    pub(crate) fn end_sessions(&self, parent: Parent) -> Change {
        let now = self.clock.wall_micros() / 1_000_000 * 1_000_000;
        Change::EndSessions { parent, before_micros: now + AHEAD_MICROS }
    }

    /// Returns the owner of access keys that `user` names, or the caller if `user` is empty.
    pub(crate) fn parent_named(
        request: &AdminRequest<'_>,
        directory: &Directory,
        user: &str,
    ) -> AdminResult<Parent> {
        if !user.is_empty() {
            return Ok(directory.parent(user));
        }
        let own = change_authorization::caller_key_owner(&request.permissions, directory);
        own.map(|(parent, _)| parent).ok_or_else(|| denied("the access key is no longer valid"))
    }

    /// Resolves user names for a request that needs `action` if it is about another user.
    pub(crate) fn lookup<'a>(
        &'a self,
        request: &'a AdminRequest<'a>,
        directory: &'a Directory,
        scope: NameScope,
        action: &'static str,
    ) -> UserLookup<'a> {
        UserLookup { admin: self, request, directory, scope, action }
    }

    /// Builds the change that creates an access key, and the credentials to return after it is
    /// applied.
    pub(crate) async fn new_access_key(
        &self,
        request: &AdminRequest<'_>,
        asked: KeyRequest,
        dialect: Dialect,
    ) -> AdminResult<(DirectoryTransaction, CreatedKeyView)> {
        let directory = self.directory().await?;
        let lookup = self.lookup(request, &directory, asked.scope, "admin:CreateServiceAccount");
        let (parent, record) = lookup.key_owner(&asked.user).await?;
        let expires_micros = match asked.expires_micros {
            0 if parent.is_openid() => request.permissions.now_micros() + OPENID_KEY_MICROS_MAX,
            chosen => chosen,
        };
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        let (access_key, secret) = self.new_keys();
        let key = NewKey {
            parent,
            access_key: given(asked.access_key).unwrap_or(access_key),
            secret: given(asked.secret_key).map_or(secret, Secret::new),
            policy: asked.policy,
            name: asked.name,
            description: asked.description,
            expires_micros,
            is_enabled: true,
        };
        let made = CreatedKeyView {
            user: directory.name_of(&key.parent).to_owned(),
            access_key: key.access_key.clone(),
            secret_key: SecretText(key.secret.reveal().to_owned()),
            expires_at: key.expires_micros / 1_000_000,
        };
        let mut order = DirectoryTransaction::in_dialect(Change::AddKey(key), dialect);
        order.external_owner = record.map(|record| (made.user.clone(), record));
        Ok((order, made))
    }

    /// The caller's name, for logs and responses.
    fn name_of<'a>(&'a self, permissions: &'a Permissions, directory: &'a Directory) -> &'a str {
        match permissions.caller() {
            Caller::Anonymous => "nobody",
            Caller::Site { .. } => "the other site",
            Caller::Root => self.users.root(),
            Caller::Key(access_key) => access_key,
            Caller::Session(session) => directory.name_of(&session.parent),
        }
    }

    /// Generates a random access key and secret key.
    pub(crate) fn new_keys(&self) -> (String, Secret) {
        let access_key = format!("HF{}", letters(&*self.random, 18));
        (access_key, Secret::new(letters(&*self.random, 40)))
    }
}

/// Parses a JSON body. The error gives only a position, because the invalid text may be a secret.
pub(crate) fn parsed<T: DeserializeOwned>(body: &[u8], code: &str) -> AdminResult<T> {
    serde_json::from_slice(body).map_err(|error| invalid_body(&error, code))
}

pub(crate) fn invalid_body(error: &serde_json::Error, code: &str) -> AdminError {
    let (line, column) = (error.line(), error.column());
    invalid(code, format!("the request body is invalid at line {line}, column {column}"))
}

/// The error for a change that was not made. It has MinIO's code where there is one, because
/// programs compare these codes.
pub(crate) fn refusal(error: UsersError) -> AdminError {
    match error {
        UsersError::Refused(error) => {
            let (code, status) = code_of(&error);
            coded(code, status, error.to_string())
        }
        UsersError::Store(error) => AdminError::from(error),
    }
}

fn code_of(error: &ChangeError) -> (&'static str, StatusCode) {
    use StatusCode as S;
    match error {
        ChangeError::NoSuchUser { .. } => ("XMinioAdminNoSuchUser", S::NOT_FOUND),
        ChangeError::NoSuchGroup { .. } => ("XMinioAdminNoSuchGroup", S::NOT_FOUND),
        ChangeError::NoSuchPolicy { .. } => ("XMinioAdminNoSuchPolicy", S::NOT_FOUND),
        ChangeError::NoSuchKey { .. } => ("XMinioInvalidIAMCredentials", S::NOT_FOUND),
        ChangeError::AlreadyApplied { .. } => (ALREADY_APPLIED, S::BAD_REQUEST),
        ChangeError::GroupNotEmpty { .. } => ("XMinioAdminGroupNotEmpty", S::BAD_REQUEST),
        ChangeError::InvalidAccessKey { .. }
        | ChangeError::NameTaken { .. }
        | ChangeError::IsRoot { .. } => ("XMinioAdminInvalidAccessKey", S::BAD_REQUEST),
        ChangeError::InvalidSecretKey { .. } => ("XMinioAdminInvalidSecretKey", S::BAD_REQUEST),
        ChangeError::MalformedPolicy { .. } => ("XMinioMalformedIAMPolicy", S::BAD_REQUEST),
        ChangeError::InvalidName { .. }
        | ChangeError::HasExpired { .. }
        | ChangeError::ExpiresTooLate => ("InvalidArgument", S::BAD_REQUEST),
        ChangeError::KeysOfOtherClient { .. } => ("AccessDenied", S::FORBIDDEN),
        ChangeError::PolicyInUse { .. }
        | ChangeError::DenyInUse { .. }
        | ChangeError::GroupDenies { .. }
        | ChangeError::PolicyBuiltIn { .. }
        | ChangeError::TooManyKeys { .. }
        | ChangeError::Full => ("InvalidRequest", S::BAD_REQUEST),
    }
}

/// Returns the settings of a bucket, and whether it exists. A missing bucket has default settings.
async fn settings_of(
    store: &dyn ObjectStore,
    bucket: &str,
) -> AdminResult<(Arc<BucketSettings>, bool)> {
    match store.newest_settings(bucket).await {
        Ok(settings) => Ok((settings, true)),
        Err(StoreError::NoSuchBucket { .. }) => Ok((Arc::default(), false)),
        Err(error) => Err(AdminError::from(error)),
    }
}

/// Random letters and digits, of 5 bits each, that need no escaping in signatures, URLs or shells.
fn letters(random: &dyn Random, count: usize) -> String {
    const LETTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let bits = std::iter::repeat_with(|| random.next_u128()).flat_map(u128::to_le_bytes);
    bits.take(count).map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect()
}
