//! What a statement must be besides readable, for a client to store it: one that can never count is a mistake that
//! nobody would notice.

use super::{
    PolicyKind,
    reading::{Element, is_elsewhere, is_of_keys},
};
use crate::{
    actions::{self, ResourceKind},
    condition::Condition,
    error::{PolicyError, PolicyFlaw, hint},
    keys,
    pattern::{Pattern, Signs},
};

/// Looks at actions and resources, and at whether they belong together.
pub(super) fn check(
    kind: PolicyKind<'_>,
    action: &Element,
    resource: Option<&Element>,
    variables: bool,
) -> Result<(), PolicyError> {
    action.texts.iter().try_for_each(|text| check_action(kind, text))?;
    let Some(resource) = resource else { return Ok(()) };
    let has_others = kind == PolicyKind::Identity
        && action.texts.iter().any(|text| actions::are_elsewhere(text));
    for text in &resource.texts {
        // Who names actions of another service may name what they are done to.
        if !(has_others && is_elsewhere(text)) {
            check_resource(kind, text)?;
        }
        let pattern = Pattern::new(text, Signs { wild: true, variables });
        pattern.variables().try_for_each(keys::check_new).map_err(|error| error.at(text))?;
    }
    // What is left when some are taken away is nothing that one names by mistake.
    if action.is_negated || resource.is_negated {
        Ok(())
    } else {
        check_fit(kind, action, resource)
    }
}

/// Refuses conditions on what no request has.
pub(super) fn check_conditions(conditions: &[Condition]) -> Result<(), PolicyError> {
    conditions.iter().flat_map(Condition::keys).try_for_each(keys::check_new)?;
    let mut numbers = conditions.iter().filter_map(Condition::account_number);
    numbers.next().map_or(Ok(()), |number| {
        let detail = format!(
            "accounts are users here, and none is called {number}, so that nothing would come of it: write the user's name"
        );
        Err(PolicyError::new(PolicyFlaw::ConditionKey, detail))
    })
}

/// A user's policy may name actions of other services: AWS's own do. They allow nothing here.
fn check_action(kind: PolicyKind<'_>, text: &str) -> Result<(), PolicyError> {
    if kind == PolicyKind::Identity && actions::are_elsewhere(text) {
        return Ok(());
    }
    let is_right = |name: &str| matches!(kind, PolicyKind::Identity) || name.starts_with("s3:");
    if actions::meant_by(text).any(|action| is_right(&action.name)) {
        return Ok(());
    }
    let names = actions::all().iter().map(|action| action.name.as_str());
    let nearest = hint(text, names.filter(|name| is_right(name)));
    let where_ = if matches!(kind, PolicyKind::Identity) { "" } else { " of buckets" };
    Err(PolicyError::new(
        PolicyFlaw::Action,
        format!("no action{where_} is called {text:?}{nearest}"),
    ))
}

fn check_resource(kind: PolicyKind<'_>, text: &str) -> Result<(), PolicyError> {
    let detail = match kind {
        PolicyKind::Bucket(bucket) => {
            // One that covers other buckets as well counts for this one.
            let name = text.strip_prefix("arn:aws:s3:::").map(|rest| rest.split('/').next());
            let covers = |name: &str| {
                Pattern::new(name, Signs { wild: true, variables: false }).covers_plain(bucket)
            };
            if name.flatten().is_some_and(covers) {
                return Ok(());
            }
            format!("{text:?} does not lie in this bucket, arn:aws:s3:::{bucket}")
        }
        PolicyKind::Identity => {
            let fields: Vec<&str> = text.splitn(6, ':').collect();
            let is_right = match fields[..] {
                ["*"] | ["arn", "aws" | "minio" | "*", "kms", _, _, _] => true,
                ["arn", "aws" | "*", "s3", "" | "*", "" | "*", name] => {
                    !name.is_empty() && !name.starts_with('/')
                }
                _ => false,
            };
            if is_right {
                return Ok(());
            }
            format!("{text:?} is neither \"*\" nor arn:aws:s3:::BUCKET nor arn:aws:s3:::BUCKET/KEY")
        }
    };
    Err(PolicyError::new(PolicyFlaw::Resource, detail))
}

/// Refuses what is done to buckets on objects alone. The other way round, a bucket's policy may name an action of objects
/// for the bucket, which allows nothing: tests of S3's clients rest on that. In an identity's one action that fits is
/// enough, as in IAM.
fn check_fit(
    kind: PolicyKind<'_>,
    action: &Element,
    resource: &Element,
) -> Result<(), PolicyError> {
    let of_s3 = resource.texts.iter().filter(|text| !is_of_keys(text));
    let names: Vec<&str> = of_s3.map(|text| text.splitn(6, ':').nth(5).unwrap_or(text)).collect();
    let has_bucket = names.iter().any(|name| !name.contains('/'));
    let has_object = names.iter().any(|name| name.contains(['/', '*', '?', '$']));
    let fits = |text: &&String| {
        actions::are_elsewhere(text)
            || actions::meant_by(text).any(|action| match action.scope {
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
        format!("{misfit:?} is done to objects, arn:aws:s3:::BUCKET/KEY")
    } else {
        format!("{misfit:?} is done to buckets, arn:aws:s3:::BUCKET")
    };
    Err(PolicyError::new(PolicyFlaw::Misfit, detail))
}
