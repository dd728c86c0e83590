//! The top level of a provisioning file, and its users, groups, access keys and tiers.
//!
//! In these entries, a field without a value is an error. The missing value may be a password that
//! starts with `#`, which YAML reads as a comment. It may also be a list whose last member was
//! removed, and ignoring the field would let that member keep their access.

use std::{collections::BTreeMap, io, path::Path};

use holdfast_types::view::SecretText;
use sha2::{Digest as _, Sha256};

use crate::{
    buckets,
    manifest::{AccessKeySpec, GroupSpec, Located, Manifest, UserSpec},
    placeholder::is_placeholder,
    policies,
    tiers::TierRequest,
    value::{FileValue, LineError, Parsed, ValueContent},
    yaml,
};

const SECRET_FIELDS: [&str; 3] = ["secretKey", "secretKeyEnv", "secretKeyFile"];

/// Access to the secrets that a file refers to.
pub struct SecretSources<'a> {
    /// The path of the provisioning file. Relative paths start in its directory.
    pub path: &'a Path,
    /// Returns an environment variable.
    pub variable: &'a dyn Fn(&str) -> Option<String>,
    /// Returns the text of a file.
    pub file: &'a dyn Fn(&Path) -> io::Result<String>,
}

/// Reads a provisioning file in YAML or JSON, and its secrets.
///
/// # Errors
/// The first mistake that can be found without a cluster.
pub fn parse_file(text: &str, sources: &SecretSources<'_>) -> Result<Manifest, LineError> {
    let text = text.replace("\r\n", "\n");
    let mut root = yaml::parse(&text)?;
    if let ValueContent::Map(fields) = &mut root.content {
        // As in Compose files, fields whose names start with `x-` only hold YAML anchors.
        fields.retain(|name, _| !name.starts_with("x-"));
    }
    root.check_fields(&["buckets", "policies", "users", "groups", "svcaccts", "tiers"])?;
    let tiers = section(&root, "tiers", "name", |entry| read_tier(entry, sources))?;
    let buckets = section(&root, "buckets", "name", buckets::read)?;
    let policies = section(&root, "policies", "name", policies::read_named)?;
    let users = section(&root, "users", "accessKey", |entry| read_user(entry, sources))?;
    let groups = section(&root, "groups", "name", read_group)?;
    let access_keys = section(&root, "svcaccts", "accessKey", |entry| read_key(entry, sources))?;
    let secrets = users.iter().map(|user| &user.secret);
    let secrets = secrets.chain(access_keys.iter().map(|key| &key.secret));
    let secrets = secrets.chain(tiers.iter().map(|tier| &tier.value.secret_key));
    let digest = digest(&text, secrets.flatten());
    Ok(Manifest { digest, buckets, policies, users, groups, access_keys, tiers })
}

/// Hashes a file's text and its secrets. Clusters store this hash. If it changed between releases,
/// an upgrade would apply old files again. The hash therefore depends on the text, and not on how
/// this release represents the parsed file.
fn digest<'a>(text: &str, secrets: impl Iterator<Item = &'a SecretText>) -> SecretText {
    let mut hash = Sha256::new_with_prefix(text);
    for secret in secrets {
        hash.update(b"\0");
        hash.update(&secret.0);
    }
    SecretText(hex::encode(&hash.finalize()[..16]))
}

/// Reads the top-level list `name`. Fails if two entries have the same value in the field `key`.
fn section<T>(
    root: &FileValue,
    name: &str,
    key: &str,
    read: impl Fn(&FileValue) -> Parsed<T>,
) -> Parsed<Vec<T>> {
    let mut lines = BTreeMap::new();
    let mut entries = Vec::new();
    for entry in root.get(name).map(FileValue::list).transpose()?.unwrap_or_default() {
        entries.push(read(entry)?);
        let id = entry.required(key)?.text()?;
        if let Some(line) = lines.insert(id, entry.line) {
            return Err(entry.error(format!("{id:?} is already listed in line {line}")));
        }
    }
    Ok(entries)
}

