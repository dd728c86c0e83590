//! Withholds access from users whose Deny was not imported. They must not keep an Allow that this
//! Deny limited.
//!
//! A *mapping* is the list of policies that an exported archive attaches to one user or group.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    slice,
};

use serde_json::json;

use super::{ImportedKind, ScreenedFiles, has_effect, is_off, shortened, withheld};
use crate::directory::{Directory, DistinguishedName};

/// A policy that denies all S3, admin and KMS actions. LDAP users and groups get this policy
/// instead of being disabled, because an LDAP group cannot be disabled and its members are not
/// known.
pub(super) const BLOCKING_POLICY: &str = "import-blocked";

/// The name in this cluster of each policy in the archive; `None` if it was not imported.
type LocalNames = BTreeMap<String, Option<String>>;

/// Names of policies, of which all members of a group share one copy.
type SharedNames = Rc<BTreeSet<String>>;

impl ScreenedFiles {
    /// Checks the `result` of an import. Disables or blocks, in the files, the users and groups
    /// that lost a Deny. If there are any, returns true, and the import must be undone and
    /// repeated. `users` are the users that were imported, or that already existed here with the
    /// same secret key.
    pub(in crate::directory::export_import) fn withhold_for_lost_denials(
        &mut self,
        result: &Directory,
        names: &LocalNames,
        users: &BTreeSet<String>,
    ) -> bool {
        let count = self.withheld.len();
        let denying = self.files.policies.iter().filter(|(_, it)| has_effect(it, "Deny"));
        let denying: BTreeSet<String> = denying.map(|(name, _)| name.clone()).collect();
        for (name, policies) in self.denials_by_user(&denying) {
            let Some(user) = result.user(&name).filter(|_| users.contains(&name)) else { continue };
            let held: BTreeSet<&str> = result.policies_of(user).iter().map(|it| it.name).collect();
            let lost = policies.iter().flat_map(|it| it.iter()).find(|policy| {
                let here = names.get(*policy).and_then(Option::as_deref);
                here.is_none_or(|here| !held.contains(here))
            });
            if let Some(policy) = lost.map(|policy| shortened(policy)) {
                self.disable_user(&name, &format!("the Deny in `{policy}` could not be attached"));
            }
        }
        self.block_ldap_holders(&denying, names);
        self.withheld.len() > count
    }

    /// For each user, the `denying` policies of their own mapping and of each enabled group's.
    fn denials_by_user(&self, denying: &BTreeSet<String>) -> BTreeMap<String, Vec<SharedNames>> {
        let files = &self.files;
        let of_users = files.user_policies.iter().map(|(user, it)| (slice::from_ref(user), it));
        let of_groups = files.group_policies.iter().filter_map(|(name, mapping)| {
            let group = files.groups.get(name).filter(|group| !is_off(&group.status))?;
            Some((group.members.as_slice(), mapping))
        });
        let mut by_user = BTreeMap::<String, Vec<SharedNames>>::new();
        for (users, mapping) in of_users.chain(of_groups) {
            let policies = mapping.names().filter(|name| denying.contains(*name));
            let policies: SharedNames = Rc::new(policies.map(str::to_owned).collect());
            if policies.is_empty() {
                continue;
            }
            for user in users {
                by_user.entry(user.clone()).or_default().push(policies.clone());
            }
        }
        by_user
    }

    /// Gives `BLOCKING_POLICY` to each LDAP user or group that would lose a Deny. The Deny is lost
    /// if any policy of the same mapping was not imported, because a mapping is attached either
    /// completely or not at all.
    fn block_ldap_holders(&mut self, denying: &BTreeSet<String>, names: &LocalNames) {
        let count = self.withheld.len();
        for (kind, mappings) in [
            (ImportedKind::UserPolicies, &mut self.files.user_policies),
            (ImportedKind::GroupPolicies, &mut self.files.group_policies),
            (ImportedKind::FederatedPolicies, &mut self.files.federated_policies),
        ] {
            for (holder, mapping) in mappings {
                if mapping.policy != BLOCKING_POLICY
                    && mapping.names().any(|name| names.get(name) == Some(&None))
                    && mapping.names().any(|name| denying.contains(name))
                    && DistinguishedName::parse(holder).is_some()
                {
                    let why = format!(
                        "a Deny in {} could not be attached, so `{BLOCKING_POLICY}` denies \
                         everything; replace it after the import",
                        mapping.policy
                    );
                    self.withheld.push(withheld(kind, holder, &why));
                    BLOCKING_POLICY.clone_into(&mut mapping.policy);
                }
            }
        }
        if self.withheld.len() > count {
            self.add_blocking_policy();
        }
    }

    pub(super) fn add_blocking_policy(&mut self) {
        let statements = json!([
            { "Effect": "Deny", "Action": "s3:*", "Resource": "arn:aws:s3:::*" },
            { "Effect": "Deny", "Action": ["admin:*", "kms:*"] },
        ]);
        let document = json!({ "Version": "2012-10-17", "Statement": statements });
        self.files.policies.insert(BLOCKING_POLICY.to_owned(), document);
    }
}
