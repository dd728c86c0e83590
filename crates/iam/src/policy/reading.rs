//! How documents are read: strictly as clients send them, with doubts as they were stored.

use crate::{
    actions::{self, ResourceKind},
    error::{PolicyError, PolicyFlaw},
    json::{Json, JsonMembers},
};

/// What a reader does with a part that it does not understand.
#[derive(Debug, Clone, Copy)]
pub(super) struct Doubt {
    /// Refuses the document. Otherwise there is a doubt from then on, and the part means everything: a Deny counts more
    /// often than it was meant to, and an Allow with a doubt never does.
    pub is_strict: bool,
    /// Whether there was such a part.
    pub is_there: bool,
}

impl Doubt {
    /// A part, unless it is one to doubt.
    pub fn clear<T>(&mut self, part: Result<T, PolicyError>) -> Result<Option<T>, PolicyError> {
        match part {
            Ok(part) => Ok(Some(part)),
            Err(error) if self.is_strict => Err(error),
            Err(_) => {
                self.is_there = true;
                Ok(None)
            }
        }
    }

    /// Looks at what is left of an object, after all that is known was taken out.
    pub(crate) fn clear_rest(&mut self, rest: &JsonMembers) -> Result<(), PolicyError> {
        let Some(name) = rest.keys().next() else { return Ok(()) };
        let unknown =
            PolicyError::new(PolicyFlaw::Syntax, format!("no element is called {name:?}"));
        self.clear::<()>(Err(unknown)).map(|_| ())
    }
}

/// `Action` or `NotAction`, `Resource` or `NotResource`: some texts, or all others.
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
            _ => return Err(wrong(format!("{name} and Not{name} exclude each other"))),
        };
        let texts =
            values.texts().ok_or_else(|| wrong(format!("{name} must be a text or texts")))?;
        if texts.is_empty() {
            return Err(PolicyError::new(PolicyFlaw::Missing(name), "the list is empty"));
        }
        Ok(Self { texts: texts.into_iter().map(str::to_owned).collect(), is_negated })
    }

    /// Whether these actions are done to something that a statement must name.
    pub(crate) fn needs_resource(&self) -> bool {
        let is_named = |scope| {
            matches!(scope, ResourceKind::Object | ResourceKind::Bucket | ResourceKind::Service)
        };
        let mut texts = self.texts.iter();
        self.is_negated || texts.any(|text| actions::meant_by(text).any(|row| is_named(row.scope)))
    }
}

/// Whether an ARN is that of keys of the key management.
pub(super) fn is_of_keys(arn: &str) -> bool {
    arn.split(':').nth(2) == Some("kms")
}

/// Whether an ARN is of a service that is not here.
pub(super) fn is_elsewhere(arn: &str) -> bool {
    let service = arn.strip_prefix("arn:").and_then(|rest| rest.split(':').nth(1));
    service.is_some_and(|name| !name.is_empty() && name != "*" && !actions::has_service(name))
}

/// What has not the shape of a policy.
pub(super) fn wrong(detail: impl Into<String>) -> PolicyError {
    PolicyError::new(PolicyFlaw::Syntax, detail)
}

/// A member that is a text.
pub(super) fn take_text(from: &mut JsonMembers, name: &str) -> Result<Option<String>, PolicyError> {
    match from.remove(name) {
        None => Ok(None),
        Some(Json::Text(text)) => Ok(Some(text)),
        Some(_) => Err(wrong(format!("{name} must be a text"))),
    }
}
