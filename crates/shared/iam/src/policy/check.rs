//! Further validation of the statements that a client wants to store. It rejects common mistakes
//! that would silently keep a statement from applying.

use super::{
    PolicyKind,
    reading::{Element, has_prefix, is_foreign_arn, is_kms_arn},
};
use crate::{
    Dialect,
    actions::{self, ResourceKind},
    condition::Condition,
    error::{PolicyError, PolicyFlaw, hint},
    json::Json,
    keys,
    pattern::{Pattern, PatternSyntax},
};

/// The most actions with a wildcard other than a final `*`, such as `s3:*Object`, in one policy.
/// Each is compared with hundreds of names whenever a node reads the policy, and any user can store
/// policies on their access keys.
const SEARCHING_ACTIONS_MAX: usize = 100;

/// Refuses a policy that would take long to read.
pub(super) fn check_wildcard_count(statements: &[Json]) -> Result<(), PolicyError> {
    let texts = statements.iter().filter_map(|statement| match statement {
        Json::Object(members) => members.get("Action").or(members.get("NotAction"))?.texts(),
        _ => None,
    });
    let searching = |text: &&str| actions::needs_search(text) && !actions::is_foreign_action(text);
    let count = texts.flatten().filter(searching).count();
    if count <= SEARCHING_ACTIONS_MAX {
        return Ok(());
    }
    let detail = format!(
        "{count} actions have a wildcard other than a final *; the limit is \
         {SEARCHING_ACTIONS_MAX}, so write some of them in full"
    );
    Err(PolicyError::new(PolicyFlaw::Action, detail))
}

/// Validates the actions and resources of a statement, and that they fit each other.
pub(super) fn check(
    kind: PolicyKind<'_>,
    action: &Element,
    resource: Option<&Element>,
    variables: bool,
    dialect: Dialect,
) -> Result<(), PolicyError> {
    action.texts.iter().try_for_each(|text| check_action(kind, text))?;
    let Some(resource) = resource else { return Ok(()) };
    let names = |is_it: fn(&str) -> bool| {
        kind == PolicyKind::Identity && action.texts.iter().any(|text| is_it(text))
    };
    let has_others = names(|text| actions::is_foreign_action(text) || has_prefix(text, "sts:"));
    let has_control_actions =
        names(|text| actions::matching_actions(text).any(|row| row.scope == ResourceKind::Service));
    for text in &resource.texts {
        // A statement with actions that Holdfast does not serve may name their resources.
        let is_foreign = (has_others && is_foreign_arn(text))
            || (has_control_actions && is_control_resource(text));
        if !is_foreign {
            check_resource(kind, text)?;
        }
        let pattern = Pattern::new(text, PatternSyntax { wild: true, variables });
        let checked = pattern.variables().try_for_each(|key| keys::check_new(key, dialect));
        checked.map_err(|error| error.at(text))?;
    }
    // `NotAction` and `NotResource` cover too much for a mismatch to be a sign of a mistake. MinIO
    // has no such check, and its `BUCKET/*` also matches bucket actions.
    if action.is_negated || resource.is_negated || dialect == Dialect::Minio {
        Ok(())
    } else {
        check_fit(kind, action, resource)
    }
}

/// Rejects a Deny of the KMS actions with which AWS guards encrypted objects. No request needs them
/// here, so the statement would protect nothing.
pub(super) fn check_denied_actions(action: &Element) -> Result<(), PolicyError> {
    let is_unchecked = |text: &&String| {
        !action.is_negated
            && (has_prefix(text, "kms:decrypt") || has_prefix(text, "kms:generatedatakey"))
    };
    action.texts.iter().find(is_unchecked).map_or(Ok(()), |text| {
        let detail = format!(
            "denying {text} would protect nothing, because objects need no KMS permission; deny \
             s3:GetObject or s3:PutObject instead"
        );
        Err(PolicyError::new(PolicyFlaw::Action, detail))
    })
}

/// Rejects conditions on keys that Holdfast never sets, and on AWS account numbers.
pub(super) fn check_conditions(
    conditions: &[Condition],
    dialect: Dialect,
) -> Result<(), PolicyError> {
    conditions
        .iter()
        .flat_map(Condition::keys)
        .try_for_each(|key| keys::check_new(key, dialect))?;
    let mut numbers = conditions.iter().filter_map(Condition::account_number);
    numbers.next().map_or(Ok(()), |number| {
        let detail = format!(
            "Holdfast has no account {number}: each user is an account, so write the user's name"
        );
        Err(PolicyError::new(PolicyFlaw::ConditionKey, detail))
    })
}

