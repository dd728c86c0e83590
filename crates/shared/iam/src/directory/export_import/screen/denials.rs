//! Withholds access from users whose Deny was not imported. They must not keep an Allow that this
//! Deny limited.
//!
//! A *mapping* is the list of policies that an exported archive attaches to one user or group.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::{ImportedKind, ScreenedFiles, has_effect, is_off, withheld};
use crate::directory::{Directory, DistinguishedName};

/// A policy that denies all S3, admin and KMS actions. LDAP users and groups get this policy
/// instead of being disabled, because an LDAP group cannot be disabled and its members are not
/// known.
pub(super) const BLOCKING_POLICY: &str = "import-blocked";

/// The name in this cluster of each policy in the archive; `None` if it was not imported.
type LocalNames = BTreeMap<String, Option<String>>;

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
            let lost = policies.iter().find(|policy| {
                let here = names.get(*policy).and_then(Option::as_deref);
                here.is_none_or(|here| !held.contains(here))
            });
            if let Some(policy) = lost {
                self.disable_user(&name, &format!("the Deny in `{policy}` could not be attached"));
            }
        }
        self.block_ldap_holders(&denying, names);
        self.withheld.len() > count
    }

    fn denials_by_user(&self, denying: &BTreeSet<String>) -> BTreeMap<String, Vec<String>> {
        let files = &self.files;
        let of_groups = files.group_policies.iter().flat_map(|(name, mapping)| {
            let group = files.groups.get(name).filter(|group| !is_off(&group.status));
            group.into_iter().flat_map(|group| &group.members).map(move |user| (user, mapping))
        });
        let mut by_user = BTreeMap::<String, Vec<String>>::new();
        for (user, mapping) in files.user_policies.iter().chain(of_groups) {
            for policy in mapping.names().filter(|name| denying.contains(*name)) {
                by_user.entry(user.clone()).or_default().push(policy.to_owned());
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