fn read_user(entry: &FileValue, sources: &SecretSources<'_>) -> Parsed<UserSpec> {
    entry.check_fields(&[["accessKey", "policy", "enabled"], SECRET_FIELDS].concat())?;
    Ok(UserSpec {
        name: entry.required_text("accessKey")?,
        secret: read_secret(entry, sources)?,
        policies: entry.map()?.get("policy").map(FileValue::names).transpose()?,
        is_enabled: entry.map()?.get("enabled").map(FileValue::flag).transpose()?,
    })
}

fn read_group(entry: &FileValue) -> Parsed<GroupSpec> {
    entry.check_fields(&["name", "members", "policy", "enabled"])?;
    Ok(GroupSpec {
        name: entry.required_text("name")?,
        members: entry.map()?.get("members").map(FileValue::names).transpose()?,
        policies: entry.map()?.get("policy").map(FileValue::names).transpose()?,
        is_enabled: entry.map()?.get("enabled").map(FileValue::flag).transpose()?,
    })
}

fn read_key(entry: &FileValue, sources: &SecretSources<'_>) -> Parsed<AccessKeySpec> {
    let fields = ["accessKey", "user", "policy", "enabled"];
    entry.check_fields(&[&fields[..], &SECRET_FIELDS[..]].concat())?;
    Ok(AccessKeySpec {
        name: entry.required_text("accessKey")?,
        secret: read_secret(entry, sources)?,
        user: entry.required_text("user")?.value,
        policy: entry.map()?.get("policy").map(policies::read_inline).transpose()?,
        is_enabled: entry.map()?.get("enabled").map(FileValue::flag).transpose()?,
    })
}

fn read_tier(entry: &FileValue, sources: &SecretSources<'_>) -> Parsed<Located<TierRequest>> {
    let of_server = ["url", "endpoints", "accessKey", "region", "storageClass", "virtualHosted"];
    entry.check_fields(&[&of_server[..], &["name", "keepDays"], &SECRET_FIELDS].concat())?;
    let text = |name| entry.get(name).map(|it| it.text().map(str::to_owned)).transpose();
    let days = |it: &FileValue| it.text()?.parse().map_err(|_| it.error("expected a number"));
    let endpoints = entry.get("endpoints").map(FileValue::names).transpose()?;
    let value = TierRequest {
        name: entry.required_text("name")?.value,
        url: Some(entry.required_text("url")?.value),
        more_endpoints: endpoints.into_iter().flat_map(|names| names.value).collect(),
        access_key: Some(entry.required_text("accessKey")?.value),
        secret_key: read_secret(entry, sources)?,
        region: text("region")?,
        storage_class: text("storageClass")?,
        virtual_hosted: entry.get("virtualHosted").map(FileValue::flag).transpose()?,
        keep_days: entry.get("keepDays").map(days).transpose()?,
    };
    Ok(Located { line: entry.line, value })
}

fn read_secret(entry: &FileValue, sources: &SecretSources<'_>) -> Parsed<Option<SecretText>> {
    let mut given = entry.map()?.iter().filter(|(name, _)| SECRET_FIELDS.contains(&name.as_str()));
    let Some((name, field)) = given.next() else { return Ok(None) };
    if let Some((other, second)) = given.next() {
        return Err(second.error(format!("{name} and {other} are both set; remove one of them")));
    }
    let text = field.text()?;
    let secret = match name.as_str() {
        "secretKeyEnv" => (sources.variable)(text)
            .ok_or_else(|| field.error(format!("the environment variable {text} is not set")))?,
        "secretKeyFile" => {
            let path = sources.path.parent().unwrap_or(Path::new("")).join(text);
            (sources.file)(&path)
                .map_err(|error| field.error(format!("cannot read {}: {error}", path.display())))?
        }
        _ => text.to_owned(),
    };
    // Editors and `echo` add a line ending.
    let secret = secret.trim_end_matches(['\r', '\n']);
    if secret.is_empty() || secret.contains(char::is_control) || secret.trim() != secret {
        let cause = "the secret key must be one non-empty line, without spaces at either end";
        return Err(field.error(cause));
    }
    if is_placeholder(secret, name == "secretKey") {
        return Err(field.error(
            "the secret key looks like a placeholder, and variables are not expanded; write \
             `secretKeyEnv: NAME`, and set that variable to the secret key itself. If this is the \
             real secret key, choose another, or set it with `adminctl` and omit the field",
        ));
    }
    Ok(Some(SecretText(secret.to_owned())))
}
