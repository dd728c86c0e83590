//! Whether a bucket's policy is public.
//!
//! S3 User Guide, "The meaning of public": a policy is public until it proves not to be. Each statement that allows must
//! do so to fixed principals, or under a condition that gives fixed values, without wildcards and variables, for a key
//! that somebody owns.

use super::statement::Statement;
use crate::condition::{Condition, ConditionValues, IpNetwork, Quantity};

/// Keys whose values belong to somebody. Everybody may call himself what he likes in the others.
const OWNED: [&str; 19] = [
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalorgid",
    "aws:principalorgpaths",
    "aws:sourceaccount",
    "aws:sourcearn",
    "aws:sourceorgid",
    "aws:sourceorgpaths",
    "aws:sourceowner",
    "aws:sourcevpc",
    "aws:sourcevpcarn",
    "aws:sourcevpce",
    "aws:userid",
    "aws:vpceaccount",
    "aws:vpceorgid",
    "aws:vpceorgpaths",
    "s3:dataaccesspointaccount",
    "s3:dataaccesspointarn",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
];

/// Whether a statement lets strangers in.
pub(super) fn is_public(statement: &Statement) -> bool {
    let are_fixed = |found: &super::principals::Principals| !found.are_everyone();
    let is_harmless = statement.denies || statement.doubt.is_some();
    !is_harmless
        && !statement.principals.as_ref().is_none_or(are_fixed)
        && !statement.conditions.iter().any(is_fixed)
}

fn is_fixed(condition: &Condition) -> bool {
    let operator = condition.operator;
    // The others are true for a request without the key.
    if operator.is_negated || operator.if_exists || operator.quantity == Quantity::All {
        return false;
    }
    let is_owned = OWNED.contains(&condition.key.as_str());
    match &condition.values {
        ConditionValues::Texts(all) | ConditionValues::TextsOfAnyCase(all) => {
            is_owned && all.iter().all(|text| text.fixed().is_some())
        }
        ConditionValues::Arns(all) => {
            is_owned && all.iter().flatten().all(|text| text.fixed().is_some())
        }
        ConditionValues::Networks(all) => {
            condition.key == "aws:sourceip" && all.iter().all(is_narrow)
        }
        _ => false,
    }
}

/// Wider ones hold half the world. Private networks are no wider.
const fn is_narrow(network: &IpNetwork) -> bool {
    network.prefix_bits >= if network.start.is_ipv4() { 8 } else { 32 }
}
