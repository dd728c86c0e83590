//! Finds the buckets and prefixes in which a restricted user can work. The resource patterns in the
//! policies supply the candidates, and each candidate is then authorized.

use std::cell::Cell;

use holdfast_engine_api::settings::BucketSettings;
use holdfast_iam::{PermissionQuery, Policy, directory::Directory};
use http::Uri;

use super::Permissions;
use crate::identity::{
    RequestAuthorizer,
    asks::RequiredAction,
    facts::{DecisionFacts, Sender},
    rules::Acl,
};

/// The most patterns that are tried in one bucket.
const CANDIDATES_MAX: usize = 200;

const WILDCARDS: [char; 2] = ['*', '?'];

/// Finds the buckets, prefixes and names that the sender of a request may use.
pub struct UserReach<'a> {
    authority: &'a RequestAuthorizer,
    /// The sender's permissions in a simulated `ListObjects` request with the delimiter `/`.
    listing: Permissions,
    directory: &'a Directory,
    /// The resource patterns that the sender's own policies allow.
    patterns: Vec<String>,
}

impl<'a> UserReach<'a> {
    /// Reads the sender's policies.
    #[must_use]
    pub fn new(permissions: &'a Permissions, directory: &'a Directory) -> Self {
        let caller = permissions.caller();
        let uri = Uri::from_static("/?delimiter=%2F");
        let listing = permissions.simulated(caller.clone(), uri, None, Some("ListObjects"));
        let authority = &permissions.0;
        let mut patterns = Vec::new();
        if let Some(known) = caller.look_up_in(directory, permissions.now_micros()) {
            for named in known.policies.iter().chain(known.named_limit()) {
                patterns.extend(patterns_in(authority, directory, named.policy));
            }
        }
        Self { authority, listing, directory, patterns }
    }

    /// The prefixes in a bucket that the sender may list, and the prefixes below which the sender
    /// may read or write. The result can contain duplicates.
    pub fn prefixes(
        &self,
        bucket: &str,
        settings: &BucketSettings,
    ) -> impl Iterator<Item = String> {
        self.key_patterns(bucket, "", settings).into_iter().filter_map(move |pattern| {
            let start = literal_start(&pattern);
            if self.listing.0.is_allowed_by_directory(
                self.directory,
                &RequiredAction::list(bucket, start),
                settings,
            ) {
                return Some(start.to_owned());
            }
            let may = |action| self.may(action, bucket, &pattern, settings);
            let parent = &start[..start.rfind('/').map_or(0, |at| at + 1)];
            (may("s3:GetObject") || may("s3:PutObject")).then(|| parent.to_owned())
        })
    }

    /// Whether there is any bucket name for which the sender may perform `action`.
    #[must_use]
    pub fn may_in_some_bucket(&self, action: &'static str) -> bool {
        let buckets = self.patterns.iter().filter_map(|pattern| pattern.split('/').next());
        let settings = BucketSettings::default();
        buckets.take(CANDIDATES_MAX).any(|bucket| self.may(action, bucket, "", &settings))
    }

    /// Whether the sender may perform an action on some key below a prefix. For `s3:PutObject`,
    /// only keys directly in that directory count, because an upload goes there.
    #[must_use]
    pub fn may_below(
        &self,
        action: &'static str,
        (bucket, prefix): (&str, &str),
        settings: &BucketSettings,
    ) -> bool {
        self.key_patterns(bucket, prefix, settings).iter().any(|pattern| {
            // A pattern matches itself, so it can serve as a sample key.
            let name = pattern.rsplit('/').next().unwrap_or_default();
            let is_below = action != "s3:PutObject" && pattern.starts_with(prefix);
            (!name.is_empty() && self.may(action, bucket, &format!("{prefix}{name}"), settings))
                || (is_below && self.may(action, bucket, pattern, settings))
        })
    }

    /// Whether a bucket has a public policy or ACL that no public access block overrides.
    #[must_use]
    pub fn is_public(&self, settings: &BucketSettings) -> bool {
        let rules = self.authority.authorizer.rules.of(settings);
        let block = self.authority.block(&rules);
        let has_public_acl = matches!(rules.acl, Acl::PublicRead | Acl::PublicReadWrite);
        (rules.is_policy_public && !block.restrict_buckets)
            || (has_public_acl && !block.ignore_acls && !rules.is_owner_enforced)
    }

    fn may(&self, action: &'static str, bucket: &str, key: &str, rules: &BucketSettings) -> bool {
        self.authority.is_allowed_by_directory(
            self.directory,
            &RequiredAction::new(action, bucket, key),
            rules,
        )
    }

    /// Takes the resource patterns that could match a key below `prefix`, and returns them without
    /// their bucket part. The first element of the result is always the pattern `*`.
    fn key_patterns(&self, bucket: &str, prefix: &str, settings: &BucketSettings) -> Vec<String> {
        let rules = self.authority.authorizer.rules.of(settings);
        let granted = rules.policy.iter();
        let granted: Vec<String> =
            granted.flat_map(|it| patterns_in(self.authority, self.directory, it)).collect();
        let path = format!("{bucket}/{prefix}");
        let related = self.patterns.iter().chain(&granted).filter(|pattern| {
            let start = literal_start(pattern);
            start.starts_with(&path) || path.starts_with(start)
        });
        let keys = related.filter_map(|pattern| match pattern.split_once('/') {
            Some((_, key)) => Some(key),
            None => pattern.find('*').map(|star| &pattern[star..]),
        });
        std::iter::once("*").chain(keys).take(CANDIDATES_MAX).map(str::to_owned).collect()
    }
}

fn literal_start(pattern: &str) -> &str {
    pattern.split(WILDCARDS).next().unwrap_or_default()
}

fn patterns_in(
    authority: &RequestAuthorizer,
    directory: &Directory,
    policy: &Policy,
) -> Vec<String> {
    let RequestAuthorizer { caller, facts: request, .. } = authority;
    let Some(known) = caller.look_up_in(directory, request.now_micros()) else { return Vec::new() };
    let sender = Sender::of(caller, &known, directory);
    let wants_tags = &Cell::new(false);
    let facts =
        DecisionFacts { request, asked: None, owner: "", sender, object_tags: None, wants_tags };
    let ask =
        PermissionQuery { principal: sender.principal, action: "", resource: "", facts: &facts };
    policy.allowed_patterns(&ask, &request.budget)
}
