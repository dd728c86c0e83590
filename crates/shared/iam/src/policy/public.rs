//! Whether a bucket's policy is public.
//!
//! S3 User Guide, "The meaning of public": a policy counts as public unless every Allow is
//! restricted. An Allow is restricted if it names fixed principals, or if a condition requires
//! fixed values (without wildcards or variables) for a key in `OWNED`, or a small network for
//! `aws:SourceIp`.

use super::statement::Statement;
use crate::condition::{Condition, ConditionValues, IpNetwork, SetQualifier};

/// Keys whose values identify a particular owner. A condition on another key, except
/// `aws:SourceIp`, does not make a policy private.
const OWNED: [&str; 18] = [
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
];

/// Whether a statement is an unrestricted Allow for everybody.
pub(super) fn is_public(statement: &Statement) -> bool {
    let are_fixed = |found: &super::principals::Principals| !found.are_everyone();
    let is_harmless = statement.denies || statement.doubt.is_some();
    !is_harmless
        && !statement.principals.as_ref().is_none_or(are_fixed)
        && !statement.conditions.iter().any(is_fixed)
}

fn is_fixed(condition: &Condition) -> bool {
    let operator = condition.operator;
    // These operators can be true for a request without the key.
    if operator.is_negated || operator.if_exists || operator.quantity == SetQualifier::All {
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

/// Whether a network is small enough to count as a restriction. All private IPv4 ranges are small
/// enough.
const fn is_narrow(network: &IpNetwork) -> bool {
    network.prefix_bits >= if network.start.is_ipv4() { 8 } else { 32 }
}
