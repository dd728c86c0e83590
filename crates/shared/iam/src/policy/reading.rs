//! Helpers for reading documents: strictly if a client sends them, leniently if they were stored.

use std::sync::Arc;

use crate::{
    actions::{self, ResourceKind},
    error::{PolicyError, PolicyFlaw},
    json::{Json, JsonMembers},
};

/// Handles the parts of a document that this release does not understand.
#[derive(Debug, Clone)]
pub(super) struct UnsupportedParts {
    /// Whether such a part is an error. Otherwise the part is recorded and skipped. A Deny with a
    /// skipped part applies to more requests than intended, and an Allow with one never applies.
    pub is_strict: bool,
    /// The error message of the first skipped part.
    pub first: Option<Arc<str>>,
}

impl UnsupportedParts {
    /// Returns the parsed part. If `part` is an error, strict reading returns that error, and
    /// lenient reading records it and returns `None`.
    pub fn clear<T>(&mut self, part: Result<T, PolicyError>) -> Result<Option<T>, PolicyError> {
        match part {
            Ok(part) => Ok(Some(part)),
            Err(error) if self.is_strict => Err(error),
            Err(error) => {
                self.first.get_or_insert_with(|| error.to_string().into());
                Ok(None)
            }
        }
    }

    /// Handles the unknown members that remain in an object after the known ones were removed.
    pub(crate) fn check_unknown_members(&mut self, rest: &JsonMembers) -> Result<(), PolicyError> {
        let Some(name) = rest.keys().next() else { return Ok(()) };
        let unknown = PolicyError::new(
            PolicyFlaw::Syntax,
            format!("unknown element {name:?}; check its spelling"),
        );
        self.clear::<()>(Err(unknown)).map(|_| ())
    }
}

/// An `Action`, `NotAction`, `Resource` or `NotResource` element.
#[derive(Debug)]
pub(super) struct Element {
    pub texts: Vec<String>,
    pub is_negated: bool,
}

impl Element {
    /// Takes the element or its negation out of a statement.
    pub fn take(from: &mut JsonMembers, name: &'static str) -> Result<Self, PolicyError> {
        let (plain, negated) = (from.remove(name), from.remove(&format!("Not{name}")));
        let (values, is_negated) = match (plain, negated) {
            (Some(values), None) => (values, false),
            (None, Some(values)) => (values, true),
            (None, None) => return Err(PolicyError::new(PolicyFlaw::Missing(name), "")),
            _ => return Err(wrong(format!("use either {name} or Not{name}, not both"))),
        };
        let texts = values
            .texts()
            .ok_or_else(|| wrong(format!("{name} must be a string or a list of strings")))?;
        if texts.is_empty() {
            return Err(PolicyError::new(PolicyFlaw::Missing(name), "the list is empty"));
        }
        Ok(Self { texts: texts.into_iter().map(str::to_owned).collect(), is_negated })
    }

    /// Whether all of these actions belong to KMS, or to services that Holdfast does not have.
    pub(crate) fn is_unserved(&self) -> bool {
        let is_unserved =
            |text: &String| actions::is_foreign_action(text) || has_prefix(text, "kms:");
        !self.is_negated && self.texts.iter().all(is_unserved)
    }

    /// Whether a statement with these actions must name a resource.
    pub(crate) fn needs_resource(&self) -> bool {
        let is_named = |scope| {
            matches!(scope, ResourceKind::Object | ResourceKind::Bucket | ResourceKind::Service)
        };
        let mut texts = self.texts.iter();
        self.is_negated
            || texts.any(|text| actions::matching_actions(text).any(|row| is_named(row.scope)))
    }
}

/// Whether an action starts with a service's prefix, in any case.
pub(super) fn has_prefix(action: &str, prefix: &str) -> bool {
    action.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

/// Whether an ARN names KMS keys.
pub(super) fn is_kms_arn(arn: &str) -> bool {
    arn.split(':').nth(2) == Some("kms")
}

/// Whether an ARN belongs to a service that Holdfast does not know.
pub(super) fn is_foreign_arn(arn: &str) -> bool {
    let service = arn.strip_prefix("arn:").and_then(|rest| rest.split(':').nth(1));
    service.is_some_and(|name| !name.is_empty() && name != "*" && !actions::has_service(name))
}

/// Creates a syntax error.
pub(super) fn wrong(detail: impl Into<String>) -> PolicyError {
    PolicyError::new(PolicyFlaw::Syntax, detail)
}

/// Removes an optional member, which must be a string.
pub(super) fn take_text(from: &mut JsonMembers, name: &str) -> Result<Option<String>, PolicyError> {
    match from.remove(name) {
        None => Ok(None),
        Some(Json::Text(text)) => Ok(Some(text)),
        Some(_) => Err(wrong(format!("{name} must be a string"))),
    }
}
