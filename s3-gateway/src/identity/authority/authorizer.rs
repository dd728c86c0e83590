//! [`Authorizer`]: what all decisions of a gateway rest on.

use std::{borrow::Cow, sync::Arc};

use holdfast_engine_api::ObjectStore;

use crate::identity::{
    Users,
    rules::{BucketRules, RuleCache},
};

/// What all decisions of a gateway rest on.
pub(crate) struct Authorizer {
    pub(crate) users: Arc<Users>,
    /// The store as nobody's request sees it.
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) rules: RuleCache,
    /// Whether buckets and objects can be public at all.
    pub(crate) allows_public: bool,
    /// Whether ACLs grant nothing in any bucket, as in MinIO.
    pub(crate) ignores_acls: bool,
    /// The id of root as an owner.
    pub(crate) owner: String,
    /// The cluster's region.
    pub(crate) region: Arc<str>,
}

impl Authorizer {
    /// The id of a bucket's owner.
    pub(crate) fn owner_of<'a>(&'a self, rules: &'a BucketRules) -> Cow<'a, str> {
        self.owner_id(&rules.owner)
    }

    /// The id of a user as an owner; root's when there is no name.
    pub(crate) fn owner_id<'a>(&'a self, name: &'a str) -> Cow<'a, str> {
        owner_id(&self.owner, name)
    }
}

fn owner_id<'a>(root: &'a str, name: &'a str) -> Cow<'a, str> {
    match name {
        "" => Cow::Borrowed(root),
        // An earlier release let users have the name that is root's id.
        name if name == root => Cow::Owned(format!("user/{name}")),
        name => Cow::Borrowed(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: buckets show whose they are, also those of a user who is called as root is shown. Method: both, and another user.
    #[test]
    fn root_and_a_user_of_that_name_have_two_ids() {
        let ids = ["", "root", "alice"].map(|name| owner_id("root", name).into_owned());
        assert_eq!(ids, ["root", "user/root", "alice"]);
    }
}
