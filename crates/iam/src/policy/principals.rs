//! `Principal` and `NotPrincipal`: whom a bucket's policy concerns.
//!
//! There is one account here, and it has no number: `arn:aws:iam:::user/NAME` and `arn:aws:iam::123456789012:user/NAME`
//! are the same user. The account itself (`...:root`, or its number alone) is root. A Deny for the account concerns all
//! its users, while an Allow leaves it to their own policies, as at AWS.

use crate::{
    ask::Principal,
    error::{PolicyError, PolicyFlaw},
    json::Json,
};

/// Whom a statement names.
#[derive(Debug, Clone, Default)]
pub(super) struct Principals {
    /// `NotPrincipal`: all others are meant.
    is_negated: bool,
    is_everyone: bool,
    is_account: bool,
    users: Vec<String>,
}

impl Principals {
    /// Reads the element of a statement that denies, or allows.
    pub fn new(element: &Json, is_negated: bool, denies: bool) -> Result<Self, PolicyError> {
        // IAM does not support it: it would allow whoever comes, were he nobody.
        if is_negated && !denies {
            return Err(wrong("NotPrincipal goes with Deny alone"));
        }
        let mut found = Self { is_negated, ..Self::default() };
        let texts = match element {
            Json::Text(_) => element.texts().filter(|texts| *texts == ["*"]),
            // Services of AWS are nobody here. A policy that names them means what it means there.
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
        let texts = texts.ok_or_else(|| wrong("it must be \"*\" or {\"AWS\": ...}"))?;
        texts.into_iter().try_for_each(|text| found.add(text))?;
        Ok(found)
    }

    /// Whether only services of AWS are named.
    pub(crate) fn are_nobody(&self) -> bool {
        !self.is_negated && !self.is_everyone && !self.is_account && self.users.is_empty()
    }

    /// Whether a user is named.
    pub fn names(&self, name: &str) -> bool {
        self.users.iter().any(|user| user == name)
    }

    /// Whether who asks is meant.
    pub fn cover(&self, principal: Principal<'_>, denies: bool) -> bool {
        let is_named = match principal {
            Principal::Anonymous => false,
            Principal::Root => self.is_account,
            Principal::User(name) => {
                let by_account = self.is_account && denies && !self.is_negated;
                by_account || self.users.iter().any(|user| user == name)
            }
        };
        (self.is_everyone || is_named) != self.is_negated
    }

    /// Whether strangers are meant.
    pub(crate) const fn are_everyone(&self) -> bool {
        self.is_everyone
    }

    /// `*`, an ARN, an account's number, or a user's name.
    fn add(&mut self, text: &str) -> Result<(), PolicyError> {
        let is_number = text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit());
        let fields: Vec<&str> = text.splitn(6, ':').collect();
        match fields[..] {
            ["*"] => self.is_everyone = true,
            _ if text.contains(['*', '?']) => {
                return Err(wrong(format!("{text:?}: a wildcard is no part of a name")));
            }
            [_] if is_number => self.is_account = true,
            ["arn", "aws", "iam", "", _, "root"] => self.is_account = true,
            ["arn", "aws", "iam", "", _, resource]
                if resource.len() > "user/".len() && resource.starts_with("user/") =>
            {
                self.users.push(resource["user/".len()..].to_owned());
            }
            [name] if !name.is_empty() => self.users.push(name.to_owned()),
            _ => return Err(wrong(format!("{text:?} is no user; write arn:aws:iam:::user/NAME"))),
        }
        Ok(())
    }
}

fn wrong(detail: impl Into<String>) -> PolicyError {
    PolicyError::new(PolicyFlaw::Principal, detail)
}
