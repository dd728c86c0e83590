//! Parses and validates policy documents, and finds the statements that apply to a request.
//!
//! A document from a client is read *strictly*: a part that is not understood is an error, except
//! in the conditions of a statement about KMS or other AWS services. A stored or imported document
//! is read *leniently*, because it is already in force.
//!
//! A document's *dialect* says whether AWS's or MinIO's rules evaluate it.
//!
//! | Module | Contents |
//! |---|---|
//! | `reading` | Helpers for both strict and lenient reading |
//! | `check` | Further validation of new policies |
//! | `statement` | One statement, and whether it applies |
//! | `targets` | The actions and resources of a statement |
//! | `action_rules` | Requests that can be allowed or denied through another action |
//! | `stored` | How the dialect is stored with the document |
//! | `principals` | The principals of a bucket policy |
//! | `grantees` | The users and groups that gain from a bucket policy by their names |
//! | `names` | The buckets, prefixes and keys that a policy mentions |
//! | `narrowed` | What a policy allows in MinIO, but not here |
//! | `public` | Whether a bucket policy is public by S3's definition |

mod action_rules;
mod check;
mod grantees;
mod names;
mod narrowed;
mod principals;
mod public;
mod reading;
mod statement;
mod stored;
mod targets;

use std::collections::BTreeSet;

use crate::{
    Dialect,
    error::{PolicyError, PolicyFlaw},
    json::Json,
};
use reading::{UnsupportedParts, take_text, wrong};
use statement::ReadOptions;
use stored::PolicyRevision;

pub use grantees::Grantee;
pub(crate) use statement::Statement;
pub use stored::StoredPolicy;
pub(crate) use targets::ResolvedQuery;

/// The size limit of a bucket policy, which is the same as in S3.
pub const BUCKET_POLICY_BYTES_MAX: usize = 20 << 10;

/// The size limit of an identity policy, and of any stored policy. Every request of a user may have
/// to be compared with the whole document.
pub const IDENTITY_POLICY_BYTES_MAX: usize = 256 << 10;

/// What a policy is attached to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyKind<'a> {
    /// A user, group, access key or session. The policy has no principals of its own.
    Identity,
    /// The bucket with this name. The policy names principals, and resources in that bucket.
    Bucket(&'a str),
}

/// A parsed policy, together with its original text.
#[derive(Debug, Clone)]
pub struct Policy {
    text: String,
    revision: PolicyRevision,
    statements: Vec<Statement>,
}

/// A client's text without a byte order mark, and without a marker that would choose the dialect.
fn document_in(text: &str) -> &str {
    PolicyRevision::without_markers(text.strip_prefix('\u{feff}').unwrap_or(text))
}

impl Policy {
    /// Strictly reads a document in AWS's dialect that a client wants to store.
    ///
    /// # Errors
    /// Describes the error and its location, and suggests a similar known name if there is one.
    pub fn parse(text: &str, kind: PolicyKind<'_>) -> Result<Self, PolicyError> {
        Self::parse_as(Dialect::Aws, text, kind)
    }

    /// Like [`Self::parse`], for a document in either dialect. A byte order mark is dropped.
    ///
    /// # Errors
    /// As for [`Self::parse`].
    pub fn parse_as(
        dialect: Dialect,
        text: &str,
        kind: PolicyKind<'_>,
    ) -> Result<Self, PolicyError> {
        Self::read_new(dialect, text, Some(kind))
    }

    /// Reads an edited text of this policy. The result has the same dialect as this policy.
    ///
    /// # Errors
    /// As for [`Self::parse`].
    pub fn edited(&self, text: &str, kind: PolicyKind<'_>) -> Result<Self, PolicyError> {
        if self.has_document(text) {
            return Self::read(document_in(text), self.revision, Some(kind));
        }
        Self::parse_as(self.dialect(), text, kind)
    }

    /// Whether `text` is this policy's document, apart from its formatting and order.
    #[must_use]
    pub fn has_document(&self, text: &str) -> bool {
        let read = |text: &str| serde_json::from_str(text).ok().map(Json::normalized);
        text.len() <= IDENTITY_POLICY_BYTES_MAX && read(document_in(text)) == read(&self.text)
    }

