//! One statement: whom it concerns, which actions on what, and under which conditions.

use super::{
    PolicyKind,
    check::{check, check_conditions},
    principals::Principals,
    reading::{Doubt, Element, is_of_keys, take_text, wrong},
};
use crate::{
    actions::{self, Action, ActionSet, ResourceKind},
    ask::{Ask, Principal},
    condition::Condition,
    error::{PolicyError, PolicyFlaw},
    json::{Json, JsonMembers},
    pattern::{Pattern, Signs},
};

/// A question whose action is known.
pub(crate) struct PolicyQuestion<'a> {
    pub ask: &'a Ask<'a>,
    pub action: &'static Action,
    /// What patterns are compared with. `*` alone covers the resource of an action that has none.
    resource: &'a str,
}

impl<'a> PolicyQuestion<'a> {
    /// `None` when there is no such action.
    pub fn new(ask: &'a Ask<'a>) -> Option<Self> {
        let action = actions::find(ask.action)?;
        let has_resource = match action.scope {
            ResourceKind::Object | ResourceKind::Bucket | ResourceKind::Service => true,
            ResourceKind::Key => is_of_keys(ask.resource),
            ResourceKind::Cluster => false,
        };
        Some(Self { ask, action, resource: if has_resource { ask.resource } else { "" } })
    }
}

/// A statement, ready to be asked. What is `None` covers everything.
#[derive(Debug, Clone)]
pub(crate) struct Statement {
    /// `statement 2 "Uploads"`
    pub name: String,
    pub denies: bool,
    pub(super) principals: Option<Principals>,
    actions: Option<Actions>,
    resources: Option<Resources>,
    pub(super) conditions: Vec<Condition>,
    /// Whether it has parts that this release does not understand.
    pub(super) has_doubt: bool,
}

/// How a document is to be read.
#[derive(Clone, Copy)]
pub(super) struct Language<'a> {
    /// `None` for one that was stored already.
    pub kind: Option<PolicyKind<'a>>,
    /// Whether `${...}` means something.
    pub variables: bool,
    pub doubt: Doubt,
}

impl Statement {
    /// Reads the statement that is the `number`th of its policy, counted from 1.
    pub(super) fn new(
        number: usize,
        from: Json,
        language: Language<'_>,
    ) -> Result<Self, PolicyError> {
        let mut name = format!("statement {number}");
        let Json::Object(mut members) = from else {
            return Err(wrong("it must be an object").at(&name));
        };
        if let Some(sid) = take_text(&mut members, "Sid").map_err(|error| error.at(&name))? {
            name = format!("{name} {sid:?}");
        }
        Self::read(&name, members, language).map_err(|error| error.at(&name))
    }

    fn read(
        name: &str,
        mut from: JsonMembers,
        language: Language<'_>,
    ) -> Result<Self, PolicyError> {
        let Language { kind, variables, mut doubt } = language;
        let denies = match take_text(&mut from, "Effect")?.as_deref() {
            Some("Allow") => false,
            Some("Deny") => true,
            Some(other) => {
                return Err(wrong(format!("Effect is {other:?}, neither Allow nor Deny")));
            }
            None => return Err(PolicyError::new(PolicyFlaw::Missing("Effect"), "")),
        };
        let principals = doubt.clear(take_principals(&mut from, kind, denies))?.flatten();
        let action = doubt.clear(Element::take(&mut from, "Action"))?;
        let is_named = from.contains_key("Resource") || from.contains_key("NotResource");
        let resource = if is_named || action.as_ref().is_none_or(Element::needs_resource) {
            doubt.clear(Element::take(&mut from, "Resource"))?
        } else {
            None
        };
        if let (Some(kind), Some(action)) = (kind, &action) {
            check(kind, action, resource.as_ref(), variables)?;
        }
        let conditions = take_conditions(&mut from, variables, &mut doubt)?;
        // For services of AWS they are as right as there, and mean as little as the rest of the statement.
        if kind.is_some() && !principals.as_ref().is_some_and(Principals::are_nobody) {
            check_conditions(&conditions)?;
        }
        doubt.clear_rest(&from)?;
        Ok(Self {
            name: name.to_owned(),
            denies,
            principals,
            actions: action.map(|action| Actions::new(&action, resource.as_ref(), denies)),
            resources: resource.map(|resource| Resources::new(&resource, variables)),
            conditions,
            has_doubt: doubt.is_there,
        })
    }

