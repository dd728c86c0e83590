//! The actions and resources of a statement, and whether a request is among them.

use std::cell::OnceCell;

use super::{
    action_rules::{self, MinioRule},
    reading::{Element, is_kms_arn},
};
use crate::{
    Dialect,
    actions::{self, Action, ActionSet, ResourceKind},
    ask::PermissionQuery,
    budget::StepMeter,
    context::PolicyContext,
    pattern::{Pattern, PatternSyntax},
};

/// What MinIO compares resources with when a request has no bucket.
const NO_BUCKET: &str = "arn:aws:s3:::/";

/// A [`PermissionQuery`] whose action has been looked up, with the state of its evaluation.
pub(crate) struct ResolvedQuery<'a> {
    pub ask: &'a PermissionQuery<'a>,
    pub action: &'static Action,
    pub meter: &'a StepMeter,
    /// The text that resource patterns are compared with. It is empty for an action without a
    /// resource, so only `*` matches it.
    resource: &'a str,
    /// A narrower name for the same request, such as `s3:HeadBucket`.
    specific: Option<&'static Action>,
    minio_rule: Option<MinioRule>,
    /// Whether an Allow of MinIO's dialect must also cover the request's own action.
    pub needs_own_action: bool,
    /// The bucket's ARN with a trailing slash.
    bucket_directory: OnceCell<String>,
}

impl<'a> ResolvedQuery<'a> {
    /// `None` when there is no such action.
    pub fn new(ask: &'a PermissionQuery<'a>, meter: &'a StepMeter) -> Option<Self> {
        let action = actions::find(ask.action)?;
        let has_resource = match action.scope {
            ResourceKind::Object | ResourceKind::Bucket | ResourceKind::Service => true,
            ResourceKind::Key => is_kms_arn(ask.resource),
            ResourceKind::Cluster => false,
        };
        Some(Self {
            ask,
            action,
            meter,
            resource: if has_resource { ask.resource } else { "" },
            specific: action_rules::specific_action(ask),
            minio_rule: action_rules::minio_rule(action, ask.facts.operation()),
            needs_own_action: false,
            bucket_directory: OnceCell::new(),
        })
    }

    /// The same request with the action that MinIO checks for it, if MinIO has a rule of its own.
    pub(crate) fn with_minio_action(&self) -> Option<Self> {
        let action = self.minio_rule.as_ref()?.deciding;
        Some(Self {
            ask: self.ask,
            action,
            meter: self.meter,
            resource: match action.scope {
                ResourceKind::Bucket => self.bucket(),
                _ => self.resource,
            },
            specific: None,
            minio_rule: None,
            needs_own_action: false,
            bucket_directory: OnceCell::new(),
        })
    }

    fn bucket(&self) -> &'a str {
        self.resource.split_once('/').map_or(self.resource, |(bucket, _)| bucket)
    }

    /// The resource that MinIO compares for an action of this scope. Its identity policies see a
    /// bucket as `BUCKET/`, which is why `BUCKET/*` covers the bucket there.
    fn minio_resource(&self, scope: ResourceKind, is_bucket_policy: bool) -> &str {
        let bucket = self.bucket();
        match scope {
            ResourceKind::Bucket if is_bucket_policy => bucket,
            ResourceKind::Bucket => self.bucket_directory.get_or_init(|| format!("{bucket}/")),
            ResourceKind::Service | ResourceKind::Cluster => NO_BUCKET,
            ResourceKind::Object | ResourceKind::Key => self.resource,
        }
    }
}

/// The `Action` and `Resource` elements of a statement. An element that is `None` covers
/// everything.
#[derive(Debug, Clone)]
pub(super) struct Targets {
    actions: Option<Actions>,
    resources: Option<Resources>,
    denies: bool,
}

impl Targets {
    pub fn new(
        action: Option<&Element>,
        resource: Option<&Element>,
        denies: bool,
        variables: bool,
        dialect: Dialect,
    ) -> Self {
        Self {
            actions: action.map(|action| Actions::new(action, resource, denies, dialect)),
            resources: resource.map(|resource| Resources::new(resource, variables)),
            denies,
        }
    }

    /// The patterns of the `Resource` element.
    pub fn resources(&self) -> impl Iterator<Item = &Pattern> {
        self.resources.iter().filter(|all| !all.is_negated).flat_map(|all| &all.patterns)
    }

    /// Whether the statement may cover some resources that start with `prefix`, but not all.
    pub(super) fn divides(&self, prefix: &str, context: PolicyContext<'_>) -> bool {
        let mut patterns = self.resources.iter().flat_map(|all| &all.patterns);
        patterns.any(|pattern| pattern.divides(prefix, context))
    }

    /// Whether the `Action` element covers `action` on at least some resources.
    pub(crate) fn has_action(&self, action: &Action) -> bool {
        self.actions.as_ref().is_none_or(|all| all.here.has(action) || all.anywhere.has(action))
    }