    /// Reads a document that was in force in another cluster, as leniently as [`Self::stored`].
    /// [`Self::unsupported`] reports what was not understood.
    ///
    /// # Errors
    /// If the text is too large, or lacks the basic structure of a policy.
    pub fn imported(dialect: Dialect, text: &str) -> Result<Self, PolicyError> {
        Self::read_new(dialect, text, None)
    }

    /// Leniently reads a document that any release or MinIO has stored. A part that this release
    /// does not understand, such as a newer condition, never matches in an Allow and always matches
    /// in a Deny.
    ///
    /// # Errors
    /// If the text is too large, or lacks the basic structure of a policy.
    pub fn stored(text: &str) -> Result<Self, PolicyError> {
        let StoredPolicy { document, revision } = StoredPolicy::read(text);
        Self::read(document, revision, None)
    }

    /// The document and its dialect, whose texts [`Self::stored`] reads back with the same meaning.
    #[must_use]
    pub fn as_stored(&self) -> StoredPolicy<'_> {
        StoredPolicy { document: &self.text, revision: self.revision }
    }

    /// The length of [`StoredPolicy::canonical`], which counts towards the size of the directory.
    pub(crate) fn stored_bytes(&self) -> usize {
        self.text.len() + self.revision.marker().len()
    }

    /// The rules by which the policy is evaluated.
    #[must_use]
    pub const fn dialect(&self) -> Dialect {
        self.revision.dialect()
    }

    /// The first part of a stored or imported document that this release does not understand.
    #[must_use]
    pub fn unsupported(&self) -> Option<String> {
        self.statements.iter().find_map(|statement| {
            Some(format!("{}: {}", statement.name, statement.doubt.as_ref()?))
        })
    }

    /// The original text of the document.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether this bucket policy is public by S3's definition.
    #[must_use]
    pub fn is_public(&self) -> bool {
        self.statements.iter().any(public::is_public)
    }

    /// Whether it has an Allow statement.
    #[must_use]
    pub fn has_allow(&self) -> bool {
        self.statements.iter().any(|statement| !statement.denies)
    }

    /// Whether it has a Deny statement.
    #[must_use]
    pub fn has_deny(&self) -> bool {
        self.statements.iter().any(|statement| statement.denies)
    }

    /// Whether this bucket policy has rules for users of a kind that `previous` did not have: its
    /// first Deny, or a further user as a principal.
    #[must_use]
    pub fn adds_rules_for_users(&self, previous: &Self) -> bool {
        let known: BTreeSet<&str> = previous.named_users().collect();
        (self.has_deny() && !previous.has_deny())
            || self.named_users().any(|user| !known.contains(user))
    }

    /// The users and groups that this bucket policy names in an Allow, or exempts from a Deny. The
    /// result can contain duplicates, and lacks the names that only a wildcard matches.
    #[must_use]
    pub fn grantees(&self) -> Vec<Grantee<'_>> {
        // MinIO consults a bucket's policy for anonymous requests only.
        if self.dialect() == Dialect::Minio {
            return Vec::new();
        }
        self.statements.iter().flat_map(grantees::of_statement).collect()
    }

    fn named_users(&self) -> impl Iterator<Item = &str> {
        let principals = self.statements.iter().filter_map(|one| one.principals.as_ref());
        principals.flat_map(principals::Principals::users)
    }

    /// See [`crate::Policies::divide_reads`].
    pub(crate) fn divides_reads(&self, query: &ResolvedQuery<'_>, prefix: &str) -> bool {
        let divides = |one: &Statement| one.divides_reads(query, self.dialect(), prefix);
        self.statements.iter().any(|one| divides(one) || query.meter.exceeds(2))
    }

    /// The first Deny that applies to the request if `denies` is set, otherwise the first Allow.
    /// The caller must check `query.meter`, which limits the work of an evaluation. If the meter is
    /// exhausted, the result is meaningless.
    pub(crate) fn find(&self, query: &ResolvedQuery<'_>, denies: bool) -> Option<&Statement> {
        if query.meter.exceeds(1 + 2 * self.statements.len()) {
            return None;
        }
        let mut statements = self.statements.iter().filter(|statement| statement.denies == denies);
        statements.find(|one| one.applies(query, self.dialect()) || query.meter.is_exhausted())
    }

    fn read_new(
        dialect: Dialect,
        text: &str,
        kind: Option<PolicyKind<'_>>,
    ) -> Result<Self, PolicyError> {
        let text = document_in(text);
        if dialect == Dialect::Minio {
            return Self::read(text, PolicyRevision::Minio, kind);
        }
        let mut policy = Self::read(text, PolicyRevision::NamedAccounts, kind)?;
        let mut principals = policy.statements.iter().filter_map(|one| one.principals.as_ref());
        if !principals.any(principals::Principals::names_account) {
            policy.revision = PolicyRevision::Original;
        }
        Ok(policy)
    }

    fn read(
        text: &str,
        revision: PolicyRevision,
        kind: Option<PolicyKind<'_>>,
    ) -> Result<Self, PolicyError> {
        let bytes_max = match kind {
            Some(PolicyKind::Bucket(_)) => BUCKET_POLICY_BYTES_MAX,
            // Nodes that do not know the marker count it as a part of the document.
            _ if revision == PolicyRevision::Minio => {
                IDENTITY_POLICY_BYTES_MAX - stored::MARKER_BYTES
            }
            _ => IDENTITY_POLICY_BYTES_MAX,
        };
        if text.len() > bytes_max {
            let detail = format!("the policy has {} bytes; the limit is {bytes_max}", text.len());
            return Err(PolicyError::new(PolicyFlaw::Size, detail));
        }
        let document = serde_json::from_str(text).map_err(|error| wrong(error.to_string()))?;
        let Json::Object(mut members) = document else {
            return Err(wrong("a policy must be a JSON object"));
        };
        let mut doubt = UnsupportedParts { is_strict: kind.is_some(), first: None };
        let version = take_text(&mut members, "Version")?;
        let variables = match version.as_deref() {
            // MinIO has only one version of the language.
            None | Some("") if revision == PolicyRevision::Minio => Some(true),
            version => doubt.clear(has_variables(version, kind.is_some()))?,
        };
        // MinIO spells this element `ID`.
        take_text(&mut members, "Id")?;
        take_text(&mut members, "ID")?;
        let statements = match members.remove("Statement") {
            Some(Json::List(all)) => all,
            Some(one @ Json::Object(_)) => vec![one],
            Some(Json::Null) if kind.is_none() => Vec::new(),
            Some(_) => return Err(wrong("Statement must be an object or a list of objects")),
            None => {
                return Err(PolicyError::new(
                    PolicyFlaw::Missing("Statement"),
                    "add at least one statement",
                ));
            }
        };
        if statements.is_empty() && kind.is_some() {
            return Err(PolicyError::new(PolicyFlaw::Missing("Statement"), "the list is empty"));
        }
        doubt.check_unknown_members(&members)?;
        if kind.is_some() {
            check::check_wildcard_count(&statements)?;
        }
        let language = ReadOptions { kind, revision, variables: variables.unwrap_or(true), doubt };
        let numbered = statements.into_iter().zip(1..);
        let statements = numbered.map(|(from, number)| Statement::new(number, from, &language));
        let statements = statements.collect::<Result<_, _>>()?;
        Ok(Self { text: text.to_owned(), revision, statements })
    }
}

/// Whether `${...}` is a variable in this version of the language. In 2008-10-17 it is plain text.
fn has_variables(version: Option<&str>, is_strict: bool) -> Result<bool, PolicyError> {
    match version {
        None | Some("2008-10-17") => Ok(false),
        Some("2012-10-17") => Ok(true),
        // MinIO has only one version, and stores an empty string for a document that had none.
        Some("") if !is_strict => Ok(true),
        Some(other) => {
            let detail = format!("unknown Version {other:?}; use 2012-10-17");
            Err(PolicyError::new(PolicyFlaw::Version, detail))
        }
    }
}
