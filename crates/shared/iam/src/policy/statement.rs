//! One statement of a policy: its principals, actions, resources and conditions.

use std::sync::Arc;

use super::{
    PolicyKind,
    check::{check, check_conditions, check_denied_actions},
    principals::Principals,
    reading::{Element, UnsupportedParts, take_text, wrong},
    stored::PolicyRevision,
    targets::{ResolvedQuery, Targets},
};
use crate::{
    Dialect,
    ask::Principal,
    condition::Condition,
    context::PolicyContext,
    error::{PolicyError, PolicyFlaw},
    json::{Json, JsonMembers},
};

/// Each decision copies its statement's name, and a bulk delete holds a thousand decisions.
const SID_SHOWN_BYTES_MAX: usize = 256;

/// A statement, ready to be evaluated.
#[derive(Debug, Clone)]
pub(crate) struct Statement {
    /// The name in explanations and errors, such as `statement 2 "Uploads"`.
    pub name: String,
    pub denies: bool,
    pub(super) principals: Option<Principals>,
    pub(super) targets: Targets,
    pub(super) conditions: Vec<Condition>,
    /// The first part of it that this release does not understand.
    pub(super) doubt: Option<Arc<str>>,
}

/// The settings with which the statements of one document are read.
pub(super) struct ReadOptions<'a> {
    /// `None` for a stored or imported document, which is read leniently.
    pub kind: Option<PolicyKind<'a>>,
    pub revision: PolicyRevision,
    /// Whether `${...}` is a variable.
    pub variables: bool,
    pub doubt: UnsupportedParts,
}

impl Statement {
    /// Reads a statement. `number` is its position in the policy, counted from 1.
    pub(super) fn new(
        number: usize,
        from: Json,
        language: &ReadOptions<'_>,
    ) -> Result<Self, PolicyError> {
        let mut name = format!("statement {number}");
        let Json::Object(mut members) = from else {
            return Err(wrong("a statement must be a JSON object").at(&name));
        };
        if let Some(sid) = take_text(&mut members, "Sid").map_err(|error| error.at(&name))? {
            name = format!("{name} {:?}", &sid[..sid.floor_char_boundary(SID_SHOWN_BYTES_MAX)]);
        }
        Self::read(&name, members, language).map_err(|error| error.at(&name))
    }

    fn read(
        name: &str,
        mut from: JsonMembers,
        language: &ReadOptions<'_>,
    ) -> Result<Self, PolicyError> {
        let ReadOptions { kind, revision, variables, .. } = *language;
        let dialect = revision.dialect();
        let mut doubt = language.doubt.clone();
        let denies = match take_text(&mut from, "Effect")?.as_deref() {
            Some("Allow") => false,
            Some("Deny") => true,
            Some(other) => {
                return Err(wrong(format!("Effect must be Allow or Deny, not {other:?}")));
            }
            None => return Err(PolicyError::new(PolicyFlaw::Missing("Effect"), "")),
        };
        let principals = doubt.clear(take_principals(&mut from, language, denies))?.flatten();
        let action = doubt.clear(Element::take(&mut from, "Action"))?;
        let is_named = from.contains_key("Resource") || from.contains_key("NotResource");
        let resource = if is_named || action.as_ref().is_none_or(Element::needs_resource) {
            doubt.clear(Element::take(&mut from, "Resource"))?
        } else {
            None
        };
        if let (Some(kind), Some(action)) = (kind, &action) {
            check(kind, action, resource.as_ref(), variables, dialect)?;
            if denies {
                check_denied_actions(action)?;
            }
        }
        // A statement may use condition keys that Holdfast does not know if all its principals are
        // AWS services, or if all its actions belong to KMS or other services.
        let is_foreign = principals.as_ref().is_some_and(Principals::names_only_services);
        let is_unserved = action.as_ref().is_some_and(Element::is_unserved);
        let conditions = if is_unserved {
            doubt.is_strict = false;
            let conditions = take_conditions(&mut from, variables, &mut doubt)?;
            doubt.is_strict = kind.is_some();
            conditions
        } else {
            take_conditions(&mut from, variables, &mut doubt)?
        };
        if kind.is_some() && !is_foreign && !is_unserved {
            check_conditions(&conditions, dialect)?;
        }
        doubt.check_unknown_members(&from)?;
        Ok(Self {
            name: name.to_owned(),
            denies,
            principals,
            targets: Targets::new(action.as_ref(), resource.as_ref(), denies, variables, dialect),
            conditions,
            doubt: doubt.first,
        })
    }

