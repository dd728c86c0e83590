//! The administration of users, groups, policies and access keys, for adminctl and for clients made for MinIO.
//!
//! [`UserAdmin`] has all that both need: what whoever asks may do, and changes, which are orders. Nothing else in the
//! gateway changes the directory of users.
//!
//! | module | holds |
//! |---|---|
//! | [`rights`] | who may change whom, and whose keys |
//! | [`order`] | changes that belong together |
//! | [`import`], `archive` | users that a cluster has exported |
//! | `calls` | what adminctl asks for |
//! | [`views`] | the directory as adminctl shows it |
//! | `decision` | why somebody may do something, or not |

pub(crate) mod archive;
mod calls;
mod decision;
pub(crate) mod import;
pub(crate) mod order;
pub(crate) mod rights;
pub(crate) mod views;

use std::sync::Arc;

use holdfast_engine::{StoreError, settings::BucketSettings};
use holdfast_iam::directory::{Change, ChangeError, Changed, Directory, Parent, Secret};
use holdfast_types::seam::Random;
use http::{StatusCode, request::Parts};
use s3s::{S3Error, S3Result};
use serde::de::DeserializeOwned;

use self::order::DirectoryOrder;
use crate::{
    admin::replay_guard::ReplayGuard,
    error::{coded, denied, invalid, s3_error},
    identity::{
        Authority, Caller, asks::AskedAction, authority::Authorizer, facts::RequestFacts,
        users::UsersError,
    },
    request::{context::RequestInfo, query},
};

/// The code for policies that are attached, or not attached, as they should be.
pub(crate) const ALREADY_APPLIED: &str = "XMinioAdminPolicyChangeAlreadyApplied";

/// How far ahead the clock of a node may be that has issued temporary keys.
const AHEAD_MICROS: u64 = 900_000_000;

/// Changes the directory of users on behalf of those who may.
pub(crate) struct UserAdmin {
    pub(crate) authorizer: Arc<Authorizer>,
    pub(crate) replay_guard: Arc<ReplayGuard>,
    pub(crate) random: Arc<dyn Random>,
}

impl UserAdmin {
    /// What whoever sent a request may do.
    pub(crate) fn authority(&self, request: &Parts) -> Authority {
        let known = request.extensions.get::<Arc<RequestInfo>>();
        let facts = request.extensions.get::<Arc<RequestFacts>>().cloned();
        let facts = facts.expect("the service attaches facts before it routes a request");
        let caller = request.extensions.get::<Caller>().cloned().unwrap_or_default();
        let witness = known.map(|known| known.activity.witness()).unwrap_or_default();
        Authority::new(self.authorizer.clone(), caller, Vec::new(), facts, witness)
    }

    /// The directory as it is now: administrators see at each node what they have changed at another.
    pub(crate) async fn directory(&self) -> S3Result<Arc<Directory>> {
        self.authorizer.users.newest().await.map_err(s3_error)
    }

    /// Carries out an order that a request is, once, when whoever sent it may. What takes rights away is answered when it
    /// holds at every node.
    pub(crate) async fn carry_out(
        &self,
        request: &Parts,
        order: DirectoryOrder,
    ) -> S3Result<Changed> {
        let (mut authority, directory) = (self.authority(request), self.directory().await?);
        // Listeners hear whom the order is about. What was decided on its way here says less.
        authority.witness.forget();
        authority.witness = authority.witness.about(&order);
        let order = rights::check_order(&authority, &directory, order).await?;
        self.admit(request).await?;
        let users = &self.authorizer.users;
        let changed = users.change(|directory, now| {
            let changed = order.apply(directory, now)?;
            let takes_rights = changed.takes_rights;
            Ok((changed, takes_rights))
        });
        let changed = changed.await.map_err(refusal)?;
        let by = rights::name_of(&authority, &directory);
        tracing::info!(by, "users changed: {order}");
        Ok(changed)
    }

    /// Admits the order that a request is, once.
    async fn admit(&self, request: &Parts) -> S3Result<()> {
        let query = query::pairs(request.uri.query().unwrap_or_default());
        let ticket = query::value(&query, "ticket");
        self.replay_guard.admit_request(&request.headers, &request.extensions, ticket).await
    }

    /// The change that ends all temporary keys of `parent`.
    pub(crate) fn end_sessions(&self, parent: Parent) -> Change {
        let now = self.authorizer.users.now_seconds().unsigned_abs() * 1_000_000;
        Change::EndSessions { parent, before_micros: now + AHEAD_MICROS }
    }

    /// Whose further keys are those of whoever sent a request.
    pub(crate) fn own_parent(&self, request: &Parts, directory: &Directory) -> S3Result<Parent> {
        let own = rights::own(&self.authority(request), directory);
        own.map(|(parent, _)| parent).ok_or_else(|| denied("AccessDenied", None, &[]))
    }

    /// An access key that nobody has, and a secret key.
    pub(crate) fn new_keys(&self) -> (String, Secret) {
        let access_key = format!("HF{}", letters(&*self.random, 18));
        (access_key, Secret::new(letters(&*self.random, 40)))
    }
}

/// Whether somebody may see or change something in a bucket. It is for lists: the directory was looked at before.
pub(crate) fn may_use(
    authority: &Authority,
    directory: &Directory,
    bucket: &str,
    settings: &BucketSettings,
) -> (bool, bool) {
    // Any object will do: most policies make no difference between keys.
    let may =
        |action, key| authority.may_by(directory, &AskedAction::new(action, bucket, key), settings);
    let reads = may("s3:ListBucket", "") || may("s3:GetObject", "*");
    (reads, may("s3:PutObject", "*"))
}

/// What a body asks for, as JSON. Where it is something else there may be a secret, which errors do not repeat.
pub(crate) fn parsed<T: DeserializeOwned>(body: &[u8], code: &str) -> S3Result<T> {
    serde_json::from_slice(body).map_err(|error| {
        let (line, column) = (error.line(), error.column());
        invalid(code, format!("the request body is invalid at line {line}, column {column}"))
    })
}

/// The error for a change that was not made, with MinIO's codes where it has some: programs compare them.
pub(crate) fn refusal(error: UsersError) -> S3Error {
    match error {
        UsersError::Refused(error) => {
            let (code, status) = code_of(&error);
            coded(code, status, error.to_string())
        }
        UsersError::Store(error) => s3_error(error),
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
        ChangeError::InvalidName { .. } | ChangeError::HasExpired { .. } => {
            ("InvalidArgument", S::BAD_REQUEST)
        }
        ChangeError::PolicyInUse { .. }
        | ChangeError::PolicyBuiltIn { .. }
        | ChangeError::TooManyKeys { .. }
        | ChangeError::Full => ("InvalidRequest", S::BAD_REQUEST),
    }
}

/// The settings of a bucket; those of a new one when there is none.
async fn settings_of(
    authorizer: &Authorizer,
    bucket: &str,
) -> S3Result<(Arc<BucketSettings>, bool)> {
    match authorizer.store.newest_settings(bucket).await {
        Ok(settings) => Ok((settings, true)),
        Err(StoreError::NoSuchBucket { .. }) => Ok((Arc::default(), false)),
        Err(error) => Err(s3_error(error)),
    }
}

/// Random letters and digits, 5 bits each, that every signature, URL and command line takes as they are.
fn letters(random: &dyn Random, count: usize) -> String {
    const LETTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
    let bits = std::iter::repeat_with(|| random.next_u128()).flat_map(u128::to_le_bytes);
    bits.take(count).map(|byte| char::from(LETTERS[usize::from(byte % 32)])).collect()
}