    /// Whether it has its effect on what is asked.
    pub fn applies(&self, question: &PolicyQuestion<'_>) -> bool {
        let (ask, denies) = (question.ask, self.denies);
        (denies || !self.has_doubt)
            && self.reaches(question)
            && match &self.principals {
                Some(principals) => principals.cover(ask.principal, denies),
                // Strangers have no policies of their own, and a bucket's must name them.
                None => denies || ask.principal != Principal::Anonymous,
            }
            && self.conditions.iter().all(|condition| condition.is_met(ask, denies))
    }

    fn reaches(&self, question: &PolicyQuestion<'_>) -> bool {
        let here = self.actions.as_ref().is_none_or(|actions| actions.here.has(question.action));
        let anywhere = self.actions.as_ref().is_some_and(|all| all.anywhere.has(question.action));
        let is_here = || {
            let resources = self.resources.as_ref();
            resources.is_none_or(|resources| resources.cover(question, self.denies))
        };
        anywhere || (here && is_here())
    }
}

/// What a statement says of actions.
#[derive(Debug, Clone, Default)]
struct Actions {
    /// On the resources of the statement.
    here: ActionSet,
    /// Whatever its resources are: `admin:ServerInfo` has none. Who writes `*` on one bucket means no such action.
    anywhere: ActionSet,
}

impl Actions {
    fn new(action: &Element, resource: Option<&Element>, denies: bool) -> Self {
        let names_keys = resource.is_some_and(|all| all.texts.iter().any(|text| is_of_keys(text)));
        let mut found = Self::default();
        for text in &action.texts {
            let service = text.split(':').next().unwrap_or_default().to_ascii_lowercase();
            if service == "iam" && action.is_negated && !denies {
                // Who may do all but change users at AWS is not to change them here.
                actions::meant_by("admin:*").for_each(|action| found.here.insert(action));
            }
            let has_none = match service.as_str() {
                "admin" | "sts" => true,
                "kms" => !names_keys,
                _ => false,
            };
            let set =
                if has_none && !action.is_negated { &mut found.anywhere } else { &mut found.here };
            actions::meant_by(text).for_each(|action| set.insert(action));
        }
        if action.is_negated { Self { here: found.here.others(), ..found } } else { found }
    }
}

/// What a statement says of resources.
#[derive(Debug, Clone)]
struct Resources {
    patterns: Vec<Pattern>,
    is_negated: bool,
}

impl Resources {
    fn new(resource: &Element, variables: bool) -> Self {
        let pattern = |text: &String| Pattern::new(text, Signs { wild: true, variables });
        Self {
            patterns: resource.texts.iter().map(pattern).collect(),
            is_negated: resource.is_negated,
        }
    }

    fn cover(&self, question: &PolicyQuestion<'_>, denies: bool) -> bool {
        let ask = question.ask;
        // "All but the own folder" allows nothing to somebody without one.
        if self.is_negated && !denies && !self.patterns.iter().all(|pattern| pattern.is_clear(ask))
        {
            return false;
        }
        let is_named = self.patterns.iter().any(|pattern| pattern.covers(question.resource, ask));
        is_named != self.is_negated
    }
}

fn take_principals(
    from: &mut JsonMembers,
    kind: Option<PolicyKind<'_>>,
    denies: bool,
) -> Result<Option<Principals>, PolicyError> {
    let found = match (from.remove("Principal"), from.remove("NotPrincipal")) {
        (None, None) if matches!(kind, Some(PolicyKind::Bucket(_))) => {
            return Err(PolicyError::new(PolicyFlaw::Missing("Principal"), ""));
        }
        (None, None) => return Ok(None),
        _ if matches!(kind, Some(PolicyKind::Identity)) => {
            return Err(wrong("it concerns whom it is attached to, and names no Principal"));
        }
        (Some(element), None) => Principals::new(&element, false, denies),
        (None, Some(element)) => Principals::new(&element, true, denies),
        _ => Err(wrong("Principal and NotPrincipal exclude each other")),
    };
    found.map(Some)
}

fn take_conditions(
    from: &mut JsonMembers,
    variables: bool,
    doubt: &mut Doubt,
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