/// Rejects unknown actions. An identity policy may name actions of other services, as AWS's managed
/// policies do, but they allow nothing here.
fn check_action(kind: PolicyKind<'_>, text: &str) -> Result<(), PolicyError> {
    if kind == PolicyKind::Identity && actions::is_foreign_action(text) {
        return Ok(());
    }
    let is_right = |name: &str| matches!(kind, PolicyKind::Identity) || name.starts_with("s3:");
    if actions::matching_actions(text).any(|action| is_right(&action.name)) {
        return Ok(());
    }
    let names = actions::all().iter().map(|action| action.name.as_str());
    let nearest = hint(text, names.filter(|name| is_right(name)));
    let service = if matches!(kind, PolicyKind::Identity) { "" } else { " S3" };
    Err(PolicyError::new(PolicyFlaw::Action, format!("unknown{service} action {text:?}{nearest}")))
}

/// Whether an ARN names an access point, a job or another resource of S3 Control. Unlike buckets,
/// these have an account.
fn is_control_resource(arn: &str) -> bool {
    let fields: Vec<&str> = arn.splitn(6, ':').collect();
    matches!(fields[..], ["arn", _, "s3", _, account, _] if !account.is_empty())
}

fn check_resource(kind: PolicyKind<'_>, text: &str) -> Result<(), PolicyError> {
    let detail = match kind {
        PolicyKind::Bucket(bucket) => {
            // A wildcard that also matches other buckets is accepted.
            let name = text.strip_prefix("arn:aws:s3:::").map(|rest| rest.split('/').next());
            let covers = |name: &str| {
                Pattern::new(name, PatternSyntax { wild: true, variables: false })
                    .covers_plain(bucket)
            };
            if name.flatten().is_some_and(covers) {
                return Ok(());
            }
            format!("{text:?} is outside this bucket; start it with arn:aws:s3:::{bucket}")
        }
        PolicyKind::Identity => {
            let fields: Vec<&str> = text.splitn(6, ':').collect();
            let is_right = match fields[..] {
                ["*"] => true,
                ["arn", "aws" | "minio" | "*", "kms", _, _, name] => !matches!(name, "" | "key/"),
                ["arn", "aws" | "*", "s3", "" | "*", "" | "*", name] => {
                    !name.is_empty() && !name.starts_with('/')
                }
                _ => false,
            };
            if is_right {
                return Ok(());
            }
            format!(
                "{text:?} is not a resource; write \"*\", arn:aws:s3:::BUCKET or \
                 arn:aws:s3:::BUCKET/KEY"
            )
        }
    };
    Err(PolicyError::new(PolicyFlaw::Resource, detail))
}

/// Rejects actions that fit none of the statement's resources.
///
/// A bucket policy must not apply a bucket action to objects only. The reverse mistake, an object
/// action whose only resource is the bucket, allows nothing. It is accepted because the tests of S3
/// clients rely on it. In an identity policy, one action that fits is enough, as in IAM.
fn check_fit(
    kind: PolicyKind<'_>,
    action: &Element,
    resource: &Element,
) -> Result<(), PolicyError> {
    let of_s3 = resource.texts.iter().filter(|text| !is_kms_arn(text));
    let names: Vec<&str> = of_s3.map(|text| text.splitn(6, ':').nth(5).unwrap_or(text)).collect();
    let has_bucket = names.iter().any(|name| !name.contains('/'));
    let has_object = names.iter().any(|name| name.contains(['/', '*', '?', '$']));
    let fits = |text: &&String| {
        actions::is_foreign_action(text)
            || actions::matching_actions(text).any(|action| match action.scope {
                ResourceKind::Object => has_object,
                ResourceKind::Bucket => has_bucket,
                ResourceKind::Service | ResourceKind::Key | ResourceKind::Cluster => true,
            })
    };
    let misfit = match kind {
        PolicyKind::Bucket(_) if has_bucket => None,
        PolicyKind::Bucket(_) => action.texts.iter().find(|text| !fits(text)),
        PolicyKind::Identity if action.texts.iter().any(|text| fits(&text)) => None,
        PolicyKind::Identity => action.texts.first(),
    };
    let Some(misfit) = misfit else { return Ok(()) };
    let detail = if has_bucket {
        format!("{misfit:?} applies to objects; add a resource such as arn:aws:s3:::BUCKET/KEY")
    } else {
        format!("{misfit:?} applies to buckets; add a resource such as arn:aws:s3:::BUCKET")
    };
    Err(PolicyError::new(PolicyFlaw::Misfit, detail))
}
