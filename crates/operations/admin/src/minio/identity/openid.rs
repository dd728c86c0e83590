//! The access keys of OpenID users, for `mc idp openid accesskey ls`.

use std::collections::BTreeMap;

use holdfast_iam::directory::Parent;
use holdfast_s3_gateway::admin::{AdminRequest, error::AdminResult};
use serde_json::{Value, json};

use super::{ResponseForm, distinct_values, keys};
use crate::{operations::Admin, users::UserAdmin};

/// The keys of the named users, of all, or of the caller. MinIO groups the users by provider
/// configuration. Here they are grouped by issuer, because a user has the same identity in all
/// configurations that share an issuer.
pub(crate) async fn list_keys(
    admin: &Admin,
    request: &AdminRequest<'_>,
) -> AdminResult<ResponseForm> {
    let directory = admin.users.directory().await?;
    let external = directory.external();
    let named = distinct_values(request, "users");
    let mut parents: Vec<Parent> = if request.is_true("all") || !named.is_empty() {
        keys::check_lists_all(request).await?;
        let users = external.users().filter(|(name, _)| {
            // Match the subject in the name (`ISSUER/SUBJECT`), because the record of a user who
            // lost all policies has no `jwt:sub` claim.
            let has_subject = |subject: &&str| name.ends_with(&format!("/{subject}"));
            named.is_empty() || named.contains(name) || named.iter().any(has_subject)
        });
        users.map(|(name, _)| Parent::Federated(name.into())).collect()
    } else {
        vec![UserAdmin::parent_named(request, &directory, "")?]
    };
    parents.retain(Parent::is_openid);
    let mut by_issuer: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for (name, mut shown) in keys::by_owner(request, &directory, &parents).await? {
        let Some(user) = external.user(&name) else { continue };
        shown["minioAccessKey"] = json!(name);
        shown["ID"] = json!(user.claim("jwt:sub"));
        shown["readableName"] = json!(user.claim("jwt:email").or(user.claim("jwt:name")));
        by_issuer.entry(user.claim("jwt:iss").unwrap_or_default()).or_default().push(shown);
    }
    let all =
        by_issuer.iter().map(|(issuer, users)| json!({ "configName": issuer, "users": users }));
    Ok(ResponseForm::Sealed(all.collect()))
}
