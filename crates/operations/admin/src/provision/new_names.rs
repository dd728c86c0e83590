//! Refuses a provisioning file whose new users or groups would inherit access by their names.

use std::collections::BTreeMap;

use holdfast_iam::directory::{Directory, UserOrGroup};
use holdfast_provision::{LineError, Manifest, SettingSpec};

use super::{buckets::BucketPlan, error::ProvisionError};
use crate::{
    operations::Admin,
    users::namesakes::{buckets_granting, describe_refusal, is_new},
};

/// Fails if a bucket grants access to a user or group that is in `after` and not in `before`,
/// unless the file itself has that bucket's policy, or removes the grant.
pub(super) async fn check(
    admin: &Admin,
    manifest: &Manifest,
    plans: &[BucketPlan],
    before: &Directory,
    after: &Directory,
) -> Result<(), ProvisionError> {
    let mut lines = BTreeMap::new();
    for user in &manifest.users {
        lines.insert(UserOrGroup::User(user.name.value.clone()), user.name.line);
    }
    for group in &manifest.groups {
        lines.insert(UserOrGroup::Group(group.name.value.clone()), group.name.line);
    }
    lines.retain(|name, _| is_new(before, name) && !is_new(after, name));
    let names = lines.keys().cloned().collect();
    for (name, mut buckets) in buckets_granting(&*admin.store, &names).await? {
        buckets.retain(|bucket| {
            !has_policy_of(manifest, bucket) && !plans.iter().any(|it| it.changes_policy_of(bucket))
        });
        if !buckets.is_empty() {
            let cause = describe_refusal(&name, &buckets);
            return Err(ProvisionError::Invalid(LineError { line: lines[&name], cause }));
        }
    }
    Ok(())
}

fn has_policy_of(manifest: &Manifest, bucket: &str) -> bool {
    let specs = manifest.buckets.iter().filter(|spec| spec.name.value == bucket);
    let mut settings = specs.flat_map(|spec| &spec.settings);
    settings.any(|setting| matches!(setting.value, SettingSpec::Policy(_)))
}
