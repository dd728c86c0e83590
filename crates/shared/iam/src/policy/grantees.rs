//! The users and groups that gain from a bucket policy by their names. A new user or group with
//! such a name would inherit that access.

use super::Statement;
use crate::{
    condition::{Condition, ConditionValues},
    pattern::Pattern,
};

/// A name that a bucket policy favours.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Grantee<'a> {
    /// A user's name.
    User(&'a str),
    /// A group's name.
    Group(&'a str),
}

/// The names that a statement allows something, or exempts from its Deny.
pub(super) fn of_statement(statement: &Statement) -> Vec<Grantee<'_>> {
    let principals = statement.principals.iter().filter(|it| it.is_negated() == statement.denies);
    let users = principals.flat_map(|it| it.users().map(Grantee::User));
    let conditions = statement.conditions.iter();
    let conditions = conditions.filter(|it| it.operator.is_negated == statement.denies);
    users.chain(conditions.flat_map(of_condition)).collect()
}

fn of_condition(condition: &Condition) -> Vec<Grantee<'_>> {
    let texts: Vec<&str> = match &condition.values {
        ConditionValues::Texts(all) | ConditionValues::TextsOfAnyCase(all) => {
            all.iter().filter_map(Pattern::fixed).collect()
        }
        ConditionValues::Arns(all) => all.iter().filter_map(|arn| arn.last()?.fixed()).collect(),
        _ => Vec::new(),
    };
    let grantees = texts.into_iter().filter_map(|text| match condition.key.as_str() {
        "aws:username" | "aws:userid" | "aws:principalaccount" => Some(Grantee::User(text)),
        "aws:principalarn" => Some(Grantee::User(text.split_once("user/")?.1)),
        "aws:groups" => Some(Grantee::Group(text)),
        _ => None,
    });
    grantees.collect()
}
