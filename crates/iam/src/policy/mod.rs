//! Policy documents: read, checked, and asked.
//!
//! | module | holds |
//! |---|---|
//! | `reading` | what strict and lenient reading have in common |
//! | `check` | what clients may not store though it can be read |
//! | `statement` | one statement, and whether it applies |
//! | `principals` | whom a bucket's policy names |
//! | `public` | what S3 calls public |

mod check;
mod principals;
mod public;
mod reading;
mod statement;

use crate::{
    error::{PolicyError, PolicyFlaw},
    json::Json,
};
use reading::{Doubt, take_text, wrong};
use statement::Language;

pub(crate) use statement::{PolicyQuestion, Statement};

/// Bytes of a bucket's policy, as at S3.
pub const BUCKET_POLICY_BYTES_MAX: usize = 20 << 10;

/// Bytes of any other policy, and of what was stored. Each request of a user may be compared with all of them.
pub const IDENTITY_POLICY_BYTES_MAX: usize = 256 << 10;

/// What a document is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyKind<'a> {
    /// For users, groups, access keys or sessions: it concerns whom it is attached to.
    Identity,
    /// For the bucket of this name: it names principals, and resources in that bucket.
    Bucket(&'a str),
}

/// A policy document, checked. Keeps the text as it came.
#[derive(Debug, Clone)]
pub struct Policy {
    text: String,
    statements: Vec<Statement>,
}

impl Policy {
    /// Reads what a client wants to store, and refuses whatever might not mean what it seems to.
    ///
    /// # Errors
    /// What is wrong, where, and the nearest name that is known.
    pub fn parse(text: &str, kind: PolicyKind<'_>) -> Result<Self, PolicyError> {
        Self::read(text, Some(kind))
    }

    /// Reads what was stored, by any release or by MinIO. What it does not understand, such as a condition of a later
    /// release, is never met in an Allow and always in a Deny.
    ///
    /// # Errors
    /// That it is no policy at all.
    pub fn stored(text: &str) -> Result<Self, PolicyError> {
        Self::read(text, None)
    }

    /// The document as it came.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether S3 calls a bucket's policy public.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(public::is_public)
    }

    /// Whether a bucket's policy names this user, to let him in or to keep him out.
    #[must_use]
    pub fn names(&self, user: &str) -> bool {
        let mut principals = self.statements.iter().filter_map(|one| one.principals.as_ref());
        principals.any(|principals| principals.names(user))
    }

    /// The first statement that applies, of those that deny or of those that allow.
    pub(crate) fn find(&self, question: &PolicyQuestion<'_>, denies: bool) -> Option<&Statement> {
        let mut statements = self.statements.iter().filter(|statement| statement.denies == denies);
        statements.find(|statement| statement.applies(question))
    }

    fn read(text: &str, kind: Option<PolicyKind<'_>>) -> Result<Self, PolicyError> {
        let is_of_bucket = matches!(kind, Some(PolicyKind::Bucket(_)));
        let bytes_max =
            if is_of_bucket { BUCKET_POLICY_BYTES_MAX } else { IDENTITY_POLICY_BYTES_MAX };
        if text.len() > bytes_max {
            let detail = format!("it has {} bytes, and {bytes_max} are allowed", text.len());
            return Err(PolicyError::new(PolicyFlaw::Size, detail));
        }
        let document = serde_json::from_str(text).map_err(|error| wrong(error.to_string()))?;
        let Json::Object(mut members) = document else {
            return Err(wrong("a policy is an object"));
        };
        let mut doubt = Doubt { is_strict: kind.is_some(), is_there: false };
        let version = take_text(&mut members, "Version")?;
        let variables = doubt.clear(has_variables(version.as_deref(), kind.is_some()))?;
        // MinIO writes the second.
        take_text(&mut members, "Id")?;
        take_text(&mut members, "ID")?;
        let statements = match members.remove("Statement") {
            Some(Json::List(all)) => all,
            Some(one @ Json::Object(_)) => vec![one],
            Some(Json::Null) if kind.is_none() => Vec::new(),
            Some(_) => return Err(wrong("Statement must be an object or a list of them")),
            None => {
                return Err(PolicyError::new(
                    PolicyFlaw::Missing("Statement"),
                    "a policy has statements",
                ));
            }
        };
        if statements.is_empty() && kind.is_some() {
            return Err(PolicyError::new(PolicyFlaw::Missing("Statement"), "the list is empty"));
        }
        doubt.clear_rest(&members)?;
        let language = Language { kind, variables: variables.unwrap_or(true), doubt };
        let numbered = statements.into_iter().zip(1..);
        let statements = numbered.map(|(from, number)| Statement::new(number, from, language));
        Ok(Self { text: text.to_owned(), statements: statements.collect::<Result<_, _>>()? })
    }
}

/// Whether `${...}` means something in a version of the language. In the older one it is a text like others.
fn has_variables(version: Option<&str>, is_strict: bool) -> Result<bool, PolicyError> {
    match version {
        None | Some("2008-10-17") => Ok(false),
        Some("2012-10-17") => Ok(true),
        // MinIO knows one version, and writes none for documents that came without.
        Some("") if !is_strict => Ok(true),
        Some(other) => {
            let detail = format!("{other:?} is neither 2012-10-17 nor 2008-10-17");
            Err(PolicyError::new(PolicyFlaw::Version, detail))
        }
    }
}
