//! Simulates the authorization of a request, and explains the decision (`adminctl policy explain`).

use holdfast_iam::{
    actions::{self, ResourceKind},
    directory::ChangeError,
};
use holdfast_s3_gateway::{
    admin::{
        AdminRequest, Permissions, UserReach,
        error::{AdminResult, invalid},
    },
    identity::Caller,
};
use holdfast_services::users::UsersError;
use holdfast_sigv4::text;
use holdfast_types::view::{DecisionQuery, DecisionView};

use super::{UserAdmin, change_authorization, refusal, settings_of};

/// The prefix of bucket and object resources in policies.
const ARN: &str = "arn:aws:s3:::";

/// Evaluates a hypothetical request. A query is about the caller by default. If it names a user or
/// asks about anonymous access, the caller needs `admin:GetPolicy`.
pub(crate) async fn decide(
    admin: &UserAdmin,
    request: &AdminRequest<'_>,
    decision_query: &DecisionQuery,
) -> AdminResult<DecisionView> {
    let asker = &request.permissions;
    let caller = match decision_query.user.as_str() {
        _ if decision_query.is_anonymous => Caller::Anonymous,
        "" => asker.caller().clone(),
        root if root == admin.users.root() => Caller::Root,
        other => Caller::Key(other.into()),
    };
    if decision_query.is_anonymous || !decision_query.user.is_empty() {
        asker.check("admin:GetPolicy").await?;
    }
    let directory = admin.directory().await?;
    let is_known = |name: &str| directory.user(name).is_some() || directory.key(name).is_some();
    if matches!(&caller, Caller::Key(name) if !decision_query.user.is_empty() && !is_known(name)) {
        let missing = ChangeError::NoSuchUser { user: decision_query.user.clone() };
        return Err(refusal(UsersError::Refused(missing)));
    }
    let (action, bucket, key) = asked(decision_query)?;
    let simulated = simulate(asker, caller, decision_query, action)?;
    let (settings, has_bucket) = settings_of(&*admin.store, bucket).await?;
    let decision = simulated.evaluate(action, (bucket, key), &settings).await?;
    // GET reveals that an object is missing only to users who may list it.
    let reveals_missing = decision.is_object_missing
        && (change_authorization::sees_all(asker, "admin:GetPolicy").await
            || asker.may_list((bucket, key), &settings).await?);
    let allows_some_name = || {
        let reach = UserReach::new(&simulated, &directory);
        match key.strip_suffix('*') {
            Some(prefix) => reach.may_below(action, (bucket, prefix), &settings),
            None => decision_query.resource == "*" && reach.may_in_some_bucket(action),
        }
    };
    let note = match bucket {
        "*" => "",
        _ if !has_bucket => "there is no such bucket",
        _ if reveals_missing => "there is no such object",
        _ => "",
    };
    Ok(DecisionView {
        user: admin.name_of(&simulated, &directory).to_owned(),
        action: action.to_owned(),
        is_allowed: decision.is_allowed() || (request.is_true("any") && allows_some_name()),
        resource: decision.resource,
        why: decision.why,
        note: note.to_owned(),
    })
}

/// Parses the action, bucket and key of a query.
fn asked(decision_query: &DecisionQuery) -> AdminResult<(&'static str, &str, &str)> {
    let name = &decision_query.action;
    let action = actions::find(name).ok_or_else(|| {
        invalid(
            "InvalidArgument",
            format!("{name} is not a known policy action; use an action such as s3:GetObject"),
        )
    })?;
    let resource = decision_query.resource.strip_prefix(ARN).unwrap_or(&decision_query.resource);
    let (bucket, key) = resource.split_once('/').unwrap_or((resource, ""));
    let wrong = match action.scope {
        ResourceKind::Object if bucket.is_empty() || key.is_empty() => {
            "an object; specify it as bucket/key"
        }
        ResourceKind::Bucket if bucket.is_empty() || !key.is_empty() => {
            "a bucket; specify only the bucket name"
        }
        ResourceKind::Object | ResourceKind::Bucket => {
            return Ok((action.name.as_str(), bucket, key));
        }
        ResourceKind::Service | ResourceKind::Key | ResourceKind::Cluster => {
            return Ok((action.name.as_str(), "*", ""));
        }
    };
    Err(invalid("InvalidArgument", format!("{} applies to {wrong}", action.name)))
}

/// The permissions of the hypothetical request. The TLS status comes from the real request. So does
/// the client address, unless the query gives one.
fn simulate(
    asker: &Permissions,
    caller: Caller,
    decision_query: &DecisionQuery,
    action: &str,
) -> AdminResult<Permissions> {
    let client = match decision_query.source_ip.as_str() {
        "" => None,
        address => Some(address.parse().map_err(|_| {
            invalid("InvalidArgument", format!("{address} is not an IP address such as 10.0.0.7"))
        })?),
    };
    let query = match (decision_query.prefix.as_str(), decision_query.delimiter.as_str()) {
        ("", "") => String::new(),
        (prefix, "") => text::query(&[("prefix", prefix)]),
        (prefix, delimiter) => text::query(&[("prefix", prefix), ("delimiter", delimiter)]),
    };
    let uri = format!("/?{query}").parse().map_err(|_| invalid("InvalidURI", ""))?;
    let operation = match action {
        "s3:ListBucket" | "s3:ListBucketVersions" | "s3:ListBucketMultipartUploads" => {
            Some("ListObjects")
        }
        "s3:PutObject" => Some("PutObject"),
        _ => None,
    };
    Ok(asker.simulated(caller, uri, client, operation))
}