    /// Whether the statement covers the request's action and resource.
    pub fn cover(
        &self,
        query: &ResolvedQuery<'_>,
        context: PolicyContext<'_>,
        is_bucket_policy: bool,
    ) -> bool {
        let covers_resource = |scope| {
            let resource = match context.dialect {
                Dialect::Aws => query.resource,
                Dialect::Minio => query.minio_resource(scope, is_bucket_policy),
            };
            // `BUCKET/*` names objects. An Allow must name the bucket itself to permit changing it.
            let needs_bucket =
                context.dialect == Dialect::Minio && !self.denies && query.action.changes_bucket();
            self.resources.as_ref().is_none_or(|all| {
                all.cover(resource, context, self.denies)
                    && (!needs_bucket || all.cover(query.bucket(), context, false))
            })
        };
        let own = query.action;
        let Some(actions) = &self.actions else { return covers_resource(own.scope) };
        let covers = |action: &Action| {
            actions.anywhere.has(action)
                || (actions.here.has(action) && covers_resource(action.scope))
        };
        let spells = |action: &Action| actions.spelled.has(action) && covers(action);
        let has_denied_twin = || action_rules::also_denied_by(own).is_some_and(covers);
        if self.denies && (query.specific.is_some_and(spells) || has_denied_twin()) {
            return true;
        }
        let rule = query.minio_rule.as_ref().filter(|_| context.dialect == Dialect::Minio);
        let Some(rule) = rule else { return covers(own) };
        if covers(rule.deciding) {
            let needs_own_action = query.needs_own_action || rule.needs_own_action;
            return self.denies || !needs_own_action || covers(own);
        }
        match self.denies {
            true => !actions.is_negated && covers(own),
            false => rule.own_name_allows && spells(query.specific.unwrap_or(own)),
        }
    }
}

#[derive(Debug, Clone, Default)]
struct Actions {
    /// Actions that apply to the resources of the statement.
    here: ActionSet,
    /// Actions that apply regardless of the statement's resources, because they have no resource,
    /// such as `admin:ServerInfo`. The action `*` on one bucket does not include them.
    anywhere: ActionSet,
    /// Actions that `Action` lists by their full names.
    spelled: ActionSet,
    is_negated: bool,
}

impl Actions {
    fn new(action: &Element, resource: Option<&Element>, denies: bool, dialect: Dialect) -> Self {
        let names_keys = resource.is_some_and(|all| all.texts.iter().any(|text| is_kms_arn(text)));
        let is_negated = action.is_negated;
        let mut found = Self { is_negated, ..Self::default() };
        for text in &action.texts {
            let service = text.split(':').next().unwrap_or_default().to_ascii_lowercase();
            if service == "iam" && is_negated && !denies {
                // At AWS, an Allow with `iam:` actions in `NotAction` withholds user management.
                // Here that is done with `admin:` actions, so they are excluded too.
                actions::matching_actions("admin:*").for_each(|action| found.here.insert(action));
            }
            let has_no_resource = match service.as_str() {
                "admin" | "sts" => true,
                "kms" => !names_keys,
                _ => false,
            };
            let set =
                if has_no_resource && !is_negated { &mut found.anywhere } else { &mut found.here };
            actions::matching_actions(text).for_each(|action| set.insert(action));
            if dialect == Dialect::Minio && text.eq_ignore_ascii_case("s3:GetObjectVersion") {
                actions::matching_actions("s3:GetObject").for_each(|action| set.insert(action));
            }
            if let Some(action) = actions::find(text).filter(|_| !is_negated) {
                found.spelled.insert(action);
            }
        }
        if is_negated { Self { here: found.here.others(), ..found } } else { found }
    }
}

#[derive(Debug, Clone)]
struct Resources {
    patterns: Vec<Pattern>,
    is_negated: bool,
}

impl Resources {
    fn new(resource: &Element, variables: bool) -> Self {
        let signs = PatternSyntax { wild: true, variables };
        let pattern = |text: &String| Pattern::new(key_arn(text).as_ref().unwrap_or(text), signs);
        Self {
            patterns: resource.texts.iter().map(pattern).collect(),
            is_negated: resource.is_negated,
        }
    }

    fn cover(&self, resource: &str, context: PolicyContext<'_>, denies: bool) -> bool {
        // An Allow with `NotResource` allows nothing if one of its variables has no value.
        // Otherwise that pattern would exclude nothing, and the caller would get too much.
        let is_clear = |pattern: &Pattern| pattern.has_variable_values(context);
        if self.is_negated && !denies && !self.patterns.iter().all(is_clear) {
            return false;
        }
        // MinIO also accepts an exact match without the trailing slash. Where a match takes access
        // away, a pattern with a `*` is also tried without the slash, so that a Deny on `*-secret`
        // has an effect.
        let trimmed = resource.strip_suffix('/').filter(|_| context.dialect == Dialect::Minio);
        let restricts = denies != self.is_negated;
        let matches = |pattern: &Pattern| {
            let trimmed = trimmed.filter(|_| restricts || !pattern.has_star());
            pattern.covers(resource, context)
                || trimmed.is_some_and(|trimmed| pattern.covers(trimmed, context))
        };
        self.patterns.iter().any(matches) != self.is_negated
    }
}

/// Rewrites a KMS ARN into the form that requests use; `None` for any other ARN. The region and
/// account in `arn:aws:kms:REGION:ACCOUNT:key/NAME` are dropped, because a cluster has only one set
/// of keys.
fn key_arn(text: &str) -> Option<String> {
    let name = text.splitn(6, ':').nth(5).filter(|_| is_kms_arn(text))?;
    Some(format!("{}{}", actions::KEY_ARN_PREFIX, name.strip_prefix("key/").unwrap_or(name)))
}
