//! Why somebody may do something, or not: the decision that his request would meet, with what it rests on.

use std::sync::Arc;

use holdfast_engine::settings::BucketSettings;
use holdfast_iam::{
    actions::{self, ResourceKind},
    directory::ChangeError,
};
use holdfast_sigv4::text;
use holdfast_types::view::{DecisionQuestion, DecisionView};
use http::request::Parts;
use s3s::S3Result;

use super::{UserAdmin, refusal, rights, settings_of};
use crate::{
    activity::judgement::Witness,
    error::{invalid, s3_error},
    identity::{Authority, Caller, asks::AskedAction, facts::RequestFacts, users::UsersError},
};

/// What names of buckets and objects begin with in policies.
const ARN: &str = "arn:aws:s3:::";

/// Answers everybody about himself, and administrators about all.
pub(super) async fn decide(
    admin: &UserAdmin,
    request: &Parts,
    question: &DecisionQuestion,
) -> S3Result<DecisionView> {
    let asker = admin.authority(request);
    let caller = match question.user.as_str() {
        _ if question.is_anonymous => Caller::Anonymous,
        "" => asker.caller.clone(),
        root if root == admin.authorizer.users.root() => Caller::Root,
        other => Caller::Key(other.into()),
    };
    if question.is_anonymous || !question.user.is_empty() {
        rights::check(&asker, "admin:GetPolicy").await?;
    }
    let directory = admin.directory().await?;
    let is_known = |name: &str| directory.user(name).is_some() || directory.key(name).is_some();
    if matches!(&caller, Caller::Key(name) if !question.user.is_empty() && !is_known(name)) {
        let missing = ChangeError::NoSuchUser { user: question.user.clone() };
        return Err(refusal(UsersError::Refused(missing)));
    }
    let asked = asked(question)?;
    let facts = facts(question, asked.action, &asker.facts)?;
    let (authorizer, facts) = (admin.authorizer.clone(), Arc::new(facts));
    let witness = Witness::default();
    let authority = Authority::new(authorizer, caller, Vec::new(), facts, witness);
    let (settings, has_bucket) = settings_of(&admin.authorizer, &asked.bucket).await?;
    let (verdict, is_absent) = authority.explain(&asked, &settings).await.map_err(s3_error)?;
    let note = match asked.bucket.as_str() {
        "*" => "",
        _ if !has_bucket => "there is no such bucket",
        _ if is_absent && may_know(&asker, &asked, &settings).await? => "there is no such object",
        _ => "",
    };
    Ok(DecisionView {
        user: rights::name_of(&authority, &directory).to_owned(),
        action: asked.action.to_owned(),
        resource: asked.resource(),
        is_allowed: verdict.is_allowed(),
        why: verdict.why.to_string(),
        note: note.to_owned(),
    })
}

/// Whether somebody may learn that an object is not there: GET tells it to those who may list it.
async fn may_know(
    asker: &Authority,
    asked: &AskedAction,
    settings: &BucketSettings,
) -> S3Result<bool> {
    if rights::sees_all(asker, "admin:GetPolicy").await {
        return Ok(true);
    }
    let list = AskedAction::list(&asked.bucket, &asked.key);
    let (verdict, _) = asker.explain(&list, settings).await.map_err(s3_error)?;
    Ok(verdict.is_allowed())
}

/// What is asked for, by the names that policies have for it.
fn asked(question: &DecisionQuestion) -> S3Result<AskedAction> {
    let name = &question.action;
    let action = actions::find(name).ok_or_else(|| {
        invalid(
            "InvalidArgument",
            format!("{name} is not a known policy action; use an action such as s3:GetObject"),
        )
    })?;
    let resource = question.resource.strip_prefix(ARN).unwrap_or(&question.resource);
    let (bucket, key) = resource.split_once('/').unwrap_or((resource, ""));
    let wrong = match action.scope {
        ResourceKind::Object if bucket.is_empty() || key.is_empty() => {
            "an object; specify it as bucket/key"
        }
        ResourceKind::Bucket if bucket.is_empty() || !key.is_empty() => {
            "a bucket; specify only the bucket name"
        }
        ResourceKind::Object | ResourceKind::Bucket => {
            return Ok(AskedAction::new(&action.name, bucket, key));
        }
        ResourceKind::Service | ResourceKind::Key | ResourceKind::Cluster => {
            return Ok(AskedAction::new(&action.name, "*", ""));
        }
    };
    Err(invalid("InvalidArgument", format!("{} applies to {wrong}", action.name)))
}

/// The circumstances: those of whoever asks, but for what he says.
fn facts(
    question: &DecisionQuestion,
    action: &str,
    asker: &RequestFacts,
) -> S3Result<RequestFacts> {
    let client = match question.source_ip.as_str() {
        "" => None,
        address => Some(address.parse().map_err(|_| {
            invalid("InvalidArgument", format!("{address} is not an IP address such as 10.0.0.7"))
        })?),
    };
    let query = match (question.prefix.as_str(), question.delimiter.as_str()) {
        ("", "") => String::new(),
        (prefix, "") => text::query(&[("prefix", prefix)]),
        (prefix, delimiter) => text::query(&[("prefix", prefix), ("delimiter", delimiter)]),
    };
    let uri = format!("/?{query}").parse().map_err(|_| invalid("InvalidURI", ""))?;
    let facts = asker.simulated(uri, client, !question.is_anonymous);
    match action {
        "s3:ListBucket" | "s3:ListBucketVersions" | "s3:ListBucketMultipartUploads" => {
            facts.set_operation("ListObjects");
        }
        "s3:PutObject" => facts.set_operation("PutObject"),
        _ => {}
    }
    Ok(facts)
}
