//! Reports the policies that SSO tokens name, but that were imported under another name or not at
//! all.
//!
//! The identity provider keeps sending the old name, so its users could gain permissions.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{EntryOutcome, ExportFiles, ImportedEntry, ImportedKind, meaning};
use crate::directory::{Directory, DistinguishedName};

/// MinIO's releases differ in these actions of their built-in policies. Each is the start of a
/// JSON string.
const VARYING_ACTIONS: [&str; 3] = [r#""kms:"#, r#""sts:"#, r#""admin:CreateUser""#];

/// Returns a failure for each policy that SSO tokens name and that was renamed or not imported.
/// Renamed copies of built-in policies are not reported. `here` maps the name of each policy in
/// `files` to its name in `directory`, or to `None` if it was not imported.
pub(super) fn check(
    files: &ExportFiles,
    here: &BTreeMap<String, Option<String>>,
    directory: &Directory,
) -> Vec<ImportedEntry> {
    let of_sso = files
        .federated_policies
        .iter()
        .filter(|(user, _)| DistinguishedName::parse(user).is_none());
    let named: BTreeSet<&str> = of_sso.flat_map(|(_, mapping)| mapping.names()).collect();
    let problem = |name: &str| {
        let effect = match here.get(name)? {
            Some(same) if same == name => return None,
            Some(_) if is_built_in(name, files.policies.get(name)?, directory) => return None,
            Some(_) => "would get Holdfast's own policy of that name",
            None => "would be accepted without it",
        };
        let outcome = EntryOutcome::Failed(format!(
            "SSO tokens name this policy, and {effect}; give it another name at the source and at \
             the identity provider, or go on with --skip-users and change the provider's claim"
        ));
        Some(ImportedEntry { kind: ImportedKind::Policy, name: name.to_owned(), outcome })
    };
    named.into_iter().filter_map(problem).collect()
}

/// Whether a document is what some release of MinIO has built in under this name.
fn is_built_in(name: &str, document: &Value, directory: &Directory) -> bool {
    let stable = |document: &Value| {
        let mut rules = meaning(document);
        rules.retain(|_, actions| {
            actions.retain(|action| !VARYING_ACTIONS.iter().any(|it| action.starts_with(it)));
            !actions.is_empty()
        });
        rules
    };
    let own = directory.policy(name).filter(|own| own.is_built_in);
    let own = own.and_then(|own| serde_json::from_str(own.policy.text()).ok());
    own.is_some_and(|own| stable(&own) == stable(document))
}
