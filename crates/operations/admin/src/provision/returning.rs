//! Enables the users and access keys that were disabled when a provisioning file dropped them, once
//! a file has them again. An account that an administrator has changed since then stays disabled.
//!
//! A *manifest* here is a parsed provisioning file.

use holdfast_iam::directory::Directory;
use holdfast_provision::{AccessKeySpec, FileSection, Located, Manifest, OmittedFields};

/// Adds those changes to `reduced`, which is the part of the manifest `whole` that is applied.
pub(super) fn enable_accounts(
    reduced: &mut Manifest,
    whole: &Manifest,
    omitted: &OmittedFields,
    directory: &Directory,
) {
    for spec in &mut reduced.access_keys {
        let name = &spec.name.value;
        let is_returning = directory.key(name).is_some_and(|key| {
            omitted.has_disabled(FileSection::AccessKeys, name, key.updated_micros)
        });
        let mut listed = whole.access_keys.iter();
        let wanted = is_returning.then(|| listed.find(|it| it.name.value == *name)).flatten();
        let Some(wanted) = wanted else { continue };
        spec.secret.clone_from(&wanted.secret);
        spec.is_enabled = Some(wanted.is_enabled.unwrap_or(true));
    }
    for spec in &mut reduced.users {
        let name = &spec.name.value;
        let is_returning = directory.user(name).is_some_and(|user| {
            omitted.has_disabled(FileSection::Users, name, user.updated_micros)
        });
        let mut listed = whole.users.iter();
        let wanted = is_returning.then(|| listed.find(|it| it.name.value == *name)).flatten();
        let Some(wanted) = wanted else { continue };
        spec.secret.clone_from(&wanted.secret);
        spec.is_enabled = Some(wanted.is_enabled.unwrap_or(true));
        // With another secret key, the name may belong to another person. The access keys that its
        // former holder has created must not work again.
        if wanted.secret.as_ref().is_some_and(|secret| !directory.has_secret(name, &secret.0)) {
            reduced.access_keys.extend(disable_unlisted_keys(&wanted.name, whole, directory));
        }
    }
}

/// Entries that disable the access keys of `user` that the manifest does not list.
fn disable_unlisted_keys(
    user: &Located<String>,
    manifest: &Manifest,
    directory: &Directory,
) -> Vec<AccessKeySpec> {
    let disable = |name: &str| AccessKeySpec {
        name: Located { line: user.line, value: name.to_owned() },
        secret: None,
        user: user.value.clone(),
        policy: None,
        is_enabled: Some(false),
    };
    let keys = directory.keys_of(&directory.parent(&user.value));
    let is_unlisted = |name: &&str| manifest.access_keys.iter().all(|it| it.name.value != *name);
    keys.into_iter().map(|(name, _)| name).filter(is_unlisted).map(disable).collect()
}
