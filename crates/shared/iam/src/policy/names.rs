//! The buckets, prefixes and keys that a policy's Allow statements mention. A user interface uses
//! these names as hints. They grant nothing: each request must still be authorized.

use super::{Policy, Statement};
use crate::{
    ask::PermissionQuery, budget::Budget, condition::ConditionValues, context::PolicyContext,
};

/// The most patterns that are returned for one policy. Combining each resource with each prefix
/// could give millions.
const PATTERNS_MAX: usize = 1_000;

impl Policy {
    /// Patterns such as `team-*` or `photos/ann/*.jpg`, from resources and `s3:prefix` conditions.
    /// The principal and facts of `ask` select the statements and fill in the variables.
    #[must_use]
    pub fn allowed_patterns(&self, ask: &PermissionQuery<'_>, budget: &Budget) -> Vec<String> {
        let meter = budget.meter();
        let context = PolicyContext { ask, dialect: self.dialect(), meter: &meter };
        let allows = self.statements.iter().filter(|it| !it.denies && it.covers_principal(context));
        let patterns = allows.flat_map(|it| patterns_of(it, context)).take(PATTERNS_MAX).collect();
        budget.charge(&meter);
        patterns
    }
}

fn patterns_of(statement: &Statement, context: PolicyContext<'_>) -> Vec<String> {
    let conditions = statement.conditions.iter();
    let prefixes: Vec<String> = conditions
        .filter(|condition| condition.key == "s3:prefix" && !condition.operator.is_negated)
        .flat_map(|condition| match &condition.values {
            ConditionValues::Texts(all) | ConditionValues::TextsOfAnyCase(all) => all.as_slice(),
            _ => &[],
        })
        .filter_map(|pattern| pattern.to_text(context))
        .collect();
    let mut patterns = Vec::new();
    for arn in statement.targets.resources().filter_map(|pattern| pattern.to_text(context)) {
        if patterns.len() >= PATTERNS_MAX {
            break;
        }
        let name = arn.splitn(6, ':').last().unwrap_or_default();
        let bucket = name.split('/').next().unwrap_or_default();
        patterns.extend(prefixes.iter().map(|prefix| format!("{bucket}/{prefix}")));
        patterns.push(name.to_owned());
    }
    patterns
}
