//! What adminctl asks for. Bodies and answers are JSON; changes are answered by one line of text, or by a new secret.
//!
//! | `GET` | answer |
//! |---|---|
//! | `users` | [`UserView`](holdfast_types::view::UserView)s |
//! | `groups` | [`GroupView`](holdfast_types::view::GroupView)s |
//! | `policies` | [`PolicyView`](holdfast_types::view::PolicyView)s |
//! | `accesskeys?user=` | [`AccessKeyView`](holdfast_types::view::AccessKeyView)s: of one user, or all that may be seen |
//!
//! | `POST` | |
//! |---|---|
//! | `users` | carries out a [`UserOrder`] |
//! | `users/import?root=NAME` | takes in an archive; answers [`ImportedView`](holdfast_types::view::ImportedView)s |
//! | `decision` | asks a [`DecisionQuestion`], and changes nothing; answers a [`DecisionView`](holdfast_types::view::DecisionView) |
//!
//! Orders take `ticket=`, as others do.

use bytes::Bytes;
use futures::future::join_all;
use holdfast_engine::StoreError;
use holdfast_iam::directory::{Change, Holder, KeyUpdate, NewKey, Secret};
use holdfast_types::{
    limits::PAGE_KEYS_MAX,
    view::{MadeKeyView, NewAccessKey, PolicyHolder, SecretText, UserOrder},
};
use http::{HeaderValue, Method, Response, header, request::Parts};
use s3s::{Body, S3Result};
use serde::Serialize;

use super::{
    UserAdmin,
    decision::decide,
    order::{DirectoryOrder, OrderPrecondition},
    parsed,
    rights::{self, Touch},
    views,
};
use crate::{
    error::not_implemented, identity::authority::Authorizer, inventory::bucket_names,
    request::query,
};

/// An order, and the secret that it makes.
type WithSecret = (DirectoryOrder, Option<MadeKeyView>);

impl UserAdmin {
    /// Answers a call of adminctl: `path` is what follows the prefix.
    pub(crate) async fn answer(
        &self,
        request: &Parts,
        path: &str,
        body: Bytes,
    ) -> S3Result<Response<Body>> {
        match (&request.method, path) {
            (&Method::GET, "accesskeys") => self.access_keys(request).await,
            (&Method::GET, _) => self.list(request, path).await,
            (&Method::POST, "users") => {
                self.order(request, parsed(&body, "InvalidArgument")?).await
            }
            (&Method::POST, "users/import") => {
                let pairs = query::pairs(request.uri.query().unwrap_or_default());
                let roots = pairs.iter().filter(|(name, _)| name == "root");
                let roots = roots.map(|(_, root)| root.to_string()).collect();
                let imported = self.import(request, body, roots).await?;
                json(&imported.into_iter().map(views::imported).collect::<Vec<_>>())
            }
            (&Method::POST, "decision") => {
                json(&decide(self, request, &parsed(&body, "InvalidArgument")?).await?)
            }
            _ => Err(unknown()),
        }
    }

    async fn list(&self, request: &Parts, path: &str) -> S3Result<Response<Body>> {
        let action = match path {
            "users" => "admin:ListUsers",
            "groups" => "admin:ListGroups",
            "policies" => "admin:ListUserPolicies",
            _ => return Err(unknown()),
        };
        rights::check(&self.authority(request), action).await?;
        let directory = self.directory().await?;
        match path {
            "users" => json(&views::users(&directory)),
            "groups" => json(&views::groups(&directory)),
            _ => json(&views::policies(&directory)),
        }
    }

    /// Who may not see all sees his own.
    async fn access_keys(&self, request: &Parts) -> S3Result<Response<Body>> {
        let (authority, directory) = (self.authority(request), self.directory().await?);
        let action = "admin:ListServiceAccounts";
        let pairs = query::pairs(request.uri.query().unwrap_or_default());
        let named = query::value(&pairs, "user").map(|user| directory.parent(user));
        let sees_all = rights::sees_all(&authority, action).await;
        let own = || rights::own(&authority, &directory).map(|(own, _)| own);
        let keys = match named.or_else(|| if sees_all { None } else { own() }) {
            None => directory.keys(),
            Some(parent) => {
                let (who, look) = (&parent, Touch::Look);
                rights::check_keys_of(&authority, &directory, who, action, look).await?;
                directory.keys_of(&parent)
            }
        };
        json(&views::access_keys(&directory, &keys))
    }

    async fn order(&self, request: &Parts, asked: UserOrder) -> S3Result<Response<Body>> {
        let removed = match &asked {
            UserOrder::RemoveUser { user } => Some(user.clone()),
            _ => None,
        };
        let (order, made) = self.order_of(request, asked).await?;
        let mut message = order.to_string();
        self.carry_out(request, order).await?;
        if let Some(user) = removed {
            message.push_str(&left_by(&self.authorizer, &user).await);
        }
        match made {
            Some(made) => json(&made),
            None => Ok(Response::new(Body::from(message))),
        }
    }