    /// Whether the statement applies to a request.
    pub fn applies(&self, query: &ResolvedQuery<'_>, dialect: Dialect) -> bool {
        let context = PolicyContext { ask: query.ask, dialect, meter: query.meter };
        let is_met = |condition: &Condition| {
            !context.meter.is_exhausted() && condition.is_met(context, self.denies)
        };
        (self.denies || self.doubt.is_none())
            && self.targets.cover(query, context, self.principals.is_some())
            && self.covers_principal(context)
            && self.conditions.iter().all(is_met)
    }

    /// Whether the statement may refuse the sender of a read other objects below the ARN `prefix`,
    /// or allows this read but not all of those.
    pub(super) fn divides_reads(
        &self,
        query: &ResolvedQuery<'_>,
        dialect: Dialect,
        prefix: &str,
    ) -> bool {
        let context = PolicyContext { ask: query.ask, dialect, meter: query.meter };
        let matters = if self.denies {
            let mut reads = crate::actions::find("s3:GetObject").into_iter().chain([query.action]);
            reads.any(|action| self.targets.has_action(action)) && self.covers_principal(context)
        } else {
            self.applies(query, dialect)
        };
        matters && self.targets.divides(prefix, context)
    }

    pub(super) fn covers_principal(&self, context: PolicyContext<'_>) -> bool {
        let is_anonymous = context.ask.principal == Principal::Anonymous;
        match &self.principals {
            // MinIO consults a bucket's policy for anonymous requests only.
            Some(_) if context.dialect == Dialect::Minio && !is_anonymous => false,
            Some(principals) => principals.cover(context, self.denies),
            // An Allow without principals never applies to anonymous clients. They have no identity
            // policies, and a bucket policy must name them as a principal.
            None => self.denies || !is_anonymous,
        }
    }
}

fn take_principals(
    from: &mut JsonMembers,
    language: &ReadOptions<'_>,
    denies: bool,
) -> Result<Option<Principals>, PolicyError> {
    let ReadOptions { kind, revision, .. } = *language;
    let found = match (from.remove("Principal"), from.remove("NotPrincipal")) {
        (None, None) if matches!(kind, Some(PolicyKind::Bucket(_))) => {
            return Err(PolicyError::new(PolicyFlaw::Missing("Principal"), ""));
        }
        (None, None) => return Ok(None),
        _ if matches!(kind, Some(PolicyKind::Identity)) => {
            return Err(wrong("an identity policy cannot have a Principal element; remove it"));
        }
        (Some(element), None) => Principals::new(&element, false, denies, revision),
        (None, Some(element)) => Principals::new(&element, true, denies, revision),
        _ => Err(wrong("use either Principal or NotPrincipal, not both")),
    };
    found.map(Some)
}

fn take_conditions(
    from: &mut JsonMembers,
    variables: bool,
    doubt: &mut UnsupportedParts,
) -> Result<Vec<Condition>, PolicyError> {
    let object = |json, what: &str| match json {
        Json::Object(members) => Ok(members),
        _ => Err(wrong(format!("{what} must be an object"))),
    };
    let Some(element) = from.remove("Condition") else { return Ok(Vec::new()) };
    let operators = doubt.clear(object(element, "Condition"))?.unwrap_or_default();
    let mut conditions = Vec::new();
    for (operator, keys) in operators {
        for (key, values) in doubt.clear(object(keys, &operator))?.unwrap_or_default() {
            conditions.extend(doubt.clear(Condition::new(&operator, &key, &values, variables))?);
        }
    }
    Ok(conditions)
}
