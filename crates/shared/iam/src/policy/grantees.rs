//! The users and groups that gain from a bucket policy by their names. A new user or group with
//! such a name would inherit that access.

use super::{Policy, Statement};
use crate::{
    Dialect,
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

impl Policy {
    /// The users and groups that this bucket policy names in an Allow, or exempts from a Deny. The
    /// result can contain duplicates, and lacks the names that only a wildcard matches.
    #[must_use]
    pub fn grantees(&self) -> Vec<Grantee<'_>> {
        // MinIO consults a bucket's policy for anonymous requests only.
        if self.dialect() == Dialect::Minio {
            return Vec::new();
        }
        self.statements.iter().flat_map(of_statement).collect()
    }
}

fn of_statement(statement: &Statement) -> Vec<Grantee<'_>> {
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