    /// The changes that an order means.
    async fn order_of(&self, request: &Parts, asked: UserOrder) -> S3Result<WithSecret> {
        let change = match asked {
            UserOrder::AddUser { user, secret_key, policies, groups } => {
                let (secret, made) = self.secret_of(&user, secret_key);
                let mut changes = vec![put_user(&user, secret)];
                if !policies.is_empty() {
                    changes.push(Change::Attach { holder: Holder::User(user.clone()), policies });
                }
                let join = |group| Change::AddMembers { group, users: vec![user.clone()] };
                changes.extend(groups.into_iter().map(join));
                return Ok((
                    DirectoryOrder::new(changes, vec![OrderPrecondition::NoAccount(user)]),
                    made,
                ));
            }
            UserOrder::SetSecretKey { user, secret_key } => {
                let (secret, made) = self.secret_of(&user, secret_key);
                let changes = vec![put_user(&user, secret)];
                return Ok((
                    DirectoryOrder::new(changes, vec![OrderPrecondition::User(user)]),
                    made,
                ));
            }
            UserOrder::AddAccessKey(key) => return self.new_key(request, key).await,
            UserOrder::EnableUser { user, is_enabled } => Change::EnableUser { user, is_enabled },
            UserOrder::RemoveUser { user } => Change::RemoveUser { user },
            UserOrder::EndSessions { user } => {
                self.end_sessions(self.directory().await?.parent(&user))
            }
            UserOrder::AddMembers { group, users } => Change::AddMembers { group, users },
            UserOrder::RemoveMembers { group, users } => Change::RemoveMembers { group, users },
            UserOrder::EnableGroup { group, is_enabled } => {
                Change::EnableGroup { group, is_enabled }
            }
            UserOrder::RemoveGroup { group } => Change::RemoveGroup { group },
            UserOrder::SetPolicy { policy, document } => {
                Change::PutPolicy { policy, text: document }
            }
            UserOrder::SetMinioPolicy { policy, document } => {
                let change = Change::PutPolicy { policy, text: document };
                return Ok((DirectoryOrder::of_minio(change), None));
            }
            UserOrder::RemovePolicy { policy } => Change::RemovePolicy { policy },
            UserOrder::Attach { policies, holder } => {
                Change::Attach { holder: holder_of(holder), policies }
            }
            UserOrder::Detach { policies, holder } => {
                Change::Detach { holder: holder_of(holder), policies }
            }
            UserOrder::EnableAccessKey { access_key, is_enabled } => {
                let update = KeyUpdate { is_enabled: Some(is_enabled), ..KeyUpdate::default() };
                Change::UpdateKey { access_key, update }
            }
            UserOrder::RemoveAccessKey { access_key } => Change::RemoveKey { access_key },
        };
        Ok((change.into(), None))
    }

    /// A user's secret key: as it came, or a new one that he is told.
    fn secret_of(&self, user: &str, asked: SecretText) -> (Secret, Option<MadeKeyView>) {
        if !asked.0.is_empty() {
            return (Secret::new(asked.0), None);
        }
        let (_, secret) = self.new_keys();
        let made = MadeKeyView {
            user: user.to_owned(),
            access_key: user.to_owned(),
            secret_key: SecretText(secret.reveal().to_owned()),
            expires_at: 0,
        };
        (secret, Some(made))
    }

    async fn new_key(&self, request: &Parts, asked: NewAccessKey) -> S3Result<WithSecret> {
        let directory = self.directory().await?;
        let parent = match asked.user.as_str() {
            "" => self.own_parent(request, &directory)?,
            user => directory.parent(user),
        };
        let (access_key, secret) = self.new_keys();
        let made = MadeKeyView {
            user: directory.name_of(&parent).to_owned(),
            access_key: access_key.clone(),
            secret_key: SecretText(secret.reveal().to_owned()),
            expires_at: asked.expires_at,
        };
        let NewAccessKey { name, description, policy, expires_at, .. } = asked;
        let key = NewKey {
            parent,
            access_key,
            secret,
            policy: Some(policy).filter(|policy| !policy.is_empty()),
            name,
            description,
            expires_micros: expires_at.saturating_mul(1_000_000),
            is_enabled: true,
        };
        Ok((Change::AddKey(key).into(), Some(made)))
    }
}

/// A clause about the buckets whose policies still name somebody; empty when there are none.
async fn left_by(authorizer: &Authorizer, user: &str) -> String {
    match naming(authorizer, user).await {
        Ok(buckets) if buckets.is_empty() => String::new(),
        Ok(buckets) => format!(
            "; the policies of these buckets still refer to this user name, and would apply to a \
             new user with the same name: {}",
            buckets.join(", ")
        ),
        Err(error) => {
            format!("; could not check whether bucket policies still refer to this user: {error}")
        }
    }
}

/// Buckets whose policies name a user.
async fn naming(authorizer: &Authorizer, user: &str) -> Result<Vec<String>, StoreError> {
    let mut naming = Vec::new();
    for names in bucket_names(&*authorizer.store).await?.chunks(PAGE_KEYS_MAX) {
        let settings = names.iter().map(|name| authorizer.store.known_settings(name));
        for (name, settings) in names.iter().zip(join_all(settings).await) {
            let settings = match settings {
                // It was removed meanwhile.
                Err(StoreError::NoSuchBucket { .. }) => continue,
                settings => settings?,
            };
            let rules = authorizer.rules.of(&settings);
            if rules.policy.as_ref().is_some_and(|policy| policy.names(user)) {
                naming.push(name.clone());
            }
        }
    }
    Ok(naming)
}

fn put_user(user: &str, secret: Secret) -> Change {
    Change::PutUser { user: user.to_owned(), secret: Some(secret), is_enabled: None }
}

fn holder_of(holder: PolicyHolder) -> Holder {
    match holder {
        PolicyHolder::User(user) => Holder::User(user),
        PolicyHolder::Group(group) => Holder::Group(group),
    }
}

fn json<T: Serialize>(view: &T) -> S3Result<Response<Body>> {
    let bytes = serde_json::to_vec(view).map_err(s3s::S3Error::internal_error)?;
    let mut answer = Response::new(Body::from(bytes));
    let kind = HeaderValue::from_static("application/json");
    answer.headers_mut().insert(header::CONTENT_TYPE, kind);
    Ok(answer)
}

fn unknown() -> s3s::S3Error {
    not_implemented("this admin API path")
}
