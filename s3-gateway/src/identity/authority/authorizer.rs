//! [`Authorizer`], the state that all authorization decisions of a gateway share.

use std::{borrow::Cow, sync::Arc};

use holdfast_engine_api::ObjectStore;

use crate::{
    hub_bucket::HubBuckets,
    identity::{
        Users,
        rules::{BucketRules, IgnoredAcls, RuleCache},
    },
};

/// The users, store and configuration on which authorization decisions are based.
pub(crate) struct Authorizer {
    pub(crate) users: Arc<Users>,
    /// The store without an authorization hook.
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) rules: RuleCache,
    /// Whether buckets and objects can be public at all.
    pub(crate) allows_public: bool,
    /// The buckets in which public ACLs have no effect.
    pub(crate) ignored_acls: IgnoredAcls,
    /// The bucket of the model hub.
    pub(crate) hub_bucket: Option<String>,
    /// The views of that bucket, and of those that other nodes serve as the hub.
    pub(crate) hub_buckets: Arc<HubBuckets>,
    /// Root's owner ID.
    pub(crate) owner: String,
    /// The cluster's region.
    pub(crate) region: Arc<str>,
}

impl Authorizer {
    /// Whether root owns the bucket even if a user has created it. The hub's bucket holds the
    /// models of all users, so its creator must not get an owner's permissions.
    pub(crate) fn is_kept_for_root(&self, bucket: &str) -> bool {
        self.hub_bucket.as_deref() == Some(bucket)
    }

    /// The name of the user who owns a bucket; empty if root owns it.
    pub(crate) fn owner_name<'a>(&self, bucket: &str, rules: &'a BucketRules) -> &'a str {
        if self.is_kept_for_root(bucket) { "" } else { &rules.creator }
    }

    /// The owner ID of a bucket.
    pub(crate) fn owner_of<'a>(&'a self, bucket: &str, rules: &'a BucketRules) -> Cow<'a, str> {
        self.owner_id(self.owner_name(bucket, rules))
    }

    /// The owner ID of a user; root's if `name` is empty.
    pub(crate) fn owner_id<'a>(&'a self, name: &'a str) -> Cow<'a, str> {
        owner_id(&self.owner, name)
    }
}

fn owner_id<'a>(root: &'a str, name: &'a str) -> Cow<'a, str> {
    match name {
        "" => Cow::Borrowed(root),
        // Users created by older releases can have root's owner ID as their name.
        name if name == root => Cow::Owned(format!("user/{name}")),
        name => Cow::Borrowed(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A user whose name equals root's owner ID gets a different owner ID.
    #[test]
    fn root_and_a_user_of_that_name_have_two_ids() {
        let ids = ["", "root", "alice"].map(|name| owner_id("root", name).into_owned());
        assert_eq!(ids, ["root", "user/root", "alice"]);
    }
}
