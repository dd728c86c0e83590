//! The buckets of a provisioning file, and those of `HOLDFAST_DEFAULT_BUCKETS`.

use crate::{
    manifest::{AnonymousAccess, BucketSpec, Located, SettingSpec},
    settings::{OBJECT_LOCK, REMOVABLE, VERSIONING},
    size::parse_quantity,
    value::{FileValue, Parsed},
    yaml,
};

/// Reads entries of the form `NAME[:POLICY]`, separated by commas, semicolons or spaces.
///
/// # Errors
/// The entry that is wrong, and why.
pub fn parse_default_buckets(text: &str) -> Result<Vec<BucketSpec>, String> {
    let entries = text.split(|c: char| c == ',' || c == ';' || c.is_whitespace());
    let mut buckets: Vec<BucketSpec> = Vec::new();
    for entry in entries.filter(|entry| !entry.is_empty()) {
        let (name, word) = entry.split_once(':').unwrap_or((entry, "none"));
        // `logs: public` would otherwise create a second bucket named public.
        if name.is_empty() || word.is_empty() {
            return Err(format!("{entry:?} is incomplete; write NAME:POLICY without spaces"));
        }
        let access = AnonymousAccess::parse(word).map_err(|why| format!("bucket {name}: {why}"))?;
        let bucket = BucketSpec {
            name: Located { line: 1, value: name.to_owned() },
            settings: vec![Located { line: 1, value: SettingSpec::Anonymous(access) }],
        };
        match buckets.iter().find(|earlier| earlier.name == bucket.name) {
            None => buckets.push(bucket),
            Some(earlier) if *earlier == bucket => {}
            Some(_) => return Err(format!("bucket {name} has two policies; list it once")),
        }
    }
    Ok(buckets)
}

/// Reads an entry of `buckets`.
pub(crate) fn read(entry: &FileValue) -> Parsed<BucketSpec> {
    let mut known = vec!["name", "policy", VERSIONING.field, OBJECT_LOCK.field, "quota", "purge"];
    known.extend(["evict", "leadingSlash"]);
    known.extend(REMOVABLE.iter().map(|format| format.field));
    entry.check_fields(&known)?;
    if let Some(purge) = entry.get("purge")
        && purge.flag()?
    {
        return Err(purge.error("purge would delete the bucket's objects; remove this field"));
    }
    // The quota comes first, so that one entry can turn eviction off and versioning on.
    let mut settings = Vec::from_iter(read_quota(entry)?);
    settings.extend(read_versioning_and_lock(entry)?);
    for format in REMOVABLE {
        if let Some(field) = entry.get(format.field) {
            let is_removed = field.text() == Ok("none");
            let setting = if is_removed { format.removal() } else { format.read(field)? };
            settings.push(field.locate(setting));
        }
    }
    if let Some(field) = entry.get("policy") {
        settings.push(field.locate(read_policy(&yaml::embedded(field)?)?));
    }
    if let Some(field) = entry.get("leadingSlash") {
        let mode = field.text()?;
        if !matches!(mode, "drop" | "keep") {
            return Err(field.error("leadingSlash must be drop or keep"));
        }
        settings.push(field.locate(SettingSpec::DropsLeadingSlash(mode == "drop")));
    }
    Ok(BucketSpec { name: entry.required_text("name")?, settings })
}

fn read_quota(entry: &FileValue) -> Parsed<Option<Located<SettingSpec>>> {
    let evict = entry.get("evict");
    let Some(field) = entry.get("quota") else {
        return evict.map_or(Ok(None), |evict| Err(evict.error("evict needs the field quota")));
    };
    let bytes = match field.text()? {
        "none" => 0,
        text => parse_quantity(text).map_err(|why| field.error(why))?,
    };
    let evicts = evict.map_or(Ok(false), FileValue::flag)?;
    if evicts && bytes == 0 {
        return Err(field.error("a quota that evicts must be above 0"));
    }
    let quota = if evicts { SettingSpec::EvictingQuota } else { SettingSpec::Quota };
    Ok(Some(field.locate(quota(bytes))))
}

fn read_policy(field: &FileValue) -> Parsed<SettingSpec> {
    let Ok(word) = field.text() else {
        return Ok(SettingSpec::Policy(field.to_json().to_string()));
    };
    AnonymousAccess::parse(word).map(SettingSpec::Anonymous).map_err(|why| field.error(why))
}

fn read_versioning_and_lock(entry: &FileValue) -> Parsed<Vec<Located<SettingSpec>>> {
    let mut versioning = VERSIONING.read_or_flag(entry, SettingSpec::Versioning)?;
    let lock = OBJECT_LOCK.read_or_flag(entry, SettingSpec::ObjectLock)?;
    // As in MinIO's Helm chart, object lock enables versioning even with `versioning: false`.
    if let Some(lock) = lock.as_ref().filter(|lock| lock.value != SettingSpec::ObjectLock(false))
        && versioning.as_ref().is_none_or(|it| it.value == SettingSpec::Versioning(false))
    {
        versioning = Some(Located { line: lock.line, value: SettingSpec::Versioning(true) });
    }
    Ok(versioning.into_iter().chain(lock).collect())
}
