//! Finds what a policy allows in MinIO only through a security hole in MinIO, so that an operator
//! can allow it explicitly. The result is advice: the search does not evaluate conditions or other
//! policies.

use super::{Policy, ResolvedQuery, Statement, action_rules::DISABLING};
use crate::{
    Budget, ConditionFacts, Dialect, PermissionQuery, Principal, actions, budget::StepMeter,
    condition::ConditionValues, context::PolicyContext,
};

/// Gives every policy variable a value that cannot be mistaken for a name.
struct Placeholders;

impl ConditionFacts for Placeholders {
    fn values(&self, _: &str) -> Option<Vec<String>> {
        Some(vec!["${...}".to_owned()])
    }
}

impl Policy {
    /// Says what this identity policy allows in MinIO but not here, and how to allow it. `None` if
    /// nothing was found.
    #[must_use]
    pub fn narrowed(&self) -> Option<String> {
        let search = NarrowingSearch { policy: self, meter: &Budget::default().meter() };
        let mut found: Vec<String> = search.disabling().collect();
        if self.dialect() == Dialect::Minio {
            found.extend(search.bucket_changes());
            found.extend(search.version_deletes());
            found.extend(self.statements.iter().find_map(stricter_condition));
        }
        (!found.is_empty()).then(|| format!("it allows less than in MinIO: {}", found.join("; ")))
    }
}

#[derive(Clone, Copy)]
struct NarrowingSearch<'a> {
    policy: &'a Policy,
    /// Limits the work for a very large policy, whose advice may then be incomplete.
    meter: &'a StepMeter,
}

impl<'a> NarrowingSearch<'a> {
    fn disabling(self) -> impl Iterator<Item = String> {
        let is_lost = move |(disable, enable): &(&str, &str)| {
            self.allows(enable, "*") && !self.allows(disable, "*")
        };
        let lost = DISABLING.into_iter().filter(is_lost);
        lost.map(|(disable, enable)| format!("{enable} cannot disable (add {disable})"))
    }

    fn bucket_changes(self) -> Option<String> {
        self.resources().find_map(|(statement, arn)| {
            let (bucket, _) =
                arn.split_once('/').filter(|(_, key)| key.chars().all(|c| c == '*'))?;
            let mut changes = actions::all().iter().filter(|action| action.changes_bucket());
            changes
                .any(|it| statement.targets.has_action(it) && !self.allows(&it.name, bucket))
                .then(|| format!("{arn} cannot change or delete the bucket (add {bucket})"))
        })
    }

    fn version_deletes(self) -> Option<String> {
        let is_lost = |arn: &str| {
            arn.contains(['/', '*'])
                && self.allows("s3:DeleteObject", arn)
                && !self.allows("s3:DeleteObjectVersion", arn)
        };
        let advice = "s3:DeleteObject cannot delete versions (add s3:DeleteObjectVersion)";
        self.resources().any(|(_, arn)| is_lost(&arn)).then(|| advice.to_owned())
    }

    fn allowing(self) -> impl Iterator<Item = &'a Statement> {
        self.policy.statements.iter().filter(|statement| !statement.denies)
    }

    /// The resource patterns of the Allow statements. The text of each pattern is used as an
    /// example of a resource that the pattern matches.
    fn resources(self) -> impl Iterator<Item = (&'a Statement, String)> {
        let patterns = self.allowing().flat_map(|it| it.targets.resources().map(move |p| (it, p)));
        patterns.filter_map(move |(statement, pattern)| {
            Some((statement, pattern.to_text(self.context(&query("", "")))?))
        })
    }

    fn allows(self, action: &str, resource: &str) -> bool {
        let ask = query(action, resource);
        let Some(query) = ResolvedQuery::new(&ask, self.meter) else { return false };
        self.meter.exceeds(self.policy.statements.len())
            || self.allowing().any(|it| it.targets.cover(&query, self.context(&ask), false))
    }

    fn context<'q>(self, ask: &'q PermissionQuery<'q>) -> PolicyContext<'q>
    where
        'a: 'q,
    {
        PolicyContext { ask, dialect: self.policy.dialect(), meter: self.meter }
    }
}

fn query<'a>(action: &'a str, resource: &'a str) -> PermissionQuery<'a> {
    PermissionQuery { principal: Principal::User(""), action, resource, facts: &Placeholders }
}

/// Advice on a condition that is stricter here, because MinIO gives its key a wrong value.
fn stricter_condition(statement: &Statement) -> Option<String> {
    let uploads = statement.targets.has_action(actions::find("s3:PutObject")?);
    let advice = statement.conditions.iter().find_map(|condition| match &condition.values {
        ConditionValues::Absent(expected) if condition.tests_for_version() => {
            expected.contains(&statement.denies).then_some("whether a request names a version")
        }
        _ => (uploads && condition.tests_stored_tag())
            .then_some("an upload against the stored tags too (use s3:RequestObjectTag)"),
    })?;
    Some(format!("{} tests {advice}", statement.name))
}
