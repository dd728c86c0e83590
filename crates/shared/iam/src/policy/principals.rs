//! The `Principal` and `NotPrincipal` elements of a bucket policy.
//!
//! The account field of a user's ARN is ignored: `arn:aws:iam:::user/NAME` and
//! `arn:aws:iam::123456789012:user/NAME` are the same user. An account without a name
//! (`arn:aws:iam:::root`, or any 12-digit number) is the cluster. A Deny for it applies to all
//! users, while an Allow for it grants users nothing: as at AWS, their own policies decide.
//!
//! Each user is also an account of their own, which GetCallerIdentity reports. So
//! `arn:aws:iam::NAME:root` is the user NAME, except in older stored policies (see
//! [`PolicyRevision::Original`]).

use super::stored::PolicyRevision;
use crate::{
    ask::Principal,
    context::PolicyContext,
    error::{PolicyError, PolicyFlaw},
    json::Json,
};

/// The principals of a statement.
#[derive(Debug, Clone, Default)]
pub(super) struct Principals {
    /// Whether the element is `NotPrincipal`, which matches everybody who is not listed.
    is_negated: bool,
    is_everyone: bool,
    is_account: bool,
    users: Vec<String>,
    /// Names from `arn:aws:iam::NAME:root`: those of users, or root's access key.
    accounts: Vec<String>,
}

impl Principals {
    /// Reads the element. `denies` is whether its statement is a Deny.
    pub fn new(
        element: &Json,
        is_negated: bool,
        denies: bool,
        revision: PolicyRevision,
    ) -> Result<Self, PolicyError> {
        // IAM does not support this either. It would grant access even to anonymous clients.
        if is_negated && !denies {
            return Err(wrong("NotPrincipal can only be used with Deny"));
        }
        let mut found = Self { is_negated, ..Self::default() };
        let texts = match element {
            Json::Text(_) => element.texts().filter(|texts| *texts == ["*"]),
            // AWS services never send requests here, so a `Service` principal is accepted and
            // matches no caller.
            Json::Object(kinds) if kinds.keys().all(|kind| kind == "AWS" || kind == "Service") => {
                let users = kinds.get("AWS").map(Json::texts);
                let services = kinds.get("Service").map(|names| names.texts().map(|_| Vec::new()));
                match users.or(services) {
                    Some(Some(_)) if !kinds.contains_key("AWS") && !is_negated => return Ok(found),
                    texts => texts.flatten(),
                }
            }
            _ => None,
        };
        let texts = texts.filter(|texts| !texts.is_empty());
        let texts = texts.ok_or_else(|| wrong("Principal must be \"*\" or {\"AWS\": ...}"))?;
        texts.into_iter().try_for_each(|text| found.add(text, revision))?;
        Ok(found)
    }

    /// Whether the element names only AWS services, and so matches no caller.
    pub(crate) fn names_only_services(&self) -> bool {
        !self.is_negated
            && !self.is_everyone
            && !self.is_account
            && self.users.is_empty()
            && self.accounts.is_empty()
    }

    /// Whether the element names this user, by a user's or an account's ARN, or by the bare name.
    pub fn names(&self, name: &str) -> bool {
        self.users().any(|user| user == name)
    }

    /// The users that the element names.
    pub(crate) fn users(&self) -> impl Iterator<Item = &str> {
        self.users.iter().chain(&self.accounts).map(String::as_str)
    }

    /// Whether the element is `NotPrincipal`.
    pub(crate) const fn is_negated(&self) -> bool {
        self.is_negated
    }

    /// Whether an account is given by its name.
    pub(crate) fn names_account(&self) -> bool {
        !self.accounts.is_empty()
    }

    /// Whether the element matches the caller.
    pub fn cover(&self, context: PolicyContext<'_>, denies: bool) -> bool {
        if context.meter.exceeds(4 * (self.users.len() + self.accounts.len())) {
            return true;
        }
        let is_named = match context.ask.principal {
            Principal::Anonymous => false,
            Principal::Root if self.is_account || !self.names_account() => self.is_account,
            Principal::Root => {
                let account = context.variable("aws:principalaccount");
                account.is_some_and(|account| self.accounts.contains(&account))
            }
            Principal::User(name) => {
                (self.is_account && denies && !self.is_negated) || self.names(name)
            }
        };
        (self.is_everyone || is_named) != self.is_negated
    }

    /// Whether the element contains `*`, which includes anonymous clients.
    pub(crate) const fn are_everyone(&self) -> bool {
        self.is_everyone
    }

    /// Adds one principal: `*`, an ARN, an account number or a user name.
    fn add(&mut self, text: &str, revision: PolicyRevision) -> Result<(), PolicyError> {
        let is_number = text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
        let fields: Vec<&str> = text.splitn(6, ':').collect();
        match fields[..] {
            ["*"] => self.is_everyone = true,
            _ if text.contains(['*', '?']) => {
                return Err(wrong(format!("{text:?} contains a wildcard; list each user by name")));
            }
            [_] if is_number => self.is_account = true,
            ["arn", "aws", "iam", "", account, "root"]
                if revision != PolicyRevision::Original && is_name(account) =>
            {
                self.accounts.push(account.to_owned());
            }
            ["arn", "aws", "iam", "", _, "root"] => self.is_account = true,
            ["arn", "aws", "iam", "", _, resource]
                if resource.len() > "user/".len() && resource.starts_with("user/") =>
            {
                self.users.push(resource["user/".len()..].to_owned());
            }
            [name] if !name.is_empty() => self.users.push(name.to_owned()),
            _ => {
                return Err(wrong(format!(
                    "{text:?} is not a user; write arn:aws:iam:::user/NAME"
                )));
            }
        }
        Ok(())
    }
}

/// Whether the account field of an ARN is a user name. The name `root` is reserved.
fn is_name(account: &str) -> bool {
    let is_number = account.len() == 12 && account.bytes().all(|byte| byte.is_ascii_digit());
    !account.is_empty() && !is_number && account != "root"
}

fn wrong(detail: impl Into<String>) -> PolicyError {
    PolicyError::new(PolicyFlaw::Principal, detail)
}
